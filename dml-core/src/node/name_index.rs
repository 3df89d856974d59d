//! Every node's knowledge of the names of all resources, including those that it does not hold.
//!
//! A name refers to the resource that received it last. If all holders of that resource are unreachable, the others would
//! find only earlier bearers of the name. Routing rows therefore carry digests of the names, and a lookup is refused if any
//! node knows of a later bearer than the one that was found.
//!
//! Rows do not survive a restart. A node persists just the entries that supersede a name of one of its own replicas.

use alloc::{
    collections::{BTreeMap, BTreeSet},
    string::{String, ToString},
    vec::Vec,
};
use core::time::Duration;

use serde::{Deserialize, Serialize};

use super::{Node, Refusal, isolation::ScopedName};
use crate::{
    id::{Digest, DigestMap},
    injected_bugs::AckBug,
    ledger::Actor,
    member::NodeId,
    record::{Record, RecordKind},
    routing::{ReplicaState, RowChange},
};

/// The delay before superseding names are persisted. A replica on its way to this node usually makes that unnecessary.
const SAVE_DELAY: Duration = Duration::from_millis(100);

/// The number of later bearers that are persisted for one name.
const MAX_SAVED_BEARERS: usize = 4;

/// A digest of a name, its owner and a type of resource.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
struct NameKey(u64);

impl NameKey {
    fn new(kind: RecordKind, owner: Option<&str>, name: &str) -> Self {
        let digest = Digest::of_value(&(kind, name)).owned_by(owner);
        Self(u64::from_le_bytes(*digest.as_bytes().first_chunk().expect("a digest has 32 bytes")))
    }
}

/// A resource with the time at which it received some name. The greater one is what the name refers to.
pub(super) type Bearer = (u64, Digest);

/// The digests of a resource's names, as db nodes exchange and persist them.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NameDigests {
    root: Digest,
    /// The generation of the root record.
    life: u64,
    /// Each name with the time of its assignment and whether that was removed, in the order of the keys.
    names: Vec<(NameKey, u64, bool)>,
    /// The time before which an assignment that is not among `names` has been removed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    horizon: Option<u64>,
}

impl NameDigests {
    /// Returns `None` for a live resource that never had a name.
    pub(super) fn of(root: Digest, record: &Record) -> Option<Self> {
        let Some(body) = &record.body else {
            return Some(Self { root, life: record.life, names: Vec::new(), horizon: None });
        };
        let created = record.names.created_ms();
        let entry = |(name, at): (&str, u64)| {
            (
                NameKey::new(body.kind(), record.owner(), name),
                at.max(created),
                record.names.assigned_at(name).is_none(),
            )
        };
        let mut names: Vec<_> = record.names.history().map(entry).collect();
        names.sort_unstable();
        (!names.is_empty()).then_some(Self {
            root,
            life: record.life,
            names,
            horizon: record.names.horizon(),
        })
    }

    fn has_forgotten(&self, &(key, at, _): &(NameKey, u64, bool)) -> bool {
        Some(at) < self.horizon && self.names.binary_search_by_key(&key, |(key, ..)| *key).is_err()
    }

    fn assigned(&self) -> impl Iterator<Item = (NameKey, Bearer)> {
        self.names.iter().filter(|(.., is_removed)| !is_removed).map(|(key, at, _)| (*key, (*at, self.root)))
    }
}

#[derive(Default)]
pub(super) struct NameIndex {
    by_root: DigestMap<NameDigests>,
    by_name: BTreeSet<(NameKey, Bearer)>,
    /// The persisted bearers of each name that are later than any that this node holds.
    superseding: BTreeMap<NameKey, Vec<Bearer>>,
    /// The names whose entry in `superseding` may be outdated.
    changed: BTreeSet<NameKey>,
    pub(super) save_at: Option<Duration>,
}

