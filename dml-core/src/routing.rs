//! The routing table, which records the nodes that hold each resource.
//!
//! Each node is the only writer of its own row, so rows never conflict. A row is a change log that keeps only
//! the latest change for each resource, like CouchDB's changes feed. A reader that has the row up to some
//! version receives the later changes, and a new reader receives the whole log.
//!
//! ```
//! use dml_core::routing::{ApplyOutcome, LocalRow, ReplicaState, RoutingTable};
//! use dml_core::{Digest, NodeId};
//!
//! let writer = NodeId::new(1);
//! let resource = Digest::of(b"report");
//! let mut row = LocalRow::new(1);
//! row.set(resource, ReplicaState::Alive);
//!
//! // Another node fetches the changes that it lacks. Duplicates are harmless.
//! let mut table = RoutingTable::default();
//! let (since, changes, version) = row.changes_since(table.version(writer), 100);
//! table.apply(writer, since, &changes, version);
//! assert_eq!(table.holders(&resource), [(writer, ReplicaState::Alive)]);
//! assert_eq!(table.apply(writer, since, &changes, version), ApplyOutcome::Old);
//! ```

use alloc::{
    collections::{BTreeMap, BTreeSet},
    vec::Vec,
};

use serde::{Deserialize, Serialize};

use crate::{
    id::{Digest, DigestMap},
    injected_bugs::{self, Bug},
    member::NodeId,
};

/// A position in a row's change log. A node starts a new row when it restarts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct RowVersion {
    /// The incarnation number of the node that writes the row.
    pub generation: u32,
    /// The sequence number of the last change.
    pub change: u64,
}

/// The state of a resource's replica on one node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum ReplicaState {
    /// The node holds the resource.
    Alive,
    /// The node holds a tombstone.
    Dead,
    /// The node no longer holds the resource or its tombstone.
    Gone,
}

/// One entry in a row's change log.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct RowChange {
    /// The ID of the resource's root record.
    pub datum: Digest,
    /// The new state of the node's replica.
    pub held: ReplicaState,
}

/// The row that this node writes.
#[derive(Debug)]
pub struct LocalRow {
    generation: u32,
    last: u64,
    held: DigestMap<(ReplicaState, u64)>,
    changes: BTreeMap<u64, Digest>,
    /// The sequence numbers of the [`ReplicaState::Gone`] changes.
    gone: BTreeSet<u64>,
    /// The last removal that was trimmed from the log. Readers behind it have missed that removal and must
    /// start over.
    floor: u64,
}

/// The maximum number of removals kept in the log for lagging readers.
const MAX_REMOVALS: usize = 4096;

impl LocalRow {
    /// Creates an empty row for the given incarnation of the node.
    pub fn new(generation: u32) -> Self {
        Self {
            generation,
            last: 0,
            held: DigestMap::default(),
            changes: BTreeMap::new(),
            gone: BTreeSet::new(),
            floor: 0,
        }
    }

    /// Returns the row's current version.
    pub fn version(&self) -> RowVersion {
        RowVersion { generation: self.generation, change: self.last }
    }

    /// Increments the version without logging a change. Call this when metadata that is sent with the row has
    /// changed.
    pub fn bump_version(&mut self) {
        self.last += 1;
    }

    /// Sets the replica state of a resource. Returns `true` if the state changed.
    pub fn set(&mut self, datum: Digest, held: ReplicaState) -> bool {
        match self.held.get(&datum) {
            Some((before, _)) if *before == held => return false,
            None if held == ReplicaState::Gone => return false,
            Some((_, change)) => {
                self.changes.remove(change);
                self.gone.remove(change);
            }
            None => {}
        }
        self.last += 1;
        self.changes.insert(self.last, datum);
        self.held.insert(datum, (held, self.last));
        if held == ReplicaState::Gone {
            self.gone.insert(self.last);
            self.trim_removals();
        }
        true
    }

    /// Logs a live replica again, because metadata that is sent with its entry has changed.
    pub(crate) fn republish(&mut self, datum: Digest) {
        if let Some((ReplicaState::Alive, change)) = self.held.get_mut(&datum) {
            self.changes.remove(change);
            self.last += 1;
            *change = self.last;
            self.changes.insert(self.last, datum);
        }
    }

    fn trim_removals(&mut self) {
        while self.gone.len() > MAX_REMOVALS
            && let Some(oldest) = self.gone.pop_first()
        {
            self.floor = oldest;
            if let Some(datum) = self.changes.remove(&oldest) {
                self.held.remove(&datum);
            }
        }
    }

