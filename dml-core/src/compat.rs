//! Deprecated names, which forward to their replacements.
//!
//! Each submodule holds the old items of the public module that it is named after, which re-exports them.

use alloc::{collections::BTreeSet, string::String, vec::Vec};
use core::time::Duration;

use crate::{
    digest_summary::DigestSummary,
    ensemble::Bag,
    id::Digest,
    job::{Job, Plan, Progress, Work},
    lease::{Lease, Leases, Slot, WorkUnit},
    member::{KnownMember, Member, NodeId, OwnerRank},
    node::{Event, Node, NodeStats, Ticket},
    parent::Parent,
    record::{Body, Metadata, Names, Record},
    replication::Candidate,
    resources::JobRequirements,
    routing::{LocalRow, ReplicaState, RoutingTable, RowChange, RowVersion},
    schedule::Scheduler,
    split::Split,
    token::{Scope, Token},
    training::TrainingSpec,
};

pub(crate) mod root {
    #[doc(hidden)]
    #[deprecated(since = "0.2.0", note = "renamed to `digest_summary`")]
    pub use crate::digest_summary as consistency;
    #[doc(hidden)]
    #[deprecated(since = "0.2.0", note = "renamed to `injected_bugs`")]
    pub use crate::injected_bugs as planted;
    #[doc(hidden)]
    #[deprecated(since = "0.2.0", note = "renamed to `KnownMember`")]
    pub use crate::member::KnownMember as Known;
    #[doc(hidden)]
    #[deprecated(since = "0.2.0", note = "renamed to `RecordKind`")]
    pub use crate::record::RecordKind as Kind;
}

pub(crate) mod dataset {
    #[doc(hidden)]
    #[deprecated(since = "0.2.0", note = "renamed to `NonNumericValues`")]
    pub type Strays = crate::dataset::NonNumericValues;
    #[doc(hidden)]
    #[deprecated(since = "0.2.0", note = "renamed to `MAX_NON_NUMERIC_CHARS`")]
    pub const MAX_STRAY: usize = crate::dataset::MAX_NON_NUMERIC_CHARS;
}

pub(crate) mod digest_summary {
    use super::*;

    #[doc(hidden)]
    #[deprecated(since = "0.2.0", note = "renamed to `DigestSummary`")]
    pub type Summary = crate::digest_summary::DigestSummary;
    #[doc(hidden)]
    #[deprecated(since = "0.2.0", note = "renamed to `BucketDigests`")]
    pub type Sums = crate::digest_summary::BucketDigests;

    #[doc(hidden)]
    #[deprecated(since = "0.2.0", note = "renamed to `resource_digest`")]
    pub fn family<'a>(records: impl IntoIterator<Item = (Digest, &'a Record)>) -> Digest {
        crate::digest_summary::resource_digest(records)
    }

    #[doc(hidden)]
    #[deprecated(since = "0.2.0", note = "renamed to `bucket_of`")]
    pub fn part(root: &Digest) -> u8 {
        crate::digest_summary::bucket_of(root)
    }

    #[doc(hidden)]
    #[deprecated(since = "0.2.0", note = "renamed to `differing_buckets`")]
    pub fn differing(mine: &DigestSummary, theirs: &DigestSummary) -> Vec<u8> {
        crate::digest_summary::differing_buckets(mine, theirs)
    }
}

pub(crate) mod id {
    #[doc(hidden)]
    #[deprecated(since = "0.2.0", note = "renamed to `ParseDigestError`")]
    pub use crate::id::ParseDigestError as NotADigest;
}

pub(crate) mod injected_bugs {
    #[cfg(feature = "planted")]
    #[doc(hidden)]
    #[deprecated(since = "0.2.0", note = "renamed to `inject`")]
    pub fn plant(bug: Option<crate::injected_bugs::Bug>) {
        crate::injected_bugs::inject(bug)
    }
}