impl NameIndex {
    pub(super) fn merge(&mut self, mut new: NameDigests) {
        match self.by_root.get(&new.root) {
            Some(old) if old.life > new.life => return,
            Some(old) if *old == new => return self.changed.extend(new.assigned().map(|(key, _)| key)),
            Some(old) if old.life == new.life => {
                let kept: Vec<_> =
                    old.names.iter().copied().filter(|name| !new.has_forgotten(name)).collect();
                new.names.retain(|name| !old.has_forgotten(name));
                new.names.extend(kept);
                new.horizon = new.horizon.max(old.horizon);
                new.names.sort_unstable_by(|a, b| a.0.cmp(&b.0).then(b.cmp(a)));
                new.names.dedup_by_key(|(key, ..)| *key);
            }
            Some(_) | None => {}
        }
        self.remove(&new.root);
        if !new.names.is_empty() {
            self.by_name.extend(new.assigned());
            self.changed.extend(new.assigned().map(|(key, _)| key));
            self.by_root.insert(new.root, new);
        }
    }

    fn remove(&mut self, root: &Digest) {
        for entry in self.by_root.remove(root).iter().flat_map(NameDigests::assigned) {
            self.by_name.remove(&entry);
            self.changed.insert(entry.0);
        }
    }

    /// Returns the bearers of a name, latest first.
    fn bearers(&self, key: NameKey) -> impl Iterator<Item = Bearer> {
        let range = (key, (0, Digest::MIN))..=(key, (u64::MAX, Digest::MAX));
        self.by_name.range(range).rev().map(|(_, bearer)| *bearer)
    }

    /// Returns the entries to persist.
    pub(super) fn superseding(&self) -> Vec<NameDigests> {
        let roots: BTreeSet<&Digest> = self.superseding.values().flatten().map(|(_, root)| root).collect();
        roots.into_iter().filter_map(|root| self.by_root.get(root).cloned()).collect()
    }
}

impl Node {
    /// Restores the [names](super::Remembered::names) that an earlier incarnation persisted.
    pub fn restore_names(&mut self, saved: impl IntoIterator<Item = NameDigests>) {
        for names in saved.into_iter().filter(|names| self.catalog.get(&names.root).is_none()) {
            for (key, bearer) in names.assigned() {
                self.names.superseding.entry(key).or_default().push(bearer);
            }
            self.names.merge(names);
        }
    }

    /// Publishes the durable names of a local replica.
    pub(super) fn publish_names(&mut self, names: NameDigests) {
        if self.names.by_root.get(&names.root) != Some(&names) {
            self.local_row.republish(names.root);
        }
        self.names.merge(names);
    }

    /// Returns the names that accompany changes to the local routing row.
    pub(super) fn names_of(&self, changes: &[RowChange]) -> Vec<NameDigests> {
        let names = |RowChange { datum, held }: &RowChange| match held {
            ReplicaState::Alive => self.names.by_root.get(datum).cloned(),
            ReplicaState::Dead => {
                NameDigests::of(*datum, self.catalog.get(datum).filter(|root| root.body.is_none())?)
            }
            ReplicaState::Gone => None,
        };
        changes.iter().filter_map(names).collect()
    }

    /// Forgets the names of a resource that no node holds any more.
    pub(super) fn forget_names_unless_held(&mut self, root: &Digest) {
        if self.routing.holders(root).is_empty() {
            self.names.remove(root);
        }
    }

    /// Returns `true` if any replica of a resource is known to have had a name.
    pub(super) fn is_named(&self, root: &Digest) -> bool {
        self.names.by_root.contains_key(root)
    }

    /// Returns `true` if an unreachable replica of a resource has a name that the local one has never had.
    pub(super) fn has_unreachable_name(&self, root: &Digest) -> bool {
        let Some(record) = self.catalog.get(root).filter(|record| record.is_users_data()) else {
            return false;
        };
        let local = NameDigests::of(*root, record).map(|local| local.names).unwrap_or_default();
        let is_unknown = |(key, _): (NameKey, Bearer)| local.iter().all(|(own, ..)| *own != key);
        let is_unreachable = |(holder, held): &(NodeId, ReplicaState)| {
            *held == ReplicaState::Alive && !self.is_active(*holder)
        };
        self.routing.holders(root).iter().any(is_unreachable)
            && self.names.by_root.get(root).is_some_and(|known| known.assigned().any(is_unknown))
    }

