//! Summarizes the feature values of all rows, and decides each feature's role. It never reads a target.
//!
//! A text column is free text if its values have several words on average, and are either varied or often too long to
//! be categories. Any other text whose values are nearly all distinct is an identifier, as is such an integer column
//! with the name of one. Times and days that repeat often stand for one event, so they are target encoded, unless the
//! split is by time.

use std::borrow::Cow;

use arrow_array::RecordBatch;
use dml_core::{Column, ColumnType, Summary};
use serde::{Deserialize, Serialize};

use super::{
    Candidate, FeatureLimits, FeaturePlan, Vocabulary,
    calendar::{DAY_MS, Part, parts_of},
    limits::{FEW_VALUES, IDENTIFIER_SHARE, MAX_WORD_BYTES},
    plan::Role,
    sketch::{DistinctValues, FrequentValues, StableHash, count},
    vocabulary::time_key,
    words::words,
};
use crate::{
    error::WorkError,
    learners::text::ngrams::is_unspaced,
    preprocess::prepare::{ColumnValues, MAX_CATEGORY_BYTES},
    table::{CellMap, ColumnView},
};

/// The least mean number of rows per value at which times, and the days of datetimes, are target encoded.
const MIN_ROWS_PER_TIME: f64 = 1.25;
const MIN_ROWS_PER_DAY: f64 = 4.0;

/// The least number of occurrences of a word in the vocabulary.
const MIN_WORD_COUNT: u64 = 3;

/// A summary of some rows, with one entry per [candidate](FeatureLimits::candidates).
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct TableSurvey(Vec<ColumnSurvey>);

/// A summary of one column. The fields that do not apply to its type stay empty.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
struct ColumnSurvey {
    distinct: DistinctValues,
    categories: FrequentValues<String>,
    /// The number of values that are too long to be categories.
    long_rows: u64,
    words: FrequentValues<String>,
    word_count: u64,
    times: FrequentValues<i64>,
    days: FrequentValues<i64>,
    distinct_days: DistinctValues,
    /// The minimum and maximum of each calendar part.
    parts: Option<[(i64, i64); Part::ALL.len()]>,
}

