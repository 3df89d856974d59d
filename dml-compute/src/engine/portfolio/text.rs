//! Adapts a portfolio to a table with free text.
//!
//! A training is planned before any row is read, so this guesses from the column summaries what the survey will find. A
//! wrong guess only adds a linear model, because other models are removed only for clear evidence.

use dml_core::{Column, ColumnType, Dataset, Params, Recipe, Summary, Value, job::LearningProblem};

use super::{BOOSTING, params, tuning};
use crate::{
    engine::shape,
    learners::{
        neural_network::NETWORK,
        text::{TEXT_MODEL, ngrams::is_unspaced},
    },
    preprocess::{
        features::{Candidate, FeatureLimits, words::words},
        prepare::MAX_CATEGORY_BYTES,
    },
    table::is_identifier_name,
};

/// The least mean number of words in the listed values of a possible and of a clear free text. The most frequent texts
/// are shorter than the others.
const MIN_WORDS: (f64, f64) = (1.25, 3.0);
/// The least mean number of words of values that repeat often. Many categories, such as cities, have some with two.
const MIN_REPEATED_WORDS: f64 = 2.0;
/// The least length in bytes of a possible and of a clear free text, for a column whose summary lists no values. Most identifiers have at most 40.
const MIN_BYTES: (f64, f64) = (10.0, 42.0);

/// A table is mostly text if it has at most this many other features per clear free text.
const OTHERS_PER_TEXT: usize = 4;
/// The number of classes from which other models cost too much, and see too little of a text, to compete.
const MANY_CLASSES: usize = 5;
/// The number of classes from which the booster of such a table is short, and its iterations and learning rate.
const SHORT_BOOSTING_CLASSES: usize = 16;
const SHORT_BOOSTING: (i64, f64) = (40, 0.2);
/// The memory for the rows of a text model on a large table that may have no free text, in MiB.
const SMALL_SAMPLE_MIB: i64 = 32;

/// The evidence that a column is free text.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Evidence {
    None,
    Possible,
    Clear,
}

/// Adds the text models if the table may have free text, and removes the models that cannot win against them.
pub(super) fn adapt_to_text(
    models: &mut Vec<(String, Params)>,
    recipe: &Recipe,
    dataset: &Dataset,
    problem: &LearningProblem,
) {
    let limits = FeatureLimits::with_texts(dataset, problem, &recipe.text);
    let unlisted_bytes = unlisted_bytes(dataset);
    let texts = limits.candidates.iter().filter(|(_, candidate)| *candidate == Candidate::Text);
    let found = Vec::from_iter(texts.map(|(at, _)| match limits.declared_texts.contains(at) {
        true => Evidence::Clear,
        false => evidence(limits.columns[*at], dataset.rows, unlisted_bytes),
    }));
    if found.iter().all(|evidence| *evidence == Evidence::None) {
        return;
    }
    let integers = limits.candidates.iter().filter(|(_, candidate)| *candidate == Candidate::Integer);
    let identifiers = Vec::from_iter(integers.map(|(at, _)| limits.columns[*at]));
    let features = limits.columns.len() - identifiers.len();
    let has_codes = identifiers.iter().any(|column| may_repeat(column, dataset.rows));
    // If the only feature is a category after all, the text model still has its target encoding.
    let clear = match features == 1 && !has_codes {
        true => 1,
        false => found.iter().filter(|found| **found == Evidence::Clear).count(),
    };
    let others = features - clear;
    let classes = shape(dataset, problem).classes;
    let has_many_classes = classes >= MANY_CLASSES;
    let is_mostly_text = others <= OTHERS_PER_TEXT * clear;
    if others == 0 || (is_mostly_text && has_many_classes) {
        let mut boosted = models.iter().position(|(kind, _)| kind == BOOSTING).map(|at| models.remove(at));
        let is_costly = |kind: &str| [BOOSTING, NETWORK, super::FOREST, super::EXTRA_TREES].contains(&kind);
        models.retain(|(kind, _)| !has_many_classes && !is_costly(kind));
        if let Some((_, given)) = boosted.as_mut().filter(|_| classes >= SHORT_BOOSTING_CLASSES) {
            let (iterations, rate) = SHORT_BOOSTING;
            given.0.extend(
                params([("n_estimators", Value::Int(iterations)), ("learning_rate", Value::Float(rate))]).0,
            );
        }
        models.extend(boosted.filter(|_| others > 0 || has_codes || !has_many_classes));
    }
    let is_doubtful = clear == 0 && dataset.rows >= tuning::LARGE_TABLE.0;
    let given =
        if is_doubtful { params([("max_sample_mib", Value::Int(SMALL_SAMPLE_MIB))]) } else { params([]) };
    models.push((TEXT_MODEL.into(), given));
    if is_mostly_text {
        // Without character n-grams, several times as many rows and rare words fit the limits.
        models.push((TEXT_MODEL.into(), params([("char_ngrams", Value::Bool(false))])));
    }
}

