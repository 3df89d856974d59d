//! The division of one worker's time according to its shares, by stride scheduling (Waldspurger, Weihl 1995).

use alloc::collections::BTreeMap;
use core::time::Duration;

use crate::ledger::Key;

/// The longest time slice.
const MAX_SLICE: Duration = Duration::from_millis(50);

/// The period within which each deployment should get a slice, however small its share.
const CYCLE: Duration = Duration::from_millis(250);

/// The weight of a deployment that has no share.
const DEFAULT_WEIGHT: f64 = 0.1;

/// The most virtual time, in seconds, that a deployment can make up for after a pause such as the wait for a part.
const MAX_CREDIT: f64 = 1.0;

/// The multiple of its share that a deployment may use while the others on its worker pause. A cheap model with a small
/// share would otherwise answer as many queries in one such pause as in the rest of the window.
const MAX_OVERUSE: f64 = 2.0;

/// A scheduler of time slices. A deployment that has nothing to run leaves its time to the others.
#[derive(Debug, Default)]
pub struct TimeSharing {
    shares: BTreeMap<Key, f64>,
    accounts: BTreeMap<Key, Account>,
    /// The highest pass at which a slice has started.
    virtual_time: f64,
}

#[derive(Debug, Clone, Copy)]
struct Account {
    /// The time that the deployment has had, divided by its weight.
    pass: f64,
    /// The time in seconds until which it is throttled, if it shares the worker.
    throttled_until: f64,
}

impl TimeSharing {
    /// Replaces the shares, which are in slots.
    pub fn set_shares(&mut self, shares: BTreeMap<Key, f64>) {
        self.accounts.retain(|deployment, _| shares.contains_key(deployment));
        self.shares = shares;
    }

    fn weight(&self, deployment: &Key) -> f64 {
        self.shares.get(deployment).copied().filter(|share| *share > 0.0).unwrap_or(DEFAULT_WEIGHT)
    }

    /// Returns a deployment's account, with no more credit than it may have.
    fn account(&self, now: Duration, deployment: &Key) -> Account {
        let stored = self.accounts.get(deployment);
        let at_least = |floor: f64, field: fn(&Account) -> f64| stored.map_or(floor, field).max(floor);
        Account {
            pass: at_least(self.virtual_time - MAX_CREDIT, |account| account.pass),
            throttled_until: at_least(now.as_secs_f64() - CYCLE.as_secs_f64(), |account| {
                account.throttled_until
            }),
        }
    }

    fn is_throttled(&self, now: Duration, deployment: &Key) -> bool {
        self.account(now, deployment).throttled_until > now.as_secs_f64()
            && self.shares.iter().any(|(other, share)| other != deployment && *share > 0.0)
    }

    /// Chooses among the deployments that wait for a slot. Returns the position of the chosen one and the length of its
    /// slice, which is charged at once so that concurrent slices are shared out too. If it chooses none, ask again soon.
    pub fn next<'a>(
        &mut self,
        now: Duration,
        waiting: impl Iterator<Item = &'a Key>,
    ) -> Option<(usize, Duration)> {
        let eligible = waiting.enumerate().filter(|(_, key)| !self.is_throttled(now, key));
        let passes = eligible.map(|(position, key)| (position, key, self.account(now, key).pass));
        let (position, deployment, pass) = passes.min_by(|(.., a), (.., b)| a.total_cmp(b))?;
        let slice = CYCLE.mul_f64(self.weight(deployment).min(1.0)).min(MAX_SLICE);
        self.virtual_time = self.virtual_time.max(pass);
        self.charge(now, deployment, slice.as_secs_f64());
        Some((position, slice))
    }

    /// Corrects the charge for a slice that was planned to take `slice` and took `used`.
    pub fn settle(&mut self, now: Duration, deployment: &Key, slice: Duration, used: Duration) {
        self.charge(now, deployment, used.as_secs_f64() - slice.as_secs_f64());
    }

    fn charge(&mut self, now: Duration, deployment: &Key, seconds: f64) {
        let mut account = self.account(now, deployment);
        let weighted = seconds / self.weight(deployment);
        account.pass += weighted;
        // Time that a deployment takes while it has the worker to itself must not count against it later.
        let limit = now.as_secs_f64() + MAX_CREDIT;
        account.throttled_until = (account.throttled_until + weighted / MAX_OVERUSE).min(limit);
        self.accounts.insert(deployment.clone(), account);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Runs one slot for 30 s, in which only the `waiting` deployments have work. Returns the part of the time that each got.
    fn run(shares: &[f64], waiting: usize) -> alloc::vec::Vec<f64> {
        let keys = ["a", "b", "c"].map(|name| alloc::format!("deployment:me:{name}").parse::<Key>().unwrap());
        let mut sharing = TimeSharing::default();
        sharing.set_shares(keys.iter().cloned().zip(shares.iter().copied()).collect());
        let mut parts = alloc::vec![0.0; waiting];
        let mut now = Duration::ZERO;
        while now < Duration::from_secs(30) {
            let Some((chosen, slice)) = sharing.next(now, keys[..waiting].iter()) else {
                now += Duration::from_millis(10);
                continue;
            };
            let used = slice.mul_f64([1.0, 3.0, 0.5][chosen]);
            now += used;
            sharing.settle(now, &keys[chosen], slice, used);
            parts[chosen] += used.as_secs_f64() / 30.0;
        }
        parts
    }

    fn is_close(actual: &[f64], expected: &[f64]) -> bool {
        actual.iter().zip(expected).all(|(actual, expected)| (actual / expected - 1.0).abs() < 0.05)
    }

    #[test]
    fn time_follows_the_shares_even_if_slices_overrun() {
        let shares = [0.01, 0.09, 0.9];
        assert!(is_close(&run(&shares, 3), &shares), "{:?}", run(&shares, 3));
    }

    #[test]
    fn unused_time_goes_to_the_others_within_a_limit() {
        assert!(is_close(&run(&[0.1, 0.9], 1), &[0.2]));
        assert!(is_close(&run(&[0.6, 0.4], 1), &[1.0]));
        assert!(is_close(&run(&[0.1, 0.0], 1), &[1.0]));
    }
}
