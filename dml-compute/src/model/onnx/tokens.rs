//! The ONNX operators that split and look up strings, which word features and n-grams share.

use crate::{
    onnx::{
        Attribute::{Int, Ints, Text, Texts},
        Graph, Type, Value,
    },
    table::MISSING_MARKERS,
};

/// The first operator set with `StringSplit`.
const STRING_OPSET: i64 = 20;

pub(super) fn cast(graph: &mut Graph, value: Value, to: Type) -> Value {
    graph.node("Cast", &[value], &[("to", Int(to as i64))])
}

/// Maps strings to integers.
pub(super) fn encode_strings<'a>(
    graph: &mut Graph,
    strings: Value,
    entries: impl Iterator<Item = (&'a str, i64)>,
    default: usize,
) -> Value {
    let (keys, values): (Vec<&str>, Vec<i64>) = entries.unzip();
    let attributes = [
        ("keys_strings", Texts(&keys)),
        ("values_int64s", Ints(&values)),
        ("default_int64", Int(default as i64)),
    ];
    graph.ml_node("LabelEncoder", &[strings], &attributes)
}

/// Splits texts into tokens. Returns all tokens, `[T]`, and the row of each, `[T, 1]`.
pub(super) fn tokenize(graph: &mut Graph, input: Value, separators: &[char]) -> (Value, Value) {
    graph.require_opset(STRING_OPSET);
    let first = graph.integers(&[], &[0]);
    let first_column = graph.integers(&[1], &[0]);
    // Selects the strings of a matrix at which `mask` is not zero, and returns them with their row indices.
    let select = |graph: &mut Graph, strings: Value, mask: Value| {
        let by_axis = graph.node("NonZero", &[mask], &[]);
        let positions = graph.node("Transpose", &[by_axis], &[]);
        let selected = graph.node("GatherND", &[strings, positions], &[]);
        (selected, graph.node("Gather", &[positions, first_column], &[("axis", Int(1))]))
    };
    let is_present = encode_strings(graph, input, MISSING_MARKERS.iter().map(|marker| (*marker, 0)), 1);
    let (mut tokens, mut rows) = select(graph, input, is_present);
    let empty = graph.strings(&[String::new()]);
    for separator in separators {
        let (pieces, _) =
            graph.node_pair("StringSplit", &[tokens], &[("delimiter", Text(&separator.to_string()))]);
        let is_empty = graph.node("Equal", &[pieces, empty], &[]);
        let is_token = graph.node("Not", &[is_empty], &[]);
        let sources;
        (tokens, sources) = select(graph, pieces, is_token);
        let sources = graph.node("Gather", &[sources, first], &[("axis", Int(1))]);
        rows = graph.node("Gather", &[rows, sources], &[]);
    }
    (tokens, rows)
}

/// Returns the `[N, width]` sums of `[T, width]` updates, given the row of each, `[T, 1]`.
pub(super) fn sum_by_row(
    graph: &mut Graph,
    input: Value,
    rows: Value,
    updates: Value,
    width: usize,
) -> Value {
    let shape = graph.node("Shape", &[updates], &[]);
    let indices = graph.node("Expand", &[rows, shape], &[]);
    let shape = graph.node("Shape", &[input], &[]);
    let factors = graph.integers(&[2], &[1, width as i64]);
    let shape = graph.node("Mul", &[shape, factors], &[]);
    let zero = graph.doubles(&[1], &[0.0]);
    let zeros = graph.node("Expand", &[zero, shape], &[]);
    graph.node("ScatterElements", &[zeros, indices, updates], &[("reduction", Text("add"))])
}
