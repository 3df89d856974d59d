//! Reading options as a JSON object, which tasks and workflow steps take.

use std::collections::BTreeMap;

use dml_compute::table::{ReadOptions, TableError};
use serde_json::Value;

/// Parses options by name. A list gives several values of a repeatable option.
pub fn read_options(read: &BTreeMap<String, Value>) -> Result<ReadOptions, TableError> {
    let pairs = read.iter().flat_map(|(name, value)| {
        let values = value.as_array().map_or(std::slice::from_ref(value), Vec::as_slice);
        values.iter().map(move |value| (name, value.as_str().map_or_else(|| value.to_string(), String::from)))
    });
    ReadOptions::from_pairs(pairs)
}
