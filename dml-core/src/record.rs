//! Records: the CRDTs that db nodes store and replicate, each keyed by the ID of what it describes.

mod compaction;
mod creations;
mod edit;
mod max_map;
mod metadata;
mod names;
mod owner;
mod prefix;

use alloc::vec::Vec;
use core::cmp::Ordering;

use serde::{Deserialize, Serialize};

use crate::{
    dataset::Dataset,
    id::Digest,
    injected_bugs::{self, Bug},
    job::{Job, Work},
    merge::Merge,
    revocation::Revocation,
    stored::record_v1,
    study::Study,
    token::Token,
    training::Training,
};
pub(crate) use creations::{Counter, Counters, Deletions};
pub(crate) use max_map::{MaxMap, Presence, is_default};
pub(crate) use metadata::Register;
pub use metadata::{Annotation, Metadata};
pub use names::Names;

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
    /// Returns the ID under which the record is stored, unless it is private. See [`Self::id_for`].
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

/// A stored record.
///
/// `life` is the record's generation, which every creation and deletion increments. It is odd while the resource exists
/// and even for a tombstone, and the higher generation wins a merge. A deletion therefore overrides every replica that
/// it has observed. A stale replica cannot restore the resource, but creating it again can. (This is a causal-length
/// set: Yu, Rostad 2020, "A low-cost set CRDT based on causal lengths".) Before a db node merges, it moves a replica past
/// any deletion that has not observed all its creations.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Record {
    /// The format version.
    pub v: u8,
    /// The generation: the number of creations and deletions so far.
    pub life: u64,
    /// The user-assigned names and the metadata.
    pub names: Names,
    /// The content, or `None` for a tombstone.
    pub body: Option<Body>,
}

/// The version of the record format that this code writes.
pub const VERSION: u8 = 2;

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

    /// Decodes the output of [`Record::to_bytes`], and converts a record of an earlier version.
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, DecodeRecordError> {
        // Check the version first, because other versions may have a different structure.
        #[derive(Deserialize)]
        struct Versioned {
            v: u8,
        }
        let unreadable = |_| DecodeRecordError::Unreadable;
        match serde_json::from_slice::<Versioned>(bytes).map_err(unreadable)?.v {
            VERSION => serde_json::from_slice(bytes).map_err(unreadable),
            1 => record_v1::decode(bytes).map_err(unreadable),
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
    #[error(
        "this record has version {0}, and this program reads up to version {VERSION}: use a newer program"
    )]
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
            let mut record = Record { life: life / 2 * 2 + 1, ..Record::new(body) };
            names.into_iter().for_each(|(name, at)| record.names.assign(name, at));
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

    proptest! {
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
        assert_eq!(Record::from_bytes(br#"{"v":3,"shape":"other"}"#), Err(DecodeRecordError::Version(3)));
        assert_eq!(Record::from_bytes(b"{"), Err(DecodeRecordError::Unreadable));
    }

    #[test]
    fn the_format_of_tokens_is_golden() {
        let token = Token::new("a secret", crate::token::Scope::Write, Some(7));
        let bytes = Record::new(Body::Token(token)).to_bytes();
        let golden = concat!(
            r#"{"v":2,"life":1,"names":{},"body":{"token":{"secret":"0cb1be9166b83c4640d80ce36de982d86eabcf9c143d87"#,
            r#"cec60282cf09de7a99","scope":"write","expires_ms":7}}}"#
        );
        assert_eq!(core::str::from_utf8(&bytes), Ok(golden));
    }

    #[test]
    fn the_format_of_revocations_is_golden() {
        let body = Body::Revocation(Revocation { holder: "worker-0000000000ff".into() });
        let golden = r#"{"v":2,"life":1,"names":{},"body":{"revocation":{"holder":"worker-0000000000ff"}}}"#;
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
        r#"{"v":2,"life":1,"names":{},"body":{"job":{"spec":{"parent":null,"role":"predict","work":{""#,
        r#"evaluate":{"problem":{"task":"regression","dataset":"d5ede538f628f687e5e0422c7755b503653de"#,
        r#"2dcd7053ca8791afa5d4787d843","target":"y","features":["x"]},"models":[["83d9dab06011479163"#,
        r#"c7c4d5fa735f911bac86729f56aaa115b7eed2eb66e022",{"holdout":{"seed":3,"fraction":0.25}}]]}}"#,
        r#","plan":{"rounds":1,"units":4,"fold":false}},"progress":{"round":0,"state":null,"units":{""#,
        r#"2":"73f291693e31fe77be7bfb78ebc9042b2e2c437c87eca0c122e0e8a0bbfbe625"}},"failure":null}}}"#,
    );
}
