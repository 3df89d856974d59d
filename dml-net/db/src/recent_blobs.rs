//! A cache of the blobs that are known to be on the local disk.

use std::{
    collections::{BTreeMap, VecDeque},
    time::{Duration, SystemTime},
};

use dml_core::Digest;

/// Time for which a stored or touched blob is assumed to exist without checking the disk. Garbage collection
/// spares blobs that were stored or touched in the last 60 s, so after 10 s a record still has 50 s in which
/// to reference the blob.
const RECENT_TTL: Duration = Duration::from_secs(10);

/// Maximum number of entries in [`RecentBlobs`].
const MAX_RECENT: usize = 1 << 16;

/// The blobs that were recently stored or touched. Most reports reference such a blob, and so need no disk
/// access.
#[derive(Default)]
pub(super) struct RecentBlobs {
    since: BTreeMap<Digest, SystemTime>,
    /// Insertions in order, oldest first, for eviction.
    order: VecDeque<(SystemTime, Digest)>,
    /// Number of times a blob was found missing or corrupt.
    losses: u64,
}

/// The start of a disk operation. The blob's timestamp on disk is no older than this.
#[derive(Clone, Copy)]
pub(super) struct OperationStart {
    /// Time on the system clock, which also sets file timestamps.
    time: SystemTime,
    losses: u64,
}

impl RecentBlobs {
    pub(super) fn begin_operation(&self) -> OperationStart {
        OperationStart { time: SystemTime::now(), losses: self.losses }
    }

    /// Returns the blobs whose presence must be checked on disk.
    pub(super) fn unconfirmed(&self, mut blobs: Vec<Digest>) -> Vec<Digest> {
        if !blobs.is_empty() {
            let now = SystemTime::now();
            blobs.retain(|blob| self.since.get(blob).is_none_or(|since| is_expired(*since, now)));
        }
        blobs
    }

    /// Records that a blob was stored or touched no earlier than `start`.
    pub(super) fn remember(&mut self, digest: Digest, start: OperationStart) {
        if start.losses != self.losses {
            // A blob was lost during the operation, and it may have been this one.
            return;
        }
        let now = SystemTime::now();
        while let Some((since, old)) = self.order.front().copied()
            && (self.order.len() >= MAX_RECENT || is_expired(since, now))
        {
            self.order.pop_front();
            if self.since.get(&old) == Some(&since) {
                self.since.remove(&old);
            }
        }
        self.since.insert(digest, start.time);
        self.order.push_back((start.time, digest));
    }

    /// Records that a blob is missing or corrupt.
    pub(super) fn forget(&mut self, digest: Digest) {
        self.losses += 1;
        self.since.remove(&digest);
    }
}

/// Returns true if an entry has expired, or if the clock was set back so that its age is unknown.
fn is_expired(since: SystemTime, now: SystemTime) -> bool {
    now.duration_since(since).map_or(true, |age| age >= RECENT_TTL)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn recent_entries_expire_and_are_bounded() {
        let key = |n: usize| Digest::of(&n.to_le_bytes());
        let mut recent = RecentBlobs::default();
        let mut start = recent.begin_operation();
        start.time -= RECENT_TTL;
        recent.remember(key(0), start);
        assert_eq!(recent.unconfirmed(vec![key(0)]), [key(0)], "it was touched too long ago");
        start.time += 2 * RECENT_TTL;
        recent.remember(key(0), start);
        assert_eq!(recent.unconfirmed(vec![key(0)]), [key(0)], "the clock was set back");
        for n in 0..MAX_RECENT + 9 {
            recent.remember(key(n), recent.begin_operation());
        }
        assert_eq!((recent.since.len(), recent.order.len()), (MAX_RECENT, MAX_RECENT));
        assert_eq!(recent.unconfirmed(vec![key(8), key(9), key(MAX_RECENT + 8)]), [key(8)]);
    }

    #[test]
    fn a_loss_during_a_disk_operation_is_not_missed() {
        let mut recent = RecentBlobs::default();
        let digest = Digest::of(b"blob");
        let start = recent.begin_operation();
        recent.forget(digest);
        recent.remember(digest, start);
        assert_eq!(recent.unconfirmed(vec![digest]), [digest]);
    }
}