pub(crate) mod job {
    #[doc(hidden)]
    #[deprecated(since = "0.2.0", note = "renamed to `LearningProblem`")]
    pub type Problem = crate::job::LearningProblem;
}

pub(crate) mod lease {
    #[doc(hidden)]
    #[deprecated(since = "0.2.0", note = "renamed to `WorkUnit`")]
    pub use crate::lease::WorkUnit as Piece;
    #[doc(hidden)]
    #[deprecated(since = "0.2.0", note = "renamed to `MAX_LOST_LEASES`")]
    pub const MAX_LOST: u32 = crate::lease::MAX_LOST_LEASES;
}

pub(crate) mod member {
    #[doc(hidden)]
    #[deprecated(since = "0.2.0", note = "renamed to `ParseNodeIdError`")]
    pub use crate::member::ParseNodeIdError as NotANode;
    #[doc(hidden)]
    #[deprecated(since = "0.2.0", note = "renamed to `KnownMember`")]
    pub type Known = crate::member::KnownMember;
    #[doc(hidden)]
    #[deprecated(since = "0.2.0", note = "renamed to `OwnerRank`")]
    pub type Place = crate::member::OwnerRank;
}

pub(crate) mod node {
    #[doc(hidden)]
    #[deprecated(since = "0.3.0", note = "a resource may have any number of names")]
    pub const MAX_NAMES: usize = 64;
    #[doc(hidden)]
    #[deprecated(since = "0.2.0", note = "renamed to `Envelope`")]
    pub type Letter = crate::node::Envelope;
    #[doc(hidden)]
    #[deprecated(since = "0.2.0", note = "renamed to `ResourceRecords`")]
    pub type Family = crate::node::ResourceRecords;
    #[doc(hidden)]
    #[deprecated(since = "0.2.0", note = "renamed to `NodeStats`")]
    pub type Tally = crate::node::NodeStats;
    #[doc(hidden)]
    #[deprecated(since = "0.2.0", note = "renamed to `NodeCounters`")]
    pub type Done = crate::node::NodeCounters;
    #[doc(hidden)]
    #[deprecated(since = "0.2.0", note = "renamed to `LeaseInfo`")]
    pub type LeaseSeen = crate::node::LeaseInfo;
    #[doc(hidden)]
    #[deprecated(since = "0.2.0", note = "renamed to `WorkerInfo`")]
    pub type WorkerSeen = crate::node::WorkerInfo;
    #[doc(hidden)]
    #[deprecated(since = "0.2.0", note = "renamed to `WorkOutcome`")]
    pub use crate::node::WorkOutcome as Outcome;
    #[doc(hidden)]
    #[deprecated(since = "0.2.0", note = "renamed to `RecordEntry`")]
    pub type Entry = crate::node::RecordEntry;
}

pub(crate) mod record {
    #[doc(hidden)]
    #[deprecated(since = "0.2.0", note = "renamed to `DecodeRecordError`")]
    pub use crate::record::DecodeRecordError as NotARecord;
    #[doc(hidden)]
    #[deprecated(since = "0.2.0", note = "renamed to `RecordKind`")]
    pub use crate::record::RecordKind as Kind;
}

pub(crate) mod replication {
    use super::*;

    #[doc(hidden)]
    #[deprecated(since = "0.2.0", note = "renamed to `write_quorum`")]
    pub fn wanted_copies(factor: u32, active: usize) -> usize {
        crate::replication::write_quorum(factor, active)
    }

    #[doc(hidden)]
    #[deprecated(since = "0.2.0", note = "renamed to `place_replicas`")]
    pub fn place(datum: Digest, holders: usize, factor: u32, candidates: &[Candidate]) -> Vec<NodeId> {
        crate::replication::place_replicas(datum, holders, factor, candidates)
    }
}

pub(crate) mod rng {
    #[doc(hidden)]
    #[deprecated(since = "0.2.0", note = "renamed to `uniform`")]
    pub const fn unit(seed: u64, index: u64) -> f64 {
        crate::rng::uniform(seed, index)
    }

