//! Surveys the entities that have several rows, such as patients: when the groups of a training occur, or else which
//! features seem to identify entities.
//!
//! An ID differs from an ordinary category in that new rows will have new values, which the table cannot show. The signs
//! are a name such as `patient_id`, rows that are adjacent, or more values than rows per value.

use std::collections::{BTreeMap, BTreeSet};

use arrow_array::RecordBatch;
use dml_core::{
    Column, ColumnType, Dataset, Recipe, Summary, Task, job::LearningProblem, rng, sort::SharedSort,
};
use serde::{Deserialize, Serialize};

use super::{
    copies::{MISSING, column_codes},
    test_groups::GroupSpans,
};
use crate::{error::WorkError, table::is_identifier_name};

/// Maximum number of columns that are examined, and of values that are followed in each.
const MAX_COLUMNS: usize = 16;
const SAMPLED_VALUES: usize = 128;

/// Minimum number of values of an ID, and of one that shows no sign other than their number.
const MIN_VALUES: usize = 20;
const MIN_VALUES_WITHOUT_SIGN: f64 = 50.0;

/// Minimum mean number of rows per value.
const MIN_REPEATS: f64 = 1.5;

/// Maximum mean number of runs of adjacent rows per value in a table that is ordered by the column.
const MAX_RUNS: f64 = 1.2;

/// The ratio of the variance of the means to that of neighboring means from which integers count as a quantity
/// (von Neumann 1941, "Distribution of the ratio of the mean square successive difference to the variance").
const MIN_SMOOTHNESS: f64 = 1.5;

/// Words in the names of categories that have many values, all of which recur in new rows.
const CATEGORY_WORDS: [&str; 16] = [
    "brand",
    "category",
    "city",
    "country",
    "county",
    "district",
    "neighborhood",
    "neighbourhood",
    "occupation",
    "postal",
    "postcode",
    "region",
    "state",
    "type",
    "zip",
    "zipcode",
];

/// Mergeable statistics of the rows that have a target.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct EntitySurvey {
    spans: GroupSpans,
    /// One for each of the [`candidates`].
    samples: Vec<ValueSample>,
}

/// The conclusions of an [`EntitySurvey`].
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct EntityFindings {
    /// Empty unless the rows are split by both time and group.
    pub(crate) spans: GroupSpans,
    /// The features that seem to be repeated IDs.
    pub(crate) ids: Vec<String>,
}

impl EntitySurvey {
    /// Returns an upper bound on the memory of a survey.
    pub(crate) fn bytes(dataset: &Dataset, problem: &LearningProblem, recipe: &Recipe) -> f64 {
        let spans = if problem.group.is_some() && recipe.time.is_some() { GroupSpans::MAX_BYTES } else { 0 };
        let sample = 2 * SAMPLED_VALUES * size_of::<(u64, ValueRows)>();
        (spans + candidates(dataset, problem, recipe).len() * sample) as f64
    }

    /// Surveys a chunk. Returns `None` if the training needs no such survey.
    pub(crate) fn of_chunk(
        dataset: &Dataset,
        problem: &LearningProblem,
        recipe: &Recipe,
        batch: &RecordBatch,
    ) -> Result<Option<Self>, WorkError> {
        let columns = candidates(dataset, problem, recipe);
        let timed_groups = problem.group.as_ref().zip(recipe.time.as_ref());
        if columns.is_empty() && timed_groups.is_none() {
            return Ok(None);
        }
        // The code of a number or a date is the bits of its value.
        let codes = |name: &str| column_codes(dataset, batch, name);
        let targets = codes(&problem.target)?;
        let mut survey = Self::default();
        if let Some((group, time)) = timed_groups {
            for ((group, time), target) in codes(group)?.into_iter().zip(codes(time)?).zip(&targets) {
                if time != MISSING && *target != MISSING {
                    survey.spans.record((group != MISSING).then_some(group), f64::from_bits(time));
                }
            }
        }
        for column in columns {
            survey.samples.push(ValueSample::new(&codes(&column.name)?, &targets, problem.task));
        }
        Ok(Some(survey))
    }

    pub(crate) fn merge(&mut self, other: Self) {
        self.spans.merge(other.spans);
        self.samples.resize_with(other.samples.len(), ValueSample::default);
        self.samples.iter_mut().zip(other.samples).for_each(|(mine, theirs)| mine.merge(theirs));
    }

    /// Returns the conclusions, unless there are none.
    pub(crate) fn findings(
        self,
        dataset: &Dataset,
        problem: &LearningProblem,
        recipe: &Recipe,
    ) -> Option<EntityFindings> {
        let columns = candidates(dataset, problem, recipe).into_iter().zip(&self.samples);
        let ids =
            columns.filter(|(column, sample)| sample.is_id(column)).map(|(column, _)| column.name.clone());
        let findings = EntityFindings { ids: ids.collect(), spans: self.spans };
        (findings != EntityFindings::default()).then_some(findings)
    }
}

