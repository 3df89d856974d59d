//! The features that may get derived columns, and the limits on those columns. Both follow from the column summaries,
//! so memory estimates can use them before any row is read.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
};

use dml_core::{Column, ColumnType, Dataset, Summary, Task, dataset::Count, job::LearningProblem};

use super::words::words;
use crate::{
    preprocess::{pipeline::MIN_IDENTIFIERS, prepare::MAX_CATEGORY_BYTES},
    table::is_identifier_name,
};

/// A feature with at most this many values is not target encoded. Out-of-fold means would only add noise to it.
pub(super) const FEW_VALUES: usize = 16;

/// Neither is a text feature whose summary lists all categories, each with at least this many rows.
const WELL_POPULATED_ROWS: u64 = 100;

/// The least share of distinct values in an identifier.
pub(super) const IDENTIFIER_SHARE: f64 = 0.95;

/// The number of date features that get derived columns.
const MAX_DATES: usize = 32;

/// The number of classes with their own columns: at least, at most, and in all features together.
const MIN_CLASSES: usize = 2;
const MAX_CLASSES: usize = 10;
const CLASS_BUDGET: usize = 32;

/// The size of a vocabulary: at least, at most, and in all features together when multiplied by the sums per value.
const MIN_VALUES: usize = 256;
const MAX_VALUES: usize = 1 << 16;
const SUM_BUDGET: usize = 1 << 19;

const MAX_WORDS: usize = 8192;
pub(super) const MAX_WORD_BYTES: usize = 40;

/// The reason to survey a feature.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Candidate {
    /// Integers with the name of an identifier.
    Integer,
    Date,
    /// Text other than a few categories.
    Text,
}

/// The features to survey, and the limits that they share.
pub(crate) struct FeatureLimits<'a> {
    /// The column of every feature.
    pub(crate) columns: Vec<&'a Column>,
    /// The index of each feature to survey, ascending.
    pub(crate) candidates: Vec<(usize, Candidate)>,
    /// The index of each feature that is declared as free text.
    pub(crate) declared_texts: BTreeSet<usize>,
    /// The classes that get their own columns, as the target's summary spells them. `None` for regression.
    pub(crate) classes: Option<Vec<String>>,
    /// The maximum number of categories or times in a vocabulary.
    pub(crate) values: usize,
    /// The maximum number of words in a vocabulary.
    pub(crate) words: usize,
}

impl<'a> FeatureLimits<'a> {
    /// The number of words with their own column in trees, and in other models.
    pub(crate) const COUNTED_WORDS: (usize, usize) = (16, 64);

    /// The length to which a text is cut in the row sample.
    pub(crate) const SAMPLED_TEXT_BYTES: usize = 2048;

    /// The expected number of hashes from which the number of distinct values is estimated.
    pub(crate) const DISTINCT_SAMPLE: usize = 8192;

    /// The least mean number of words in a text that gets word features.
    pub(crate) const MIN_MEAN_WORDS: f64 = 1.5;

    /// The mean number of rows per value up to which a text is [sparse](Self::is_sparse).
    pub(crate) const MAX_ROWS_PER_TEXT: f64 = 10.0;

    pub(crate) fn new(dataset: &'a Dataset, problem: &LearningProblem) -> Self {
        Self::with_texts(dataset, problem, &BTreeSet::new())
    }

    /// Like [`Self::new`], if the features in `texts` are declared as free text.
    pub(crate) fn with_texts(
        dataset: &'a Dataset,
        problem: &LearningProblem,
        texts: &BTreeSet<String>,
    ) -> Self {
        let by_name: BTreeMap<&str, &Column> =
            dataset.columns.iter().map(|column| (&*column.name, column)).collect();
        let columns: Vec<&Column> =
            problem.features.iter().map_while(|name| by_name.get(&**name).copied()).collect();
        let mut candidates = Vec::new();
        let mut dates = 0;
        let mut declared_texts = BTreeSet::new();
        for (feature, column) in columns.iter().enumerate() {
            let is_declared = column.r#type == ColumnType::Text && texts.contains(&column.name);
            declared_texts.extend(is_declared.then_some(feature));
            let Some(candidate) = candidate(column, dataset.rows).or(is_declared.then_some(Candidate::Text))
            else {
                continue;
            };
            dates += usize::from(candidate == Candidate::Date);
            if candidate != Candidate::Date || dates <= MAX_DATES {
                candidates.push((feature, candidate));
            }
        }
        let encoded =
            candidates.iter().filter(|(_, candidate)| *candidate != Candidate::Integer).count().max(1);
        let classes = (problem.task == Task::Classification).then(|| {
            let limit = (CLASS_BUDGET / encoded).clamp(MIN_CLASSES, MAX_CLASSES);
            dataset.column(&problem.target).map_or_else(Vec::new, |target| frequent_classes(target, limit))
        });
        let sums = 1 + classes.as_ref().map_or(1, Vec::len);
        let values = (SUM_BUDGET / (encoded * sums)).clamp(MIN_VALUES, MAX_VALUES);
        Self { columns, candidates, declared_texts, classes, values, words: values.min(MAX_WORDS) }
    }