    #[doc(hidden)]
    #[deprecated(since = "0.2.0", note = "renamed to `permute`")]
    pub const fn place(seed: u64, index: u64, n: u64) -> u64 {
        crate::rng::permute(seed, index, n)
    }
}

pub(crate) mod routing {
    #[doc(hidden)]
    #[deprecated(since = "0.2.0", note = "renamed to `RowVersion`")]
    pub type Version = crate::routing::RowVersion;
    #[doc(hidden)]
    #[deprecated(since = "0.2.0", note = "renamed to `ReplicaState`")]
    pub use crate::routing::ReplicaState as Held;
    #[doc(hidden)]
    #[deprecated(since = "0.2.0", note = "renamed to `RowChange`")]
    pub type Change = crate::routing::RowChange;
    #[doc(hidden)]
    #[deprecated(since = "0.2.0", note = "renamed to `LocalRow`")]
    pub type OwnRow = crate::routing::LocalRow;
    #[doc(hidden)]
    #[deprecated(since = "0.2.0", note = "renamed to `ApplyOutcome`")]
    pub use crate::routing::ApplyOutcome as Applied;
    #[doc(hidden)]
    #[deprecated(since = "0.2.0", note = "renamed to `RoutingTable`")]
    pub type Routing = crate::routing::RoutingTable;
}

pub(crate) mod schedule {
    #[doc(hidden)]
    #[deprecated(since = "0.2.0", note = "renamed to `SchedulingKey`")]
    pub type Turn = crate::schedule::SchedulingKey;
    #[doc(hidden)]
    #[deprecated(since = "0.2.0", note = "renamed to `SchedulingParams`")]
    pub type Standing = crate::schedule::SchedulingParams;
    #[doc(hidden)]
    #[deprecated(since = "0.2.0", note = "renamed to `Scheduler`")]
    pub type Shares = crate::schedule::Scheduler;
}

pub(crate) mod sim {
    #[doc(hidden)]
    #[deprecated(since = "0.2.0", note = "renamed to `CoveragePoint`")]
    pub use crate::sim::CoveragePoint as Sometimes;
    #[doc(hidden)]
    #[deprecated(since = "0.2.0", note = "renamed to `COVERAGE_POINTS`")]
    pub const SOMETIMES: [crate::sim::CoveragePoint; 32] = crate::sim::COVERAGE_POINTS;
}

pub(crate) mod swim {
    #[doc(hidden)]
    #[deprecated(since = "0.2.0", note = "renamed to `MemberStatus`")]
    pub type Seen = crate::swim::MemberStatus;
}

impl Bag {
    #[doc(hidden)]
    #[deprecated(since = "0.2.0", note = "renamed to `contains`")]
    pub fn holds(self, row: u64) -> bool {
        self.contains(row)
    }
}

impl Plan {
    #[doc(hidden)]
    #[deprecated(since = "0.2.0", note = "renamed to `contains`")]
    pub fn has(&self, piece: WorkUnit) -> bool {
        self.contains(piece)
    }

    #[doc(hidden)]
    #[deprecated(since = "0.2.0", note = "renamed to `unit_range`")]
    pub fn share(&self, index: u32, count: usize) -> core::ops::Range<usize> {
        self.unit_range(index, count)
    }
}

impl Work {
    #[doc(hidden)]
    #[deprecated(since = "0.2.0", note = "renamed to `can_abandon_units`")]
    pub fn can_give_up(&self) -> bool {
        self.can_abandon_units()
    }
}

impl Progress {
    #[doc(hidden)]
    #[deprecated(since = "0.2.0", note = "renamed to `is_ready_to_reduce`")]
    pub fn is_foldable(&self, plan: &Plan) -> bool {
        self.is_ready_to_reduce(plan)
    }
}

