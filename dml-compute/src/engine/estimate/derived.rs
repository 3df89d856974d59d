//! Upper bounds on what a recipe's derived features add to the encoded width and to the preprocessing data.

use dml_core::{Column, ColumnType, Dataset, Recipe, Summary, job::LearningProblem};

use super::table::{STRING_BYTES, value_length};
use crate::{
    algorithm::Encoding,
    learner::INNER_FOLDS,
    learners::text::{MAX_TEXT_BYTES, MAX_TEXTS},
    memory::GROWTH,
    preprocess::{
        features::{Candidate, FeatureLimits, calendar::DAY_MS},
        pipeline::MIN_IDENTIFIERS,
        prepare::MAX_CATEGORY_BYTES,
    },
};

/// The calendar columns of a datetime in trees, and in other models.
const CALENDAR_COLUMNS: (usize, usize) = (6, 12 + 7 + 24);

/// The bytes of a short word with its separator.
const WORD_BYTES: f64 = 4.0;

/// Bytes per entry of a hash map of counts while it grows, and per hash of a distinct count.
const COUNT_BYTES: f64 = 112.0;
const HASH_BYTES: f64 = 24.0;

/// Bounds for all derived features of a problem.
#[derive(Default)]
pub(super) struct DerivedBounds {
    /// The number of target columns per encoding.
    outputs: usize,
    is_regression: bool,
    /// The number of features that are surveyed, and of those that are dates.
    surveyed: usize,
    dates: usize,
    /// One for each vocabulary of values, and of words.
    values: Vec<VocabularyBounds>,
    words: Vec<VocabularyBounds>,
    /// The bytes per sampled row of the texts that are too long to be categories.
    pub(super) long_text_bytes: f64,
}

struct VocabularyBounds {
    entries: f64,
    /// The number of distinct values before the vocabulary is cut.
    distinct: f64,
    /// The length of a string, or `None` for a time.
    length: Option<f64>,
    occurrences_per_row: f64,
}

impl VocabularyBounds {
    fn entry_bytes(&self) -> f64 {
        self.length.map_or(8.0, |length| STRING_BYTES + length)
    }
}

impl DerivedBounds {
    pub(super) fn new(
        dataset: &Dataset,
        problem: &LearningProblem,
        recipe: &Recipe,
        mean_length: f64,
    ) -> Self {
        let limits = FeatureLimits::with_texts(dataset, problem, &recipe.text);
        let mut bounds = Self {
            outputs: limits.outputs(),
            is_regression: limits.classes.is_none(),
            surveyed: limits.candidates.len(),
            ..Self::default()
        };
        for (feature, candidate) in &limits.candidates {
            let column = limits.columns[*feature];
            let present = dataset.rows.saturating_sub(column.nulls) as f64;
            match candidate {
                Candidate::Integer => {}
                Candidate::Date => bounds.add_date(column, present, &limits),
                Candidate::Text => {
                    bounds.add_text(column, present, value_length(column, mean_length), &limits, recipe)
                }
            }
        }
        bounds
    }

