//! The conditions under which a node compacts the names of a record that it writes.

use super::{Node, peers::PeerState};
use crate::{id::Digest, record::Names};

impl Node {
    /// Compacts the changed `names` of a record of the resource `root`, as far as that is safe now.
    pub(super) fn compact_names(&self, root: &Digest, names: &mut Names) {
        if self.has_earlier_writes(root) {
            names.forget_removed();
        }
    }

    /// Returns `true` if no member can have a write to the resource that this node lacks, other than one in flight.
    fn has_earlier_writes(&self, root: &Digest) -> bool {
        let was_equal =
            |peer: &PeerState| peer.unsynchronized.as_ref().is_some_and(|roots| !roots.contains(root));
        self.owned.contains(root)
            && self.changed_peers.is_none()
            && self.inactive_peers().next().is_none()
            && self.peers.values().filter(|peer| peer.active).all(was_equal)
    }
}
