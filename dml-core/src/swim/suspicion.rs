//! The timeout of a suspicion that this node raised.
//!
//! The timeout is counted in probes of the suspect, each of which starts the timer for the next. A stall of this node
//! therefore uses up none of the suspect's chances to refute.

use core::time::Duration;

use foca::{Incarnation, Member as Update, State, Timer, TimerToken};

use super::{identity::SwimIdentity, local_health::MAX_MULTIPLIER};

/// Number of times that a healthy node probes a suspect during the suspicion timeout.
const PROBES: u32 = 3;

/// Number of probes after which a suspicion expires even if the suspect responds to requests. A node that receives no
/// datagrams must not wait for its peers forever.
const MAX_PROBES: u32 = 2 * MAX_MULTIPLIER * PROBES;

/// A suspicion that ends with a refutation or with the member being declared dead.
#[derive(Debug, Clone)]
pub(super) struct Suspicion {
    pub(super) suspect: SwimIdentity,
    incarnation: Incarnation,
    token: TimerToken,
    /// Time between probes.
    pub(super) interval: Duration,
    probes: u32,
    /// Number of probes since the suspect last responded to a request.
    silent_probes: u32,
    probed_at: Duration,
}

impl Suspicion {
    pub(super) fn new(
        suspect: SwimIdentity,
        incarnation: Incarnation,
        token: TimerToken,
        timeout: Duration,
    ) -> Self {
        let interval = timeout / PROBES;
        Self { suspect, incarnation, token, interval, probes: 0, silent_probes: 0, probed_at: Duration::ZERO }
    }

    /// Returns the suspect's entry for as long as it has not refuted the suspicion.
    pub(super) fn update(&self) -> Update<SwimIdentity> {
        Update::new(self.suspect.clone(), self.incarnation, State::Suspect)
    }

    /// Counts the next probe and returns its number from 1, or returns `None` if the suspicion has expired.
    /// `responded_at` is the time of the suspect's latest response to a request.
    pub(super) fn next_probe(
        &mut self,
        now: Duration,
        multiplier: u32,
        responded_at: Option<Duration>,
    ) -> Option<u32> {
        if responded_at.is_some_and(|at| at >= self.probed_at) {
            self.silent_probes = 0;
        }
        if self.silent_probes >= PROBES * multiplier || self.probes >= MAX_PROBES {
            return None;
        }
        self.probes += 1;
        self.silent_probes += 1;
        self.probed_at = now;
        Some(self.probes)
    }

    /// Returns the timer that makes foca declare the suspect dead.
    pub(super) fn into_timeout(self) -> Timer<SwimIdentity> {
        Timer::ChangeSuspectToDown {
            member_id: self.suspect,
            incarnation: self.incarnation,
            token: self.token,
        }
    }
}
