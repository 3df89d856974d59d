//! Exports [`Derived`] columns as ONNX operators. Each function takes an `[N, 1]` input and returns `[N, width]` blocks.

use super::{
    ngrams::score_columns,
    pipeline::missing_markers,
    tokens::{cast, encode_strings, sum_by_row, tokenize},
};
use crate::{
    onnx::{
        Attribute::{Int, Ints},
        Graph, Type, Value,
    },
    preprocess::features::{
        Derived, LookupTable, TargetEncoding, Vocabulary, ZoneOffsets,
        calendar::{self, Arithmetic, Calendar, Form},
        words::{SEPARATORS, WordFeatures, spellings},
    },
};

pub(super) fn encode(
    graph: &mut Graph,
    derived: &Derived,
    zone: Option<&ZoneOffsets>,
    input: Value,
) -> Vec<Value> {
    match derived {
        Derived::Calendar(calendar) => calendar_columns(graph, calendar, zone, input),
        Derived::Target(encoding) => vec![target_columns(graph, encoding, input)],
        Derived::Words(words) => word_columns(graph, words, input),
        Derived::Ngrams(scores) => vec![score_columns(graph, scores, input)],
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

/// Adds a zone's offsets to instants. A binary search finds the last transition that each has passed.
fn local_times(graph: &mut Graph, zone: &ZoneOffsets, instants: Value) -> Value {
    let (mut starts, offsets): (Vec<i64>, Vec<i64>) = zone.transitions.iter().copied().unzip();
    if let [offset] = offsets[..] {
        return Tensors(graph).affine(instants, 1, offset);
    }
    // No instant reaches the padding.
    let size = starts.len().next_power_of_two();
    starts.resize(size, i64::MAX);
    let starts = graph.integers(&[size], &starts);
    let offsets = graph.integers(&[offsets.len()], &offsets);
    let mut found = graph.integers(&[1], &[0]);
    for bit in (0..size.ilog2()).rev() {
        let step = graph.integers(&[1], &[1_i64 << bit]);
        let candidate = graph.node("Add", &[found, step], &[]);
        let start = graph.node("Gather", &[starts, candidate], &[]);
        let is_before = graph.node("Less", &[instants, start], &[]);
        found = graph.node("Where", &[is_before, found, candidate], &[]);
    }
    let offset = graph.node("Gather", &[offsets, found], &[]);
    graph.node("Add", &[instants, offset], &[])
}

fn calendar_columns(
    graph: &mut Graph,
    calendar: &Calendar,
    zone: Option<&ZoneOffsets>,
    input: Value,
) -> Vec<Value> {
    let (times, missing) = integer_times(graph, input, calendar::max_value(calendar.has_time), 1);
    let times = zone.map_or(times, |zone| local_times(graph, zone, times));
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

fn word_columns(graph: &mut Graph, features: &WordFeatures, input: Value) -> Vec<Value> {
    let (tokens, rows) = tokenize(graph, input, &SEPARATORS);
    let unknown = features.words.len();
    let spelled: Vec<Vec<String>> = features.words.iter().map(|word| spellings(word)).collect();
    let entries =
        spelled.iter().zip(0..).flat_map(|(all, slot)| all.iter().map(move |token| (token.as_str(), slot)));
    // The operator needs at least one key. No token is empty.
    let slots = encode_strings(graph, tokens, entries.chain([("", unknown as i64)]), unknown);
    let axis = graph.integers(&[1], &[1]);
    let slots = graph.node("Unsqueeze", &[slots, axis], &[]);

    let is_token = graph.node("Equal", &[slots, slots], &[]);
    let ones = cast(graph, is_token, Type::Double);
    let lengths = sum_by_row(graph, input, rows, ones, 1);
    let scale = graph.doubles(&[1], &[features.length_scale]);
    let mut blocks = vec![graph.node("Mul", &[lengths, scale], &[])];
    if features.scores.width() > 0 {
        let scores = look_up(graph, &features.scores, slots);
        let sums = sum_by_row(graph, input, rows, scores, features.scores.width());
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
        blocks.push(sum_by_row(graph, input, rows, matches, features.counted.len()));
    }
    blocks
}
