//! The prepare job, which computes mergeable statistics of the training rows. Every model derives its
//! preprocessing ([`crate::preprocess::pipeline`]) from them, so the table is scanned only once.
//!
//! A work unit computes the [`Profile`] of some chunks. The reduce step merges the profiles in order and
//! checks that training is possible. Test rows and rows with a missing target are excluded.

use std::{
    borrow::Cow,
    collections::{BTreeMap, BTreeSet},
};

use arrow_array::RecordBatch;
use dml_core::{ColumnType, Dataset, Split, Task, dataset::MAX_DISTINCT, job::LearningProblem};
use rayon::prelude::*;
use serde::{Deserialize, Serialize};

mod sample;
mod sparse;
mod targets;
mod values;
mod weighted;

use crate::{error::WorkError, memory::exact, table::CellMap};
pub use dml_compute_learners::Moments;
use sample::RowSample;
pub use targets::TargetStats;
pub(crate) use targets::TargetValue;

pub(crate) use values::{ColumnValues, is_number};
pub(crate) use weighted::WeightedMoments;

/// The maximum number of classes.
pub const MAX_CLASSES: usize = 1000;

/// The maximum length of a category in bytes. A column with a longer value is treated as free text.
pub const MAX_CATEGORY_BYTES: usize = 256;

/// Statistics of the training rows.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Profile {
    /// Regression or classification.
    pub task: Task,
    /// The target column.
    pub target: String,
    /// The target's type.
    pub target_type: ColumnType,
    /// Target statistics over all training rows.
    pub targets: TargetStats,
    /// The features, in the problem's order.
    pub features: Vec<FeatureProfile>,
    /// The code of each class label, in order of first appearance.
    labels: BTreeMap<String, u32>,
    sample: RowSample,
}

/// Statistics of one feature.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct FeatureProfile {
    /// The column's name.
    pub name: String,
    /// The column's type.
    pub r#type: ColumnType,
    /// Target statistics of the rows in which the feature is missing.
    pub blank: TargetStats,
    /// Statistics of the feature's values.
    pub values: FeatureValues,
}

/// Statistics of a feature's values.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum FeatureValues {
    /// Moments of a numeric, date or datetime column.
    Numbers(Moments),
    /// Target statistics for each category of a text or boolean column.
    Categories(BTreeMap<String, TargetStats>),
    /// A text column with too many distinct values, or with a value too long to be a category.
    FreeText,
}

