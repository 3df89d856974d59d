//! Records: the CRDTs that db nodes store and replicate, each keyed by the ID of what it describes.

use alloc::{collections::BTreeMap, format, string::String, vec::Vec};
use core::cmp::Ordering;

use serde::{Deserialize, Serialize};

use crate::{
    dataset::Dataset,
    id::Digest,
    injected_bugs::{self, Bug},
    job::{Job, Work},
    merge::{self, Merge},
    revocation::Revocation,
    study::Study,
    token::Token,
    training::Training,
};

/// The type of a record, as presented to users.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum RecordKind {
    /// A dataset.
    Dataset,
    /// A training.
    Training,
    /// A hyperparameter search.
    Study,
    /// A fitted model: the finished fit job whose result a training keeps.
    Model,
    /// A batch prediction.
    Prediction,
    /// Any other job.
    Job,
    /// An access or join token.
    Token,
    /// A revoked certificate.
    Revocation,
}

impl RecordKind {
    /// Returns the singular name used in messages.
    pub fn name(self) -> &'static str {
        match self {
            Self::Dataset => "dataset",
            Self::Training => "training",
            Self::Study => "study",
            Self::Model => "model",
            Self::Prediction => "prediction",
            Self::Job => "job",
            Self::Token => "token",
            Self::Revocation => "revocation",
        }
    }
}

impl RecordKind {
    /// Returns the plural name used in routes.
    pub fn plural(self) -> &'static str {
        match self {
            Self::Dataset => "datasets",
            Self::Training => "trainings",
            Self::Study => "studies",
            Self::Model => "models",
            Self::Prediction => "predictions",
            Self::Job => "jobs",
            Self::Token => "tokens",
            Self::Revocation => "revocations",
        }
    }
}

/// The content of a record.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Body {
    /// A dataset.
    Dataset(Dataset),
    /// A training.
    Training(Training),
    /// A study.
    Study(Study),
    /// A job: a child of a training or of a study, or a batch prediction.
    Job(Job),
    /// An access or join token.
    Token(Token),
    /// A revoked certificate.
    Revocation(Revocation),
}

impl Body {
    /// Returns the ID under which the record is stored.
    pub fn id(&self) -> Digest {
        match self {
            Self::Dataset(dataset) => dataset.id(),
            Self::Training(training) => training.spec.id(),
            Self::Study(study) => study.spec.id(),
            Self::Job(job) => job.spec.id(),
            Self::Token(token) => token.id(),
            Self::Revocation(revocation) => revocation.id(),
        }
    }

    /// Returns the record's type. Never returns [`RecordKind::Model`], because only the parent can identify the fit job
    /// that is kept.
    pub fn kind(&self) -> RecordKind {
        match self {
            Self::Dataset(_) => RecordKind::Dataset,
            Self::Training(_) => RecordKind::Training,
            Self::Study(_) => RecordKind::Study,
            Self::Job(job) => match job.spec.work {
                Work::Predict { .. } => RecordKind::Prediction,
                Work::Prepare { .. } | Work::Fit { .. } | Work::Evaluate { .. } | Work::Search { .. } => {
                    RecordKind::Job
                }
            },
            Self::Token(_) => RecordKind::Token,
            Self::Revocation(_) => RecordKind::Revocation,
        }
    }

    /// Returns the blobs that the record references.
    pub fn blobs(&self) -> Vec<Digest> {
        match self {
            Self::Dataset(dataset) => dataset.chunks.iter().map(|chunk| chunk.digest).collect(),
            Self::Training(_) | Self::Study(_) | Self::Token(_) | Self::Revocation(_) => Vec::new(),
            Self::Job(job) => {
                let mut blobs = job.spec.work.blobs();
                blobs.extend(job.progress.state);
                blobs.extend(job.progress.units.values());
                blobs
            }
        }
    }

