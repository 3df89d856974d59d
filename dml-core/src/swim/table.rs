//! Everyone ever seen, those that are not there any more included.

use alloc::{collections::BTreeMap, vec::Vec};
use core::time::Duration;

use serde::{Deserialize, Serialize};

use super::Effect;
use crate::member::{Member, NodeId};

/// So many others take part at a time: of more nothing is believed, lest a liar fill the memory.
pub(super) const MAX_ACTIVE: usize = 4096;
/// So many inactive nodes are remembered; who was heard longest ago is forgotten first.
pub(super) const MAX_INACTIVE: usize = 4096;

/// What is known of another node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct MemberStatus {
    /// The node, in its last life that is known.
    pub member: Member,
    /// Whether it is there.
    pub health: Health,
    /// When it last gave a sign of life, or arrived by hearsay; zero for one that was not there in this node's life.
    pub heard: Duration,
}

/// Whether a node is there.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Health {
    /// It is there.
    #[default]
    Active,
    /// It is there, but somebody has doubts; it still counts.
    Suspected,
    /// It did not answer for too long.
    Failed,
    /// It said goodbye.
    Left,
}

impl Health {
    /// Whether it takes part.
    pub fn is_active(self) -> bool {
        matches!(self, Self::Active | Self::Suspected)
    }
}

/// See the module.
#[derive(Debug, Default)]
pub(super) struct MemberTable {
    nodes: BTreeMap<NodeId, MemberStatus>,
    inactive: usize,
    last_heard: Duration,
}

impl MemberTable {
    /// Nodes of earlier lives count as failed until heard of.
    pub(super) fn new(known: impl IntoIterator<Item = Member>) -> Self {
        let seen = |member| MemberStatus { member, health: Health::Failed, heard: Duration::ZERO };
        let nodes: BTreeMap<_, _> = known.into_iter().map(|member| (member.id, seen(member))).collect();
        let mut table = Self { inactive: nodes.len(), nodes, last_heard: Duration::ZERO };
        table.trim();
        table
    }

    pub(super) fn nodes(&self) -> impl Iterator<Item = &MemberStatus> {
        self.nodes.values()
    }

    pub(super) fn get(&self, id: NodeId) -> Option<&MemberStatus> {
        self.nodes.get(&id)
    }

    pub(super) fn inactive_count(&self) -> usize {
        self.inactive
    }

    /// Whether there is no room for nodes that nobody has heard of.
    pub(super) fn is_full(&self) -> bool {
        self.nodes.len() - self.inactive >= MAX_ACTIVE
    }

    /// When anybody last gave a sign of life.
    pub(super) fn last_heard(&self) -> Duration {
        self.last_heard
    }

    pub(super) fn record_contact(&mut self, id: NodeId, now: Duration) {
        self.last_heard = now;
        if let Some(seen) = self.nodes.get_mut(&id) {
            seen.heard = now;
        }
    }

    /// Takes in what the protocol holds of a member, and says what that changes.
    pub(super) fn update(&mut self, now: Duration, member: Member, health: Health) -> Option<Effect> {
        let before = self.nodes.get(&member.id).copied();
        let was_active = before.is_some_and(|before| before.health.is_active());
        let same_life = before.is_some_and(|before| before.member == member);
        let arrives = health.is_active() && !(was_active && same_life);
        let heard = if arrives { now } else { before.map_or(Duration::ZERO, |before| before.heard) };
        self.nodes.insert(member.id, MemberStatus { member, health, heard });
        self.inactive -= usize::from(before.is_some() && !was_active);
        self.inactive += usize::from(!health.is_active());
        match (was_active, health.is_active()) {
            (true, true) if same_life => None,
            (_, true) => Some(Effect::Active(member)),
            (true, false) => Some(Effect::Inactive { id: member.id, left: health == Health::Left }),
            (false, false) => None,
        }
    }

    /// Forgets whom there is no room for.
    pub(super) fn trim(&mut self) -> Vec<NodeId> {
        let surplus = self.inactive.saturating_sub(MAX_INACTIVE);
        if surplus == 0 {
            return Vec::new();
        }
        let inactive = self.nodes.values().filter(|seen| !seen.health.is_active());
        let mut oldest: Vec<_> = inactive.map(|seen| (seen.heard, seen.member.id)).collect();
        oldest.sort_unstable();
        oldest.truncate(surplus);
        self.inactive -= surplus;
        self.nodes.retain(|id, seen| oldest.binary_search(&(seen.heard, *id)).is_err());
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
    fn only_changes_are_told() {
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
        let seen = table.get(NodeId::new(1)).expect("everyone ever seen");
        assert_eq!((seen.heard, seen.health), (Duration::from_secs(6), Health::Left));
    }

    #[test]
    fn who_was_heard_longest_ago_is_forgotten_first() {
        let mut table = MemberTable::new((0..MAX_INACTIVE as u64).map(|id| member(id, 1)));
        assert_eq!(table.trim(), []);
        table.record_contact(NodeId::new(0), Duration::from_secs(9));
        table.update(Duration::from_secs(1), member(9999, 1), Health::Active);
        assert_eq!(table.trim(), [], "an active node takes no room");
        table.update(Duration::from_secs(2), member(9999, 1), Health::Failed);
        assert_eq!(table.trim(), [NodeId::new(1)]);
        assert_eq!((table.inactive_count(), table.nodes().count()), (MAX_INACTIVE, MAX_INACTIVE));
    }
}
