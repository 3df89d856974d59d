//! Peer discovery: decides when to contact discovered addresses and previously known members, and which addresses are
//! next.

use crate::{member::Member, seeded_rng::SeededRng};
use alloc::vec::Vec;
use core::{net::SocketAddr, time::Duration};

use super::{settings::Settings, table::MemberStatus};

/// A node that has been alone for this long retries less often.
const FAST_RETRY_WINDOW: Duration = Duration::from_secs(60);

/// The discovered addresses and the schedule for contacting them.
#[derive(Debug)]
pub(super) struct PeerDiscovery {
    me: SocketAddr,
    addresses: Vec<SocketAddr>,
    /// If this node has moved: the earlier addresses of all members, including its own. They may have been dealt out anew, so
    /// it greets them in turn while it is alone.
    former: Vec<SocketAddr>,
    /// Index of the address at which the next round of handshakes starts.
    cursor: usize,
    last_round: Option<Duration>,
    /// `true` if another node has accepted this one.
    joined: bool,
    alone_since: Duration,
}

impl PeerDiscovery {
    pub(super) fn new(me: Member, known: &[Member]) -> Self {
        let has_moved = known.iter().any(|member| member.id == me.id && member.address != me.address);
        let former = known.iter().map(|member| member.address);
        Self {
            me: me.address,
            former: former.filter(|address| has_moved && *address != me.address).collect(),
            addresses: Vec::new(),
            cursor: 0,
            last_round: None,
            joined: false,
            alone_since: Duration::ZERO,
        }
    }

    /// Replaces the discovered addresses. A new address triggers a round immediately.
    pub(super) fn set_addresses(&mut self, mut addresses: Vec<SocketAddr>, rng: &mut SeededRng) {
        addresses.retain(|address| *address != self.me);
        addresses.sort_unstable();
        addresses.dedup();
        if addresses.iter().any(|address| self.addresses.binary_search(address).is_err()) {
            self.last_round = None;
            self.cursor = rng.below(addresses.len());
        }
        self.addresses = addresses;
    }

    /// Records that this node has been accepted, or has lost all its peers.
    pub(super) fn set_joined(&mut self, joined: bool, now: Duration) {
        if self.joined && !joined {
            self.alone_since = now;
            self.last_round = None;
        }
        self.joined = joined;
    }

    pub(super) fn is_joined(&self) -> bool {
        self.joined
    }

    /// Returns the time of the next round, or `None` if there is no address and no inactive member.
    pub(super) fn deadline(&self, inactive: usize, settings: &Settings) -> Option<Duration> {
        if self.addresses.is_empty() && inactive == 0 {
            return None;
        }
        let Some(last) = self.last_round else { return Some(Duration::ZERO) };
        let retries_fast = last < self.alone_since + FAST_RETRY_WINDOW;
        Some(last + if retries_fast && !self.joined { settings.join } else { settings.announce })
    }

    /// Starts a round and returns the next batch of addresses, round-robin, skipping those of active members.
    pub(super) fn next_handshakes<'a>(
        &mut self,
        now: Duration,
        nodes: impl Iterator<Item = &'a MemberStatus>,
        settings: &Settings,
    ) -> Vec<SocketAddr> {
        self.last_round = Some(now);
        let active = nodes.filter(|status| status.health.is_active());
        let mut active_addresses: Vec<_> = active.map(|status| status.member.address).collect();
        active_addresses.sort_unstable();
        let after = self.addresses.iter().skip(self.cursor);
        let before = self.addresses.iter().take(self.cursor);
        let unknown = after.chain(before).filter(|address| active_addresses.binary_search(address).is_err());
        let mut batch: Vec<_> = unknown.copied().take(settings.greet_to).collect();
        if let Some(next) = batch.last().and_then(|last| self.addresses.binary_search(last).ok()) {
            self.cursor = next + 1;
        }
        if let Some(former) = self.former.first().copied().filter(|_| !self.joined) {
            self.former.rotate_left(1);
            batch.extend((!batch.contains(&former)).then_some(former));
        }
        batch
    }
}
