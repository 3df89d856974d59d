//! The division of one worker's time according to its shares, by stride scheduling (Waldspurger, Weihl 1995).

use alloc::collections::BTreeMap;
use core::time::Duration;

use crate::ledger::Key;

/// The longest time slice.
const MAX_SLICE: Duration = Duration::from_millis(50);

/// The period within which each deployment should get a slice, however small its share.
const CYCLE: Duration = Duration::from_millis(250);

/// The weight of a deployment that has lost its share, while it finishes its last part.
const DRAINING_WEIGHT: f64 = 0.25;

/// The most virtual time, in seconds, that a deployment can make up for after a pause such as the wait for a part.
const MAX_CREDIT: f64 = 1.0;

/// A scheduler of time slices. A deployment that has nothing to run leaves its time to the others.
#[derive(Debug, Default)]
pub struct TimeSharing {
    shares: BTreeMap<Key, f64>,
    /// The time that each deployment has had, divided by its weight.
    passes: BTreeMap<Key, f64>,
    /// The highest pass at which a slice has started.
    virtual_time: f64,
}

impl TimeSharing {
    /// Replaces the shares, which are in slots.
    pub fn set_shares(&mut self, shares: BTreeMap<Key, f64>) {
        self.shares = shares;
        self.passes.retain(|_, pass| *pass > self.virtual_time - MAX_CREDIT);
    }

    fn weight(&self, deployment: &Key) -> f64 {
        self.shares.get(deployment).copied().filter(|share| *share > 0.0).unwrap_or(DRAINING_WEIGHT)
    }

    fn pass(&self, deployment: &Key) -> f64 {
        let floor = self.virtual_time - MAX_CREDIT;
        self.passes.get(deployment).map_or(floor, |pass| pass.max(floor))
    }

    /// Chooses among the deployments that wait for a slot. Returns the position of the chosen one and the length of its
    /// slice, which is charged at once so that concurrent slices are shared out too.
    pub fn next<'a>(&mut self, waiting: impl Iterator<Item = &'a Key>) -> Option<(usize, Duration)> {
        let passes = waiting.enumerate().map(|(position, key)| (position, key, self.pass(key)));
        let (position, deployment, pass) = passes.min_by(|(.., a), (.., b)| a.total_cmp(b))?;
        let weight = self.weight(deployment);
        let slice = CYCLE.mul_f64(weight.min(1.0)).min(MAX_SLICE);
        self.virtual_time = self.virtual_time.max(pass);
        self.passes.insert(deployment.clone(), pass + slice.as_secs_f64() / weight);
        Some((position, slice))
    }

    /// Corrects the charge for a slice that was planned to take `slice` and took `used`.
    pub fn settle(&mut self, deployment: &Key, slice: Duration, used: Duration) {
        let correction = (used.as_secs_f64() - slice.as_secs_f64()) / self.weight(deployment);
        self.passes.insert(deployment.clone(), self.pass(deployment) + correction);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn time_follows_the_shares_even_if_slices_overrun() {
        let keys = ["a", "b", "c"].map(|name| alloc::format!("deployment:me:{name}").parse::<Key>().unwrap());
        let shares = [0.9, 0.09, 0.01];
        let mut sharing = TimeSharing::default();
        sharing.set_shares(keys.iter().cloned().zip(shares).collect());
        // A long time alone earns the others no more than the maximum credit.
        for _ in 0..1000 {
            sharing.next(keys[..1].iter());
        }
        let mut times = [0.0; 3];
        while times.iter().sum::<f64>() < 30.0 {
            let (chosen, slice) = sharing.next(keys.iter()).unwrap();
            let used = slice.mul_f64([0.5, 3.0, 1.0][chosen]);
            sharing.settle(&keys[chosen], slice, used);
            times[chosen] += used.as_secs_f64();
        }
        assert!(
            times.iter().zip(shares).all(|(time, share)| (time / 30.0 / share - 1.0).abs() < 0.06),
            "{times:?}"
        );
    }
}
