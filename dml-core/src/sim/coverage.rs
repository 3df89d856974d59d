//! Coverage points: rare situations that the simulation must reach. The test fails if one never occurs in any seed,
//! because the run then proves nothing about it.

/// A rare situation that the simulation must reach.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum CoveragePoint {
    /// Both sides of a partition finished units of the same round.
    BothSidesFinished,
    /// The owner of a job crashed while workers held leases on it.
    OwnerDiedWithLeases,
    /// A node with a tombstone received a live replica, or vice versa.
    TombstoneMetLiveCopy,
    /// A replica was sent to a second node because the first did not acknowledge it.
    CopyReplanned,
    /// A duplicate replica arrived after the resource's tombstone was collected.
    LateDuplicateAfterBurial,
    /// A message was for an earlier incarnation of its receiver, or from an earlier incarnation of its sender.
    LetterOfEarlierLife,
    /// Each side of a merge had units that the other lacked.
    MergedBothWays,
    /// A disk was full while a write was pending.
    FullWhileWriting,
    /// A write was acknowledged without a node whose disk was full.
    WrittenBesideFullDisk,
    /// A tombstone was collected.
    Buried,
    /// A disk was lost with all its replicas.
    DiskLost,
    /// A node crashed with pending writes.
    DiedWhileWriting,
    /// A node restarted with a stale record.
    OldReplicaReturned,
    /// A node forwarded a request for a resource that it does not hold, and received the response.
    RoutedOn,
    /// A deletion by name removed that name, and the resource kept its other names.
    NameTaken,
    /// A claim was served by a node other than the one that received it.
    WorkFromElsewhere,
    /// Two nodes leased the same work unit, each unaware of the other.
    TwoOwners,
    /// A result arrived after its work unit was finished.
    ResultNotNeeded,
    /// A lease was lost while its worker was busy.
    LeaseLost,
    /// A corrupt blob was detected and fetched again.
    BlobMended,
    /// A message waited for the blobs that it references.
    LetterWaitedForBlobs,
    /// A message was dropped because its blobs could not be fetched.
    BlobsDidNotCome,
    /// An upload that did not match its digest was rejected.
    WrongBytesRefused,
    /// A deleted resource was created again.
    MadeAgain,
    /// A canceled training was resumed.
    TakenUpAgain,
    /// A paused node resumed with messages waiting.
    LettersAfterSleep,
    /// A write was acknowledged with the full replication factor during the fault phase.
    FullyCopied,
    /// A write was acknowledged with fewer replicas because fewer nodes were active.
    FewerCopies,
    /// A request was rejected because no holder of the resource was reachable.
    Unreachable,
    /// A node ingested several events before it acted.
    ActedOnMany,
    /// A worker reported the state of a later round than that of its leased unit.
    RoundsAtOnce,
    /// A worker was assigned its unit of the next round in response to a report.
    WentOn,
}

/// All coverage points.
pub const COVERAGE_POINTS: [CoveragePoint; 32] = [
    CoveragePoint::BothSidesFinished,
    CoveragePoint::OwnerDiedWithLeases,
    CoveragePoint::TombstoneMetLiveCopy,
    CoveragePoint::CopyReplanned,
    CoveragePoint::LateDuplicateAfterBurial,
    CoveragePoint::LetterOfEarlierLife,
    CoveragePoint::MergedBothWays,
    CoveragePoint::FullWhileWriting,
    CoveragePoint::WrittenBesideFullDisk,
    CoveragePoint::Buried,
    CoveragePoint::DiskLost,
    CoveragePoint::DiedWhileWriting,
    CoveragePoint::OldReplicaReturned,
    CoveragePoint::RoutedOn,
    CoveragePoint::NameTaken,
    CoveragePoint::WorkFromElsewhere,
    CoveragePoint::TwoOwners,
    CoveragePoint::ResultNotNeeded,
    CoveragePoint::LeaseLost,
    CoveragePoint::BlobMended,
    CoveragePoint::LetterWaitedForBlobs,
    CoveragePoint::BlobsDidNotCome,
    CoveragePoint::WrongBytesRefused,
    CoveragePoint::MadeAgain,
    CoveragePoint::TakenUpAgain,
    CoveragePoint::LettersAfterSleep,
    CoveragePoint::FullyCopied,
    CoveragePoint::FewerCopies,
    CoveragePoint::Unreachable,
    CoveragePoint::ActedOnMany,
    CoveragePoint::RoundsAtOnce,
    CoveragePoint::WentOn,
];