impl Leases {
    #[doc(hidden)]
    #[deprecated(since = "0.2.0", note = "renamed to `record_affinity`")]
    pub fn remember(&mut self, slot: Slot, worker: &str) {
        self.record_affinity(slot, worker)
    }

    #[doc(hidden)]
    #[deprecated(since = "0.2.0", note = "renamed to `last_worker`")]
    pub fn last_hands(&self, job: Digest, unit: u32) -> Option<&str> {
        self.last_worker(job, unit)
    }

    #[doc(hidden)]
    #[deprecated(since = "0.2.0", note = "renamed to `for_job`")]
    pub fn of(&self, job: Digest) -> impl Iterator<Item = (Slot, u64, &str, Duration)> {
        self.for_job(job)
    }

    #[doc(hidden)]
    #[deprecated(since = "0.2.0", note = "renamed to `held_unit`")]
    pub fn unit_of(&self, lease: &Lease) -> Option<(Slot, &str)> {
        self.held_unit(lease)
    }

    #[doc(hidden)]
    #[deprecated(since = "0.2.0", note = "renamed to `advance_round`")]
    pub fn move_on(&mut self, job: Digest, round: u32) {
        self.advance_round(job, round)
    }

    #[doc(hidden)]
    #[deprecated(since = "0.2.0", note = "renamed to `complete`")]
    pub fn done(&mut self, slot: &Slot) {
        self.complete(slot)
    }

    #[doc(hidden)]
    #[deprecated(since = "0.2.0", note = "renamed to `lost_count`")]
    pub fn lost(&self, slot: &Slot) -> u32 {
        self.lost_count(slot)
    }
}

impl Member {
    #[doc(hidden)]
    #[deprecated(since = "0.2.0", note = "renamed to `owner_rank`")]
    pub fn place(&self) -> OwnerRank {
        self.owner_rank()
    }
}

impl Node {
    #[doc(hidden)]
    #[deprecated(since = "0.2.0", note = "renamed to `ingest`")]
    pub fn take(&mut self, now: Duration, event: Event) {
        self.ingest(now, event)
    }

    #[doc(hidden)]
    #[deprecated(since = "0.2.0", note = "renamed to `restore_members`")]
    pub fn remember(&mut self, members: impl IntoIterator<Item = KnownMember>) {
        self.restore_members(members)
    }

    #[doc(hidden)]
    #[deprecated(since = "0.2.0", note = "renamed to `originating_ticket`")]
    pub fn asker(&self, sent: Ticket) -> Option<Ticket> {
        self.originating_ticket(sent)
    }

    #[doc(hidden)]
    #[deprecated(since = "0.2.0", note = "renamed to `stats`")]
    pub fn tally(&self) -> NodeStats {
        self.stats()
    }
}

impl Parent<'_> {
    #[doc(hidden)]
    #[deprecated(since = "0.2.0", note = "renamed to `needed_jobs`")]
    pub fn wanted<'j>(
        self,
        id: Digest,
        jobs: impl Iterator<Item = Digest>,
        job: impl Fn(&Digest) -> Option<&'j Job>,
    ) -> BTreeSet<Digest> {
        self.needed_jobs(id, jobs, job)
    }
}

impl Body {
    #[doc(hidden)]
    #[deprecated(since = "0.2.0", note = "renamed to `is_within_limits`")]
    pub fn is_bounded(&self) -> bool {
        self.is_within_limits()
    }
}

impl JobRequirements {
    #[doc(hidden)]
    #[deprecated(since = "0.3.0", note = "use `Metadata::requirements`")]
    pub fn from_names(names: &Names) -> Self {
        names.metadata().requirements()
    }

    #[doc(hidden)]
    #[deprecated(since = "0.3.0", note = "use `Metadata::requirements_name`")]
    pub fn to_name(&self) -> String {
        Metadata::requirements_name(self)
    }
}

impl Names {
    #[doc(hidden)]
    #[deprecated(since = "0.3.0", note = "use `Metadata`")]
    pub fn annotation_name(key: &str, value: &str) -> String {
        Metadata::name(key, value)
    }

