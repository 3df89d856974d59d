//! Exports the n-gram scores of a text as ONNX operators. See [`crate::learners::text::ngrams`] for the keys.
//!
//! No standard operator splits a string into characters. A token is therefore copied once per character, with as much
//! padding as moves that character to a fixed position, where a regular expression tests each bit of its symbol.

use super::tokens::{cast, sum_by_row, tokenize};
use crate::{
    learners::text::{
        LENGTH_SMOOTHING, NgramScores,
        ngrams::{
            Alphabet, BOUNDARY, CHAR_NGRAMS, CHAR_PREFIX, MAX_TOKEN_CHARS, PAIR_BASE, PAIR_FACTOR,
            PAIR_MODULUS, SEPARATORS, SYMBOL_BITS, word_factor,
        },
    },
    onnx::{
        Attribute::{Int, Ints, Text},
        Graph, Type, Value,
    },
};

/// Returns the `[N, outputs]` scores of an `[N, 1]` input.
pub(super) fn score_columns(graph: &mut Graph, scores: &NgramScores, input: Value) -> Value {
    let vocabulary = &scores.vocabulary;
    let (tokens, rows) = tokenize(graph, input, &SEPARATORS);
    let mut vectors = Vectors(graph);
    let symbols = vectors.symbols(&vocabulary.alphabet, tokens, rows);
    let mut keys = vectors.word_keys(&symbols, vocabulary.alphabet.first_letter);
    if vocabulary.has_chars {
        keys.extend(CHAR_NGRAMS.map(|length| (vectors.char_keys(symbols.values, length), symbols.rows)));
    }
    let (rows, ngrams) = vectors.find(&vocabulary.keys, keys);

    let mut sum = |width: usize, cells: Vec<f64>| {
        let matrix = graph.doubles(&[vocabulary.keys.len(), width], &cells);
        let updates = graph.node("Gather", &[matrix, ngrams], &[]);
        sum_by_row(graph, input, rows, updates, width)
    };
    let sums = sum(scores.outputs, scores.weights.iter().copied().map(f64::from).collect());
    let squares =
        sum(1, vocabulary.values.iter().map(|value| f64::from(*value) * f64::from(*value)).collect());
    let smoothing = graph.doubles(&[1], &[LENGTH_SMOOTHING]);
    let squares = graph.node("Add", &[squares, smoothing], &[]);
    let lengths = graph.node("Sqrt", &[squares], &[]);
    let step = graph.doubles(&[1], &[scores.step]);
    let sums = graph.node("Mul", &[sums, step], &[]);
    graph.node("Div", &[sums, lengths], &[])
}

/// The symbols of all tokens in one vector. Each token starts with a boundary, which also ends the one before.
struct Symbols {
    values: Value,
    /// The position of each symbol in its token, which is 0 for the boundary.
    positions: Value,
    rows: Value,
}

/// Operations on vectors of 64-bit integers.
struct Vectors<'a>(&'a mut Graph);

