//! Exports [`Derived`] columns as ONNX operators. Each function takes an `[N, 1]` input and returns `[N, width]` blocks.

use super::pipeline::missing_markers;
use crate::{
    onnx::{
        Attribute::{Int, Ints, Text, Texts},
        Graph, Type, Value,
    },
    preprocess::features::{
        Derived, LookupTable, TargetEncoding, Vocabulary,
        calendar::{self, Arithmetic, Calendar, Form},
        words::{SEPARATORS, WordFeatures, spellings},
    },
    table::MISSING_MARKERS,
};

/// The first operator set with `StringSplit`.
const STRING_OPSET: i64 = 20;

pub(super) fn encode(graph: &mut Graph, derived: &Derived, input: Value) -> Vec<Value> {
    match derived {
        Derived::Calendar(calendar) => calendar_columns(graph, calendar, input),
        Derived::Target(encoding) => vec![target_columns(graph, encoding, input)],
        Derived::Words(words) => word_columns(graph, words, input),
    }
}

/// Arithmetic on tensors of 64-bit integers.
struct Tensors<'a>(&'a mut Graph);

impl Tensors<'_> {
    fn scale(&mut self, operator: &str, a: Value, operand: i64) -> Value {
        if operand == 1 {
            return a;
        }
        let operand = self.constant(operand);
        self.0.node(operator, &[a, operand], &[])
    }
}

impl Arithmetic for Tensors<'_> {
    type Value = Value;

    fn constant(&mut self, value: i64) -> Value {
        self.0.integers(&[1], &[value])
    }

    fn add(&mut self, a: Value, b: Value) -> Value {
        self.0.node("Add", &[a, b], &[])
    }

    fn mul(&mut self, a: Value, factor: i64) -> Value {
        self.scale("Mul", a, factor)
    }

    fn div(&mut self, a: Value, divisor: i64) -> Value {
        self.scale("Div", a, divisor)
    }
}

fn cast(graph: &mut Graph, value: Value, to: Type) -> Value {
    graph.node("Cast", &[value], &[("to", Int(to as i64))])
}

/// Clamps times to `limit`, divides them by `unit` and rounds down. Returns the integers, and which times are missing.
fn integer_times(graph: &mut Graph, input: Value, limit: f64, unit: u32) -> (Value, Value) {
    let nan = graph.node("IsNaN", &[input], &[]);
    let infinite = graph.node("IsInf", &[input], &[]);
    let missing = graph.node("Or", &[nan, infinite], &[]);
    let clamped = graph.clamp_scores(input, &[0.0], limit);
    let unit = graph.doubles(&[1], &[f64::from(unit)]);
    let divided = graph.node("Div", &[clamped, unit], &[]);
    let rounded = graph.node("Floor", &[divided], &[]);
    (cast(graph, rounded, Type::Integer), missing)
}

/// Returns the rows of a matrix at `[N, 1]` indices.
fn gather_rows(graph: &mut Graph, shape: [usize; 2], cells: &[f64], indices: Value) -> Value {
    let matrix = graph.doubles(&shape, cells);
    graph.node("GatherND", &[matrix, indices], &[])
}

fn look_up(graph: &mut Graph, table: &LookupTable, indices: Value) -> Value {
    let cells: Vec<f64> = table.values.iter().copied().map(f64::from).collect();
    gather_rows(graph, [cells.len() / table.width(), table.width()], &cells, indices)
}

fn replace_missing(graph: &mut Graph, missing: Value, replacement: usize, indices: Value) -> Value {
    let replacement = graph.integers(&[1], &[replacement as i64]);
    graph.node("Where", &[missing, replacement, indices], &[])
}

fn calendar_columns(graph: &mut Graph, calendar: &Calendar, input: Value) -> Vec<Value> {
    let (times, missing) = integer_times(graph, input, calendar::max_value(calendar.has_time), 1);
    let values = calendar::split(&mut Tensors(graph), times, calendar.has_time);
    let block = |&(part, form): &(calendar::Part, Form)| {
        let value = values[part as usize];
        if form == Form::Number {
            let number = cast(graph, value, Type::Double);
            let nan = graph.doubles(&[1], &[f64::NAN]);
            return graph.node("Where", &[missing, nan, number], &[]);
        }
        let width = form.width(part);
        let levels = (0..part.period() as i64).map(Some).chain([None]);
        let cells: Vec<f64> =
            levels.flat_map(|level| (0..width).map(move |at| form.cell(part, level, at))).collect();
        let indices = replace_missing(graph, missing, part.period(), value);
        gather_rows(graph, [part.period() + 1, width], &cells, indices)
    };
    calendar.parts.iter().map(block).collect()
}