    /// Returns a page of at most `limit` changes after `since`, as
    /// `(base version, changes, resulting version)`. The base version is `None` if the reader must start
    /// over.
    pub fn changes_since(
        &self,
        since: Option<RowVersion>,
        limit: usize,
    ) -> (Option<RowVersion>, Vec<RowChange>, RowVersion) {
        let known = since.filter(|v| {
            (v.generation == self.generation || injected_bugs::is_injected(Bug::RowWithoutGeneration))
                && v.change >= self.floor
                && v.change <= self.last
        });
        let from = known.map_or(0, |version| version.change);
        // A page must end beyond the floor, or the next one would start over too.
        let limit =
            if known.is_some() { limit } else { limit.max(self.changes.range(..=self.floor).count() + 1) };
        let page = self.changes.range(from + 1..).take(limit.max(1));
        let mut last = self.last;
        let mut changes = Vec::new();
        for (number, datum) in page {
            changes.push(RowChange { datum: *datum, held: self.held[datum].0 });
            last = *number;
        }
        if changes.len() < limit.max(1) {
            last = self.last;
        }
        (known, changes, RowVersion { generation: self.generation, change: last })
    }
}

/// The result of [`RoutingTable::apply`].
#[derive(Debug, PartialEq, Eq)]
pub enum ApplyOutcome {
    /// The changes were applied and affect these resources.
    News(Vec<Digest>),
    /// All changes were already known.
    Old,
    /// Earlier changes are missing. The row is known up to this version.
    Gap(Option<RowVersion>),
}

/// The rows of all nodes, including the local one.
#[derive(Debug, Default)]
pub struct RoutingTable {
    rows: BTreeMap<NodeId, Row>,
    holders: DigestMap<Vec<(NodeId, ReplicaState)>>,
}

#[derive(Debug, Default)]
struct Row {
    version: Option<RowVersion>,
    count: u64,
}

impl RoutingTable {
    /// Returns the nodes that hold a resource, active or not, with their replica states.
    pub fn holders(&self, datum: &Digest) -> &[(NodeId, ReplicaState)] {
        self.holders.get(datum).map_or(&[], Vec::as_slice)
    }

    /// Returns the state of a node's replica, or `None` if it has none.
    pub fn replica_state(&self, node: NodeId, datum: &Digest) -> Option<ReplicaState> {
        self.holders(datum).iter().find(|(holder, _)| *holder == node).map(|(_, held)| *held)
    }

    /// Returns the IDs of all resources that any node holds.
    pub fn roots(&self) -> impl Iterator<Item = &Digest> {
        self.holders.keys()
    }

    /// Returns the number of resources that a node holds.
    pub fn load(&self, node: NodeId) -> u64 {
        self.rows.get(&node).map_or(0, |row| row.count)
    }

    /// Returns the latest known version of a node's row.
    pub fn version(&self, node: NodeId) -> Option<RowVersion> {
        self.rows.get(&node)?.version
    }

    /// Applies one change without checking versions, as is needed for the local row.
    pub fn set(&mut self, node: NodeId, change: RowChange) {
        let holders = self.holders.entry(change.datum).or_default();
        let row = self.rows.entry(node).or_default();
        let known = holders.iter_mut().find(|(holder, _)| *holder == node);
        match (known, change.held) {
            (Some(_), ReplicaState::Gone) => {
                holders.retain(|(holder, _)| *holder != node);
                row.count -= 1;
            }
            (Some((_, held)), _) => *held = change.held,
            (None, ReplicaState::Gone) => {}
            (None, _) => {
                holders.push((node, change.held));
                row.count += 1;
            }
        }
        if holders.is_empty() {
            self.holders.remove(&change.datum);
        }
    }

    /// Applies the changes that lead from `since` to `version` of another node's row.
    pub fn apply(
        &mut self,
        node: NodeId,
        since: Option<RowVersion>,
        changes: &[RowChange],
        version: RowVersion,
    ) -> ApplyOutcome {
        let with_same_generation = |known: RowVersion| RowVersion { generation: version.generation, ..known };
        let known = self.version(node).map(|known| {
            if injected_bugs::is_injected(Bug::RowWithoutGeneration) {
                with_same_generation(known)
            } else {
                known
            }
        });
        // This check comes first because a page that starts from the beginning can be stale too.
        if known >= Some(version) {
            return ApplyOutcome::Old;
        }
        let mut affected = match since {
            // The row starts over and replaces everything known about it.
            None => self.forget(node),
            Some(since)
                if known >= Some(since) && known.is_some_and(|k| k.generation == since.generation) =>
            {
                Vec::new()
            }
            Some(_) => return ApplyOutcome::Gap(known),
        };
        for change in changes {
            self.set(node, *change);
            affected.push(change.datum);
        }
        self.rows.entry(node).or_default().version = Some(version);
        ApplyOutcome::News(affected)
    }

