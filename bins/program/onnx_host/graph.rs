//! Reads an ONNX file's metadata and classes, and removes its `ZipMap` operators.
//!
//! A `ZipMap` turns a tensor of scores into one map per row, which often takes longer than the model itself.

use std::{
    borrow::Cow,
    collections::{BTreeMap, HashMap},
};

use dml_net::serving::onnx::protobuf::{Malformed, field, fields, integer_field, read_varint, value, values};

use super::{bounds, fields::*};

/// The longest chain of operators that is followed from an output. It also ends the walk in a cyclic graph.
const MAX_CHAIN: usize = 16;

/// An ONNX file that is ready to load.
pub(super) struct PreparedModel<'a> {
    pub(super) bytes: Cow<'a, [u8]>,
    /// The classes of the operator that produces an output, in the order of its scores.
    pub(super) classes: Option<Vec<String>>,
    /// The outputs whose values lie between 0 and 1.
    pub(super) probabilities: Vec<String>,
    /// The values of the keys that start with `dml.`.
    pub(super) metadata: BTreeMap<String, Vec<String>>,
    /// True if a weight is stored in another file.
    pub(super) has_external_data: bool,
}

struct Node<'a> {
    encoded: &'a [u8],
    operator: &'a [u8],
    input: &'a [u8],
}

pub(super) fn prepare(file: &[u8]) -> Result<PreparedModel<'_>, Malformed> {
    let graph = value(file, MODEL_GRAPH)?;
    let mut producers = HashMap::new();
    for encoded in values(graph, GRAPH_NODE)? {
        let operator = value(encoded, NODE_OPERATOR)?;
        let input = value(encoded, NODE_INPUT)?;
        for output in values(encoded, NODE_OUTPUT)? {
            producers.insert(output, Node { encoded, operator, input });
        }
    }
    let mut classes = None;
    // The values that hold the result of a ZipMap, each with its number of classes.
    let mut zipped = HashMap::new();
    for output in values(graph, GRAPH_OUTPUT)? {
        let chain = chain(&producers, value(output, VALUE_NAME)?);
        let Some(source) = chain.last().and_then(|name| producers.get(name)) else { continue };
        let Some(labels) = class_labels(source.encoded)? else { continue };
        if source.operator == b"ZipMap" {
            zipped.extend(chain.into_iter().map(|name| (name, labels.len())));
            classes = Some(labels);
        } else if values(source.encoded, NODE_OUTPUT)?.first() == chain.last() {
            // Only a classifier's first output, the label, shows that its classes are the model's.
            classes.get_or_insert(labels);
        }
    }
    let bytes = match zipped.is_empty() {
        true => file.into(),
        false => replace_graph(file, &without_zip_maps(graph, &zipped)?)?.into(),
    };
    let mut has_external_data = false;
    for initializer in values(graph, GRAPH_INITIALIZER)? {
        has_external_data |= !value(initializer, TENSOR_EXTERNAL_DATA)?.is_empty();
    }
    let probabilities = bounds::probability_outputs(graph)?;
    Ok(PreparedModel { bytes, classes, probabilities, metadata: metadata(file)?, has_external_data })
}

/// Returns `output` and the values from which it is copied or cast, ending with the original.
fn chain<'a>(producers: &HashMap<&[u8], Node<'a>>, output: &'a [u8]) -> Vec<&'a [u8]> {
    let copied_from = |name: &&[u8]| {
        let node = producers.get(*name)?;
        matches!(node.operator, b"Identity" | b"Cast").then_some(node.input)
    };
    std::iter::successors(Some(output), copied_from).take(MAX_CHAIN).collect()
}

/// Returns the `classlabels_*` attribute of a `ZipMap` or of a classifier in the domain `ai.onnx.ml`.
fn class_labels(node: &[u8]) -> Result<Option<Vec<String>>, Malformed> {
    for attribute in values(node, NODE_ATTRIBUTE)? {
        if !value(attribute, ATTRIBUTE_NAME)?.starts_with(b"classlabels_") {
            continue;
        }
        let mut labels: Vec<String> = values(attribute, ATTRIBUTE_STRINGS)?.into_iter().map(text).collect();
        // A field holds one integer, or several if they are packed.
        for mut integers in values(attribute, ATTRIBUTE_INTEGERS)? {
            while !integers.is_empty() {
                labels.push(read_varint(&mut integers)?.cast_signed().to_string());
            }
        }
        if !labels.is_empty() {
            return Ok(Some(labels));
        }
    }
    Ok(None)
}

fn without_zip_maps(graph: &[u8], zipped: &HashMap<&[u8], usize>) -> Result<Vec<u8>, Malformed> {
    let mut rewritten = Vec::with_capacity(graph.len());
    for part in fields(graph) {
        let part = part?;
        match u8::try_from(part.number) {
            Ok(GRAPH_NODE)
                if value(part.value, NODE_OPERATOR)? == b"ZipMap"
                    && zipped.contains_key(value(part.value, NODE_OUTPUT)?) =>
            {
                let identity = [
                    field(NODE_INPUT, value(part.value, NODE_INPUT)?),
                    field(NODE_OUTPUT, value(part.value, NODE_OUTPUT)?),
                    field(NODE_OPERATOR, b"Identity"),
                ];
                rewritten.extend(field(GRAPH_NODE, &identity.concat()));
            }
            Ok(number @ (GRAPH_OUTPUT | GRAPH_VALUE_INFO)) => {
                let name = value(part.value, VALUE_NAME)?;
                match zipped.get(name) {
                    Some(classes) => rewritten.extend(field(number, &score_matrix(name, *classes))),
                    None => rewritten.extend(part.encoded),
                }
            }
            Ok(_) | Err(_) => rewritten.extend(part.encoded),
        }
    }
    Ok(rewritten)
}

/// Encodes the `ValueInfoProto` of a float tensor with any number of rows and one column per class.
fn score_matrix(name: &[u8], classes: usize) -> Vec<u8> {
    let shape = [field(1, &[]), field(1, &integer_field(1, classes as u64))].concat();
    let tensor_type = [integer_field(1, FLOAT), field(2, &shape)].concat();
    [field(VALUE_NAME, name), field(2, &field(1, &tensor_type))].concat()
}

fn replace_graph(file: &[u8], graph: &[u8]) -> Result<Vec<u8>, Malformed> {
    let mut rewritten = field(MODEL_GRAPH, graph);
    for part in fields(file) {
        let part = part?;
        if part.number != u64::from(MODEL_GRAPH) {
            rewritten.extend(part.encoded);
        }
    }
    Ok(rewritten)
}

fn metadata(file: &[u8]) -> Result<BTreeMap<String, Vec<String>>, Malformed> {
    let mut metadata: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for entry in values(file, MODEL_METADATA)? {
        let key = value(entry, ENTRY_KEY)?;
        if key.starts_with(b"dml.") {
            metadata.entry(text(key)).or_default().push(text(value(entry, ENTRY_VALUE)?));
        }
    }
    Ok(metadata)
}

fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into()
}
