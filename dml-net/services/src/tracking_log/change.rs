//! The stored format of the tracking log. Each row has the changes that one request makes to one subject.

use std::{collections::BTreeMap, fmt, sync::Arc};

use arrow_array::{ArrayRef, Int64Array, RecordBatch, StringArray, cast::AsArray, types::Int64Type};
use dml_core::Digest;
use dml_net_protocol::problem::Problem;
use serde::{Deserialize, Serialize};

const SUBJECT_COLUMN: &str = "subject";
const ORDER_COLUMN: &str = "order";
const CHANGES_COLUMN: &str = "changes";

/// A type of thing that tracking stores.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    /// A group of runs.
    Experiment,
    /// One execution of a script.
    Run,
    /// A logged model.
    Model,
    /// A registered model without versions, which the ledger cannot hold.
    Name,
    /// The original files of a registered version.
    Version,
}

impl Kind {
    const ALL: [Self; 5] = [Self::Experiment, Self::Run, Self::Model, Self::Name, Self::Version];

    fn stored_name(self) -> &'static str {
        match self {
            Self::Experiment => "experiment",
            Self::Run => "run",
            Self::Model => "model",
            Self::Name => "name",
            Self::Version => "version",
        }
    }

    pub(crate) fn noun(self) -> &'static str {
        match self {
            Self::Experiment => "experiment",
            Self::Run => "tracked run",
            Self::Model => "logged model",
            Self::Name => "registered model",
            Self::Version => "model version",
        }
    }

    /// Returns the subject of this kind that has an ID.
    pub fn of(self, id: impl Into<String>) -> Subject {
        Subject { kind: self, id: id.into() }
    }
}

/// The thing that a change applies to. It is stored as `KIND/ID`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Subject {
    pub(crate) kind: Kind,
    pub(crate) id: String,
}

impl Subject {
    pub(crate) fn parse(text: &str) -> Option<Self> {
        let (kind, id) = text.split_once('/')?;
        Some(Kind::ALL.into_iter().find(|known| known.stored_name() == kind)?.of(id))
    }
}

impl fmt::Display for Subject {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.kind.stored_name(), self.id)
    }
}

/// One change. Times are in Unix milliseconds, and `None` removes a value.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Change {
    Create(Box<Origin>),
    Name(String),
    Description(String),
    Status(String),
    EndTime(i64),
    UpdateTime(i64),
    DeletionTime(Option<i64>),
    Tag(String, Option<String>),
    Param(String, String),
    Point(String, Point),
    Dataset(Box<UsedDataset>),
    ModelInput(String),
    ModelOutput(String, i64),
    File(String, Option<StoredFile>),
    /// Discards the subject for ever, whatever the order of its other changes.
    Purge,
}

impl Change {
    /// Returns the changes that create a subject. They override an earlier deletion that the writer could not see.
    pub(crate) fn creation(origin: Origin) -> [Self; 2] {
        [Self::Create(origin.into()), Self::DeletionTime(None)]
    }
}

/// The fields that never change. Each kind of subject has some of them.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Origin {
    /// The time of the creation, or the start of a run.
    pub(crate) time: i64,
    pub(crate) experiment: String,
    pub(crate) artifacts: String,
    pub(crate) user: String,
    pub(crate) model_type: String,
    pub(crate) source_run: String,
}

/// One point of a metric.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Point {
    pub(crate) step: i64,
    pub(crate) time: i64,
    /// The bits of the value, because JSON has no NaN.
    pub(crate) bits: u64,
    /// Set for the points of a logged model.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) source: Option<Box<PointSource>>,
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct PointSource {
    pub(crate) dataset_name: String,
    pub(crate) dataset_digest: String,
    pub(crate) run: String,
}

/// A point's place in a history, which also identifies it: its time, its step, and the rank of its value.
pub(crate) type Place = (i64, i64, (i64, bool));

impl Point {
    /// Returns the point of a run that has this [place](Self::place).
    pub(crate) fn at((time, step, (rank, is_nan)): Place) -> Self {
        let bits = if rank < 0 { rank ^ i64::MAX } else { rank };
        Self { step, time, bits: if is_nan { f64::NAN.to_bits() } else { bits as u64 }, source: None }
    }

