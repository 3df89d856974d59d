//! Inspects and completes ONNX files without running them. Not a stable API.

use std::collections::{BTreeMap, BTreeSet, btree_map::Entry};

use super::{
    ImportError, error,
    protobuf::{Malformed, field, fields, value, values},
};

/// The key of the declaration in `metadata_props`.
pub const DECLARATION_KEY: &str = "dml.spec";

/// The key in `metadata_props` that marks a model of MLflow. It is no field of the declaration, which earlier releases
/// would refuse.
pub const MLFLOW_KEY: &str = "dml.mlflow";

// The field numbers of onnx.proto.
const MODEL_GRAPH: u8 = 7;
const MODEL_METADATA: u8 = 14;
const GRAPH_NODE: u8 = 1;
const GRAPH_INITIALIZER: u8 = 5;
const GRAPH_INPUT: u8 = 11;
const NODE_ATTRIBUTE: u8 = 5;
const ATTRIBUTE_STRINGS: u8 = 9;
const TENSOR_NAME: u8 = 8;
const TENSOR_RAW_DATA: u8 = 9;
const TENSOR_EXTERNAL_DATA: u8 = 13;
const TENSOR_DATA_LOCATION: u8 = 14;
/// The name of an input or an attribute, or the key of an entry.
const NAME: u8 = 1;
const ENTRY_VALUE: u8 = 2;

impl From<Malformed> for ImportError {
    fn from(malformed: Malformed) -> Self {
        error(malformed)
    }
}

/// Returns `true` if `bytes` start like an ONNX file, whose first field is the version of its format.
pub fn has_magic(bytes: &[u8]) -> bool {
    bytes.first() == Some(&0x08)
}

/// Returns the bytes that add a declaration to a file when they are appended to it.
pub fn declaration_suffix(json: &str) -> Vec<u8> {
    metadata_suffix(DECLARATION_KEY, json)
}

pub(super) fn metadata_suffix(key: &str, value: &str) -> Vec<u8> {
    field(MODEL_METADATA, &[field(NAME, key.as_bytes()), field(ENTRY_VALUE, value.as_bytes())].concat())
}

/// Returns `true` if a tree tests a number for equality, which is how converters write a split on category codes.
pub fn splits_on_codes(model: &[u8]) -> Result<bool, Malformed> {
    for node in values(value(model, MODEL_GRAPH)?, GRAPH_NODE)? {
        for attribute in values(node, NODE_ATTRIBUTE)? {
            if value(attribute, NAME)? == b"nodes_modes"
                && values(attribute, ATTRIBUTE_STRINGS)?.contains(&b"BRANCH_EQ".as_slice())
            {
                return Ok(true);
            }
        }
    }
    Ok(false)
}

/// Returns the number of inputs that are not weights.
pub(super) fn input_count(model: &[u8]) -> Result<usize, Malformed> {
    let graph = value(model, MODEL_GRAPH)?;
    let mut names = BTreeSet::new();
    for input in values(graph, GRAPH_INPUT)? {
        names.insert(value(input, NAME)?);
    }
    for weights in values(graph, GRAPH_INITIALIZER)? {
        names.remove(value(weights, TENSOR_NAME)?);
    }
    Ok(names.len())
}

/// Copies the weights in external files, as MLflow saves them by default, into the model.
pub(super) fn embed_weights(
    model: &[u8],
    read: &mut impl FnMut(&str) -> Result<Vec<u8>, ImportError>,
) -> Result<Vec<u8>, ImportError> {
    let mut files = BTreeMap::new();
    // Overlapping ranges must not make the model larger than its files.
    let mut unused_bytes = 0_usize;
    let mut embed = |tensor: &[u8]| -> Result<Vec<u8>, ImportError> {
        let mut entries = BTreeMap::new();
        for entry in values(tensor, TENSOR_EXTERNAL_DATA)? {
            let key = str::from_utf8(value(entry, NAME)?).map_err(|_| Malformed)?;
            entries.insert(key, str::from_utf8(value(entry, ENTRY_VALUE)?).map_err(|_| Malformed)?);
        }
        let Some(&location) = entries.get("location") else { return Ok(tensor.to_vec()) };
        let file: &mut Vec<u8> = match files.entry(location.to_owned()) {
            Entry::Occupied(entry) => entry.into_mut(),
            Entry::Vacant(entry) => {
                let file = read(location)?;
                unused_bytes += file.len();
                entry.insert(file)
            }
        };
        let number =
            |key: &str| entries.get(key).map(|text| text.parse::<usize>().map_err(|_| Malformed)).transpose();
        let rest = file.get(number("offset")?.unwrap_or(0)..).ok_or(Malformed)?;
        let data = rest.get(..number("length")?.unwrap_or(rest.len())).ok_or(Malformed)?;
        unused_bytes = unused_bytes.checked_sub(data.len()).ok_or(Malformed)?;
        let mut embedded = Vec::new();
        for part in fields(tensor) {
            let part = part?;
            if ![TENSOR_EXTERNAL_DATA, TENSOR_DATA_LOCATION].map(u64::from).contains(&part.number) {
                embedded.extend(part.encoded);
            }
        }
        embedded.extend(field(TENSOR_RAW_DATA, data));
        Ok(embedded)
    };
    map_fields(model, MODEL_GRAPH, |graph| map_fields(graph, GRAPH_INITIALIZER, &mut embed))
}

/// Returns a message in which `map` has replaced each field with this number.
fn map_fields(
    message: &[u8],
    number: u8,
    mut map: impl FnMut(&[u8]) -> Result<Vec<u8>, ImportError>,
) -> Result<Vec<u8>, ImportError> {
    let mut mapped = Vec::new();
    for part in fields(message) {
        let part = part?;
        match part.number == u64::from(number) {
            true => mapped.extend(field(number, &map(part.value)?)),
            false => mapped.extend(part.encoded),
        }
    }
    Ok(mapped)
}
