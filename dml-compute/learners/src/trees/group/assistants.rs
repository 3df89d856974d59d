//! The coordinator's assistants, from their invitation to their dismissal.

use std::time::{Duration, Instant};

use super::{
    exchange::{Ready, Welcome, decode, encode},
    placement::Machine,
    supply::Supplier,
};
use crate::{
    interface::host::{FitHost, Offer},
    trees::boosting::gradient_boosting::BoostingContext,
};

/// The interval between invitations.
const INVITATION_INTERVAL: Duration = Duration::from_secs(2);

/// The pause after assistants were of no use. Each invitation costs them some work.
const PAUSE_AFTER_DISMISSAL: Duration = Duration::from_secs(30);

/// The time within which an assistant must be ready to read the rows.
const SETUP_TIMEOUT: Duration = Duration::from_secs(20);

/// A coordinator accepts no offers for this long while one comes from a worker that is this many times faster. Such a worker
/// is about to get a copy of the work unit, and should get the assistants too.
const HANDOVER: (Duration, f64) = (Duration::from_secs(1), 1.5);

/// A worker whose offer was accepted.
pub(super) struct Assistant {
    pub(super) offer: Offer,
    accepted_at: Instant,
    /// Its first message, once that has arrived.
    ready: Option<Ready>,
    /// Its chunks in the current group. Empty if it is not a member.
    pub(super) chunks: Vec<usize>,
    /// True if it took part in the previous step.
    pub(super) has_state: bool,
}

impl Assistant {
    pub(super) fn machine(&self) -> Machine {
        Machine {
            row_memory: self.ready.as_ref().and_then(|ready| ready.row_memory),
            binned: self.chunks.clone(),
            ..offered_machine(&self.offer)
        }
    }
}

fn offered_machine(offer: &Offer) -> Machine {
    Machine {
        speed: operations_per_second(offer.speed),
        round_trip: offer.round_trip.as_secs_f64(),
        byte_time: 1.0 / offer.bandwidth,
        cached: offer.cached_chunks.clone(),
        ..Machine::default()
    }
}

pub(super) fn operations_per_second(speed: u32) -> f64 {
    f64::from(speed.max(1)) * 1e6
}

/// The workers that assist or have offered to. Dropping one closes its connection, which dismisses it.
pub(super) struct Assistants {
    /// Those that are ready. The members come first, in order of rank.
    pub(super) ready: Vec<Assistant>,
    starting: Vec<Assistant>,
    offers: Vec<Offer>,
    /// The offers that are of no use for a group. They stay open until the next step.
    pub(super) spare: Vec<Offer>,
    created_at: Instant,
    next_invitation: Instant,
}

impl Assistants {
    pub(super) fn new() -> Self {
        let now = Instant::now();
        Self {
            ready: Vec::new(),
            starting: Vec::new(),
            offers: Vec::new(),
            spare: Vec::new(),
            created_at: now,
            next_invitation: now,
        }
    }

    /// Invites workers if that is due, accepts the offers of those that are `promising`, and notes who has become ready.
    pub(super) fn poll(
        &mut self,
        context: BoostingContext,
        host: &dyn FitHost,
        is_promising: impl Fn(&Machine) -> bool,
    ) {
        let now = Instant::now();
        if now >= self.next_invitation {
            host.invite();
            self.next_invitation = now + INVITATION_INTERVAL;
        }
        self.offers.extend(host.take_offers());
        let (handover_time, factor) = HANDOVER;
        let awaits_handover = now < self.created_at + handover_time
            && self.offers.iter().any(|offer| f64::from(offer.speed) >= factor * f64::from(host.speed()));
        if !awaits_handover && !self.offers.is_empty() {
            let chunks = context.fit.rows.chunks().div_ceil(1 + self.expected());
            let welcome = encode(&Welcome { bins: context.bins, chunks });
            for mut offer in std::mem::take(&mut self.offers) {
                if !is_promising(&offered_machine(&offer)) {
                    self.pause(PAUSE_AFTER_DISMISSAL);
                    self.spare.push(offer);
                } else if offer.connection.send(&[]).and_then(|()| offer.connection.send(&welcome)).is_ok() {
                    let chunks = Vec::new();
                    self.starting.push(Assistant {
                        offer,
                        accepted_at: now,
                        ready: None,
                        chunks,
                        has_state: false,
                    });
                }
            }
        }
        self.collect_ready();
    }

    fn collect_ready(&mut self) {
        for mut assistant in std::mem::take(&mut self.starting) {
            match assistant.offer.connection.receive(Duration::ZERO) {
                Ok(Some(message)) => {
                    assistant.ready = decode(&message).ok();
                    self.ready.extend(assistant.ready.is_some().then_some(assistant));
                }
                Ok(None) if assistant.accepted_at.elapsed() < SETUP_TIMEOUT => self.starting.push(assistant),
                Ok(None) | Err(_) => {}
            }
        }
    }

    /// Returns the number of assistants that are ready or soon will be.
    pub(super) fn expected(&self) -> usize {
        self.ready.len() + self.starting.len() + self.offers.len()
    }

    /// Returns true if more assistants will soon be ready.
    pub(super) fn is_settling(&self) -> bool {
        self.expected() > self.ready.len()
    }

    /// Keeps the ready assistants with these indices, in this order, and dismisses the other ready ones.
    pub(super) fn keep(&mut self, indices: impl Iterator<Item = usize>) {
        let mut all = Vec::from_iter(self.ready.drain(..).map(Some));
        self.ready.extend(indices.filter_map(|index| all[index].take()));
        if self.ready.len() < all.len() {
            self.pause(PAUSE_AFTER_DISMISSAL);
        }
    }

    /// Turns the ready assistants and the spare offers into suppliers. New offers that are `promising` wait for the next poll.
    pub(super) fn take_suppliers(
        &mut self,
        context: BoostingContext,
        host: &dyn FitHost,
        is_promising: impl Fn(&Machine) -> bool,
    ) -> Vec<Supplier> {
        for offer in host.take_offers() {
            let list =
                if is_promising(&offered_machine(&offer)) { &mut self.offers } else { &mut self.spare };
            list.push(offer);
        }
        if !self.ready.is_empty() {
            self.pause(PAUSE_AFTER_DISMISSAL);
        }
        let ready =
            self.ready.drain(..).map(|assistant| Supplier::of_assistant(assistant.offer, assistant.chunks));
        ready.chain(self.spare.drain(..).filter_map(|offer| Supplier::accept(context, offer))).collect()
    }

    /// Dismisses everyone, and invites again after `pause`.
    pub(super) fn dismiss_all(&mut self, pause: Duration) {
        *self = Self { created_at: self.created_at, ..Self::new() };
        self.pause(pause);
    }

    fn pause(&mut self, pause: Duration) {
        self.next_invitation = self.next_invitation.max(Instant::now() + pause);
    }
}