    /// Returns `true` if `rows` texts have so many distinct values that their words are of use.
    pub(crate) fn is_sparse(rows: f64, distinct: f64) -> bool {
        distinct > MIN_IDENTIFIERS as f64 && rows <= Self::MAX_ROWS_PER_TEXT * distinct
    }

    /// Returns `true` if a text has so many distinct values that new rows will have others, however often these repeat.
    pub(crate) fn has_many_texts(distinct: f64) -> bool {
        distinct > MIN_IDENTIFIERS as f64
    }

    /// Returns `true` if the values that a summary lists suggest that the column has [`Self::MIN_MEAN_WORDS`].
    pub(crate) fn has_several_words(listed: &[Count]) -> bool {
        // The most frequent texts are shorter than the others.
        const MIN_LISTED_WORDS: f64 = 1.25;
        let count = listed.iter().flat_map(|count| words(&count.value)).count();
        count as f64 >= MIN_LISTED_WORDS * listed.len() as f64
    }

    /// Returns `true` if texts are sentences that rarely repeat, however few they are.
    pub(crate) fn is_few_sentences(rows: f64, distinct: f64, mean_words: f64) -> bool {
        distinct > FEW_VALUES as f64 && rows <= 2.0 * distinct && mean_words >= 3.0
    }

    /// Returns the number of target columns of one encoding.
    pub(crate) fn outputs(&self) -> usize {
        self.classes.as_ref().map_or(1, Vec::len)
    }
}

fn candidate(column: &Column, rows: u64) -> Option<Candidate> {
    match (&column.summary, column.r#type) {
        (Summary::Numeric { min, max, counts, .. }, ColumnType::Integer) => {
            let rows = rows.saturating_sub(column.nulls);
            // The summary rounds the bounds of large integers.
            let rounding = 2.0 * f64::EPSILON * max.abs().max(min.abs());
            let max_distinct =
                if counts.is_empty() { max - min + 1.0 + rounding } else { counts.len() as f64 };
            let may_be_unique = rows > FEW_VALUES as u64 && max_distinct >= IDENTIFIER_SHARE * rows as f64;
            (may_be_unique && is_identifier_name(&column.name)).then_some(Candidate::Integer)
        }
        (Summary::Numeric { min, max, .. }, ColumnType::Date | ColumnType::DateTime) => {
            (min < max).then_some(Candidate::Date)
        }
        (Summary::Categories { distinct, top, .. }, ColumnType::Text) => {
            let is_listed = *distinct == Some(top.len() as u64)
                && top.iter().all(|count| count.value.len() <= MAX_CATEGORY_BYTES);
            let is_few = top.len() <= FEW_VALUES || top.iter().all(|count| count.rows >= WELL_POPULATED_ROWS);
            (!(is_listed && is_few)).then_some(Candidate::Text)
        }
        (Summary::Blank | Summary::Numeric { .. } | Summary::Categories { .. }, _) => None,
    }
}

/// Returns the `limit` most frequent classes. Of two classes, one determines the other.
fn frequent_classes(target: &Column, limit: usize) -> Vec<String> {
    let (Summary::Numeric { counts, .. } | Summary::Categories { top: counts, .. }) = &target.summary else {
        return Vec::new();
    };
    let mut counts: Vec<_> = counts.iter().collect();
    counts.sort_by_key(|count| Reverse(count.rows));
    let skipped = usize::from(counts.len() == 2);
    counts.into_iter().skip(skipped).take(limit).map(|count| count.value.clone()).collect()
}
