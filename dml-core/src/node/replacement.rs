//! Members that seem to have lost their disks, because a new node has their address.
//!
//! That is only a presumption: the member may return at another address. It is enough for a rollout to go on, but never for
//! dropping a tombstone. If it lasts for a tombstone's lifetime and all nodes share it, the member is
//! [removed](super::removal), and tombstones expire again. Should it return after all, it stops with its disk unchanged.

use alloc::vec::Vec;

use super::{Node, peers::PeerState};
use crate::member::NodeId;

/// What a node concludes when a new node has the address of an inactive member. Later variants conclude more.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum AddressReuse {
    Ignore,
    PresumeLost,
    Remove,
}

impl Node {
    /// Concludes nothing from addresses, so that only a removal says that a member is gone.
    #[doc(hidden)]
    pub fn ignore_address_reuse(&mut self) {
        self.address_reuse = AddressReuse::Ignore;
    }

    /// Keeps the whole cluster from removing [replaced members](Self::replaced_members) by itself.
    #[doc(hidden)]
    pub fn keep_replaced_members(&mut self) {
        self.address_reuse = self.address_reuse.min(AddressReuse::PresumeLost);
    }

    /// Returns the members that are presumed to have lost their disks.
    #[doc(hidden)]
    pub fn replaced_members(&self) -> Vec<NodeId> {
        self.peers.values().filter(|peer| self.is_replaced(peer)).map(|peer| peer.member.id).collect()
    }

    /// Returns `true` if a new node has the address of an inactive one.
    ///
    /// A node that previously had another address does not count. It may have this one by chance, because
    /// containers reuse the addresses of stopped ones.
    pub(super) fn is_replaced(&self, lost: &PeerState) -> bool {
        let at = lost.member.address;
        let is_replacement =
            |peer: &PeerState| peer.active && !peer.address_changed && peer.member.address == at;
        let replaced_by_me = !self.address_changed && self.me.address == at;
        self.address_reuse != AddressReuse::Ignore
            && !lost.active
            && (replaced_by_me || self.peers.values().any(is_replacement))
    }

    /// Returns the replaced members that this node has no reason to keep.
    fn dispensable_members(&self) -> Vec<NodeId> {
        let may_remove = self.address_reuse == AddressReuse::Remove && !self.is_ledger_stopped;
        if may_remove { self.replaced_members() } else { Vec::new() }
    }

    /// Returns the members to whose removal this node consents. Each node waits for itself, because after a restart it
    /// does not know yet whether the ledger needs them.
    pub(super) fn removable_members(&self) -> Vec<NodeId> {
        let mut members = self.dispensable_members();
        members.retain(|id| {
            self.peers[id].replaced_at.is_some_and(|at| at + self.settings.bury_after <= self.now)
        });
        members
    }

    /// Keeps replaced members for as long as the ledger may need them.
    #[doc(hidden)]
    pub fn set_ledger_stopped(&mut self, is_stopped: bool) {
        self.is_ledger_stopped = is_stopped;
    }

    /// Starts the timers of the members that have just been replaced, and resets those of the others.
    pub(super) fn note_replacements(&mut self) {
        let dispensable = self.dispensable_members();
        for (id, peer) in &mut self.peers {
            peer.replaced_at = dispensable.contains(id).then(|| peer.replaced_at.unwrap_or(self.now));
        }
    }

    /// Removes the members that were replaced a tombstone's lifetime ago, if all active nodes consent.
    pub(super) fn remove_replaced_members(&mut self) {
        let mut lost = self.removable_members();
        // Another node may reach the member at an address that this one does not know.
        lost.retain(|id| self.peers.values().all(|peer| !peer.active || peer.removable.contains(id)));
        self.forget(lost);
    }
}