/// Returns `true` if a possible identifier has gaps in its range. It may then be a code, which only trees can use.
fn may_repeat(column: &Column, rows: u64) -> bool {
    matches!(&column.summary, Summary::Numeric { min, max, counts, .. } if counts.is_empty() && max - min > rows as f64)
}

fn evidence(column: &Column, rows: u64, unlisted_bytes: f64) -> Evidence {
    let Summary::Categories { distinct, top, .. } = &column.summary else { return Evidence::None };
    let (size, (possible, clear)) = match distinct {
        None if is_identifier_name(&column.name) => return Evidence::None,
        None => (unlisted_bytes, MIN_BYTES),
        Some(distinct) => {
            let values = || top.iter().map(|count| count.value.as_str());
            let unspaced = values().flat_map(str::chars).filter(|character| is_unspaced(*character)).count();
            let mean_words = (values().flat_map(words).count() + unspaced) as f64 / top.len().max(1) as f64;
            let present = rows.saturating_sub(column.nulls) as f64;
            let is_sparse = FeatureLimits::is_sparse(present, *distinct as f64)
                || FeatureLimits::is_few_sentences(present, *distinct as f64, mean_words);
            let is_repeated_text =
                FeatureLimits::has_many_texts(*distinct as f64) && mean_words >= MIN_REPEATED_WORDS;
            if !is_sparse && !is_repeated_text && values().all(|value| value.len() <= MAX_CATEGORY_BYTES) {
                return Evidence::None;
            }
            (mean_words, MIN_WORDS)
        }
    };
    // A text that most rows lack cannot carry a table.
    if size >= clear && column.nulls <= rows / 2 {
        Evidence::Clear
    } else if size >= possible {
        Evidence::Possible
    } else {
        Evidence::None
    }
}

/// Returns the mean length of a value in the text columns whose summaries list none.
fn unlisted_bytes(dataset: &Dataset) -> f64 {
    let mut bytes = dataset.bytes() as f64;
    let mut values = 0.0;
    for column in &dataset.columns {
        let present = dataset.rows.saturating_sub(column.nulls) as f64;
        let cell_bytes = match column.r#type {
            ColumnType::Integer | ColumnType::Float | ColumnType::DateTime => 8.0,
            ColumnType::Text | ColumnType::Date => 4.0,
            ColumnType::Boolean => 0.0,
        };
        bytes -= cell_bytes * dataset.rows as f64;
        if let (ColumnType::Text, Summary::Categories { top, .. }) = (column.r#type, &column.summary) {
            let listed_bytes: f64 =
                top.iter().map(|count| count.value.len() as f64 * count.rows as f64).sum();
            let listed_rows: f64 = top.iter().map(|count| count.rows as f64).sum();
            bytes -= present * listed_bytes / listed_rows.max(1.0);
            values += if top.is_empty() { present } else { 0.0 };
        }
    }
    bytes / values.max(1.0)
}
