//! The network: which line is cut, and what becomes of a message.

use crate::seeded_rng::SeededRng;
use alloc::{
    collections::{BTreeMap, BTreeSet},
    vec::Vec,
};
use core::time::Duration;

use super::fault::Fault;

/// Whoever sends and receives: a db node, a worker, a client.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Endpoint {
    Host(usize),
    Worker(usize),
    Client(usize),
}

/// How often a message meets a fault: once in so many times, never when 0.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct FaultRates {
    pub(super) loss: u32,
    pub(super) delay: u32,
    pub(super) reorder: u32,
    pub(super) duplicate: u32,
    pub(super) late_duplicate: u32,
}

/// What becomes of a message.
#[derive(Default)]
pub(super) struct Delivery {
    /// When it arrives; nothing if it gets lost.
    pub(super) delay: Option<Duration>,
    /// When it arrives again.
    pub(super) duplicate_delay: Option<Duration>,
    /// What happened to it.
    pub(super) fault: Option<Fault>,
}

/// All lines.
#[derive(Default)]
pub(super) struct Network {
    pub(super) rates: FaultRates,
    cut: BTreeSet<(Endpoint, Endpoint)>,
    /// On which side of a partition everybody is.
    sides: BTreeMap<Endpoint, u8>,
    /// Which partition it is, counted.
    partition: u32,
    pub(super) slow: BTreeSet<Endpoint>,
}

impl Network {
    /// Whole lines on which messages meet faults so often.
    pub(super) fn new(rates: FaultRates) -> Self {
        Self { rates, ..Self::default() }
    }

    /// Whether a message gets through.
    pub(super) fn can_send(&self, from: Endpoint, to: Endpoint) -> bool {
        !self.cut.contains(&(from, to)) && self.side(from) == self.side(to)
    }

    /// Whether a question and its answer get through.
    pub(super) fn is_connected(&self, a: Endpoint, b: Endpoint) -> bool {
        self.can_send(a, b) && self.can_send(b, a)
    }

    /// Cuts a line in one direction.
    pub(super) fn cut(&mut self, from: Endpoint, to: Endpoint) {
        self.cut.insert((from, to));
    }

    /// Mends a line.
    pub(super) fn restore(&mut self, from: Endpoint, to: Endpoint) {
        self.cut.remove(&(from, to));
    }

    /// Divides everybody.
    pub(super) fn start_partition(&mut self, sides: BTreeMap<Endpoint, u8>) {
        self.sides = sides;
        self.partition += 1;
    }

    /// Brings everybody together again.
    pub(super) fn end_partition(&mut self) {
        self.sides.clear();
    }

    /// The partition that lasts, and the side on which somebody is.
    pub(super) fn partition(&self, of: Endpoint) -> Option<(u32, u8)> {
        (!self.sides.is_empty()).then(|| (self.partition, self.side(of)))
    }

    fn side(&self, of: Endpoint) -> u8 {
        self.sides.get(&of).copied().unwrap_or(0)
    }

    /// Whether nothing is cut.
    pub(super) fn is_fully_connected(&self) -> bool {
        self.cut.is_empty() && self.sides.is_empty()
    }

    /// Mends everything.
    pub(super) fn heal(&mut self) {
        self.cut.clear();
        self.sides.clear();
        self.slow.clear();
        self.rates = FaultRates::default();
    }

    /// What becomes of a message that is sent now.
    pub(super) fn send(&self, rng: &mut SeededRng, from: Endpoint, to: Endpoint) -> Delivery {
        if !self.can_send(from, to) {
            return Delivery::default();
        }
        let slow = self.slow.contains(&from) || self.slow.contains(&to);
        let usual = if slow { rng.millis_between(50, 900) } else { rng.millis_between(1, 12) };
        let mut fate = Delivery { delay: Some(usual), ..Delivery::default() };
        let FaultRates { loss: lose, delay, reorder, duplicate: repeat, late_duplicate: repeat_late } =
            self.rates;
        if rng.one_in(lose) {
            (fate.delay, fate.fault) = (None, Some(Fault::Loss));
        } else if rng.one_in(delay) {
            (fate.delay, fate.fault) = (Some(rng.millis_between(500, 6_000)), Some(Fault::Delay));
        } else if rng.one_in(reorder) {
            (fate.delay, fate.fault) = (Some(usual + rng.millis_between(20, 200)), Some(Fault::Reorder));
        } else if rng.one_in(repeat) {
            (fate.duplicate_delay, fate.fault) = (Some(rng.millis_between(1, 2_000)), Some(Fault::Duplicate));
        } else if rng.one_in(repeat_late) {
            (fate.duplicate_delay, fate.fault) =
                (Some(rng.millis_between(60_000, 240_000)), Some(Fault::LateDuplicate));
        }
        fate
    }
}

/// Everybody in a world of this size.
pub(super) fn endpoints(hosts: usize, workers: usize, clients: usize) -> Vec<Endpoint> {
    let hosts = (0..hosts).map(Endpoint::Host);
    hosts.chain((0..workers).map(Endpoint::Worker)).chain((0..clients).map(Endpoint::Client)).collect()
}