impl Vectors<'_> {
    fn apply(&mut self, operator: &str, a: Value, b: Value) -> Value {
        self.0.node(operator, &[a, b], &[])
    }

    fn with(&mut self, operator: &str, a: Value, constant: i64) -> Value {
        let constant = self.0.integers(&[1], &[constant]);
        self.apply(operator, a, constant)
    }

    /// Returns one row or column of a matrix.
    fn line(&mut self, matrix: Value, axis: i64, index: i64) -> Value {
        let index = self.0.integers(&[], &[index]);
        self.0.node("Gather", &[matrix, index], &[("axis", Int(axis))])
    }

    /// Returns the indices at which a mask is true.
    fn indices(&mut self, mask: Value) -> Value {
        let by_axis = self.0.node("NonZero", &[mask], &[]);
        self.line(by_axis, 0, 0)
    }

    /// Returns the element that follows each one, or `fill` for the last.
    fn following(&mut self, values: Value, fill: i64) -> Value {
        let [fill, start, end] = [fill, 1, i64::MAX].map(|value| self.0.integers(&[1], &[value]));
        let padded = self.0.node("Concat", &[values, fill], &[("axis", Int(0))]);
        self.0.node("Slice", &[padded, start, end], &[])
    }

    /// Returns the element that precedes each one, or -1 for the first.
    fn preceding(&mut self, values: Value) -> Value {
        let [fill, start, end] = [-1, 0, -1].map(|value| self.0.integers(&[1], &[value]));
        let padded = self.0.node("Concat", &[fill, values], &[("axis", Int(0))]);
        self.0.node("Slice", &[padded, start, end], &[])
    }

    /// Returns a number for each string, whose bits are set if it matches their pattern.
    fn bits(&mut self, strings: Value, patterns: impl Iterator<Item = (u32, String)>) -> Value {
        let mut number = self.0.integers(&[1], &[0]);
        for (bit, pattern) in patterns {
            let matches = self.0.node("RegexFullMatch", &[strings], &[("pattern", Text(&pattern))]);
            let matches = cast(self.0, matches, Type::Integer);
            let term = self.with("Mul", matches, 1 << bit);
            number = self.apply("Add", number, term);
        }
        number
    }

    fn symbols(&mut self, alphabet: &Alphabet, tokens: Value, rows: Value) -> Symbols {
        let length_bit = |bit: u32| {
            let [low, high] = [1_usize << bit, 2 << bit];
            (bit, format!("(?s)(?:.{{{high}}})*.{{{low},{}}}|.{{{MAX_TOKEN_CHARS},}}", high - 1))
        };
        let lengths = self.bits(tokens, (0..=MAX_TOKEN_CHARS.ilog2()).map(length_bit));
        let lengths = self.with("Unsqueeze", lengths, 1);
        let all = Vec::from_iter(0..=MAX_TOKEN_CHARS as i64);
        let all = self.0.integers(&[1, all.len()], &all);
        let exists = self.apply("LessOrEqual", all, lengths);
        let by_axis = self.0.node("NonZero", &[exists], &[]);
        let [sources, positions] = [0, 1].map(|axis| self.line(by_axis, 0, axis));

        let paddings = Vec::from_iter((0..=MAX_TOKEN_CHARS).map(|at| " ".repeat(MAX_TOKEN_CHARS + 1 - at)));
        let paddings = self.0.strings(&paddings);
        let paddings = self.apply("Gather", paddings, positions);
        let copies = self.apply("Gather", tokens, sources);
        let padded = self.apply("StringConcat", paddings, copies);
        let symbol_bit = |bit: u32| {
            let known = alphabet.symbols.iter().copied().chain([(' ', BOUNDARY)]);
            let members = known.filter(|(_, symbol)| (symbol >> bit) & 1 == 1);
            let class = Vec::from_iter(members.map(|(member, _)| format!("\\x{{{:x}}}", u32::from(member))));
            (!class.is_empty()).then(|| (bit, format!("(?s).{{{MAX_TOKEN_CHARS}}}[{}].*", class.concat())))
        };
        let values = self.bits(padded, (0..SYMBOL_BITS).filter_map(symbol_bit));
        let rows = self.line(rows, 1, 0);
        Symbols { values, positions, rows: self.apply("Gather", rows, sources) }
    }

    /// Returns the keys of the words and of the word pairs, each with their rows.
    fn word_keys(&mut self, symbols: &Symbols, first_letter: u16) -> Vec<(Value, Value)> {
        let before = self.preceding(symbols.values);
        let [is_single, follows_single] =
            [symbols.values, before].map(|values| self.with("Less", values, first_letter.into()));
        let is_start = self.apply("Or", is_single, follows_single);
        let starts = self.indices(is_start);
        let is_start = cast(self.0, is_start, Type::Integer);
        let axis = self.0.integers(&[], &[0]);
        let counts = self.apply("CumSum", is_start, axis);
        let words = self.with("Sub", counts, 1);
        let first_positions = self.apply("Gather", symbols.positions, starts);
        let origins = self.apply("Gather", first_positions, words);
        let offsets = self.apply("Sub", symbols.positions, origins);
        let factors =
            self.0.integers(&[MAX_TOKEN_CHARS], &Vec::from_iter((0..MAX_TOKEN_CHARS).map(word_factor)));
        let factors = self.apply("Gather", factors, offsets);
        let terms = self.apply("Mul", symbols.values, factors);
        let zeros = self.with("Mul", starts, 0);
        let keys = self.0.node("ScatterElements", &[zeros, words, terms], &[("reduction", Text("add"))]);

        // A boundary is not a word.
        let is_word = self.with("Greater", first_positions, 0);
        let kept = self.indices(is_word);
        let [keys, starts] = [keys, starts].map(|all| self.apply("Gather", all, kept));
        let rows = self.apply("Gather", symbols.rows, starts);
        let [previous, previous_rows] = [keys, rows].map(|values| self.preceding(values));
        let has_previous = self.apply("Equal", rows, previous_rows);
        let zero = self.0.integers(&[1], &[0]);
        let mut pairs = self.0.node("Where", &[has_previous, previous, zero], &[]);
        for (operator, constant) in [("Mod", PAIR_MODULUS), ("Mul", PAIR_FACTOR), ("Add", PAIR_BASE)] {
            pairs = self.with(operator, pairs, constant);
        }
        vec![(keys, rows), (self.apply("Add", pairs, keys), rows)]
    }

    /// Returns the key of the n-gram that starts at each symbol. One that crosses a boundary is in no vocabulary.
    fn char_keys(&mut self, mut symbols: Value, length: usize) -> Value {
        let mut keys = self.with("Add", symbols, CHAR_PREFIX << SYMBOL_BITS);
        for _ in 1..length {
            symbols = self.following(symbols, BOUNDARY.into());
            keys = self.with("Mul", keys, 1 << SYMBOL_BITS);
            keys = self.apply("Add", keys, symbols);
        }
        keys
    }

    /// Returns the row, `[M, 1]`, and the index in `known`, `[M]`, of each row's distinct known keys.
    fn find(&mut self, known: &[i64], keys: Vec<(Value, Value)>) -> (Value, Value) {
        let (keys, rows): (Vec<Value>, Vec<Value>) = keys.into_iter().unzip();
        let [keys, rows] = [keys, rows].map(|parts| self.0.node("Concat", &parts, &[("axis", Int(0))]));
        let count = known.len() as i64;
        let slots = Vec::from_iter(0..count);
        let attributes =
            [("keys_int64s", Ints(known)), ("values_int64s", Ints(&slots)), ("default_int64", Int(-1))];
        let slots = self.0.ml_node("LabelEncoder", &[keys], &attributes);
        let is_known = self.with("Greater", slots, -1);
        let kept = self.indices(is_known);
        let rows = self.with("Mul", rows, count);
        let pairs = self.apply("Add", rows, slots);
        let pairs = self.apply("Gather", pairs, kept);
        let pairs = self.0.node("Unique", &[pairs], &[]);
        let rows = self.with("Div", pairs, count);
        (self.with("Unsqueeze", rows, 1), self.with("Mod", pairs, count))
    }
}
