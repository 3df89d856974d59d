//! The table of known members, including inactive ones.

use alloc::{collections::BTreeMap, vec::Vec};
use core::time::Duration;

use serde::{Deserialize, Serialize};

use super::Effect;
use crate::member::{Member, NodeId};

/// Number of active peers at which updates about new members are ignored, so that a malicious peer cannot exhaust
/// memory.
pub(super) const MAX_ACTIVE: usize = 4096;
/// Maximum number of inactive members. Those heard from least recently are evicted first.
pub(super) const MAX_INACTIVE: usize = 4096;

/// The local view of another node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct MemberStatus {
    /// The node's latest known incarnation.
    pub member: Member,
    /// The node's liveness.
    pub health: Health,
    /// The last time that the node was heard from or was reported to have joined. Zero if neither has happened since
    /// this node started.
    pub heard: Duration,
}

/// The liveness of a node.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Health {
    /// The node is responding.
    #[default]
    Active,
    /// The node is suspected of having failed, but still counts as active.
    Suspected,
    /// The node did not respond within the suspicion timeout.
    Failed,
    /// The node left gracefully.
    Left,
}

impl Health {
    /// Returns `true` if the node participates in the cluster, which includes suspected nodes.
    pub fn is_active(self) -> bool {
        matches!(self, Self::Active | Self::Suspected)
    }
}

/// The status of every known member other than this node.
#[derive(Debug, Default)]
pub(super) struct MemberTable {
    nodes: BTreeMap<NodeId, MemberStatus>,
    inactive: usize,
    last_datagram: Duration,
}

impl MemberTable {
    /// Creates a table in which members from earlier runs count as failed until they are heard from.
    pub(super) fn new(known: impl IntoIterator<Item = Member>) -> Self {
        let status = |member| MemberStatus { member, health: Health::Failed, heard: Duration::ZERO };
        let nodes: BTreeMap<_, _> = known.into_iter().map(|member| (member.id, status(member))).collect();
        let mut table = Self { inactive: nodes.len(), nodes, last_datagram: Duration::ZERO };
        table.trim();
        table
    }

    pub(super) fn nodes(&self) -> impl Iterator<Item = &MemberStatus> {
        self.nodes.values()
    }

    pub(super) fn get(&self, id: NodeId) -> Option<&MemberStatus> {
        self.nodes.get(&id)
    }

    pub(super) fn is_suspected(&self, id: NodeId) -> bool {
        self.get(id).is_some_and(|status| status.health == Health::Suspected)
    }

    pub(super) fn inactive_count(&self) -> usize {
        self.inactive
    }

    /// Returns `true` if no new members can be added.
    pub(super) fn is_full(&self) -> bool {
        self.nodes.len() - self.inactive >= MAX_ACTIVE
    }

    /// Returns the time of the latest datagram from any node.
    pub(super) fn last_datagram(&self) -> Duration {
        self.last_datagram
    }

    pub(super) fn record_datagram(&mut self, id: NodeId, now: Duration) {
        self.last_datagram = now;
        self.record_contact(id, now);
    }

    pub(super) fn record_contact(&mut self, id: NodeId, now: Duration) {
        if let Some(status) = self.nodes.get_mut(&id) {
            status.heard = now;
        }
    }

    /// Applies foca's view of a member, and returns an effect if the member became active or inactive, or restarted.
    pub(super) fn update(&mut self, now: Duration, member: Member, health: Health) -> Option<Effect> {
        let before = self.nodes.get(&member.id).copied();
        let was_active = before.is_some_and(|before| before.health.is_active());
        let same_incarnation = before.is_some_and(|before| before.member == member);
        let joins = health.is_active() && !(was_active && same_incarnation);
        let heard = if joins { now } else { before.map_or(Duration::ZERO, |before| before.heard) };
        self.nodes.insert(member.id, MemberStatus { member, health, heard });
        self.inactive -= usize::from(before.is_some() && !was_active);
        self.inactive += usize::from(!health.is_active());
        match (was_active, health.is_active()) {
            (true, true) if same_incarnation => None,
            (_, true) => Some(Effect::Active(member)),
            (true, false) => Some(Effect::Inactive { id: member.id, left: health == Health::Left }),
            (false, false) => None,
        }
    }

    /// Evicts inactive members beyond [`MAX_INACTIVE`] and returns their IDs.
    pub(super) fn trim(&mut self) -> Vec<NodeId> {
        let surplus = self.inactive.saturating_sub(MAX_INACTIVE);
        if surplus == 0 {
            return Vec::new();
        }
        let inactive = self.nodes.values().filter(|status| !status.health.is_active());
        let mut oldest: Vec<_> = inactive.map(|status| (status.heard, status.member.id)).collect();
        oldest.sort_unstable();
        oldest.truncate(surplus);
        self.inactive -= surplus;
        self.nodes.retain(|id, status| oldest.binary_search(&(status.heard, *id)).is_err());
        oldest.into_iter().map(|(_, id)| id).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn member(id: u64, generation: u32) -> Member {
        Member { id: NodeId::new(id), address: ([10, 0, 0, 1], id as u16).into(), generation }
    }

    #[test]
    fn only_changes_produce_effects() {
        let mut table = MemberTable::new([member(1, 1)]);
        let inactive = |left| Some(Effect::Inactive { id: NodeId::new(1), left });
        let steps = [
            (1, Health::Failed, None),
            (2, Health::Active, Some(Effect::Active(member(1, 2)))),
            (2, Health::Suspected, None),
            (2, Health::Failed, inactive(false)),
            (2, Health::Failed, None),
            (2, Health::Active, Some(Effect::Active(member(1, 2)))),
            (3, Health::Active, Some(Effect::Active(member(1, 3)))),
            (3, Health::Left, inactive(true)),
        ];
        for (at, (generation, health, effect)) in steps.into_iter().enumerate() {
            let now = Duration::from_secs(at as u64);
            assert_eq!(table.update(now, member(1, generation), health), effect, "step {at}");
            assert_eq!(table.inactive_count(), usize::from(!health.is_active()), "step {at}");
        }
        let status = table.get(NodeId::new(1)).expect("inactive members stay in the table");
        assert_eq!((status.heard, status.health), (Duration::from_secs(6), Health::Left));
    }

    #[test]
    fn the_least_recently_heard_member_is_evicted_first() {
        let mut table = MemberTable::new((0..MAX_INACTIVE as u64).map(|id| member(id, 1)));
        assert_eq!(table.trim(), []);
        table.record_contact(NodeId::new(0), Duration::from_secs(9));
        table.update(Duration::from_secs(1), member(9999, 1), Health::Active);
        assert_eq!(table.trim(), [], "active members do not count toward the limit");
        table.update(Duration::from_secs(2), member(9999, 1), Health::Failed);
        assert_eq!(table.trim(), [NodeId::new(1)]);
        assert_eq!((table.inactive_count(), table.nodes().count()), (MAX_INACTIVE, MAX_INACTIVE));
    }
}
