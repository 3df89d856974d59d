//! Datasets: typed columns over immutable chunks, each stored as a blob. A dataset's ID is the digest of this
//! description, so uploading the same table twice yields the same dataset.

use alloc::{string::String, vec::Vec};
use core::fmt;

use serde::{Deserialize, Serialize};

use crate::id::Digest;

/// The data type of a column.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "lowercase")]
pub enum ColumnType {
    /// 64-bit integers.
    Integer,
    /// 64-bit floating-point numbers, always finite.
    Float,
    /// True or false.
    Boolean,
    /// Strings: categories or free text.
    Text,
    /// Dates without a time of day.
    Date,
    /// Timestamps with millisecond precision, in UTC unless the input specifies an offset.
    DateTime,
}

impl ColumnType {
    /// Returns `true` for integer and float columns.
    pub fn is_numeric(self) -> bool {
        matches!(self, Self::Integer | Self::Float)
    }

    /// Returns the name used in messages and JSON.
    pub fn name(self) -> &'static str {
        match self {
            Self::Integer => "integer",
            Self::Float => "float",
            Self::Boolean => "boolean",
            Self::Text => "text",
            Self::Date => "date",
            Self::DateTime => "datetime",
        }
    }
}

/// A column value and its frequency.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Count {
    /// The value.
    pub value: String,
    /// Number of rows with this value.
    pub rows: u64,
}

/// Statistics of a column's non-missing values.
#[derive(Debug, Clone, PartialEq, PartialOrd, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum Summary {
    /// All values are missing.
    Blank,
    /// Statistics of a numeric column. Dates are in days and datetimes in milliseconds since 1970-01-01.
    Numeric {
        /// The smallest value.
        min: f64,
        /// The largest value.
        max: f64,
        /// The mean.
        mean: f64,
        /// The population standard deviation.
        std: f64,
        /// Every distinct value with its count, in ascending order. Empty if there are more than [`MAX_COUNTS`].
        counts: Vec<Count>,
    },
    /// Statistics of a text or boolean column.
    Categories {
        /// Number of distinct values. Absent if it exceeds [`MAX_DISTINCT`].
        distinct: Option<u64>,
        /// The most frequent values (at most [`MAX_COUNTS`]) by descending count, with ties in lexicographic order.
        top: Vec<Count>,
        /// The values that prevent the column from being numeric. Present only if at least 90% of its values are
        /// numbers.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        strays: Option<NonNumericValues>,
    },
}

/// The non-numeric values in a mostly numeric column.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[cfg_attr(feature = "schema", schemars(rename = "Strays"))]
pub struct NonNumericValues {
    /// Number of rows with a non-numeric value.
    pub rows: u64,
    /// The first such row. Row 1 follows the header.
    pub first: u64,
    /// The value in that row, truncated to [`MAX_NON_NUMERIC_CHARS`] characters.
    pub value: String,
}

impl fmt::Display for NonNumericValues {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { rows, first, value } = self;
        write!(f, "{value:?} in row {first}")?;
        match rows {
            0 | 1 => Ok(()),
            2 => f.write_str(" and one more"),
            rows => write!(f, " and {} more", rows - 1),
        }
    }
}

/// Maximum length of [`NonNumericValues::value`], in characters.
pub const MAX_NON_NUMERIC_CHARS: usize = 40;

/// Maximum number of distinct values listed in a summary.
pub const MAX_COUNTS: usize = 64;

/// Maximum number of distinct values counted per column.
pub const MAX_DISTINCT: usize = 10_000;

/// A column of a dataset.
#[derive(Debug, Clone, PartialEq, PartialOrd, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Column {
    /// The name in the header.
    pub name: String,
    /// The data type.
    pub r#type: ColumnType,
    /// Number of missing values.
    pub nulls: u64,
    /// Summary statistics.
    pub summary: Summary,
}

/// A range of consecutive rows, stored as one blob.
#[derive(Debug, Clone, PartialEq, PartialOrd, Serialize, Deserialize)]
pub struct Chunk {
    /// Digest of the blob, which is an Arrow IPC stream with one record batch.
    pub digest: Digest,
    /// Number of rows.
    pub rows: u64,
    /// Size of the blob in bytes.
    pub bytes: u64,
}

/// The description of a table, stored as the body of a dataset record.
#[derive(Debug, Clone, PartialEq, PartialOrd, Serialize, Deserialize)]
pub struct Dataset {
    /// Total number of rows.
    pub rows: u64,
    /// The columns, in header order.
    pub columns: Vec<Column>,
    /// The chunks, in row order.
    pub chunks: Vec<Chunk>,
}

impl Dataset {
    /// Returns the dataset's ID: the digest of this description.
    pub fn id(&self) -> Digest {
        Digest::of_value(self)
    }

    /// Returns the column with the given name.
    pub fn column(&self, name: &str) -> Option<&Column> {
        self.columns.iter().find(|column| column.name == name)
    }

    /// Returns the zero-based index of a chunk's first row.
    pub fn first_row(&self, chunk: usize) -> u64 {
        self.chunks.iter().take(chunk).map(|chunk| chunk.rows).sum()
    }

    /// Returns the total size of all chunks in bytes.
    pub fn bytes(&self) -> u64 {
        self.chunks.iter().fold(0, |sum, chunk| sum.saturating_add(chunk.bytes))
    }
}
