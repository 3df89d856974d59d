//! Decides which reservation may grow. It has no clock and never waits.
//!
//! Reservations are served in order of age, with backfilling: younger ones may pass a waiter for as long as it has to
//! wait for older or longer-lived ones anyway. After that none may, so the waiter cannot starve.

use std::collections::BTreeMap;

/// The memory beyond the capacity for small uploads and models, and the size up to which they are small.
const UPLOAD_LANE_BYTES: u64 = 12 << 20;

/// The size up to which a request is small, and the further memory that only such requests may use.
const SMALL_REQUEST_BYTES: u64 = 4 << 20;
const REQUEST_LANE_BYTES: u64 = 8 << 20;

/// The most memory that steps must leave to the requests that they make.
const MAX_REQUEST_SHARE: u64 = 256 << 20;

/// What memory is reserved for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MemoryUse {
    /// A request's body, processing and response, including downloads.
    Request,
    /// A streamed table or file.
    Upload,
    /// A model that is evicted when others need its memory.
    Cache,
    /// A work unit, or a part of a task.
    Work,
    /// A step of a workflow with its child processes. It may make requests while it holds memory.
    Step,
    /// A deployed model with its child processes.
    Model,
    /// An owner's tracked runs.
    Tracking,
}

impl MemoryUse {
    /// All uses, with their labels in metrics.
    pub const LABELS: [(Self, &'static str); 7] = [
        (Self::Request, "requests"),
        (Self::Upload, "uploads"),
        (Self::Cache, "cached_models"),
        (Self::Work, "work"),
        (Self::Step, "steps"),
        (Self::Model, "deployed_models"),
        (Self::Tracking, "tracking"),
    ];

    /// Ranks the uses by the time for which they keep their memory.
    fn lifetime(self) -> u8 {
        match self {
            Self::Request | Self::Upload | Self::Cache => 0,
            Self::Work | Self::Step => 1,
            Self::Model | Self::Tracking => 2,
        }
    }

    /// Returns `true` if this memory is held for too long for others to wait for it.
    pub(super) fn is_resident(self) -> bool {
        matches!(self, Self::Model | Self::Tracking)
    }
}

/// The state of one reservation.
#[derive(Clone, Copy)]
pub(super) struct Holder {
    /// Older reservations have lower IDs.
    pub(super) id: u64,
    pub(super) purpose: MemoryUse,
    pub(super) bytes: u64,
    /// The size that it waits for, or 0.
    pub(super) wanted: u64,
}

/// The answer to a reservation that wants to grow.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Decision {
    Grant,
    Wait,
    /// It fits once cached models have released this many bytes.
    Evict(u64),
    /// It must release what it holds, because an older waiter needs that.
    Abort,
    /// It cannot fit, because only this many bytes can become free.
    TooLarge(u64),
}

/// The reservations that hold memory or wait for it.
pub(super) struct Holders {
    pub(super) capacity: u64,
    pub(super) has_lanes: bool,
    pub(super) by_id: BTreeMap<u64, Holder>,
}

impl Holders {
    pub(super) fn sum(&self, counts: impl Fn(&Holder) -> bool) -> u64 {
        self.by_id
            .values()
            .filter(|holder| counts(holder))
            .map(|holder| holder.bytes)
            .fold(0, u64::saturating_add)
    }

    pub(super) fn waiters(&self) -> impl DoubleEndedIterator<Item = &Holder> {
        self.by_id.values().filter(|holder| holder.wanted > 0)
    }

    /// Returns the memory that steps and resident uses may hold together. Steps cannot take the rest, so their own
    /// requests cannot deadlock on them.
    fn step_limit(&self) -> u64 {
        self.capacity - (self.capacity / 3).min(MAX_REQUEST_SHARE)
    }

    /// Returns the largest reservation that fits beside the deployed models and the tracked runs.
    pub(super) fn ceiling(&self, purpose: MemoryUse) -> u64 {
        let limit = if purpose == MemoryUse::Step { self.step_limit() } else { self.capacity };
        limit.saturating_sub(self.sum(|other| other.purpose.is_resident() && other.purpose != purpose))
    }

