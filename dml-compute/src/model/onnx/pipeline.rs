//! Exports a [`Pipeline`] as ONNX operators that turn input columns into the feature matrix.

use dml_core::ColumnType;

use super::{derived, generated, tokens::encode_strings};
use crate::{
    onnx::{
        Attribute::{Doubles, Int, Ints, Text, Texts},
        Graph, Type, Value,
    },
    preprocess::{
        features::Derived,
        pipeline::{EncodedFeature, Fallback, FeatureEncoding, Pipeline},
        prepare::is_number,
    },
    table::MISSING_MARKERS,
};

/// A feature's encoding, its graph input, its derived columns and its index in the pipeline.
type EncodedInput<'a> = (&'a EncodedFeature, Value, &'a [Derived], usize);

/// Returns the tensor type of a column's input: double for every type except text.
pub(super) fn input_type(r#type: ColumnType) -> Type {
    if is_number(r#type) || r#type == ColumnType::Boolean { Type::Double } else { Type::Text }
}

/// Declares an input for each feature.
pub(super) fn inputs(graph: &mut Graph, features: &[(String, ColumnType)]) -> Vec<Value> {
    features.iter().map(|(name, r#type)| graph.input(name, input_type(*r#type))).collect()
}

/// Returns the encoded matrix of shape `[N, width]`, given the [`inputs`] of `features`.
pub(super) fn encode(
    graph: &mut Graph,
    features: &[(String, ColumnType)],
    inputs: &[Value],
    pipeline: &Pipeline,
) -> Value {
    let used = pipeline.columns().iter().zip(pipeline.derived()).zip(0..).filter_map(
        |((column, derived), feature)| {
            let at = features.iter().position(|(name, _)| *name == column.name)?;
            (column.code.width() > 0).then_some((column, inputs[at], &derived[..], feature))
        },
    );
    let used: Vec<EncodedInput> = used.collect();
    // Adjacent numeric features with the same encoding share their nodes.
    let same_encoding = |a: &EncodedInput, b: &EncodedInput| {
        a.2.is_empty()
            && matches!(
                (&a.0.code, &b.0.code),
                (FeatureEncoding::Number, FeatureEncoding::Number)
                    | (FeatureEncoding::Standard { .. }, FeatureEncoding::Standard { .. })
            )
    };
    let mut parts = Vec::new();
    for run in used.chunk_by(same_encoding) {
        let first_part = parts.len();
        parts.extend(encode_run(graph, run));
        // Only the last feature of a run can have derived columns.
        for (_, input, all, feature) in run {
            let zone = pipeline.time_zone(*feature);
            all.iter().for_each(|columns| parts.extend(derived::encode(graph, columns, zone, *input)));
        }
        // A categorical feature is a run of its own.
        let (column, input, _, feature) = run[0];
        if let Some(fallback) = pipeline.fallback(feature) {
            let encoded = join(graph, &parts.split_off(first_part));
            let text = text(graph, column.r#type, input);
            parts.push(fall_back(graph, pipeline, fallback, text, encoded));
        }
    }
    let x = join(graph, &parts);
    let x = generated::replace_new_codes(graph, pipeline.code_fallbacks(), pipeline.base_width(), x);
    generated::append(graph, pipeline.generated(), x)
}

/// Replaces the `encoded` columns of the rows that a fallback applies to.
fn fall_back(
    graph: &mut Graph,
    pipeline: &Pipeline,
    fallback: &Fallback,
    text: Value,
    encoded: Value,
) -> Value {
    let categories = pipeline.categories(fallback.feature);
    let known = categories.iter().map(|category| (category.as_str(), 0));
    let markers = missing_markers(categories).map(|marker| (marker as &str, i64::from(fallback.for_missing)));
    let flags = encode_strings(graph, text, known.chain(markers), usize::from(fallback.for_unseen));
    let one = graph.integers(&[1], &[1]);
    let applies = graph.node("Equal", &[flags, one], &[]);
    let values: Vec<f64> = pipeline.fallback_values(fallback).collect();
    let values = graph.doubles(&[1, values.len()], &values);
    graph.node("Where", &[applies, values, encoded], &[])
}

/// Encodes a run of features that have the same encoding.
fn encode_run(graph: &mut Graph, run: &[EncodedInput]) -> Option<Value> {
    let (first, input, ..) = run.first()?;
    match &first.code {
        FeatureEncoding::Ignored { .. } => None,
        FeatureEncoding::Number => Some(numbers(graph, run)),
        FeatureEncoding::Standard { .. } => Some(standardize(graph, run)),
        FeatureEncoding::OneHot { categories, other, blank: missing } => {
            let text = text(graph, first.r#type, *input);
            Some(one_hot(graph, text, categories, *other, *missing))
        }
        FeatureEncoding::Places { categories, places, other } => {
            let text = text(graph, first.r#type, *input);
            Some(ordinal(graph, text, categories, places, *other))
        }
    }
}

/// Concatenates values along the column axis.
fn join(graph: &mut Graph, values: &[Value]) -> Value {
    match values {
        [value] => *value,
        values => graph.node("Concat", values, &[("axis", Int(1))]),
    }
}

/// Passes numbers through, replacing infinities with NaN.
fn numbers(graph: &mut Graph, run: &[EncodedInput]) -> Value {
    let x = join(graph, &run.iter().map(|(_, input, ..)| *input).collect::<Vec<_>>());
    let infinite = graph.node("IsInf", &[x], &[]);
    let nan = graph.doubles(&[1], &[f64::NAN]);
    graph.node("Where", &[infinite, nan, x], &[])
}

/// Standardizes numbers, replacing non-finite values with 0.
fn standardize(graph: &mut Graph, run: &[EncodedInput]) -> Value {
    let x = join(graph, &run.iter().map(|(_, input, ..)| *input).collect::<Vec<_>>());
    let parameters = run.iter().filter_map(|(column, ..)| match column.code {
        FeatureEncoding::Standard { mean, std } => Some((mean, std)),
        FeatureEncoding::Ignored { .. }
        | FeatureEncoding::Number
        | FeatureEncoding::OneHot { .. }
        | FeatureEncoding::Places { .. } => None,
    });
    let (mean, std): (Vec<f64>, Vec<f64>) = parameters.unzip();
    let mean = graph.doubles(&[1, mean.len()], &mean);
    let std = graph.doubles(&[1, run.len()], &std);
    let centered = graph.node("Sub", &[x, mean], &[]);
    let scaled = graph.node("Div", &[centered, std], &[]);
    let nan = graph.node("IsNaN", &[x], &[]);
    let infinite = graph.node("IsInf", &[x], &[]);
    let missing = graph.node("Or", &[nan, infinite], &[]);
    let zero = graph.doubles(&[1], &[0.0]);
    graph.node("Where", &[missing, zero, scaled], &[])
}

/// Converts a categorical input to strings, with "" for a missing value. Booleans arrive as 1 and 0.
fn text(graph: &mut Graph, r#type: ColumnType, input: Value) -> Value {
    if r#type != ColumnType::Boolean {
        return input;
    }
    let attributes = [
        ("keys_tensor", Doubles(&[0.0, 1.0])),
        ("values_strings", Texts(&["false", "true"])),
        ("default_string", Text("")),
    ];
    graph.ml_node("LabelEncoder", &[input], &attributes)
}

/// Returns the missing-value markers that are not categories of this column.
pub(super) fn missing_markers(categories: &[String]) -> impl Iterator<Item = &'static str> {
    MISSING_MARKERS.iter().copied().filter(|marker| !categories.iter().any(|category| category == marker))
}

/// One-hot encodes: one column per category, then optionally one for other categories and one for missing
/// values.
fn one_hot(graph: &mut Graph, text: Value, categories: &[String], other: bool, missing: bool) -> Value {
    let count = categories.len();
    let column = |exists: bool, at: usize| if exists { at as i64 } else { -1 };
    let markers: Vec<&str> = missing_markers(categories).collect();
    let keys: Vec<&str> = categories.iter().map(String::as_str).chain(markers.iter().copied()).collect();
    let missing_column = column(missing, count + usize::from(other));
    let columns: Vec<i64> = (0..count as i64).chain(markers.iter().map(|_| missing_column)).collect();
    let attributes = [
        ("keys_strings", Texts(&keys)),
        ("values_int64s", Ints(&columns)),
        ("default_int64", Int(column(other, count))),
    ];
    let index = graph.ml_node("LabelEncoder", &[text], &attributes);
    let all: Vec<i64> = (0..(count + usize::from(other) + usize::from(missing)) as i64).collect();
    let all = graph.integers(&[1, all.len()], &all);
    let hot = graph.node("Equal", &[index, all], &[]);
    graph.node("Cast", &[hot], &[("to", Int(Type::Double as i64))])
}

/// Maps categories to ordinal codes, and missing values to NaN.
fn ordinal(
    graph: &mut Graph,
    text: Value,
    categories: &[String],
    places: &[u32],
    other: Option<u32>,
) -> Value {
    let known = categories.iter().zip(places).map(|(category, index)| (category.as_str(), f64::from(*index)));
    let (keys, values): (Vec<&str>, Vec<f64>) =
        known.chain(missing_markers(categories).map(|marker| (marker, f64::NAN))).unzip();
    let attributes = [
        ("keys_strings", Texts(&keys)),
        ("values_tensor", Doubles(&values)),
        ("default_tensor", Doubles(&[other.map_or(f64::NAN, f64::from)])),
    ];
    graph.ml_node("LabelEncoder", &[text], &attributes)
}
