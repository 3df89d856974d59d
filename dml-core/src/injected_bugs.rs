//! Injected bugs that test the simulator ([`crate::sim`]), which must detect each of them. Without the `planted`
//! feature they are compiled out.

/// A bug that can be injected into a db node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u8)]
pub enum Bug {
    /// A write is acknowledged before it is durable.
    AcknowledgesEarly = 1,
    /// A write is acknowledged after only one replica.
    AcknowledgesOneCopy,
    /// The owner is chosen by comparing addresses as strings.
    OwnerByText,
    /// The owner is the holder with the highest address.
    OwnerIsHighest,
    /// A merge drops finished units of the same round.
    MergeForgetsUnits,
    /// A merge keeps the earlier round.
    LesserRoundWins,
    /// A live replica of an earlier generation overwrites a tombstone.
    TombstoneGivesWay,
    /// Leases are timed by the wall clock.
    WallClockLease,
    /// The epoch of a lease is not checked.
    EpochIgnored,
    /// A round is reduced while a unit is missing.
    FoldsIncompleteRound,
    /// Inactive holders count as replicas.
    CountsDeadHolders,
    /// A tombstone is collected without the agreement of other nodes.
    BuriesUnasked,
    /// Routing table rows are versioned by their change count alone, without the node's generation.
    RowWithoutGeneration,
    /// Messages for or from an earlier incarnation are accepted.
    HearsEarlierLives,
    /// A replica is accepted before its blobs have arrived. This bug is in the runtime, not in the state machine.
    CopyWithoutBlobs,
}

/// All bugs that can be injected.
#[cfg(feature = "planted")]
pub const BUGS: [Bug; 15] = [
    Bug::AcknowledgesEarly,
    Bug::AcknowledgesOneCopy,
    Bug::OwnerByText,
    Bug::OwnerIsHighest,
    Bug::MergeForgetsUnits,
    Bug::LesserRoundWins,
    Bug::TombstoneGivesWay,
    Bug::WallClockLease,
    Bug::EpochIgnored,
    Bug::FoldsIncompleteRound,
    Bug::CountsDeadHolders,
    Bug::BuriesUnasked,
    Bug::RowWithoutGeneration,
    Bug::HearsEarlierLives,
    Bug::CopyWithoutBlobs,
];

#[cfg(feature = "planted")]
static INJECTED: core::sync::atomic::AtomicU8 = core::sync::atomic::AtomicU8::new(0);

/// Injects a bug into all nodes of this process, replacing the previous one.
#[cfg(feature = "planted")]
pub fn inject(bug: Option<Bug>) {
    INJECTED.store(bug.map_or(0, |bug| bug as u8), core::sync::atomic::Ordering::SeqCst);
}

/// Returns `true` if `bug` is currently injected.
#[cfg(feature = "planted")]
pub(crate) fn is_injected(bug: Bug) -> bool {
    INJECTED.load(core::sync::atomic::Ordering::Relaxed) == bug as u8
}

/// Returns `false`: bugs can only be injected with the `planted` feature.
#[cfg(not(feature = "planted"))]
pub(crate) const fn is_injected(_: Bug) -> bool {
    false
}

/// A bug that can be injected into the handoff of replicas. [`crate::sim::run_with_changes`] must detect each.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u8)]
#[non_exhaustive]
pub enum HandoffBug {
    /// A replica is dropped as soon as the routing table lists enough other holders.
    // The numbers follow those of `Bug`, with which they share a variable.
    TrustsRoutingTable = 128,
    /// A node confirms another node's handoff while it is about to drop its own replica.
    ConfirmsWhileDropping,
}

/// Like [`inject`], for a [`HandoffBug`].
#[cfg(feature = "planted")]
pub fn inject_handoff_bug(bug: HandoffBug) {
    INJECTED.store(bug as u8, core::sync::atomic::Ordering::SeqCst);
}

/// Returns `true` if `bug` is currently injected.
#[cfg(feature = "planted")]
pub(crate) fn is_handoff_bug_injected(bug: HandoffBug) -> bool {
    INJECTED.load(core::sync::atomic::Ordering::Relaxed) == bug as u8
}

/// Returns `false`: bugs can only be injected with the `planted` feature.
#[cfg(not(feature = "planted"))]
pub(crate) const fn is_handoff_bug_injected(_: HandoffBug) -> bool {
    false
}

/// A bug that breaks a promise of an acknowledgement. [`crate::sim::run`] must detect each.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u8)]
#[non_exhaustive]
pub enum AckBug {
    /// Any batch of a resource counts for a write, even one that lacks the changed record.
    CountsAnyBatch = 192,
    /// A node that has located a record ignores who has it, and trusts its routing table.
    ForgetsLocatedHolders,
    /// A name resolves among the reachable resources alone.
    IgnoresUnreachableNames,
    /// A deletion also removes the creations that it has not observed.
    DeletesUnobserved,
}

impl AckBug {
    /// Like [`inject`], for this bug.
    #[cfg(feature = "planted")]
    pub fn inject(self) {
        INJECTED.store(self as u8, core::sync::atomic::Ordering::SeqCst);
    }

    /// Returns `true` if this bug is currently injected.
    pub(crate) fn is_injected(self) -> bool {
        #[cfg(feature = "planted")]
        return INJECTED.load(core::sync::atomic::Ordering::Relaxed) == self as u8;
        #[cfg(not(feature = "planted"))]
        false
    }
}

/// A bug that shows when a machine returns. [`crate::sim::run_with_machines`] must detect each.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u8)]
#[non_exhaustive]
pub enum MachineBug {
    /// A resource that outlives a prune loses its names.
    PruneTakesNames = 224,
    /// A prune counts every use before the latest one that it knows as observed.
    OrdersUsesByTime,
    /// A shared cluster presumes a member lost when a new node has its address. This bug is in the runtime.
    TrustsAddresses,
    /// Tombstones are collected without a member that is only presumed lost.
    CollectsWithoutRemoval,
}

impl MachineBug {
    /// Like [`inject`], for this bug.
    #[cfg(feature = "planted")]
    pub fn inject(self) {
        INJECTED.store(self as u8, core::sync::atomic::Ordering::SeqCst);
    }

    /// Returns `true` if this bug is currently injected.
    pub(crate) fn is_injected(self) -> bool {
        #[cfg(feature = "planted")]
        return INJECTED.load(core::sync::atomic::Ordering::Relaxed) == self as u8;
        #[cfg(not(feature = "planted"))]
        false
    }
}