    /// Removes a node's row. Returns the resources that it listed.
    pub fn forget(&mut self, node: NodeId) -> Vec<Digest> {
        self.rows.remove(&node);
        let held =
            self.holders.iter().filter(|(_, holders)| holders.iter().any(|(holder, _)| *holder == node));
        let held: Vec<Digest> = held.map(|(datum, _)| *datum).collect();
        for datum in &held {
            if let Some(holders) = self.holders.get_mut(datum) {
                holders.retain(|(holder, _)| *holder != node);
                if holders.is_empty() {
                    self.holders.remove(datum);
                }
            }
        }
        held
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn id(n: u8) -> Digest {
        Digest::of(&[n])
    }

    fn held() -> impl Strategy<Value = ReplicaState> {
        prop_oneof![Just(ReplicaState::Alive), Just(ReplicaState::Dead), Just(ReplicaState::Gone)]
    }

    const NODE: NodeId = NodeId::new(7);

    fn known(routing: &RoutingTable) -> BTreeMap<Digest, ReplicaState> {
        routing
            .roots()
            .map(|datum| (*datum, routing.replica_state(NODE, datum).expect("the node holds the resource")))
            .collect()
    }

    proptest! {
        /// After any lost, duplicated or reordered pages of any size, a reader converges on the writer's row
        /// once it receives the pages that it requests.
        #[test]
        fn readers_catch_up(
            changes in proptest::collection::vec((0u8..6, held()), 0..40),
            pages in proptest::collection::vec((0usize..3, 1usize..4, 0usize..5), 0..30),
        ) {
            let mut row = LocalRow::new(1);
            let mut truth = RoutingTable::default();
            let mut reader = RoutingTable::default();
            let mut sent = Vec::new();
            let mut steps = changes.into_iter();
            for (count, limit, delivery) in pages {
                for (n, held) in steps.by_ref().take(count) {
                    row.set(id(n), held);
                    truth.set(NODE, RowChange { datum: id(n), held });
                }
                let reads_from = if delivery == 0 { None } else { reader.version(NODE) };
                sent.push(row.changes_since(reads_from, limit));
                let (since, changes, version) = &sent[delivery % sent.len()];
                reader.apply(NODE, *since, changes, *version);
            }
            for (n, held) in steps {
                row.set(id(n), held);
                truth.set(NODE, RowChange { datum: id(n), held });
            }
            while reader.version(NODE) != Some(row.version()) {
                let (since, changes, version) = row.changes_since(reader.version(NODE), 2);
                prop_assert_ne!(reader.apply(NODE, since, &changes, version), ApplyOutcome::Old);
            }
            prop_assert_eq!(known(&reader), known(&truth));
            prop_assert_eq!(reader.load(NODE), known(&truth).len() as u64);
        }
    }

    #[test]
    fn gaps_are_detected_and_a_restart_resets_the_row() {
        let mut row = LocalRow::new(1);
        [1, 2, 3].into_iter().for_each(|n| assert!(row.set(id(n), ReplicaState::Alive)));
        assert!(!row.set(id(3), ReplicaState::Alive));
        let mut reader = RoutingTable::default();
        let first = RowVersion { generation: 1, change: 1 };
        let (since, changes, version) = row.changes_since(Some(first), 9);
        assert_eq!(reader.apply(NODE, since, &changes, version), ApplyOutcome::Gap(None));
        let (since, changes, version) = row.changes_since(None, 9);
        assert_eq!(
            reader.apply(NODE, since, &changes, version),
            ApplyOutcome::News(changes.iter().map(|c| c.datum).collect())
        );
        let mut again = LocalRow::new(2);
        again.set(id(9), ReplicaState::Alive);
        let (since, changes, version) = again.changes_since(reader.version(NODE), 9);
        assert_eq!(since, None);
        reader.apply(NODE, since, &changes, version);
        assert_eq!(known(&reader), [(id(9), ReplicaState::Alive)].into());
        let (since, changes, version) = row.changes_since(None, 9);
        assert_eq!(
            reader.apply(NODE, since, &changes, version),
            ApplyOutcome::Old,
            "pages from an earlier incarnation are stale"
        );
    }

    #[test]
    fn paging_makes_progress_among_entries_that_are_older_than_the_trimmed_removals() {
        let mut row = LocalRow::new(1);
        (0..5).for_each(|n| assert!(row.set(id(n), ReplicaState::Alive)));
        for n in 0..=MAX_REMOVALS as u32 {
            let datum = Digest::of(&n.to_le_bytes());
            row.set(datum, ReplicaState::Alive);
            row.set(datum, ReplicaState::Gone);
        }
        let (_, first, version) = row.changes_since(None, 2);
        assert_eq!(first.iter().filter(|change| change.held == ReplicaState::Alive).count(), 5);
        assert_eq!(row.changes_since(Some(version), 2).0, Some(version));
    }

    #[test]
    fn removals_are_trimmed_and_lagging_readers_start_over() {
        let mut row = LocalRow::new(1);
        row.set(id(0), ReplicaState::Alive);
        let early = row.version();
        for n in 0..=MAX_REMOVALS as u32 {
            let datum = Digest::of(&n.to_le_bytes());
            row.set(datum, ReplicaState::Alive);
            row.set(datum, ReplicaState::Gone);
        }
        assert!(row.held.len() <= MAX_REMOVALS + 1);
        assert_eq!(row.changes_since(Some(early), 9).0, None);
        assert_eq!(
            row.changes_since(Some(row.version()), 9),
            (Some(row.version()), Vec::new(), row.version())
        );
    }
}
