//! The stored description of a task's queries, divided into parts.
//!
//! It is JSON in the first chunk of the task's input record. The further chunks hold the rows of tables that were
//! submitted as files, so those never become datasets that other users could see.

use std::ops::Range;

use dml_core::{Digest, ledger::Key};
use serde::{Deserialize, Serialize};

/// The version of the format.
const FORMAT: u32 = 1;

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct TaskInput {
    format: u32,
    /// The dataset whose chunks the parts refer to, if the queries came from one.
    pub dataset: Option<Digest>,
    /// The input columns to copy to the output.
    pub keep: Vec<String>,
    /// The extension of the output file.
    pub extension: String,
    pub parts: Vec<TaskPart>,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum TaskPart {
    Rows {
        /// The file that the rows came from.
        file: Option<String>,
        chunk: Digest,
        /// The rows within the chunk.
        rows: Range<u64>,
        /// The number of the table's rows that precede the chunk.
        offset: u64,
    },
    Images(Vec<ImageFile>),
}

/// A version of a file that is one query.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct ImageFile {
    pub key: Key,
    pub version: u64,
    /// The ID of the content record.
    pub content: Digest,
    pub bytes: u64,
}

/// The maximum size of an image file. A larger one fails without being fetched.
pub const MAX_IMAGE_BYTES: u64 = 64 << 20;

impl TaskPart {
    pub fn queries(&self) -> u64 {
        match self {
            Self::Rows { rows, .. } => rows.end.saturating_sub(rows.start),
            Self::Images(files) => files.len() as u64,
        }
    }
}

impl TaskInput {
    pub fn new(dataset: Option<Digest>, keep: Vec<String>, extension: String, parts: Vec<TaskPart>) -> Self {
        Self { format: FORMAT, dataset, keep, extension, parts }
    }

    pub fn encode(&self) -> Vec<u8> {
        serde_json::to_vec(self).expect("a task's input has string keys")
    }

    pub(super) fn decode(bytes: &[u8]) -> Result<Self, String> {
        match serde_json::from_slice::<Self>(bytes) {
            Ok(input) if input.format == FORMAT => Ok(input),
            Ok(_) | Err(_) => Err("the task's input has a format that this worker does not know".into()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Never change it. A new format gets a file of its own.
    const VERSION_1: &str = include_str!("../../tests/fixtures/task-input-1.json");

    #[test]
    fn version_1_is_written_and_read() {
        let digest = Digest::from_bytes([1; 32]);
        let image =
            ImageFile { key: "file:team:a.png".parse().unwrap(), version: 2, content: digest, bytes: 9 };
        let rows = TaskPart::Rows { file: Some("a.csv".into()), chunk: digest, rows: 5..10, offset: 100 };
        let input = TaskInput::new(
            Some(digest),
            vec!["id".into()],
            "csv".into(),
            vec![rows, TaskPart::Images(vec![image])],
        );
        assert_eq!(String::from_utf8(input.encode()).unwrap(), VERSION_1.trim_end());
        assert_eq!(TaskInput::decode(VERSION_1.as_bytes()), Ok(input));
        assert!(TaskInput::decode(VERSION_1.replace(r#""format":1"#, r#""format":2"#).as_bytes()).is_err());
    }
}