impl TableSurvey {
    /// Summarizes one chunk of a table that has `rows` rows.
    pub(crate) fn of_chunk(
        limits: &FeatureLimits,
        rows: u64,
        batch: &RecordBatch,
    ) -> Result<Self, WorkError> {
        let survey = |(feature, candidate): &(usize, Candidate)| {
            let column = limits.columns[*feature];
            let values = ColumnValues::by_name_with_hint(batch, *feature, &column.name, column.r#type)?;
            let reader =
                ColumnReader { values, chunk_rows: batch.num_rows(), present: present(column, rows), limits };
            Ok(match candidate {
                Candidate::Integer => reader.integers(),
                Candidate::Date => reader.dates(column.r#type == ColumnType::DateTime),
                Candidate::Text => reader.texts(),
            })
        };
        limits.candidates.iter().map(survey).collect::<Result<_, _>>().map(Self)
    }

    /// Merges the summary of subsequent rows into this one.
    pub(crate) fn merge(&mut self, other: Self, limits: &FeatureLimits) {
        self.0.resize_with(limits.candidates.len(), ColumnSurvey::default);
        for (mine, theirs) in self.0.iter_mut().zip(other.0) {
            mine.distinct.merge(theirs.distinct);
            mine.categories.merge(theirs.categories, limits.values);
            mine.long_rows += theirs.long_rows;
            mine.words.merge(theirs.words, limits.words);
            mine.word_count += theirs.word_count;
            mine.times.merge(theirs.times, limits.values);
            mine.days.merge(theirs.days, limits.values);
            mine.distinct_days.merge(theirs.distinct_days);
            theirs.parts.into_iter().for_each(|parts| mine.widen(parts));
        }
    }

    /// Decides the roles from the summary of all `rows` rows. `time` is the column by which rows are split, if any.
    pub(crate) fn decide(self, limits: &FeatureLimits, rows: u64, time: Option<&str>) -> FeaturePlan {
        let mut plan = FeaturePlan { rows, ..FeaturePlan::default() };
        for (survey, (feature, candidate)) in self.0.into_iter().zip(&limits.candidates) {
            let column = limits.columns[*feature];
            let present = present(column, rows);
            let role = match candidate {
                Candidate::Integer => {
                    let is_identifier = survey.is_unique(present) && time != Some(&column.name);
                    is_identifier.then_some(Role::IntegerIdentifier)
                }
                Candidate::Date => Some(survey.date_role(column, present, time.is_some())),
                Candidate::Text => {
                    Some(survey.text_role(column, present, limits.declared_texts.contains(feature)))
                }
            };
            plan.roles.extend(role.map(|role| (*feature, (column.name.clone(), role))));
        }
        let is_used = |(feature, column): (usize, &&Column)| match plan.roles.get(&feature) {
            Some((_, Role::IntegerIdentifier | Role::TextIdentifier { .. })) => false,
            Some((_, Role::Date { .. } | Role::Text { .. })) | None => varies(column),
        };
        if !limits.columns.iter().enumerate().any(is_used) {
            plan.roles.retain(|_, (_, role)| *role != Role::IntegerIdentifier);
        }
        plan
    }
}

/// Returns the number of values in a column of a table with `rows` rows.
fn present(column: &Column, rows: u64) -> u64 {
    rows.saturating_sub(column.nulls)
}

fn varies(column: &Column) -> bool {
    match &column.summary {
        Summary::Blank => false,
        Summary::Numeric { min, max, .. } => min < max,
        Summary::Categories { distinct, .. } => *distinct != Some(1),
    }
}

/// Summarizes one column of a chunk.
struct ColumnReader<'a> {
    values: ColumnValues<'a>,
    chunk_rows: usize,
    /// The number of values in the whole column.
    present: u64,
    limits: &'a FeatureLimits<'a>,
}

impl ColumnReader<'_> {
    fn integers(&self) -> ColumnSurvey {
        let mut survey = ColumnSurvey::default();
        // Large identifiers would collide as floats.
        if let ColumnValues::Column(ColumnView::Integer(array)) = self.values {
            let hashes = array.iter().flatten().map(|value| value.stable_hash());
            survey.distinct = DistinctValues::new(hashes, self.present);
        }
        survey
    }

    fn dates(&self, has_time: bool) -> ColumnSurvey {
        let mut survey = ColumnSurvey::default();
        let numbers = || (0..self.chunk_rows).filter_map(|row| self.values.number(row));
        let summarize = |unit| {
            let counts = count(numbers().map(|value| time_key(value, unit)));
            let distinct = DistinctValues::new(counts.keys().map(i64::stable_hash), self.present);
            (distinct, FrequentValues::new(counts, self.limits.values))
        };
        (survey.distinct, survey.times) = summarize(1);
        if has_time {
            (survey.distinct_days, survey.days) = summarize(DAY_MS as u32);
        }
        numbers().for_each(|value| survey.widen(parts_of(value, has_time).map(|part| (part, part))));
        survey
    }

    fn texts(&self) -> ColumnSurvey {
        let counts = count((0..self.chunk_rows).filter_map(|row| self.values.text(row)));
        let mut survey = ColumnSurvey {
            distinct: DistinctValues::new(counts.keys().map(|text| text.stable_hash()), self.present),
            ..ColumnSurvey::default()
        };
        let mut word_counts = CellMap::<Cow<str>, u64>::default();
        for (text, rows) in &counts {
            if text.len() > MAX_CATEGORY_BYTES {
                survey.long_rows += rows;
            }
            if !text.is_ascii() {
                // Each character of a script without spaces counts as a word. The loop below counts the first.
                for (at, character) in text.matches(is_unspaced).enumerate() {
                    survey.word_count += if at > 0 { *rows } else { 0 };
                    *word_counts.entry(Cow::Borrowed(character)).or_default() += rows;
                }
            }
            for word in words(text) {
                survey.word_count += rows;
                // A value that is a single word adds nothing to its category.
                if word.len() < text.len() {
                    *word_counts.entry(word).or_default() += rows;
                }
            }
        }
        survey.words = FrequentValues::of_strings(word_counts, MAX_WORD_BYTES, self.limits.words);
        survey.categories = FrequentValues::of_strings(counts, MAX_CATEGORY_BYTES, self.limits.values);
        survey
    }
}

