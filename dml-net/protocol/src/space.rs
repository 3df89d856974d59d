//! The requests with which a worker learns quotas and the space in use, and the sums behind a [`SpaceView`].

use std::{cmp::Reverse, collections::BTreeMap, time::Duration};

use dml_core::ledger::Ledger;

use crate::view::{Space, SpaceItem, SpaceView};

/// Takes an owner and, optionally, the ID of a command. Returns the owner's storage quota, or `null` if it has none or the
/// ledger has already applied that command.
pub const STORAGE_QUOTA: &str = "/v1/space/quota";

/// Takes a [`SpaceQuery`](crate::view::SpaceQuery), and returns the cluster's [`SpaceView`].
pub const CLUSTER_SPACE: &str = "/v1/space/cluster";

/// Like [`CLUSTER_SPACE`], for one db node's part of the records.
pub const NODE_SPACE: &str = "/v1/space/node";

/// The time that a db node may take to measure its part.
pub const MEASURE_TIMEOUT: Duration = Duration::from_secs(8);

const DEFAULT_LARGEST: usize = 10;

impl Space {
    fn include(&mut self, other: Self) {
        self.items += other.items;
        self.bytes += other.bytes;
        self.ledger_bytes += other.ledger_bytes;
    }
}

/// Counts an item. `workflow` is the one that created it, as `OWNER:NAME`.
pub fn add_item(view: &mut SpaceView, item: SpaceItem, workflow: Option<String>) {
    let space = Space { items: 1, bytes: item.bytes, ledger_bytes: item.ledger_bytes };
    view.total.include(space);
    if !item.owner.is_empty() {
        view.owners.entry(item.owner.clone()).or_default().used.include(space);
    }
    view.types.entry(item.kind.clone()).or_default().include(space);
    if let Some(workflow) = workflow {
        view.workflows.entry(workflow).or_default().include(space);
    }
    view.largest.push(item);
}

/// Adds a db node's part.
pub fn add_part(view: &mut SpaceView, part: SpaceView) {
    view.total.include(part.total);
    for (owner, space) in part.owners {
        view.owners.entry(owner).or_default().used.include(space.used);
    }
    for (sums, groups) in [(&mut view.types, part.types), (&mut view.workflows, part.workflows)] {
        for (name, space) in groups {
            sums.entry(name).or_default().include(space);
        }
    }
    view.largest.extend(part.largest);
}

/// Counts the ledger's items of one owner or of all, and fills in the limits of every owner in the view.
pub fn add_ledger(view: &mut SpaceView, ledger: &Ledger, owner: Option<&str>, capacity: u64) {
    let footprints = Vec::from_iter(ledger.footprints(owner));
    for parts in footprints.chunk_by(|a, b| a.key == b.key) {
        let key = parts[0].key;
        let mut item = SpaceItem {
            kind: key.namespace().name().into(),
            owner: key.owner().into(),
            name: key.name().into(),
            ..SpaceItem::default()
        };
        // The versions of one name can come from several workflows.
        let mut by_workflow: BTreeMap<&str, Space> = BTreeMap::new();
        for part in parts {
            item.bytes += part.content;
            item.ledger_bytes += part.memory;
            if let Some(workflow) = part.workflow {
                by_workflow.entry(workflow).or_default().include(Space {
                    items: 0,
                    bytes: part.content,
                    ledger_bytes: part.memory,
                });
            }
        }
        for (workflow, space) in by_workflow {
            view.workflows
                .entry(format!("{}:{workflow}", key.owner()))
                .or_default()
                .include(Space { items: 1, ..space });
        }
        add_item(view, item, None);
    }
    for listed in ledger.owners_with_quota().filter(|_| owner.is_none()).chain(owner) {
        view.owners.entry(listed.into()).or_default();
    }
    for (name, space) in &mut view.owners {
        space.quota = ledger.quota(name);
        space.ledger_share = ledger.share(name, capacity);
    }
}

/// Sorts the items, and drops all but the largest.
pub fn keep_largest(view: &mut SpaceView, limit: Option<usize>) {
    view.largest.sort_by_key(|item| (Reverse(item.bytes + item.ledger_bytes), item.id));
    view.largest.truncate(limit.unwrap_or(DEFAULT_LARGEST));
}

/// Returns the groups of a view, largest first.
pub fn by_size(groups: &BTreeMap<String, Space>) -> Vec<(&String, &Space)> {
    let mut groups = Vec::from_iter(groups);
    groups.sort_by_key(|(_, space)| Reverse(space.bytes + space.ledger_bytes));
    groups
}
