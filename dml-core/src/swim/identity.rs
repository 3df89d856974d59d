//! Adapters for foca: the identity of a member, and the random number generator.

use core::convert::Infallible;

use rand_core::TryRng;

use crate::{
    member::{Member, NodeId},
    seeded_rng::SeededRng,
};

/// A member, and the number of times it has rejoined since it started because its peers declared it dead.
///
/// The node ID serves as foca's address. A new node at an old socket address is therefore a different member, and
/// ignores pings for its predecessor.
#[derive(Debug, Clone)]
pub(super) struct SwimIdentity {
    pub(super) member: Member,
    pub(super) renewal: u32,
}

impl SwimIdentity {
    pub(super) fn new(member: Member) -> Self {
        Self { member, renewal: 0 }
    }

    fn rank(&self) -> (u32, u32) {
        (self.member.generation, self.renewal)
    }
}

/// Ignores the socket address, which is fixed for a generation and is not part of the identity. This lets a datagram
/// omit its receiver's address.
impl PartialEq for SwimIdentity {
    fn eq(&self, other: &Self) -> bool {
        self.member.id == other.member.id && self.rank() == other.rank()
    }
}

impl Eq for SwimIdentity {}

impl foca::Identity for SwimIdentity {
    type Addr = NodeId;

    fn renew(&self) -> Option<Self> {
        let renewal = self.renewal.checked_add(1)?;
        Some(Self { renewal, ..self.clone() })
    }

    fn addr(&self) -> NodeId {
        self.member.id
    }

    fn win_addr_conflict(&self, other: &Self) -> bool {
        self.rank() > other.rank()
    }
}

impl TryRng for SeededRng {
    type Error = Infallible;

    fn try_next_u32(&mut self) -> Result<u32, Infallible> {
        Ok((self.next_u64() >> 32) as u32)
    }

    fn try_next_u64(&mut self) -> Result<u64, Infallible> {
        Ok(self.next_u64())
    }

    fn try_fill_bytes(&mut self, bytes: &mut [u8]) -> Result<(), Infallible> {
        for chunk in bytes.chunks_mut(8) {
            chunk.copy_from_slice(&self.next_u64().to_le_bytes()[..chunk.len()]);
        }
        Ok(())
    }
}