impl ColumnSurvey {
    fn widen(&mut self, parts: [(i64, i64); Part::ALL.len()]) {
        for (mine, (min, max)) in self.parts.get_or_insert(parts).iter_mut().zip(parts) {
            *mine = (mine.0.min(min), mine.1.max(max));
        }
    }

    fn is_unique(&self, present: u64) -> bool {
        self.distinct.estimate(present) >= IDENTIFIER_SHARE * present as f64
    }

    fn date_role(self, column: &Column, present: u64, is_split_by_time: bool) -> Role {
        let day = if column.r#type == ColumnType::DateTime { DAY_MS as f64 } else { 1.0 };
        let spans_a_year =
            matches!(column.summary, Summary::Numeric { min, max, .. } if max - min > 365.0 * day);
        let is_useful = |part: &Part| match part {
            Part::Year | Part::DayOfYear => spans_a_year,
            // Later rows would be in months that no training row has.
            Part::Month => spans_a_year || !is_split_by_time,
            Part::Day | Part::Weekday | Part::Hour | Part::MinuteOfDay => true,
        };
        let ranges = self.parts.unwrap_or_default();
        let varies = |part: &Part| ranges[*part as usize].0 < ranges[*part as usize].1;
        let parts = Part::ALL.into_iter().filter(is_useful).filter(varies).collect();

        // Rows with the same time often belong to one event. That says nothing about later rows.
        let repeated = |frequent: FrequentValues<i64>, distinct: &DistinctValues, unit, min_rows: f64| {
            let keys = frequent.into_values(|_| true);
            let is_repeated =
                keys.len() > FEW_VALUES && present as f64 >= min_rows * distinct.estimate(present);
            (is_repeated && !is_split_by_time).then_some(Vocabulary::Times { unit, keys })
        };
        let times = repeated(self.times, &self.distinct, 1, MIN_ROWS_PER_TIME);
        let days = repeated(self.days, &self.distinct_days, DAY_MS as u32, MIN_ROWS_PER_DAY);
        let repeated = times.into_iter().chain(days.filter(|_| varies(&Part::MinuteOfDay))).collect();
        Role::Date { parts, repeated }
    }

    fn text_role(self, column: &Column, present: u64, is_declared: bool) -> Role {
        let rows = present as f64;
        let distinct = self.distinct.estimate(present);
        let has_sentences = FeatureLimits::is_few_sentences(rows, distinct, self.word_count as f64 / rows);
        let is_sparse = FeatureLimits::is_sparse(rows, distinct)
            || has_sentences
            || FeatureLimits::has_many_texts(distinct);
        let is_long = self.long_rows * 10 > present;
        let has_words = is_declared
            || self.word_count as f64 >= FeatureLimits::MIN_MEAN_WORDS * rows && (is_sparse || is_long);
        let has_categories = !self.is_unique(present);
        // A word that occurs once per row, such as the prefix of a serial number, distinguishes nothing.
        let words = self.words.into_values(|count| has_words && count >= MIN_WORD_COUNT && count != present);
        let categories = self.categories.into_values(|_| has_categories);
        if categories.is_empty() && words.is_empty() {
            return Role::TextIdentifier { has_missing: column.nulls > 0 };
        }
        Role::Text {
            categories: (!categories.is_empty()).then_some(Vocabulary::Categories(categories)),
            words,
        }
    }
}
