//! The metadata that pandas stores in Arrow and Parquet files.

use std::collections::BTreeSet;

use serde::Deserialize;
use serde_json::Value;

use crate::table::value;

/// Maximum size of the metadata. Ten thousand columns take about 2 MiB.
const MAX_METADATA_BYTES: usize = 8 << 20;

/// The columns to which pandas gives a special meaning.
#[derive(Debug, Default)]
pub(super) struct PandasColumns {
    pub(super) index: BTreeSet<String>,
    pub(super) categories: BTreeSet<String>,
}

#[derive(Deserialize)]
struct Metadata {
    /// Column names, or descriptions of range indexes, which are not stored as columns.
    #[serde(default)]
    index_columns: Vec<Value>,
    #[serde(default)]
    columns: Vec<ColumnMetadata>,
}

#[derive(Deserialize)]
struct ColumnMetadata {
    name: Option<Value>,
    /// The name in the file. Early versions have only `name`.
    field_name: Option<Value>,
    pandas_type: Option<Value>,
}

impl PandasColumns {
    /// Parses the metadata, or returns `None` if it is malformed or too large.
    pub(super) fn parse(json: &str) -> Option<Self> {
        if json.len() > MAX_METADATA_BYTES {
            return None;
        }
        let metadata: Metadata = serde_json::from_str(json).ok()?;
        let name = |name: Value| name.as_str().map(|name| value::trim(name).to_owned());
        let categories = metadata
            .columns
            .into_iter()
            .filter(|column| column.pandas_type.as_ref().is_some_and(|ty| ty == "categorical"))
            .filter_map(|column| column.field_name.or(column.name));
        Some(Self {
            index: metadata.index_columns.into_iter().filter_map(name).collect(),
            categories: categories.filter_map(name).collect(),
        })
    }
}
