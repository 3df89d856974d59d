//! How many connections there are, in all and from each address.

use std::{
    collections::BTreeMap,
    net::IpAddr,
    sync::{Arc, Mutex},
};

/// One place of so many is kept for this machine itself.
const KEPT: usize = 64;

/// The connections of a server; clones count together.
#[derive(Clone)]
pub(super) struct ConnectionLimiter {
    most: usize,
    most_of_one: usize,
    seats: Arc<Mutex<BTreeMap<IpAddr, usize>>>,
}

/// The place of one connection, free again when it is dropped.
pub(super) struct ConnectionPermit {
    crowd: ConnectionLimiter,
    address: IpAddr,
}

impl ConnectionLimiter {
    pub(super) fn new(most: usize, most_of_one: usize) -> Self {
        Self { most, most_of_one, seats: Arc::default() }
    }

    /// A place for a connection from this address, if there is one. Some are kept for this machine itself: whoever looks
    /// whether a server lives is not to take a full one for a dead one.
    pub(super) fn try_acquire(&self, address: IpAddr, is_own: bool) -> Option<ConnectionPermit> {
        let mut seats = self.seats.lock().expect("nobody panics while holding it");
        let (all, of_one) = (seats.values().sum::<usize>(), seats.get(&address).copied().unwrap_or(0));
        // Whoever is on this machine can use it up in other ways, too.
        let most = if is_own { self.most } else { self.most - self.most / KEPT };
        if all >= most || of_one >= self.most_of_one && !is_own {
            return None;
        }
        *seats.entry(address).or_default() += 1;
        Some(ConnectionPermit { crowd: self.clone(), address })
    }
}

impl Drop for ConnectionPermit {
    fn drop(&mut self) {
        let mut seats = self.crowd.seats.lock().expect("nobody panics while holding it");
        if let Some(count) = seats.get_mut(&self.address) {
            *count -= 1;
        }
        seats.retain(|_, count| *count > 0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nobody_takes_more_than_its_share_and_what_is_given_back_is_free() {
        let [near, far, farther] =
            ["127.0.0.1", "192.0.2.1", "2001:db8::1"].map(|ip| ip.parse().expect("an address"));
        let crowd = ConnectionLimiter::new(5, 2);
        let enter = |ip| crowd.try_acquire(ip, ip == near);
        let mut taken: Vec<ConnectionPermit> = [far, far].map(|ip| enter(ip).expect("there is room")).into();
        assert!(enter(far).is_none(), "it has its share");
        taken.extend([near, near, near].map(|ip| enter(ip).expect("this machine may have all")));
        assert!(enter(farther).is_none() && enter(near).is_none(), "all are taken");
        drop(taken.pop());
        taken.push(enter(farther).expect("one is free again"));
        drop(taken);
        assert!(crowd.seats.lock().expect("nobody panicked").is_empty(), "it remembers who has gone");
        let crowd = ConnectionLimiter::new(KEPT, KEPT);
        let taken: Vec<ConnectionPermit> = std::iter::from_fn(|| crowd.try_acquire(far, false)).collect();
        assert!(
            taken.len() == KEPT - 1 && crowd.try_acquire(near, true).is_some(),
            "one is kept for this machine"
        );
    }
}
