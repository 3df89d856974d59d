//! Admits small writes far below a quota without measuring the owner's space, which visits every resource of the cluster.
//!
//! Workers do not see each other's allowances, so an owner can end up slightly above its quota.

use std::{collections::BTreeMap, sync::Mutex, time::Duration};

use tokio::time::Instant;

/// The time for which a measurement admits further writes.
const TTL: Duration = Duration::from_secs(5);

/// The free space below which every write is measured.
const MIN_FREE_BYTES: u64 = 64 << 20;

/// The ratio of the free space to an allowance. It bounds the excess if other workers fill the quota meanwhile.
const FREE_PER_ALLOWED: u64 = 64;

/// The bytes that each owner may add through this worker before the next measurement.
#[derive(Default)]
pub(crate) struct Allowances(Mutex<BTreeMap<String, Allowance>>);

struct Allowance {
    /// The quota at the time of the measurement.
    limit: u64,
    bytes: u64,
    expires: Instant,
}

impl Allowances {
    /// Replaces an owner's allowance after a measurement.
    pub(super) fn renew(&self, owner: &str, limit: u64, used: u64, now: Instant) {
        let mut all = self.0.lock().expect("lock poisoned");
        all.retain(|other, allowance| other != owner && now < allowance.expires);
        let free = limit.saturating_sub(used);
        if free >= MIN_FREE_BYTES {
            all.insert(owner.into(), Allowance { limit, bytes: free / FREE_PER_ALLOWED, expires: now + TTL });
        }
    }

    /// Deducts `bytes` from an owner's allowance. Returns `false` if the write needs a measurement.
    pub(super) fn spend(&self, owner: &str, limit: u64, bytes: u64, now: Instant) -> bool {
        let mut all = self.0.lock().expect("lock poisoned");
        let Some(allowance) = all.get_mut(owner) else { return false };
        let is_covered = allowance.limit == limit && now < allowance.expires && bytes <= allowance.bytes;
        if is_covered {
            allowance.bytes -= bytes;
        }
        is_covered
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_allowance_ends_when_it_is_spent_or_old_or_the_quota_is_changed_or_near() {
        let mib = 1 << 20;
        let limit = 200 * mib;
        let now = Instant::now();
        let allowances = Allowances::default();
        allowances.renew("a", limit, 72 * mib, now);
        assert!(!allowances.spend("b", limit, 1, now));
        assert!(!allowances.spend("a", limit - 1, 1, now));
        assert!(!allowances.spend("a", limit, 1, now + TTL));
        assert_eq!([mib, mib, 1].map(|bytes| allowances.spend("a", limit, bytes, now)), [true, true, false]);
        allowances.renew("a", limit, 137 * mib, now);
        assert!(!allowances.spend("a", limit, 0, now));
    }
}
