//! The unit of change that the write-ahead log and the record table share.

use std::collections::BTreeMap;

use dml_core::Digest;
use serde::{Deserialize, Serialize};

/// The key of a record or a setting. The order of the variants is part of the log format.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum ChangeKey {
    Record(Digest),
    Setting(String),
}

/// New values by key. `None` deletes the key.
pub(crate) type ChangeSet = BTreeMap<ChangeKey, Option<Vec<u8>>>;