/// Maps strings to integers.
fn encode_strings<'a>(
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

fn target_columns(graph: &mut Graph, encoding: &TargetEncoding, input: Value) -> Value {
    let other = encoding.vocabulary.known();
    let slots = match &encoding.vocabulary {
        Vocabulary::Categories(categories) => {
            let markers = missing_markers(categories).map(|marker| (marker as &str, other as i64 + 1));
            encode_strings(graph, input, categories.iter().map(String::as_str).zip(0..).chain(markers), other)
        }
        Vocabulary::Times { unit, keys } => {
            let (times, missing) = integer_times(graph, input, calendar::max_value(true), *unit);
            // The operator needs at least one key. No time has this one.
            let keys: Vec<i64> = keys.iter().copied().chain([i64::MAX]).collect();
            let slots: Vec<i64> = (0..keys.len() as i64).collect();
            let attributes = [
                ("keys_int64s", Ints(&keys)),
                ("values_int64s", Ints(&slots)),
                ("default_int64", Int(other as i64)),
            ];
            let slots = graph.ml_node("LabelEncoder", &[times], &attributes);
            replace_missing(graph, missing, other + 1, slots)
        }
    };
    look_up(graph, &encoding.table, slots)
}

/// Splits texts into tokens. Returns all tokens, `[T]`, and the row of each, `[T, 1]`.
fn tokenize(graph: &mut Graph, input: Value) -> (Value, Value) {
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
    for separator in SEPARATORS {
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

/// Returns an `[N, width]` matrix of zeros to which `updates` are added at `indices`.
fn scatter_sums(graph: &mut Graph, input: Value, width: usize, indices: Value, updates: Value) -> Value {
    let shape = graph.node("Shape", &[input], &[]);
    let factors = graph.integers(&[2], &[1, width as i64]);
    let shape = graph.node("Mul", &[shape, factors], &[]);
    let zero = graph.doubles(&[1], &[0.0]);
    let zeros = graph.node("Expand", &[zero, shape], &[]);
    graph.node("ScatterElements", &[zeros, indices, updates], &[("reduction", Text("add"))])
}

fn word_columns(graph: &mut Graph, features: &WordFeatures, input: Value) -> Vec<Value> {
    let (tokens, rows) = tokenize(graph, input);
    let unknown = features.words.len();
    let spelled: Vec<Vec<String>> = features.words.iter().map(|word| spellings(word)).collect();
    let entries =
        spelled.iter().zip(0..).flat_map(|(all, slot)| all.iter().map(move |token| (token.as_str(), slot)));
    // The operator needs at least one key. No token is empty.
    let slots = encode_strings(graph, tokens, entries.chain([("", unknown as i64)]), unknown);
    let axis = graph.integers(&[1], &[1]);
    let slots = graph.node("Unsqueeze", &[slots, axis], &[]);
    let sum_by_row = |graph: &mut Graph, updates: Value, width: usize| {
        let shape = graph.node("Shape", &[updates], &[]);
        let indices = graph.node("Expand", &[rows, shape], &[]);
        scatter_sums(graph, input, width, indices, updates)
    };

    let is_token = graph.node("Equal", &[slots, slots], &[]);
    let ones = cast(graph, is_token, Type::Double);
    let lengths = sum_by_row(graph, ones, 1);
    let scale = graph.doubles(&[1], &[features.length_scale]);
    let mut blocks = vec![graph.node("Mul", &[lengths, scale], &[])];
    if features.scores.width() > 0 {
        let scores = look_up(graph, &features.scores, slots);
        let sums = sum_by_row(graph, scores, features.scores.width());
        let one = graph.doubles(&[1], &[1.0]);
        let padded = graph.node("Add", &[lengths, one], &[]);
        let divisors = graph.node("Sqrt", &[padded], &[]);
        blocks.push(graph.node("Div", &[sums, divisors], &[]));
    }
    if !features.counted.is_empty() {
        let counted: Vec<i64> = features.counted.iter().copied().map(i64::from).collect();
        let counted = graph.integers(&[1, counted.len()], &counted);
        let matches = graph.node("Equal", &[slots, counted], &[]);
        let matches = cast(graph, matches, Type::Double);
        blocks.push(sum_by_row(graph, matches, features.counted.len()));
    }
    blocks
}
