//! The metadata that pandas stores in Arrow and Parquet files.

use std::collections::BTreeSet;

use serde::Deserialize;
use serde_json::Value;

use crate::{is_identifier_name, names::is_generated_index_name, values::value};

/// Maximum size of the metadata. Ten thousand columns take about 2 MiB.
const MAX_METADATA_BYTES: usize = 8 << 20;

/// The columns to which pandas gives a special meaning.
#[derive(Debug, Default)]
pub(super) struct PandasColumns {
    /// The levels of the index that only identify rows. The others are data.
    pub(super) index: BTreeSet<String>,
    /// The name of an index that is data, but is stored as a range instead of a column.
    pub(super) named_range: Option<String>,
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
        let levels = metadata.index_columns;
        // Identifiers among several levels repeat, so they are the keys of groups.
        let is_composite =
            levels.iter().filter_map(Value::as_str).filter(|name| !is_generated_index_name(name)).count() > 1;
        let is_row_label =
            |name: &String| is_generated_index_name(name) || !is_composite && is_identifier_name(name);
        Some(Self {
            named_range: levels
                .iter()
                .filter_map(|level| name(level.get("name")?.clone()))
                .find(|name| !is_row_label(name)),
            index: levels.into_iter().filter_map(name).filter(is_row_label).collect(),
            categories: categories.filter_map(name).collect(),
        })
    }
}
