//! Membership settings, which trade detection time against traffic.

use core::{
    num::{NonZeroU8, NonZeroUsize},
    time::Duration,
};

use foca::{Config, PeriodicParams};

use super::codec;

/// The intervals, timeouts and fanouts of the membership protocol. All nodes of a cluster should use the same values.
///
/// A node that is slow itself lengthens `period`, `rtt`, `suspicion` and `refusal` by its
/// [local health multiplier](super::Swim::local_health_multiplier).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Settings {
    /// Probe interval: a node probes one peer per period.
    pub period: Duration,
    /// Timeout of a direct probe, after which indirect probes are sent. At most half the period.
    pub rtt: Duration,
    /// Time that a suspect has to refute the suspicion before it is declared dead.
    pub suspicion: Duration,
    /// Suspicion timeout after a refused connection. It can be short, because the process has either exited or will
    /// refute immediately.
    pub refusal: Duration,
    /// Gossip interval while there are updates to spread.
    pub gossip: Duration,
    /// Gossip fanout: the number of peers per interval.
    pub gossip_to: usize,
    /// Total number of times that a node transmits each update.
    pub repeats: u8,
    /// Number of indirect probes sent when a direct probe times out.
    pub helpers: usize,
    /// Discovery interval until another node accepts this one.
    pub join: Duration,
    /// Interval at which a node keeps contacting failed members and unknown addresses.
    pub announce: Duration,
    /// Interval at which a node requests one peer's full member list, in case it missed an update.
    pub feed: Duration,
    /// Maximum number of handshakes per discovery round.
    pub greet_to: usize,
}

impl Default for Settings {
    /// Returns settings for up to about a hundred nodes.
    fn default() -> Self {
        Self {
            period: Duration::from_millis(250),
            rtt: Duration::from_millis(100),
            suspicion: Duration::from_millis(550),
            refusal: Duration::from_millis(300),
            gossip: Duration::from_millis(100),
            gossip_to: 3,
            repeats: 16,
            helpers: 3,
            join: Duration::from_secs(1),
            announce: Duration::from_secs(5),
            feed: Duration::from_secs(10),
            greet_to: 8,
        }
    }
}

impl Settings {
    /// Returns settings for hundreds of nodes, with longer intervals and timeouts.
    pub fn large() -> Self {
        Self {
            period: Duration::from_millis(500),
            rtt: Duration::from_millis(200),
            suspicion: Duration::from_millis(1500),
            refusal: Duration::from_millis(600),
            gossip: Duration::from_millis(200),
            feed: Duration::from_secs(60),
            ..Self::default()
        }
    }

    /// Clamps the durations to valid values: at least 1 ms each, and `rtt` at most half the period.
    pub(super) fn clamped(self) -> Self {
        let minimum = Duration::from_millis(1);
        let period = self.period.max(minimum * 2);
        Self {
            period,
            rtt: self.rtt.clamp(minimum, period / 2),
            suspicion: self.suspicion.max(minimum),
            refusal: self.refusal.max(minimum),
            gossip: self.gossip.max(minimum),
            join: self.join.max(minimum),
            announce: self.announce.max(minimum),
            feed: self.feed.max(minimum),
            ..self
        }
    }

    pub(super) fn foca_config(&self) -> Config {
        let at_least_one = |n: usize| NonZeroUsize::MIN.saturating_add(n.saturating_sub(1));
        let every = |frequency, n| Some(PeriodicParams { frequency, num_members: at_least_one(n) });
        Config {
            probe_period: self.period,
            probe_rtt: self.rtt,
            num_indirect_probes: at_least_one(self.helpers),
            max_transmissions: NonZeroU8::new(self.repeats).unwrap_or(NonZeroU8::MIN),
            suspect_to_down_after: self.suspicion,
            // `MemberTable` evicts inactive members by count, not by age.
            remove_down_after: None,
            max_packet_size: at_least_one(codec::MAX_DATAGRAM_LEN - codec::FRAMING_LEN),
            notify_down_members: true,
            periodic_announce: every(self.feed, 1),
            // `Swim::discover` announces to failed members instead.
            periodic_announce_to_down_members: None,
            periodic_gossip: every(self.gossip, self.gossip_to),
        }
    }
}
