//! The types of fault that the simulator injects.

/// A type of fault.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Fault {
    /// A message is lost.
    Loss,
    /// A message is delayed by seconds.
    Delay,
    /// A message is overtaken by others.
    Reorder,
    /// A message arrives twice.
    Duplicate,
    /// A message arrives again after minutes.
    LateDuplicate,
    /// A link is cut in one direction.
    OneWayCut,
    /// The network splits into two sides, including workers and clients.
    Partition,
    /// A link is cut and restored repeatedly.
    Flapping,
    /// A db node crashes and stays down for a while.
    Crash,
    /// A db node crashes during a write, and only a prefix of the pending writes reaches the disk.
    CrashInPersist,
    /// A db node crashes during a write, which is torn and is rolled back at the next start.
    TornWrite,
    /// A db node crashes and restarts immediately.
    Restart,
    /// A db node loses its disk and rejoins with a new ID.
    DiskLoss,
    /// A db node is paused for a while, then receives all queued events at once.
    Pause,
    /// All traffic to and from a db node has high latency.
    SlowNode,
    /// A wall clock is wrong from the start.
    ClockOffset,
    /// A monotonic clock runs too fast or too slow.
    ClockDrift,
    /// A wall clock jumps.
    ClockJump,
    /// A disk is full for a while.
    DiskFull,
    /// A disk is slow for a while.
    SlowDisk,
    /// A blob is corrupt on one disk.
    BitRot,
    /// Some nodes briefly consider a live node dead.
    FalseDeath,
    /// A single node considers a live node dead for a long time.
    Disagreement,
    /// A worker uploads bytes that do not match their digest.
    WrongBytes,
    /// A worker crashes.
    WorkerKilled,
    /// A worker is paused for a while.
    WorkerStalled,
    /// A worker leaves gracefully.
    WorkerLeft,
    /// A client disconnects before it receives its response.
    ClientGone,
    /// A blob transfer between db nodes fails.
    FetchFails,
    /// DNS returns no addresses.
    DnsEmpty,
    /// DNS returns outdated addresses.
    DnsStale,
    /// DNS returns the addresses of unrelated hosts.
    DnsWrong,
}

/// All types of fault.
pub const FAULTS: [Fault; 32] = [
    Fault::Loss,
    Fault::Delay,
    Fault::Reorder,
    Fault::Duplicate,
    Fault::LateDuplicate,
    Fault::OneWayCut,
    Fault::Partition,
    Fault::Flapping,
    Fault::Crash,
    Fault::CrashInPersist,
    Fault::TornWrite,
    Fault::Restart,
    Fault::DiskLoss,
    Fault::Pause,
    Fault::SlowNode,
    Fault::ClockOffset,
    Fault::ClockDrift,
    Fault::ClockJump,
    Fault::DiskFull,
    Fault::SlowDisk,
    Fault::BitRot,
    Fault::FalseDeath,
    Fault::Disagreement,
    Fault::WrongBytes,
    Fault::WorkerKilled,
    Fault::WorkerStalled,
    Fault::WorkerLeft,
    Fault::ClientGone,
    Fault::FetchFails,
    Fault::DnsEmpty,
    Fault::DnsStale,
    Fault::DnsWrong,
];

impl Fault {
    /// Returns `true` if the lease invariants must hold despite this fault, as they must for worker and clock faults.
    pub(super) fn is_harmless(self) -> bool {
        matches!(
            self,
            Self::ClockOffset
                | Self::ClockDrift
                | Self::ClockJump
                | Self::WrongBytes
                | Self::WorkerKilled
                | Self::WorkerStalled
                | Self::WorkerLeft
                | Self::ClientGone
                | Self::BitRot
        )
    }
}