    /// Returns `true` if the record is within a db node's size limits. User requests are validated earlier, so only a
    /// program that bypasses the API can exceed them.
    pub fn is_within_limits(&self) -> bool {
        match self {
            Self::Training(training) => training.spec.is_within_limits(),
            Self::Study(study) => {
                study.spec.training.is_within_limits() && study.spec.search.is_within_limits()
            }
            Self::Job(job) => job.spec.plan.is_within_limits(),
            Self::Dataset(_) | Self::Token(_) | Self::Revocation(_) => true,
        }
    }

    /// Estimates the size of a replica in bytes: the chunks of a dataset, or the job records of a training. Returns 0
    /// for other types.
    pub fn bytes(&self) -> u64 {
        match self {
            Self::Dataset(dataset) => dataset.bytes(),
            Self::Training(training) => training.spec.bytes(training.spec.models.len()),
            Self::Study(_) | Self::Job(_) | Self::Token(_) | Self::Revocation(_) => 0,
        }
    }

    /// Returns the dataset, or `None` for any other variant.
    pub fn as_dataset(&self) -> Option<&Dataset> {
        if let Self::Dataset(dataset) = self { Some(dataset) } else { None }
    }

    /// Returns the training, or `None` for any other variant.
    pub fn as_training(&self) -> Option<&Training> {
        if let Self::Training(training) = self { Some(training) } else { None }
    }

    /// Returns the study, or `None` for any other variant.
    pub fn as_study(&self) -> Option<&Study> {
        if let Self::Study(study) = self { Some(study) } else { None }
    }

    /// Returns the job, or `None` for any other variant.
    pub fn as_job(&self) -> Option<&Job> {
        if let Self::Job(job) = self { Some(job) } else { None }
    }

    /// Returns the token, or `None` for any other variant.
    pub fn as_token(&self) -> Option<&Token> {
        if let Self::Token(token) = self { Some(token) } else { None }
    }

    /// Returns the revocation, or `None` for any other variant.
    pub fn as_revocation(&self) -> Option<&Revocation> {
        if let Self::Revocation(revocation) = self { Some(revocation) } else { None }
    }

    /// Converts into the dataset, or returns `None` for any other variant.
    pub fn into_dataset(self) -> Option<Dataset> {
        if let Self::Dataset(dataset) = self { Some(dataset) } else { None }
    }

    /// Converts into the training, or returns `None` for any other variant.
    pub fn into_training(self) -> Option<Training> {
        if let Self::Training(training) = self { Some(training) } else { None }
    }

    /// Converts into the study, or returns `None` for any other variant.
    pub fn into_study(self) -> Option<Study> {
        if let Self::Study(study) = self { Some(study) } else { None }
    }

    /// Converts into the job, or returns `None` for any other variant.
    pub fn into_job(self) -> Option<Job> {
        if let Self::Job(job) = self { Some(job) } else { None }
    }

    /// Converts into the token, or returns `None` for any other variant.
    pub fn into_token(self) -> Option<Token> {
        if let Self::Token(token) = self { Some(token) } else { None }
    }

    /// Converts into the revocation, or returns `None` for any other variant.
    pub fn into_revocation(self) -> Option<Revocation> {
        if let Self::Revocation(revocation) = self { Some(revocation) } else { None }
    }

    /// Returns the ID of the training or study that this job belongs to, or `None` for a root record.
    pub fn parent_id(&self) -> Option<Digest> {
        self.as_job()?.spec.parent
    }
}

/// The user-assigned names of a resource, each with the time of its latest assignment in milliseconds since the Unix
/// epoch.
///
/// The times are informational, except that they decide which resource a reused name refers to. Some keys are special:
///
/// - The empty key holds the creation time and is not a name.
/// - A name that starts with `!` can be looked up, but is hidden.
/// - `!-NAME` marks `NAME` as removed, and holds the time of the assignment that was removed. `NAME` itself stays in
///   the map, because a merge with a stale replica would restore it.
/// - `!@KEY=VALUE` is an annotation: metadata that is not part of the resource's ID. The latest value of a key is
///   current. Nodes that predate annotations replicate them as hidden names.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Names(pub BTreeMap<String, u64>);

impl Names {
    /// Returns all visible names.
    pub fn all(&self) -> impl Iterator<Item = &str> {
        let visible = self.0.keys().map(String::as_str).filter(|name| !name.starts_with('!'));
        visible.filter(|name| self.assigned_at(name).is_some())
    }

