//! Checks for data whose only replicas are on inactive nodes.

use alloc::collections::BTreeSet;

use super::Node;
use crate::{id::Digest, ledger, member::NodeId, routing::ReplicaState};

impl Node {
    /// Returns `true` if some resource may be only on inactive nodes, other than those that a new node has replaced.
    pub fn may_lack_resources(&self) -> bool {
        self.may_lack(self.write_copies(), |_| true)
    }

    /// Like [`Self::may_lack_resources`], for the segments of streams, which have more replicas and no names.
    #[doc(hidden)]
    pub fn may_lack_segments(&self) -> bool {
        self.may_lack(self.write_copies().max(ledger::REPLICAS), |root| !self.is_named(root))
    }

    /// Returns `true` if a list may lack a resource: one that is known to be unreachable, or one that the inactive nodes
    /// have created with all its replicas.
    pub(super) fn may_list_incompletely(&self) -> bool {
        self.missing_members().count() >= self.write_copies().max(1) as usize || self.may_lack_resources()
    }

    fn may_lack(&self, replicas: u32, is_relevant: impl Fn(&Digest) -> bool) -> bool {
        let absent: BTreeSet<NodeId> = self.missing_members().collect();
        let is_unreachable = |root: &Digest| {
            let holders = self.routing.holders(root);
            holders.iter().all(|(holder, held)| !self.is_active(*holder) && *held == ReplicaState::Alive)
                && holders.iter().any(|(holder, _)| absent.contains(holder))
                && is_relevant(root)
        };
        let without_row = absent.iter().filter(|id| self.routing.version(**id).is_none()).count();
        !absent.is_empty() && (without_row >= replicas as usize || self.routing.roots().any(is_unreachable))
    }
}
