//! Exports [`Generated`] columns as ONNX operators.

use crate::{
    onnx::{
        Attribute::{Doubles, Int, Ints},
        Graph, Type, Value,
    },
    preprocess::features::generated::{CodeFallback, Generated, Lookup, Operator, SparseCross},
};

/// Returns the encoded matrix `x` with the substitutes for new integer codes.
pub(super) fn replace_new_codes(
    graph: &mut Graph,
    fallbacks: &[CodeFallback],
    width: usize,
    mut x: Value,
) -> Value {
    for fallback in fallbacks {
        let operands = [look_up_sparse(graph, &fallback.known, x), graph.doubles(&[1], &[0.0])];
        let is_new = graph.node("Equal", &operands, &[]);
        let columns = graph.integers(&[1, width], &Vec::from_iter(0..width as i64));
        let column = graph.integers(&[1], &[fallback.column() as i64]);
        let is_code = graph.node("Equal", &[columns, column], &[]);
        let applies = graph.node("And", &[is_new, is_code], &[]);
        let substitute = graph.doubles(&[1], &[fallback.substitute.unwrap_or(f64::NAN)]);
        x = graph.node("Where", &[applies, substitute, x], &[]);
    }
    x
}

/// Returns the encoded matrix `x` followed by the generated columns.
pub(super) fn append(graph: &mut Graph, generated: &[Generated], x: Value) -> Value {
    if generated.is_empty() {
        return x;
    }
    let mut parts = vec![x];
    parts.extend(generated.iter().map(|column| encode(graph, column, x)));
    let all = graph.node("Concat", &parts, &[("axis", Int(1))]);
    let infinite = graph.node("IsInf", &[all], &[]);
    let nan = graph.doubles(&[1], &[f64::NAN]);
    graph.node("Where", &[infinite, nan, all], &[])
}

fn encode(graph: &mut Graph, generated: &Generated, x: Value) -> Value {
    match generated {
        Generated::Arithmetic { operator, left, right } => {
            let operands = [select(graph, x, *left), select(graph, x, *right)];
            let name = match operator {
                Operator::Add => "Add",
                Operator::Subtract => "Sub",
                Operator::Multiply => "Mul",
                Operator::Divide => "Div",
            };
            graph.node(name, &operands, &[])
        }
        Generated::Indicator { column, code } => {
            let operands = [select(graph, x, *column), graph.doubles(&[1], &[f64::from(*code)])];
            let is_equal = graph.node("Equal", &operands, &[]);
            graph.node("Cast", &[is_equal], &[("to", Int(Type::Double as i64))])
        }
        Generated::Sparse(cross) => look_up_sparse(graph, cross, x),
        Generated::Target { effects, .. } => look_up(graph, effects, x),
        Generated::Deviation { column, means } => {
            let operands = [select(graph, x, *column), look_up(graph, means, x)];
            graph.node("Sub", &operands, &[])
        }
    }
}

/// Returns one column of `x`, with the shape `[N, 1]`.
fn select(graph: &mut Graph, x: Value, column: usize) -> Value {
    let index = graph.integers(&[1], &[column as i64]);
    graph.node("Gather", &[x, index], &[("axis", Int(1))])
}

fn look_up_sparse(graph: &mut Graph, cross: &SparseCross, x: Value) -> Value {
    let modulus = graph.integers(&[1], &[SparseCross::MODULUS]);
    let multiplier = graph.integers(&[1], &[SparseCross::MULTIPLIER]);
    let mut hash = graph.integers(&[1], &[0]);
    let mut missing = Vec::new();
    for key in &cross.keys {
        let column = select(graph, x, *key);
        missing.push(graph.node("IsNaN", &[column], &[]));
        let clamped = graph.clamp_scores(column, &[0.0], SparseCross::MAX_CODE);
        let code = graph.node("Cast", &[clamped], &[("to", Int(Type::Integer as i64))]);
        let residue = graph.node("Mod", &[code, modulus], &[]);
        let shifted = graph.node("Mul", &[hash, multiplier], &[]);
        let sum = graph.node("Add", &[shifted, residue], &[]);
        hash = graph.node("Mod", &[sum, modulus], &[]);
    }
    let other = cross.hashes.len();
    let hashes: Vec<i64> = cross.hashes.iter().copied().map(i64::from).collect();
    let known: Vec<i64> = (0..other as i64).collect();
    let attributes = [
        ("keys_int64s", Ints(&hashes)),
        ("values_int64s", Ints(&known)),
        ("default_int64", Int(other as i64)),
    ];
    let mut slot = graph.ml_node("LabelEncoder", &[hash], &attributes);
    let last = graph.integers(&[1], &[other as i64 + 1]);
    for is_missing in missing {
        slot = graph.node("Where", &[is_missing, last, slot], &[]);
    }
    let mut values: Vec<f64> = cross.values.iter().copied().map(f64::from).collect();
    values.resize((other + 1) * cross.width(), 0.0);
    values.resize((other + 2) * cross.width(), f64::NAN);
    let table = graph.doubles(&[other + 2, cross.width()], &values);
    graph.node("GatherND", &[table, slot], &[])
}

fn look_up(graph: &mut Graph, lookup: &Lookup, x: Value) -> Value {
    let mut shape = Vec::new();
    let mut slots = Vec::new();
    for key in &lookup.keys {
        let other = key.levels.len() as i64;
        let known: Vec<i64> = (0..other).collect();
        let attributes = [
            ("keys_tensor", Doubles(&key.levels)),
            ("values_int64s", Ints(&known)),
            ("default_int64", Int(other)),
        ];
        let column = select(graph, x, key.column);
        slots.push(graph.ml_node("LabelEncoder", &[column], &attributes));
        shape.push(key.slots());
    }
    shape.push(1);
    let values: Vec<f64> = lookup.values.iter().copied().map(f64::from).collect();
    let table = graph.doubles(&shape, &values);
    let indices = graph.node("Concat", &slots, &[("axis", Int(1))]);
    graph.node("GatherND", &[table, indices], &[])
}