    /// Returns the most recently assigned visible name.
    pub fn latest(&self) -> Option<&str> {
        self.all().max_by_key(|name| (self.assigned_at(name), *name))
    }

    /// Returns the creation time in milliseconds since the Unix epoch.
    pub fn created_ms(&self) -> u64 {
        self.0.get("").or_else(|| self.0.values().min()).copied().unwrap_or(0)
    }

    /// Returns the time at which `name` was assigned, or `None` if it is not currently assigned.
    pub fn assigned_at(&self, name: &str) -> Option<u64> {
        let assigned = self.0.get(name).copied().filter(|_| !name.is_empty())?;
        self.removed_assignment(name).is_none_or(|removed| removed < assigned).then_some(assigned)
    }

    /// Returns the time of the latest assignment of `name` that was removed.
    fn removed_assignment(&self, name: &str) -> Option<u64> {
        self.0.get(&removal_key(name)).copied()
    }

    /// Assigns a name at time `at`. This overrides an earlier removal even if the clock is behind.
    pub fn assign(&mut self, name: String, at: u64) {
        let at = self.removed_assignment(&name).map_or(at, |removed| at.max(removed + 1));
        let assigned = self.0.entry(name).or_insert(at);
        *assigned = at.max(*assigned);
    }

    /// Returns the name to assign in order to set an annotation. `key` must not contain `=`.
    pub fn annotation_name(key: &str, value: &str) -> String {
        format!("{ANNOTATION_PREFIX}{key}={value}")
    }

    /// Returns the current value of an annotation.
    pub fn annotation(&self, key: &str) -> Option<&str> {
        let values = self.0.iter().filter_map(|(name, at)| {
            Some((at, name.strip_prefix(ANNOTATION_PREFIX)?.strip_prefix(key)?.strip_prefix('=')?))
        });
        values.max().map(|(_, value)| value)
    }

    /// Returns the total size of all annotations in bytes, including replaced values.
    pub(crate) fn annotation_bytes(&self) -> usize {
        self.0.keys().filter(|name| name.starts_with(ANNOTATION_PREFIX)).map(String::len).sum()
    }

    /// Removes `name` and returns `true`, or returns `false` if the resource has no other visible name.
    pub fn unassign(&mut self, name: &str) -> bool {
        let has_other = self.all().any(|other| other != name);
        if has_other && let Some(assigned) = self.assigned_at(name) {
            self.0.insert(removal_key(name), assigned);
        }
        has_other
    }
}

/// The start of the keys of [`Names`] that are annotations.
pub(crate) const ANNOTATION_PREFIX: &str = "!@";

/// Returns the key that marks `name` as removed.
fn removal_key(name: &str) -> String {
    format!("!-{name}")
}

impl Merge for Names {
    /// Takes the union of the names, keeping the latest assignment time of each and the earliest creation time.
    fn merge(&mut self, other: Self) -> bool {
        let mut changed = false;
        for (name, at) in other.0 {
            changed |= match self.0.get_mut(&name) {
                Some(mine) if name.is_empty() => merge::least(mine, at),
                Some(mine) => merge::greatest(mine, at),
                None => self.0.insert(name, at).is_none(),
            };
        }
        changed
    }
}

/// A stored record.
///
/// `life` is the record's generation, which every creation and deletion increments. It is odd while the resource exists
/// and even for a tombstone, and the higher generation wins a merge. A deletion therefore overrides every replica that
/// it has observed. A stale replica cannot restore the resource, but creating it again can. (This is a causal-length
/// set: Yu, Rostad 2020, "A low-cost set CRDT based on causal lengths".)
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Record {
    /// The format version.
    pub v: u8,
    /// The generation: the number of creations and deletions so far.
    pub life: u64,
    /// The user-assigned names.
    pub names: Names,
    /// The content, or `None` for a tombstone.
    pub body: Option<Body>,
}

/// The version of the record format that this code writes.
pub const VERSION: u8 = 1;

