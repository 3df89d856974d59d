//! The simulated network: link cuts, partitions and message faults.

use crate::seeded_rng::SeededRng;
use alloc::{
    collections::{BTreeMap, BTreeSet},
    vec::Vec,
};
use core::time::Duration;

use super::fault::Fault;

/// A sender or receiver: a db node, a worker or a client.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Endpoint {
    Host(usize),
    Worker(usize),
    Client(usize),
}

/// Message fault rates. Each fault affects one in that many messages, and none if the rate is 0.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct FaultRates {
    pub(super) loss: u32,
    pub(super) delay: u32,
    pub(super) reorder: u32,
    pub(super) duplicate: u32,
    pub(super) late_duplicate: u32,
}

/// The outcome of sending a message.
#[derive(Default)]
pub(super) struct Delivery {
    /// The delay until the message arrives, or `None` if it is lost.
    pub(super) delay: Option<Duration>,
    /// The delay until a duplicate arrives, if any.
    pub(super) duplicate_delay: Option<Duration>,
    /// The fault that affected the message, if any.
    pub(super) fault: Option<Fault>,
}

/// The state of all links.
#[derive(Default)]
pub(super) struct SimNetwork {
    pub(super) rates: FaultRates,
    cut: BTreeSet<(Endpoint, Endpoint)>,
    /// Each endpoint's side of the current partition.
    sides: BTreeMap<Endpoint, u8>,
    /// Number of partitions so far, which identifies the current one.
    partition: u32,
    pub(super) slow: BTreeSet<Endpoint>,
    pub(super) asleep: BTreeSet<Endpoint>,
}

impl SimNetwork {
    /// Creates a fully connected network with the given fault rates.
    pub(super) fn new(rates: FaultRates) -> Self {
        Self { rates, ..Self::default() }
    }

    /// Returns `true` if the link from `from` to `to` is up.
    pub(super) fn can_send(&self, from: Endpoint, to: Endpoint) -> bool {
        let is_asleep = self.asleep.contains(&from) || self.asleep.contains(&to);
        !is_asleep && !self.cut.contains(&(from, to)) && self.side(from) == self.side(to)
    }

    /// Returns `true` if the link is up in both directions.
    pub(super) fn is_connected(&self, a: Endpoint, b: Endpoint) -> bool {
        self.can_send(a, b) && self.can_send(b, a)
    }

    /// Cuts a link in one direction.
    pub(super) fn cut(&mut self, from: Endpoint, to: Endpoint) {
        self.cut.insert((from, to));
    }

    /// Restores a link in one direction.
    pub(super) fn restore(&mut self, from: Endpoint, to: Endpoint) {
        self.cut.remove(&(from, to));
    }

    /// Partitions the endpoints into the given sides.
    pub(super) fn start_partition(&mut self, sides: BTreeMap<Endpoint, u8>) {
        self.sides = sides;
        self.partition += 1;
    }

    /// Moves an endpoint to the side of another one, if there is a partition.
    pub(super) fn move_beside(&mut self, endpoint: Endpoint, other: Endpoint) {
        if let Some((_, side)) = self.partition(other) {
            self.sides.insert(endpoint, side);
        }
    }

    /// Heals the current partition.
    pub(super) fn end_partition(&mut self) {
        self.sides.clear();
    }

    /// Returns the number of the current partition and the endpoint's side, or `None` if there is no partition.
    pub(super) fn partition(&self, endpoint: Endpoint) -> Option<(u32, u8)> {
        (!self.sides.is_empty()).then(|| (self.partition, self.side(endpoint)))
    }

    fn side(&self, endpoint: Endpoint) -> u8 {
        self.sides.get(&endpoint).copied().unwrap_or(0)
    }

    /// Returns `true` if there is no cut link and no partition.
    pub(super) fn is_fully_connected(&self) -> bool {
        self.cut.is_empty() && self.sides.is_empty() && self.asleep.is_empty()
    }

    /// Ends all network faults.
    pub(super) fn heal(&mut self) {
        self.cut.clear();
        self.sides.clear();
        self.slow.clear();
        self.asleep.clear();
        self.rates = FaultRates::default();
    }

    /// Decides the outcome of a message that is sent now.
    pub(super) fn send(&self, rng: &mut SeededRng, from: Endpoint, to: Endpoint) -> Delivery {
        if !self.can_send(from, to) {
            return Delivery::default();
        }
        let slow = self.slow.contains(&from) || self.slow.contains(&to);
        let latency = if slow { rng.millis_between(50, 900) } else { rng.millis_between(1, 12) };
        let mut delivery = Delivery { delay: Some(latency), ..Delivery::default() };
        let rates = self.rates;
        if rng.one_in(rates.loss) {
            delivery.delay = None;
            delivery.fault = Some(Fault::Loss);
        } else if rng.one_in(rates.delay) {
            delivery.delay = Some(rng.millis_between(500, 6_000));
            delivery.fault = Some(Fault::Delay);
        } else if rng.one_in(rates.reorder) {
            delivery.delay = Some(latency + rng.millis_between(20, 200));
            delivery.fault = Some(Fault::Reorder);
        } else if rng.one_in(rates.duplicate) {
            delivery.duplicate_delay = Some(rng.millis_between(1, 2_000));
            delivery.fault = Some(Fault::Duplicate);
        } else if rng.one_in(rates.late_duplicate) {
            delivery.duplicate_delay = Some(rng.millis_between(60_000, 240_000));
            delivery.fault = Some(Fault::LateDuplicate);
        }
        delivery
    }
}

/// Returns all endpoints of a cluster of the given size.
pub(super) fn endpoints(hosts: usize, workers: usize, clients: usize) -> Vec<Endpoint> {
    let hosts = (0..hosts).map(Endpoint::Host);
    hosts.chain((0..workers).map(Endpoint::Worker)).chain((0..clients).map(Endpoint::Client)).collect()
}