    /// Returns the time to record for giving a name to `root`, so that it becomes the latest bearer even if another node's
    /// clock was ahead.
    pub(super) fn assignment_time(
        &self,
        root: Digest,
        kind: RecordKind,
        owner: Option<&str>,
        name: &str,
        time_ms: u64,
    ) -> u64 {
        let latest = self.names.bearers(NameKey::new(kind, owner, name)).find(|(_, other)| *other != root);
        latest.map_or(time_ms, |(at, _)| time_ms.max(at.saturating_add(1)))
    }

    /// Returns the latest bearer of a name among those that a lookup may have missed: the resources with an inactive holder
    /// or, if a node did not respond (`has_gap`), all of them.
    pub(super) fn missable_bearer(
        &self,
        kind: RecordKind,
        text: &str,
        user: Option<&Actor>,
        has_gap: bool,
    ) -> Option<Bearer> {
        ScopedName::meanings(text, user).into_iter().find_map(|scoped| {
            let (at, root) = self.missable_in_scope(kind, &scoped, has_gap)?;
            Some((scoped.rank(at), root))
        })
    }

    fn missable_in_scope(&self, kind: RecordKind, scoped: &ScopedName<'_>, has_gap: bool) -> Option<Bearer> {
        if !has_gap && self.peers.values().all(|peer| peer.active)
            || AckBug::IgnoresUnreachableNames.is_injected()
        {
            return None;
        }
        let key = if kind == RecordKind::Model {
            NameKey::new(RecordKind::Training, scoped.owner, scoped.name.rsplit_once('/')?.0)
        } else {
            NameKey::new(kind, scoped.owner, scoped.name)
        };
        self.names.bearers(key).find(|(_, root)| {
            let holders = self.routing.holders(root);
            let is_active = |(holder, _): &(NodeId, ReplicaState)| self.is_active(*holder);
            let is_deleted = holders.iter().any(|holder| is_active(holder) && holder.1 == ReplicaState::Dead);
            // A reachable training may just not have that model.
            let is_missable = match kind == RecordKind::Model {
                true => !holders.iter().any(is_active),
                false => holders.is_empty() || !holders.iter().all(is_active),
            };
            self.may_exist(root) && !is_deleted && (has_gap || is_missable)
        })
    }

    /// Returns `false` if the rows of all members show that no one holds a resource.
    fn may_exist(&self, root: &Digest) -> bool {
        !self.routing.holders(root).is_empty()
            || self.peers.keys().any(|id| self.routing.version(*id).is_none())
    }

    /// Returns the error for a lookup that missed the resource `id`.
    pub(super) fn missed_bearer_refusal(&self, id: Digest) -> Refusal {
        let may_hold = |peer: &&NodeId| {
            self.routing.replica_state(**peer, &id).is_some() || self.routing.holders(&id).is_empty()
        };
        let inactive = self.peers.keys().filter(|peer| !self.is_active(**peer));
        let nodes: Vec<String> = inactive.filter(may_hold).map(NodeId::to_string).collect();
        if nodes.is_empty() {
            Refusal::NoAnswer
        } else {
            Refusal::Unreachable { id, nodes: nodes.join(", ") }
        }
    }

    /// Persists the superseding names shortly after they have changed.
    pub(super) fn save_names(&mut self) {
        if self.peers.is_empty() {
            self.names.changed.clear();
        }
        if self.names.changed.is_empty() {
            self.names.save_at = None;
            return;
        }
        if *self.names.save_at.get_or_insert(self.now + SAVE_DELAY) > self.now {
            return;
        }
        self.names.save_at = None;
        let mut has_changed = false;
        for key in core::mem::take(&mut self.names.changed) {
            let held = self.names.bearers(key).position(|(_, root)| self.catalog.body(&root).is_some());
            let later = self.names.bearers(key).take(held.unwrap_or(0));
            let later: Vec<Bearer> =
                later.filter(|(_, root)| self.may_exist(root)).take(MAX_SAVED_BEARERS).collect();
            has_changed |= self.names.superseding.remove(&key).unwrap_or_default() != later;
            if !later.is_empty() {
                self.names.superseding.insert(key, later);
            }
        }
        if has_changed {
            self.persist_members();
        }
    }
}