impl Record {
    /// Creates a record in its first generation.
    pub fn new(body: Body) -> Self {
        Self { v: VERSION, life: 1, names: Names::default(), body: Some(body) }
    }

    /// Returns the dataset, or `None` if this record is a tombstone or of another kind.
    pub fn dataset(&self) -> Option<&Dataset> {
        self.body.as_ref()?.as_dataset()
    }

    /// Returns the training, or `None` if this record is a tombstone or of another kind.
    pub fn training(&self) -> Option<&Training> {
        self.body.as_ref()?.as_training()
    }

    /// Returns the job, or `None` if this record is a tombstone or of another kind.
    pub fn job(&self) -> Option<&Job> {
        self.body.as_ref()?.as_job()
    }

    /// Returns the job mutably. See [`Record::job`].
    pub(crate) fn job_mut(&mut self) -> Option<&mut Job> {
        if let Some(Body::Job(job)) = &mut self.body { Some(job) } else { None }
    }

    /// Turns the record into a tombstone, unless it already is one.
    pub fn delete(&mut self) {
        if self.body.take().is_some() {
            self.life += 1;
            self.names = Names::default();
        }
    }

    /// Encodes the record for storage or transfer.
    pub fn to_bytes(&self) -> Vec<u8> {
        serde_json::to_vec(self).expect("records have string keys and finite numbers")
    }

    /// Decodes the output of [`Record::to_bytes`].
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, DecodeRecordError> {
        // Check the version first, because other versions may have a different structure.
        #[derive(Deserialize)]
        struct Versioned {
            v: u8,
        }
        let unreadable = |_| DecodeRecordError::Unreadable;
        match serde_json::from_slice::<Versioned>(bytes).map_err(unreadable)?.v {
            VERSION => serde_json::from_slice(bytes).map_err(unreadable),
            other => Err(DecodeRecordError::Version(other)),
        }
    }
}

/// The error returned by [`Record::from_bytes`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum DecodeRecordError {
    /// The bytes are malformed.
    #[error("these bytes are not a record")]
    Unreadable,
    /// The record has an unsupported format version.
    #[error("this record has version {0}, and this program reads version {VERSION}: use a newer program")]
    Version(u8),
}

impl Merge for Record {
    fn merge(&mut self, other: Self) -> bool {
        match self.life.cmp(&other.life) {
            Ordering::Less => {
                *self = other;
                true
            }
            Ordering::Greater
                if injected_bugs::is_injected(Bug::TombstoneGivesWay) && self.body.is_none() =>
            {
                *self = other;
                true
            }
            Ordering::Greater => false,
            Ordering::Equal => {
                let changed = self.names.merge(other.names);
                match (&mut self.body, other.body) {
                    (Some(Body::Training(mine)), Some(Body::Training(theirs))) => {
                        mine.merge(theirs) || changed
                    }
                    (Some(Body::Study(mine)), Some(Body::Study(theirs))) => mine.merge(theirs) || changed,
                    (Some(Body::Job(mine)), Some(Body::Job(theirs))) => mine.merge(theirs) || changed,
                    // Datasets, tokens and revocations are immutable, and an ID determines the record type.
                    _ => changed,
                }
            }
        }
    }
}

#[doc(hidden)]
#[deprecated(note = "renamed to `RecordKind`")]
pub use RecordKind as Kind;

#[doc(hidden)]
#[deprecated(note = "renamed to `DecodeRecordError`")]
pub use DecodeRecordError as NotARecord;

impl Body {
    #[doc(hidden)]
    #[deprecated(note = "renamed to `is_within_limits`")]
    pub fn is_bounded(&self) -> bool {
        self.is_within_limits()
    }
}

impl Names {
    #[doc(hidden)]
    #[deprecated(note = "renamed to `created_ms`")]
    pub fn since(&self) -> u64 {
        self.created_ms()
    }

    #[doc(hidden)]
    #[deprecated(note = "renamed to `assigned_at`")]
    pub fn given(&self, name: &str) -> Option<u64> {
        self.assigned_at(name)
    }

