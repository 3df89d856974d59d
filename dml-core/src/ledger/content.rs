//! The content of versions, which is stored as ordinary replicated records.
//!
//! Content is stored first and named afterwards, so a failure in between leaves a record that nothing refers to.
//! Collecting such records must not race with a slow write that is about to name one. The ledger therefore counts
//! *epochs*: content carries the epoch in which it was stored, and can be named only in that epoch or the next.
//! After that, content without a name is garbage for good.

use alloc::{format, vec, vec::Vec};
use core::{fmt, str::FromStr};

use serde::{Deserialize, Deserializer, Serialize, Serializer, de};

use super::name::InvalidInput;
use crate::{
    dataset::{Chunk, Column, ColumnType, Dataset, Summary},
    id::Digest,
};

/// The minimum number of replicas of content and of log entries, so that any three nodes can be lost.
pub const REPLICAS: u32 = 4;

/// The start of the column name that marks a record as content.
const MARKER: &str = "dml-content/";

/// The random ID of a ledger, formatted as 16 hexadecimal digits.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct LedgerId(u64);

impl LedgerId {
    /// Creates an ID from a random number.
    pub const fn new(random: u64) -> Self {
        Self(random)
    }
}

impl fmt::Display for LedgerId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

impl FromStr for LedgerId {
    type Err = InvalidInput;

    fn from_str(text: &str) -> Result<Self, InvalidInput> {
        let number = u64::from_str_radix(text, 16).ok().filter(|_| text.len() == 16);
        number.map(Self).ok_or(InvalidInput::LedgerId)
    }
}

impl Serialize for LedgerId {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for LedgerId {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        alloc::string::String::deserialize(deserializer)?.parse().map_err(de::Error::custom)
    }
}

/// The ledger and the epoch for which content was stored.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Stamp {
    /// The ID with which the ledger was created. Recovery keeps it.
    #[cfg_attr(feature = "schema", schemars(with = "alloc::string::String"))]
    pub(super) origin: LedgerId,
    /// The epoch's number.
    pub(super) epoch: u64,
}

impl Stamp {
    pub(super) fn first(origin: LedgerId) -> Self {
        Self { origin, epoch: 0 }
    }

    /// Returns `true` if content of `epoch` can no longer be named, given that this is the current stamp.
    pub(super) fn has_expired(self, epoch: u64) -> bool {
        epoch.saturating_add(1) < self.epoch
    }

    /// Returns the record that holds `chunks` as content.
    ///
    /// Content has the form of a table with no rows, and a column name that uploads refuse for such a table. Its ID is
    /// the hash of that form.
    ///
    /// `nonce` must be random. It gives each version a record of its own, so that deleting one version's
    /// record never affects another. Equal chunks are still stored once per node.
    pub fn record(self, nonce: u128, chunks: Vec<Chunk>) -> Dataset {
        let name = format!("{MARKER}{}/{}/{nonce:032x}", self.origin, self.epoch);
        let marker = Column { name, r#type: ColumnType::Text, nulls: 0, summary: Summary::Blank };
        Dataset { rows: 0, columns: vec![marker], chunks }
    }

    /// Returns the stamp of a content record, or `None` for a table.
    pub fn of(record: &Dataset) -> Option<Self> {
        let ([marker], 0) = (record.columns.as_slice(), record.rows) else { return None };
        let mut fields = marker.name.strip_prefix(MARKER)?.split('/');
        Some(Self { origin: fields.next()?.parse().ok()?, epoch: fields.next()?.parse().ok()? })
    }
}

/// A version's reference to its content.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct ContentRef {
    /// The ID of the record that lists the chunks.
    pub id: Digest,
    /// The record's stamp.
    pub stamp: Stamp,
    /// The size in bytes.
    pub bytes: u64,
    /// The digest of the bytes.
    pub digest: Digest,
}

impl ContentRef {
    /// Creates a reference to the record `id`.
    pub fn new(id: Digest, stamp: Stamp, bytes: u64, digest: Digest) -> Self {
        Self { id, stamp, bytes, digest }
    }
}