impl Profile {
    /// Creates an empty profile. `split` is used to estimate the number of training rows, and `seed` selects
    /// the sample.
    pub fn new(
        dataset: &Dataset,
        problem: &LearningProblem,
        split: &Split,
        seed: u64,
    ) -> Result<Self, WorkError> {
        let column = |name: &str| {
            let missing = || WorkError::Input(format!("the dataset has no column '{name}'"));
            dataset.column(name).ok_or_else(missing)
        };
        let target = column(&problem.target)?;
        let target_type = target.r#type;
        let rows = dataset.rows.saturating_sub(target.nulls) as f64 * split.training_share();
        let is_supported = match problem.task {
            Task::Regression => target_type.is_numeric(),
            Task::Classification => !matches!(target_type, ColumnType::Date | ColumnType::DateTime),
        };
        if !is_supported {
            let target = &problem.target;
            let r#type = target_type.name();
            return Err(WorkError::Input(match problem.task {
                Task::Regression => {
                    format!("regression needs a numeric target, but '{target}' is {}", r#type)
                }
                Task::Classification => {
                    format!("classification cannot use the target '{target}', which is {}", r#type)
                }
            }));
        }
        let targets = match problem.task {
            Task::Regression => TargetStats::Numbers(Moments::default()),
            Task::Classification => TargetStats::Classes(BTreeMap::new()),
        };
        let features = problem.features.iter().map(|name| {
            let r#type = column(name)?.r#type;
            let values = match is_number(r#type) {
                true => FeatureValues::Numbers(Moments::default()),
                false => FeatureValues::Categories(BTreeMap::new()),
            };
            Ok(FeatureProfile { name: name.clone(), r#type, blank: targets.empty_like(), values })
        });
        let features = features.collect::<Result<Vec<FeatureProfile>, WorkError>>()?;
        let sample = RowSample::new(seed, rows, features.iter().map(|feature| is_number(feature.r#type)));
        Ok(Self {
            task: problem.task,
            target: problem.target.clone(),
            target_type,
            features,
            targets,
            labels: BTreeMap::new(),
            sample,
        })
    }

    /// Adds the training rows of a chunk that starts at row `first` of the dataset.
    pub fn add(
        &mut self,
        batch: &RecordBatch,
        first: u64,
        is_test: impl Fn(usize) -> bool,
    ) -> Result<(), WorkError> {
        let target = ColumnValues::by_name(batch, &self.target, self.target_type)?;
        let indices = batch.schema_ref().fields().iter().map(|field| field.name().as_str()).zip(0..);
        let indices: CellMap<&str, usize> = indices.collect();
        let columns = self.features.iter().map(|feature| {
            let at = indices.get(&*feature.name).copied().unwrap_or(usize::MAX);
            ColumnValues::by_name_with_hint(batch, at, &feature.name, feature.r#type)
        });
        let columns = columns.collect::<Result<Vec<_>, _>>()?;
        let training = (0..batch.num_rows()).filter(|row| !is_test(*row));
        let mut rows: Vec<usize> = training.collect();
        let mut y = vec![0.0; rows.len()];
        match self.task {
            Task::Regression => target.numbers(&rows, &mut y),
            Task::Classification => y = target.labels(&rows, |label| self.code_of(label).map(f64::from))?,
        }
        drop_missing_targets(&mut rows, &mut y);
        self.targets.add(&self.targets.with_values(&y));
        // Features are independent, so they are profiled in parallel.
        self.features
            .par_iter_mut()
            .zip(&columns)
            .for_each(|(feature, values)| feature.add(values, &rows, &y));
        let task = self.task;
        self.sample.add_rows(first, &rows, &columns, |at| match task {
            Task::Regression => TargetValue::Number(y[at]),
            Task::Classification => TargetValue::Class(y[at] as u32),
        });
        Ok(())
    }

    fn code_of(&mut self, label: &str) -> Result<u32, WorkError> {
        if let Some(code) = self.labels.get(label) {
            return Ok(*code);
        }
        if self.labels.len() >= MAX_CLASSES {
            let target = &self.target;
            return Err(WorkError::Input(format!(
                "the target '{target}' has more than {MAX_CLASSES} classes"
            )));
        }
        let code = self.labels.len() as u32;
        self.labels.insert(label.into(), code);
        Ok(code)
    }

    /// Merges the profile of subsequent rows of the same table into this one.
    pub fn merge(&mut self, other: Self) -> Result<(), WorkError> {
        if self.features.len() != other.features.len() {
            return Err(corrupt("two partial results have different features"));
        }
        let mut theirs: Vec<(String, u32)> = other.labels.into_iter().collect();
        theirs.sort_unstable_by_key(|(_, code)| *code);
        let codes = theirs.iter().map(|(label, _)| self.code_of(label)).collect::<Result<Vec<_>, _>>()?;
        self.targets.merge(&other.targets, &codes);
        for (mine, theirs) in self.features.iter_mut().zip(other.features) {
            mine.merge(theirs, &codes);
        }
        self.sample.merge(other.sample, &codes);
        Ok(())
    }

    /// Checks that there are training rows, and that the target varies and does not overflow.
    pub fn check(&self) -> Result<(), WorkError> {
        let target = &self.target;
        let reject = |why: String| Err(WorkError::Input(why));
        if self.rows() == 0 {
            return reject(format!(
                "there are no training rows: every row is a test row or has no value for '{target}'"
            ));
        }
        match &self.targets {
            TargetStats::Numbers(moments) if moments.min == moments.max => {
                reject(format!("the target '{target}' is {} in every training row", moments.min))
            }
            TargetStats::Numbers(moments) if !moments.is_finite() => {
                reject(format!("the values of the target '{target}' are too large to compute with"))
            }
            TargetStats::Classes(_) if self.labels.len() == 1 => {
                let label = self.labels.keys().next().map_or("", String::as_str);
                reject(format!("the target '{target}' is '{label}' in every training row"))
            }
            TargetStats::Numbers(_) | TargetStats::Classes(_) => Ok(()),
        }
    }

    /// Returns the number of training rows.
    pub fn rows(&self) -> u64 {
        self.targets.rows()
    }

    /// Returns the classes in their final order: numeric if all are integers, otherwise lexicographic. Empty
    /// for regression.
    pub fn classes(&self) -> Vec<String> {
        order_classes(self.labels.keys().cloned().collect())
    }

    /// Returns the number of training rows of each of [`Profile::classes`].
    pub fn class_rows(&self) -> Vec<u64> {
        let mut rows = vec![0; self.labels.len()];
        if let TargetStats::Classes(by_code) = &self.targets {
            for (code, index) in self.class_indices().into_iter().enumerate() {
                rows[index as usize] = by_code.get(&(code as u32)).copied().unwrap_or(0);
            }
        }
        rows
    }

    /// Returns the index in [`Profile::classes`] of each class code.
    pub(crate) fn class_indices(&self) -> Vec<u32> {
        let mut indices = vec![0; self.labels.len()];
        for (index, label) in self.classes().iter().enumerate() {
            indices[self.labels[label] as usize] = index as u32;
        }
        indices
    }

    /// Returns the sampled rows.
    pub(crate) fn sample(&self) -> &RowSample {
        &self.sample
    }

    /// Samples the first `max_bytes` bytes of the texts that are too long to be categories. The profile must hold only
    /// the chunk of `values`, which starts at row `first`.
    pub(crate) fn sample_long_texts(
        &mut self,
        feature: usize,
        first: u64,
        values: &ColumnValues,
        max_bytes: usize,
    ) {
        self.sample.fill_texts(feature, |row| {
            let text = values.text((row - first) as usize)?;
            Some(text[..text.floor_char_boundary(max_bytes)].into())
        });
    }

    /// Serializes the profile.
    pub fn to_bytes(&self) -> Vec<u8> {
        exact::to_vec(self).expect("a profile is plain data")
    }

    /// Parses the output of [`Profile::to_bytes`].
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, WorkError> {
        let profile: Self = postcard::from_bytes(bytes).map_err(|error| corrupt(&error.to_string()))?;
        let codes = profile.labels.len() as u32;
        let codes_are_valid = profile.labels.values().all(|code| *code < codes);
        if codes_are_valid && profile.sample.is_consistent(profile.features.len()) {
            Ok(profile)
        } else {
            Err(corrupt("its fields are inconsistent"))
        }
    }
}

/// Removes the rows whose target is missing.
pub(crate) fn drop_missing_targets(rows: &mut Vec<usize>, y: &mut Vec<f64>) {
    if y.iter().any(|y| y.is_nan()) {
        let mut is_present = y.iter().map(|y| !y.is_nan());
        rows.retain(|_| is_present.next().unwrap_or(false));
        y.retain(|y| !y.is_nan());
    }
}

/// Sorts classes numerically if all are integers, otherwise lexicographically.
pub(crate) fn order_classes(classes: BTreeSet<String>) -> Vec<String> {
    let numbers = classes.iter().map(|label| label.parse::<i64>().map(|number| (number, label.clone())));
    match numbers.collect::<Result<BTreeSet<_>, _>>() {
        Ok(numbers) => numbers.into_iter().map(|(_, label)| label).collect(),
        Err(_) => classes.into_iter().collect(),
    }
}

fn corrupt(why: &str) -> WorkError {
    WorkError::Corrupt { what: "a training data profile", why: why.into() }
}

impl FeatureProfile {
    /// Adds the given rows and their targets.
    fn add(&mut self, values: &ColumnValues, rows: &[usize], y: &[f64]) {
        match &mut self.values {
            FeatureValues::Numbers(moments) => {
                if let Some(found) = values.floats(rows).map(Moments::of).filter(Moments::is_finite) {
                    return moments.merge(&found);
                }
                let mut numbers = vec![0.0; rows.len()];
                values.numbers(rows, &mut numbers);
                let mut found = Moments::of(&numbers);
                // A single missing value (NaN) makes the moments non-finite, so filter only in that case.
                if !found.is_finite() {
                    let blank = numbers.iter().zip(y).filter(|(number, _)| number.is_nan());
                    self.blank.add(&self.blank.with_values(&blank.map(|(_, y)| *y).collect::<Vec<_>>()));
                    numbers.retain(|number| !number.is_nan());
                    found = Moments::of(&numbers);
                }
                moments.merge(&found);
            }
            FeatureValues::Categories(_) | FeatureValues::FreeText => self.add_categories(values, rows, y),
        }
    }

    fn add_categories(&mut self, values: &ColumnValues, rows: &[usize], y: &[f64]) {
        // Group the targets by category, in order of first appearance.
        let mut indices = CellMap::default();
        let mut texts = Vec::<(Cow<str>, Vec<f64>)>::new();
        let mut blank = Vec::new();
        let mut is_free_text = matches!(self.values, FeatureValues::FreeText);
        for (row, y) in rows.iter().zip(y) {
            match values.text(*row) {
                None => blank.push(*y),
                Some(_) if is_free_text => {}
                Some(text) => {
                    let index = *indices.entry(text.clone()).or_insert(texts.len());
                    if index == texts.len() {
                        is_free_text = text.len() > MAX_CATEGORY_BYTES || index == MAX_DISTINCT;
                        texts.push((text, Vec::new()));
                    }
                    texts[index].1.push(*y);
                }
            }
        }
        self.blank.add(&self.blank.with_values(&blank));
        if let FeatureValues::Categories(categories) = &mut self.values {
            for (text, y) in texts {
                categories
                    .entry(text.into_owned())
                    .or_insert_with(|| self.blank.empty_like())
                    .add(&self.blank.with_values(&y));
            }
            if is_free_text || categories.len() > MAX_DISTINCT {
                self.values = FeatureValues::FreeText;
            }
        }
    }

    fn merge(&mut self, other: Self, codes: &[u32]) {
        self.blank.merge(&other.blank, codes);
        match (&mut self.values, other.values) {
            (FeatureValues::Numbers(mine), FeatureValues::Numbers(theirs)) => mine.merge(&theirs),
            (FeatureValues::Categories(mine), FeatureValues::Categories(theirs)) => {
                for (text, targets) in theirs {
                    mine.entry(text).or_insert_with(|| self.blank.empty_like()).merge(&targets, codes);
                }
                if mine.len() > MAX_DISTINCT {
                    self.values = FeatureValues::FreeText;
                }
            }
            (mine, _) => *mine = FeatureValues::FreeText,
        }
    }
}

#[cfg(test)]
mod tests;