    fn add_date(&mut self, column: &Column, present: f64, limits: &FeatureLimits) {
        let Summary::Numeric { min, max, .. } = column.summary else { return };
        self.dates += 1;
        let units =
            [1.0, DAY_MS as f64].into_iter().take(1 + usize::from(column.r#type == ColumnType::DateTime));
        self.values.extend(units.map(|unit| {
            let distinct = present.min((max - min) / unit + 2.0);
            let entries = distinct.min(limits.values as f64);
            VocabularyBounds { entries, distinct, length: None, occurrences_per_row: 1.0 }
        }));
    }

    fn add_text(
        &mut self,
        column: &Column,
        present: f64,
        length: f64,
        limits: &FeatureLimits,
        recipe: &Recipe,
    ) {
        let Summary::Categories { distinct, top, .. } = &column.summary else { return };
        let distinct = distinct.map_or(present, |distinct| distinct as f64);
        let category_length = length.min(MAX_CATEGORY_BYTES as f64);
        let entries = distinct.min(limits.values as f64);
        self.values.push(VocabularyBounds {
            entries,
            distinct,
            length: Some(category_length),
            occurrences_per_row: 1.0,
        });
        let is_sparse =
            distinct > MIN_IDENTIFIERS as f64 && present <= 2.0 * FeatureLimits::MAX_ROWS_PER_TEXT * distinct;
        let may_have_sentences = FeatureLimits::is_few_sentences(present, distinct, length / WORD_BYTES);
        let is_repeated_text =
            FeatureLimits::has_many_texts(distinct) && FeatureLimits::has_several_words(top);
        if is_sparse
            || may_have_sentences
            || is_repeated_text
            || recipe.text.contains(&column.name)
            || length > category_length
        {
            let occurrences_per_row = 1.0 + length / WORD_BYTES;
            let distinct = distinct * occurrences_per_row;
            let entries = distinct.min(limits.words as f64);
            self.words.push(VocabularyBounds { entries, distinct, length: Some(16.0), occurrences_per_row });
            self.long_text_bytes += length.min(FeatureLimits::SAMPLED_TEXT_BYTES as f64) - category_length;
        }
    }

    /// Returns the number of texts that a text model may read, and their bytes in a row.
    pub(super) fn free_texts(&self) -> (usize, f64) {
        let length = |words: &VocabularyBounds| {
            f64::min(words.occurrences_per_row * WORD_BYTES, MAX_TEXT_BYTES as f64)
        };
        (self.words.len().min(MAX_TEXTS), self.words.iter().map(length).sum())
    }

    /// Returns the number of dense word columns that a text model replaces with its scores.
    pub(super) fn replaced_width(&self) -> usize {
        self.words.len().min(MAX_TEXTS) * (1 + self.outputs + FeatureLimits::COUNTED_WORDS.1)
    }

    fn vocabularies(&self) -> impl Iterator<Item = &VocabularyBounds> {
        self.values.iter().chain(&self.words)
    }

    fn sum(&self, bytes: impl Fn(&VocabularyBounds) -> f64) -> f64 {
        self.vocabularies().map(bytes).sum()
    }

    /// Returns the number of derived columns.
    pub(super) fn width(&self, encoding: Encoding) -> usize {
        let choose = |(in_trees, elsewhere)| if encoding == Encoding::Codes { in_trees } else { elsewhere };
        self.dates * choose(CALENDAR_COLUMNS)
            + self.values.len() * (self.outputs + 1)
            + self.words.len() * (1 + self.outputs + choose(FeatureLimits::COUNTED_WORDS))
    }

    /// Returns the number of columns that may identify categories for sparse crosses.
    pub(super) fn code_columns(&self) -> usize {
        self.values.iter().filter(|vocabulary| vocabulary.length.is_some()).count()
    }

    /// Returns the bytes of all vocabularies, loaded or serialized.
    pub(super) fn vocabulary_bytes(&self) -> f64 {
        self.sum(|vocabulary| vocabulary.entries * vocabulary.entry_bytes())
    }

    fn sums(&self, vocabulary: &VocabularyBounds) -> f64 {
        (vocabulary.entries + 2.0) * (INNER_FOLDS * (1 + self.outputs)) as f64
    }

    /// Returns the bytes of the target sums when they are loaded.
    pub(super) fn sum_bytes(&self) -> f64 {
        8.0 * self.sum(|vocabulary| self.sums(vocabulary))
    }

    /// Returns the bytes of the serialized target sums of `rows` rows. A zero takes one.
    pub(super) fn serialized_sum_bytes(&self, rows: f64) -> f64 {
        let further_bytes = if self.is_regression { 6.0 } else { 3.0 };
        self.sum(|vocabulary| {
            let sums = self.sums(vocabulary);
            sums + further_bytes * sums.min(2.0 * rows * vocabulary.occurrences_per_row)
        })
    }

    /// Returns the bytes of a pipeline's vocabularies and tables, with this many matrices per table.
    pub(super) fn pipeline_bytes(&self, matrices: usize) -> f64 {
        let row_bytes = (4 * matrices * (1 + self.outputs)) as f64;
        self.vocabulary_bytes() + self.sum(|vocabulary| (vocabulary.entries + 2.0) * row_bytes)
    }

    /// Returns the bytes of the targets and slots of a chunk's rows, before they are summed.
    pub(super) fn slot_bytes(&self, rows: f64) -> f64 {
        let words: f64 = self.words.iter().map(|words| GROWTH * words.occurrences_per_row).sum();
        let targets = if self.values.is_empty() { 0.0 } else { 6.0 * GROWTH };
        8.0 * rows * (targets + self.values.len() as f64 + words)
    }

    /// Returns the bytes of the survey of `rows` rows when it is loaded.
    pub(super) fn survey_bytes(&self, rows: f64) -> f64 {
        let hashes =
            (self.surveyed + self.dates) as f64 * rows.min(1.1 * FeatureLimits::DISTINCT_SAMPLE as f64);
        let counted =
            |vocabulary: &VocabularyBounds| vocabulary.entries.min(rows * vocabulary.occurrences_per_row);
        hashes * HASH_BYTES + self.sum(|vocabulary| counted(vocabulary) * (vocabulary.entry_bytes() + 8.0))
    }

    /// Returns the bytes for counting the values and words of one column in a chunk of `rows` rows.
    pub(super) fn counting_bytes(&self, rows: f64) -> f64 {
        let largest = |all: &[VocabularyBounds]| {
            let counted = |one: &VocabularyBounds| one.distinct.min(rows * one.occurrences_per_row);
            all.iter().map(|one| counted(one) * (COUNT_BYTES + one.entry_bytes())).fold(0.0, f64::max)
        };
        largest(&self.values) + largest(&self.words)
    }
}