    #[doc(hidden)]
    #[deprecated(note = "renamed to `assign`")]
    pub fn give(&mut self, name: String, at: u64) {
        self.assign(name, at)
    }

    #[doc(hidden)]
    #[deprecated(note = "renamed to `unassign`")]
    pub fn take(&mut self, name: &str) -> bool {
        self.unassign(name)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        job::{JobSpec, Plan, Progress},
        split::Split,
    };
    use alloc::{string::ToString, vec};
    use proptest::prelude::*;

    fn job() -> Job {
        let work = Work::Predict { model: Digest::of(b"model"), dataset: Digest::of(b"data") };
        Job::new(JobSpec {
            parent: None,
            role: "predict".into(),
            work,
            plan: Plan { rounds: 1, units: 4, fold: false },
        })
    }

    fn record() -> impl Strategy<Value = Record> {
        let units = proptest::collection::btree_map(0u32..4, (0u8..3).prop_map(|n| Digest::of(&[n])), 0..4);
        let names = proptest::collection::btree_map("[ab]", 0u64..3, 0..3);
        let failure = proptest::option::of("[xy]");
        (1u64..5, units, names, failure, 1u32..3).prop_map(|(life, units, names, failure, rounds)| {
            let progress = Progress { units, ..Progress::default() };
            // Vary the spec under one ID, as corruption would.
            let mut job = job();
            job.spec.plan.rounds = rounds;
            let body = Body::Job(Job { progress, failure, ..job });
            let mut record = Record { life: life / 2 * 2 + 1, names: Names(names), ..Record::new(body) };
            if life.is_multiple_of(2) {
                record.delete();
            }
            record
        })
    }

    fn merged(mut a: Record, b: Record) -> Record {
        a.merge(b);
        a
    }

    fn names() -> impl Strategy<Value = Names> {
        proptest::collection::btree_map("[ab]?", 0u64..4, 0..4).prop_map(Names)
    }

    proptest! {
        #[test]
        fn names_are_a_join(a in names(), b in names(), c in names()) {
            let merged = |mut a: Names, b: &Names| {
                let before = a.clone();
                let changed = a.merge(b.clone());
                assert_eq!(changed, a != before, "merge must report whether it changed the value");
                a
            };
            prop_assert_eq!(merged(a.clone(), &b), merged(b.clone(), &a));
            prop_assert_eq!(merged(merged(a.clone(), &b), &c), merged(a.clone(), &merged(b.clone(), &c)));
            prop_assert_eq!(merged(a.clone(), &a), a.clone());
            // The creation time never increases, and the empty key is not a name.
            prop_assert!(a.0.get("").is_none_or(|created| merged(a.clone(), &b).created_ms() <= *created));
            prop_assert_ne!(a.latest(), Some(""));
            prop_assert_eq!(a.assigned_at(""), None);
        }

        #[test]
        fn merge_is_a_join(a in record(), b in record(), c in record()) {
            prop_assert_eq!(merged(a.clone(), b.clone()), merged(b.clone(), a.clone()));
            prop_assert_eq!(merged(merged(a.clone(), b.clone()), c.clone()), merged(a.clone(), merged(b, c)));
            prop_assert_eq!(merged(a.clone(), a.clone()), a);
        }

        #[test]
        fn bytes_round_trip(a in record()) {
            prop_assert_eq!(Record::from_bytes(&a.to_bytes()), Ok(a));
        }
    }

    #[test]
    fn a_removed_name_stays_removed_until_reassigned() {
        let mut names = Names::default();
        names.assign("a".into(), 5);
        assert!(!names.unassign("a"), "a resource keeps its last name");
        names.assign("b".into(), 6);
        let before = names.clone();
        assert!(names.unassign("b") && names.unassign("b"));
        assert_eq!((names.latest(), names.assigned_at("b")), (Some("a"), None));
        names.merge(before);
        assert_eq!(names.latest(), Some("a"), "a stale replica must not restore the name");
        names.assign("b".into(), 1);
        assert_eq!(names.latest(), Some("b"), "a slow clock must not prevent reassignment");
    }