    pub(crate) fn place(&self) -> Place {
        (self.time, self.step, self.value_rank())
    }

    pub(crate) fn value(&self) -> f64 {
        f64::from_bits(self.bits)
    }

    /// Returns a key that orders values. As in MLflow, NaN ranks as zero.
    pub(crate) fn value_rank(&self) -> (i64, bool) {
        let is_nan = self.value().is_nan();
        let bits = if is_nan { 0 } else { self.bits as i64 };
        // The magnitude of a negative value counts downward, as in `f64::total_cmp`.
        (if bits < 0 { bits ^ i64::MAX } else { bits }, is_nan)
    }

    /// Returns a key that is largest for a metric's latest point.
    pub(crate) fn recency(&self) -> (i64, i64, (i64, bool), Option<&PointSource>) {
        (self.step, self.time, self.value_rank(), self.source.as_deref())
    }
}

#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct UsedDataset {
    pub(crate) name: String,
    pub(crate) digest: String,
    pub(crate) source_type: String,
    pub(crate) source: String,
    pub(crate) schema: Option<String>,
    pub(crate) profile: Option<String>,
    pub(crate) tags: BTreeMap<String, String>,
}

impl UsedDataset {
    /// Returns the length of all texts.
    pub(crate) fn bytes(&self) -> usize {
        let tags = self.tags.iter().flat_map(|(key, value)| [key, value]);
        let texts = [&self.name, &self.digest, &self.source_type, &self.source].into_iter();
        texts.chain(&self.schema).chain(&self.profile).chain(tags).map(String::len).sum()
    }
}

/// An artifact.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct StoredFile {
    /// The attachment with the content, unless the file is empty. No other file has it.
    pub(crate) attachment: Option<Digest>,
    pub(crate) bytes: u64,
}

/// A row, ready to be stored.
pub(crate) struct Row {
    subject: String,
    /// A hybrid logical clock (Kulkarni et al. 2014): microseconds, but above every order that the writer has seen.
    order: i64,
    changes: String,
}

impl Row {
    pub(crate) fn new(subject: &Subject, order: i64, changes: &[Change]) -> Self {
        let changes = serde_json::to_string(changes).expect("changes have string keys");
        Self { subject: subject.to_string(), order, changes }
    }

    pub(crate) fn table(rows: &[Self]) -> RecordBatch {
        let texts = |text: fn(&Self) -> &str| Arc::new(StringArray::from_iter_values(rows.iter().map(text)));
        let columns: [(&str, ArrayRef); 3] = [
            (SUBJECT_COLUMN, texts(|row| &row.subject)),
            (ORDER_COLUMN, Arc::new(Int64Array::from_iter_values(rows.iter().map(|row| row.order)))),
            (CHANGES_COLUMN, texts(|row| &row.changes)),
        ];
        RecordBatch::try_from_iter(columns).expect("the columns have equal lengths")
    }
}

/// The columns of stored rows.
pub(crate) struct Rows<'a> {
    pub(crate) subjects: &'a StringArray,
    pub(crate) orders: &'a Int64Array,
    changes: &'a StringArray,
}

impl<'a> Rows<'a> {
    pub(crate) fn of(table: &'a RecordBatch) -> Result<Self, Problem> {
        let texts = |name| table.column_by_name(name)?.as_string_opt();
        let orders =
            table.column_by_name(ORDER_COLUMN).and_then(|column| column.as_primitive_opt::<Int64Type>());
        match (texts(SUBJECT_COLUMN), orders, texts(CHANGES_COLUMN)) {
            (Some(subjects), Some(orders), Some(changes)) => Ok(Self { subjects, orders, changes }),
            _ => Err(later_format()),
        }
    }

    pub(crate) fn subject(&self, row: usize) -> Result<Subject, Problem> {
        Subject::parse(self.subjects.value(row)).ok_or_else(later_format)
    }

    pub(crate) fn changes(&self, row: usize) -> Result<Vec<Change>, Problem> {
        serde_json::from_str(self.changes.value(row)).map_err(|_| later_format())
    }
}

fn later_format() -> Problem {
    Problem::internal("the tracked runs have a later format: upgrade this worker")
}