/// Returns the features that may be repeated IDs. There are none if the user has chosen groups, folds or a time.
fn candidates<'a>(dataset: &'a Dataset, problem: &LearningProblem, recipe: &Recipe) -> Vec<&'a Column> {
    // Later rows show by themselves whether the entities return.
    if problem.group.is_some() || recipe.fold_column.is_some() || recipe.time.is_some() {
        return Vec::new();
    }
    let has_many_values = |column: &Column| match &column.summary {
        Summary::Numeric { counts, .. } => {
            column.r#type == ColumnType::Integer && (counts.is_empty() || counts.len() >= MIN_VALUES)
        }
        Summary::Categories { distinct, .. } => distinct.is_none_or(|distinct| distinct >= MIN_VALUES as u64),
        Summary::Blank => false,
    };
    let is_category = |name: &str| {
        let is_listed = |word: &str| CATEGORY_WORDS.iter().any(|listed| listed.eq_ignore_ascii_case(word));
        name.split(|letter: char| !letter.is_alphanumeric()).any(is_listed)
    };
    let features = BTreeSet::from_iter(&problem.features);
    let is_candidate = |column: &&Column| {
        let name = &column.name;
        has_many_values(column) && features.contains(name) && !is_category(name)
    };
    let rank = |column: &Column| (!is_identifier_name(&column.name), column.r#type.is_numeric());
    let mut ranked =
        Vec::from_iter(dataset.columns.iter().filter(is_candidate).map(|column| (rank(column), column)));
    ranked.shared_sort_by_key(|(rank, _)| *rank);
    ranked.into_iter().take(MAX_COLUMNS).map(|(_, column)| column).collect()
}

/// The rows of the values with the smallest hashes, by hash.
#[derive(Default, Serialize, Deserialize)]
struct ValueSample(BTreeMap<u64, ValueRows>);

/// The rows that have one value.
#[derive(Clone, Copy, Serialize, Deserialize)]
struct ValueRows {
    code: u64,
    rows: f64,
    /// The number of runs of adjacent rows.
    runs: f64,
    /// The mean of the targets, and the sum of their squared deviations from it.
    mean: f64,
    squares: f64,
}

impl ValueSample {
    fn new(codes: &[u64], targets: &[u64], task: Task) -> Self {
        let mut sample = Self::default();
        let mut previous = MISSING;
        for (&code, &target) in codes.iter().zip(targets).filter(|(_, target)| **target != MISSING) {
            if code == MISSING {
                continue;
            }
            let mean = match task {
                Task::Regression => f64::from_bits(target),
                // Any numbers that differ between the classes will do.
                Task::Classification => rng::uniform(0, target),
            };
            let runs = f64::from(code != previous);
            sample.add(rng::draw(0, code), ValueRows { code, rows: 1.0, runs, mean, squares: 0.0 });
            previous = code;
        }
        sample
    }

    fn merge(&mut self, other: Self) {
        other.0.into_iter().for_each(|(hash, rows)| self.add(hash, rows));
    }

    fn add(&mut self, hash: u64, next: ValueRows) {
        if self.0.len() == SAMPLED_VALUES && self.0.last_key_value().is_some_and(|(last, _)| hash > *last) {
            return;
        }
        let merge = |value: &mut ValueRows| {
            let rows = value.rows + next.rows;
            let difference = next.mean - value.mean;
            value.squares += next.squares + difference * difference * value.rows * next.rows / rows;
            value.mean += difference * next.rows / rows;
            value.runs += next.runs;
            value.rows = rows;
        };
        self.0.entry(hash).and_modify(merge).or_insert(next);
        if self.0.len() > SAMPLED_VALUES {
            self.0.pop_last();
        }
    }

    fn is_id(&self, column: &Column) -> bool {
        let sampled = self.0.len() as f64;
        let repeats = self.0.values().map(|value| value.rows).sum::<f64>() / sampled;
        if self.0.len() < MIN_VALUES || repeats < MIN_REPEATS {
            return false;
        }
        if is_identifier_name(&column.name) {
            return true;
        }
        let values = match self.0.last_key_value().filter(|_| self.0.len() == SAMPLED_VALUES) {
            Some((last, _)) => sampled * u64::MAX as f64 / *last as f64,
            None => sampled,
        };
        let is_adjacent = self.0.values().map(|value| value.runs).sum::<f64>() <= MAX_RUNS * sampled;
        let is_numerous = values >= repeats.max(MIN_VALUES_WITHOUT_SIGN);
        if column.r#type != ColumnType::Integer {
            return is_adjacent || is_numerous;
        }
        self.has_erratic_means().is_some_and(|is_erratic| is_adjacent || is_numerous && is_erratic)
    }

    /// Returns whether the mean targets of neighboring integers differ by more than noise, or `None` if they follow a curve,
    /// as those of a quantity do.
    fn has_erratic_means(&self) -> Option<bool> {
        let mut values = Vec::from_iter(self.0.values().filter(|value| value.rows >= 2.0));
        values.shared_sort_by(|a, b| f64::from_bits(a.code).total_cmp(&f64::from_bits(b.code)));
        let count = values.len() as f64;
        let center = values.iter().map(|value| value.mean).sum::<f64>() / count;
        let square = |value: f64| value * value;
        // If the column has no effect, all three estimate the same sum.
        let spread: f64 = values.iter().map(|value| square(value.mean - center)).sum();
        let steps: f64 = values.windows(2).map(|pair| square(pair[1].mean - pair[0].mean) / 2.0).sum();
        let noise: f64 = values.iter().map(|value| value.squares / (value.rows - 1.0) / value.rows).sum();
        let standard_error = (3.0 / count).sqrt();
        (spread < MIN_SMOOTHNESS * steps).then_some(steps > noise * (1.0 + 3.0 * standard_error))
    }
}
