//! Limits on the number of connections, in total and per address.

use std::{
    collections::BTreeMap,
    net::IpAddr,
    sync::{Arc, Mutex},
};

/// One in this many connection slots is reserved for local clients.
const LOCAL_RESERVE_DIVISOR: usize = 64;

/// A server's connection counts. Clones share them.
#[derive(Clone)]
pub(super) struct ConnectionLimiter {
    max_total: usize,
    max_per_address: usize,
    counts: Arc<Mutex<BTreeMap<IpAddr, usize>>>,
}

/// A slot for one connection, released on drop.
pub(super) struct ConnectionPermit {
    limiter: ConnectionLimiter,
    address: IpAddr,
}

impl ConnectionLimiter {
    pub(super) fn new(max_total: usize, max_per_address: usize) -> Self {
        Self { max_total, max_per_address, counts: Arc::default() }
    }

    /// Returns a permit for a connection from `address`, or `None` if a limit is reached. Some slots are
    /// reserved for local clients, so that a health check does not mistake a full server for a dead one.
    pub(super) fn try_acquire(&self, address: IpAddr, is_local: bool) -> Option<ConnectionPermit> {
        let mut counts = self.counts.lock().expect("lock poisoned");
        let total = counts.values().sum::<usize>();
        let from_address = counts.get(&address).copied().unwrap_or(0);
        // Local clients have no per-address limit, since they could exhaust the machine in other ways.
        let limit =
            if is_local { self.max_total } else { self.max_total - self.max_total / LOCAL_RESERVE_DIVISOR };
        if total >= limit || from_address >= self.max_per_address && !is_local {
            return None;
        }
        *counts.entry(address).or_default() += 1;
        Some(ConnectionPermit { limiter: self.clone(), address })
    }
}

impl Drop for ConnectionPermit {
    fn drop(&mut self) {
        let mut counts = self.limiter.counts.lock().expect("lock poisoned");
        if let Some(count) = counts.get_mut(&self.address) {
            *count -= 1;
        }
        counts.retain(|_, count| *count > 0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn limits_are_enforced_and_permits_are_released() {
        let [local, remote, other_remote] =
            ["127.0.0.1", "192.0.2.1", "2001:db8::1"].map(|ip| ip.parse().expect("an address"));
        let limiter = ConnectionLimiter::new(5, 2);
        let acquire = |ip| limiter.try_acquire(ip, ip == local);
        let mut taken: Vec<ConnectionPermit> =
            [remote, remote].map(|ip| acquire(ip).expect("a slot is free")).into();
        assert!(acquire(remote).is_none(), "the per-address limit is reached");
        taken.extend([local, local, local].map(|ip| acquire(ip).expect("local clients may use all slots")));
        assert!(acquire(other_remote).is_none() && acquire(local).is_none(), "all are taken");
        drop(taken.pop());
        taken.push(acquire(other_remote).expect("one is free again"));
        drop(taken);
        assert!(
            limiter.counts.lock().expect("lock poisoned").is_empty(),
            "released addresses were not removed"
        );
        let limiter = ConnectionLimiter::new(LOCAL_RESERVE_DIVISOR, LOCAL_RESERVE_DIVISOR);
        let taken: Vec<ConnectionPermit> =
            std::iter::from_fn(|| limiter.try_acquire(remote, false)).collect();
        assert!(
            taken.len() == LOCAL_RESERVE_DIVISOR - 1 && limiter.try_acquire(local, true).is_some(),
            "one slot is reserved for local clients"
        );
    }
}