    #[test]
    fn the_latest_annotation_wins_in_any_merge_order() {
        let annotated = |value: &str, at| {
            let mut names = Names::default();
            names.assign(Names::annotation_name("notes", value), at);
            names
        };
        for (mut names, other) in
            [(annotated("z", 1), annotated("a=b", 2)), (annotated("a=b", 2), annotated("z", 1))]
        {
            names.merge(other);
            assert_eq!((names.annotation("notes"), names.annotation("note")), (Some("a=b"), None));
            assert_eq!(names.latest(), None, "an annotation is not a name");
        }
    }

    #[test]
    fn a_deleted_record_stays_deleted_until_recreated() {
        let old = Record::new(Body::Job(job()));
        let mut deleted = old.clone();
        deleted.delete();
        assert_eq!(merged(deleted.clone(), old.clone()).body, None);
        let again = Record { life: deleted.life + 1, ..old };
        assert_eq!(merged(deleted, again.clone()), again);
    }

    #[test]
    fn a_newer_format_is_rejected_with_its_version() {
        let bytes = Record { v: 9, ..Record::new(Body::Job(job())) }.to_bytes();
        assert_eq!(Record::from_bytes(&bytes), Err(DecodeRecordError::Version(9)));
        assert_eq!(Record::from_bytes(br#"{"v":2,"shape":"other"}"#), Err(DecodeRecordError::Version(2)));
        assert_eq!(Record::from_bytes(b"{"), Err(DecodeRecordError::Unreadable));
    }

    #[test]
    fn the_format_of_tokens_is_golden() {
        let token = Token::new("a secret", crate::token::Scope::Write, Some(7));
        let bytes = Record::new(Body::Token(token)).to_bytes();
        let golden = concat!(
            r#"{"v":1,"life":1,"names":{},"body":{"token":{"secret":"0cb1be9166b83c4640d80ce36de982d86eabcf9c143d87"#,
            r#"cec60282cf09de7a99","scope":"write","expires_ms":7}}}"#
        );
        assert_eq!(core::str::from_utf8(&bytes), Ok(golden));
    }

    #[test]
    fn the_format_of_revocations_is_golden() {
        let body = Body::Revocation(Revocation { holder: "worker-0000000000ff".into() });
        let golden = r#"{"v":1,"life":1,"names":{},"body":{"revocation":{"holder":"worker-0000000000ff"}}}"#;
        assert_eq!(core::str::from_utf8(&Record::new(body).to_bytes()), Ok(golden));
    }

    #[test]
    fn the_format_is_golden() {
        let mut job = job();
        job.progress.units.insert(2, Digest::of(b"p"));
        job.spec.work = Work::Evaluate {
            problem: crate::job::LearningProblem {
                task: crate::job::Task::Regression,
                dataset: Digest::of(b"d"),
                target: "y".into(),
                features: vec!["x".into()],
                group: None,
            },
            models: vec![(Digest::of(b"m"), Split::Holdout { seed: 3, fraction: 0.25 })],
        };
        let bytes = Record::new(Body::Job(job)).to_bytes();
        assert_eq!(core::str::from_utf8(&bytes).map(ToString::to_string), Ok(GOLDEN.to_string()));
    }

    const GOLDEN: &str = concat!(
        r#"{"v":1,"life":1,"names":{},"body":{"job":{"spec":{"parent":null,"role":"predict","work":{""#,
        r#"evaluate":{"problem":{"task":"regression","dataset":"d5ede538f628f687e5e0422c7755b503653de"#,
        r#"2dcd7053ca8791afa5d4787d843","target":"y","features":["x"]},"models":[["83d9dab06011479163"#,
        r#"c7c4d5fa735f911bac86729f56aaa115b7eed2eb66e022",{"holdout":{"seed":3,"fraction":0.25}}]]}}"#,
        r#","plan":{"rounds":1,"units":4,"fold":false}},"progress":{"round":0,"state":null,"units":{""#,
        r#"2":"73f291693e31fe77be7bfb78ebc9042b2e2c437c87eca0c122e0e8a0bbfbe625"}},"failure":null}}}"#,
    );
}