    /// Returns the memory beyond the capacity that a reservation may use because it is small, or 0.
    pub(super) fn lane(&self, holder: &Holder) -> u64 {
        let (max_bytes, lane) = match holder.purpose {
            MemoryUse::Request => (SMALL_REQUEST_BYTES, UPLOAD_LANE_BYTES + REQUEST_LANE_BYTES),
            MemoryUse::Upload | MemoryUse::Cache | MemoryUse::Model | MemoryUse::Tracking => {
                (UPLOAD_LANE_BYTES, UPLOAD_LANE_BYTES)
            }
            MemoryUse::Work | MemoryUse::Step => (0, 0),
        };
        if self.has_lanes && holder.wanted <= max_bytes { lane } else { 0 }
    }

    /// Returns the bytes that `holder` lacks beside the other reservations that `stay`.
    fn deficit(&self, holder: &Holder, stay: impl Fn(&Holder) -> bool) -> u64 {
        let stays = |other: &Holder| other.id != holder.id && stay(other);
        let excess = |used: u64, limit| used.saturating_add(holder.wanted).saturating_sub(limit);
        let lane = self.lane(holder);
        // Measured processes and overdrafts can exceed the capacity, which must not close the lanes.
        let is_large = |other: &Holder| self.lane(&Holder { wanted: other.bytes, ..*other }) == 0;
        let large = if lane > 0 { self.sum(|other| stays(other) && is_large(other)) } else { 0 };
        let used = self.sum(stays) - large.saturating_sub(self.capacity);
        let overall = excess(used, self.capacity.saturating_add(lane));
        if holder.purpose != MemoryUse::Step {
            return overall;
        }
        let limited = self
            .sum(|other| stays(other) && (other.purpose == MemoryUse::Step || other.purpose.is_resident()));
        overall.max(excess(limited, self.step_limit()))
    }

    /// Decides whether `holder` may grow to the size that it wants.
    pub(super) fn decide(&self, holder: &Holder) -> Decision {
        let lane = self.lane(holder);
        let ceiling = self.ceiling(holder.purpose);
        if holder.wanted > ceiling.saturating_add(lane) {
            return Decision::TooLarge(ceiling);
        }
        // Holding back `holder` and its like does not free these for the waiter.
        let outlasts = |other: &Holder, waiter: &Holder| {
            let is_evictable = other.purpose == MemoryUse::Cache && other.wanted == 0;
            other.id < waiter.id && !is_evictable || other.purpose.lifetime() > holder.purpose.lifetime()
        };
        let mut older = self.waiters().take_while(|waiter| waiter.id < holder.id);
        let next = older.find(|waiter| self.deficit(waiter, |other| outlasts(other, waiter)) == 0);

        // Work in progress may pass, because finishing it frees memory.
        let is_in_progress = holder.bytes > UPLOAD_LANE_BYTES;
        if next.is_none() || lane > 0 || is_in_progress || holder.purpose.is_resident() {
            let deficit = self.deficit(holder, |_| true);
            if deficit == 0 {
                return Decision::Grant;
            }
            if self.deficit(holder, |other| other.purpose != MemoryUse::Cache || other.wanted > 0) == 0 {
                return Decision::Evict(deficit);
            }
        }
        // Waiters that hold memory can deadlock. The youngest then aborts, as in the wait-die scheme of databases.
        let is_rival =
            |other: &Holder| other.wanted > 0 && other.purpose.lifetime() == holder.purpose.lifetime();
        let is_deadlocked = next.is_some_and(|waiter| {
            self.deficit(waiter, |other| outlasts(other, waiter) || is_rival(other)) > 0
        });
        let youngest = self.waiters().rfind(|other| other.bytes > 0 && is_rival(other));
        if is_deadlocked && youngest.is_some_and(|youngest| youngest.id == holder.id) {
            Decision::Abort
        } else {
            Decision::Wait
        }
    }
}