    #[doc(hidden)]
    #[deprecated(since = "0.3.0", note = "use `Names::metadata`")]
    pub fn annotation(&self, key: &str) -> Option<&str> {
        self.metadata().latest(key)
    }

    #[doc(hidden)]
    #[deprecated(since = "0.3.0", note = "use `Metadata::edit_name`")]
    pub fn edit_name(change: &str) -> String {
        Metadata::edit_name(change)
    }

    #[doc(hidden)]
    #[deprecated(since = "0.3.0", note = "use `Metadata::edits`")]
    pub fn edits(&self) -> impl Iterator<Item = &str> {
        self.metadata().edits()
    }

    #[doc(hidden)]
    #[deprecated(since = "0.3.0", note = "use `Metadata::prefixes`")]
    pub fn prefixes(&self) -> impl Iterator<Item = &str> {
        self.metadata().prefixes()
    }

    #[doc(hidden)]
    #[deprecated(since = "0.2.0", note = "renamed to `created_ms`")]
    pub fn since(&self) -> u64 {
        self.created_ms()
    }

    #[doc(hidden)]
    #[deprecated(since = "0.2.0", note = "renamed to `assigned_at`")]
    pub fn given(&self, name: &str) -> Option<u64> {
        self.assigned_at(name)
    }

    #[doc(hidden)]
    #[deprecated(since = "0.2.0", note = "renamed to `assign`")]
    pub fn give(&mut self, name: String, at: u64) {
        self.assign(name, at)
    }

    #[doc(hidden)]
    #[deprecated(since = "0.2.0", note = "renamed to `unassign`")]
    pub fn take(&mut self, name: &str) -> bool {
        self.unassign(name)
    }
}

impl LocalRow {
    #[doc(hidden)]
    #[deprecated(since = "0.2.0", note = "renamed to `bump_version`")]
    pub fn advance(&mut self) {
        self.bump_version()
    }

    #[doc(hidden)]
    #[deprecated(since = "0.2.0", note = "renamed to `changes_since`")]
    pub fn since(
        &self,
        since: Option<RowVersion>,
        limit: usize,
    ) -> (Option<RowVersion>, Vec<RowChange>, RowVersion) {
        self.changes_since(since, limit)
    }
}

impl RoutingTable {
    #[doc(hidden)]
    #[deprecated(since = "0.2.0", note = "renamed to `replica_state`")]
    pub fn held(&self, node: NodeId, datum: &Digest) -> Option<ReplicaState> {
        self.replica_state(node, datum)
    }

    #[doc(hidden)]
    #[deprecated(since = "0.2.0", note = "renamed to `roots`")]
    pub fn data(&self) -> impl Iterator<Item = &Digest> {
        self.roots()
    }
}

impl Scheduler {
    #[doc(hidden)]
    #[deprecated(since = "0.2.0", note = "renamed to `record_grant`")]
    pub fn serve(&mut self, job: &Digest) {
        self.record_grant(job)
    }

    #[doc(hidden)]
    #[deprecated(since = "0.2.0", note = "renamed to `park`")]
    pub fn rest(&mut self, job: &Digest) {
        self.park(job)
    }
}

impl Scope {
    #[doc(hidden)]
    #[deprecated(since = "0.2.0", note = "renamed to `is_join`")]
    pub fn is_to_join(self) -> bool {
        self.is_join()
    }
}

impl Token {
    #[doc(hidden)]
    #[deprecated(since = "0.2.0", note = "renamed to `accepts`")]
    pub fn admits(&self, secret: &str, now_ms: u64) -> bool {
        self.accepts(secret, now_ms)
    }
}

impl TrainingSpec {
    #[doc(hidden)]
    #[deprecated(since = "0.2.0", note = "renamed to `validation_splits`")]
    pub fn judged_splits(&self) -> Vec<Split> {
        self.validation_splits()
    }
}
