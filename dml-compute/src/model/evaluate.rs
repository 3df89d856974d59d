//! Evaluation of a model on a table that contains its target.

use std::{collections::BTreeMap, ops::Deref};

use arrow_array::{Array, RecordBatch, cast::AsArray, types::Float64Type};
use dml_core::{ColumnType, Metric, Note, Recipe, Task, rng};
use ndarray::Array1;

use super::{Model, PredictError, Predictor, align_classes, comparison::MatchCounts, inputs::column_names};
use crate::{
    error::WorkError,
    learner::Scores,
    metrics::{
        JACKKNIFE_BLOCKS, Metrics, PartTally, Report, Scoring, Tally, Weight, WeightScale, matching_class,
        weighted_intervals,
    },
    preprocess::prepare::ColumnValues,
    table::RowErrors,
    table::{canonical_text, cast, column_type, counted, loose_key},
};

/// The label that represents all classes that a model was not trained on.
pub const OTHER_CLASS: &str = "(other)";

/// Returns a warning if an evaluation found labels that mean none of the model's classes.
#[doc(hidden)]
pub fn unknown_class_note(report: &Report) -> Option<Note> {
    let confusion = report.confusion.as_ref()?;
    let row = confusion.labels.iter().position(|label| label == OTHER_CLASS)?;
    let rows = counted(confusion.matrix[row].iter().sum(), "row");
    let message = format!(
        "the metrics count {rows} as wrong, whose class was not seen in training; correct such labels, or leave them empty"
    );
    Some(Note::warning("unknown-class", message))
}

impl<M: Deref<Target = Model> + Sync> Predictor<M> {
    /// Evaluates the model on all rows of `batches`. Rows without a target are skipped. Labels match classes by meaning,
    /// such as `No` and `false`. Any classes that the model was not trained on are pooled as [`OTHER_CLASS`].
    ///
    /// A model with a [`Recipe`] gets the metrics of a training with one, at its [threshold](Model::threshold). If it
    /// was trained with sample weights and the table has that column, the metrics are weighted, and the report has
    /// [`Report::effective_rows`].
    ///
    /// The notes of [`Self::evaluate_and_check`] are logged with `tracing`, such as the warning that these are training rows.
    ///
    /// A forecaster is evaluated on the steps of its horizon, and reports `mase` and `seasonal_naive_mase`. It combines the
    /// rows of a period as its training did, and leaves out an incomplete period.
    ///
    /// [Failed rows](RowErrors) are skipped. Leave them in the batches, or a forecaster whose gaps are zeros takes them for gaps.
    pub fn evaluate(
        &self,
        batches: impl IntoIterator<Item = Result<RecordBatch, PredictError>>,
    ) -> Result<Report, PredictError> {
        let (report, notes) = self.evaluate_and_check(batches)?;
        notes.iter().for_each(log);
        Ok(report)
    }

    /// Like [`Self::evaluate`]. Also returns a note unless the rows are known to be held out.
    ///
    /// The predictor of a model from a [`Trainer`](crate::Trainer) recognizes its training rows, and warns with
    /// `compared-on-training-data`. A model file does not have them, so any other predictor gives `unknown-training-data`. That is
    /// a warning if the model was trained on as many rows.
    pub fn evaluate_and_check(
        &self,
        batches: impl IntoIterator<Item = Result<RecordBatch, PredictError>>,
    ) -> Result<(Report, Vec<Note>), PredictError> {
        if let Some(forecaster) = self.forecaster() {
            return self.evaluate_forecaster(forecaster, &mut batches.into_iter());
        }
        let mut matches = MatchCounts::default();
        let mut scored = batches.into_iter().map(|batch| {
            let (valid, _) = RowErrors::split(&batch?);
            let scores = self.scores(&valid)?;
            self.count_training_rows(&valid, &mut matches)?;
            Ok((valid, scores))
        });
        let report = self.model().evaluate_scored(&mut scored)?;
        let notes = Vec::from_iter(self.training_rows_note(&matches, report.rows));
        Ok((report, notes))
    }
}

fn log(note: &Note) {
    if note.warning {
        tracing::warn!(code = %note.code, "{}", note.message);
    } else {
        tracing::info!(code = %note.code, "{}", note.message);
    }
}

/// Batches of rows, each with its [scores](Predictor::scores).
type ScoredBatches<'a> = &'a mut dyn Iterator<Item = Result<(RecordBatch, Scores), PredictError>>;

impl Model {
    /// Like [`Predictor::evaluate`], for rows that have been scored already.
    #[doc(hidden)]
    pub fn evaluate_scored(&self, batches: ScoredBatches) -> Result<Report, PredictError> {
        let Self { task, classes, params, .. } = self;
        if params.provenance().has_recipe || self.is_imported() {
            return self.evaluate_with_recipe(batches, Recipe::from_params(params).weight.as_deref());
        }
        // A stored model of recipe 1 keeps the metrics that its training reported.
        let all = [&classes[..], &[OTHER_CLASS.into()]].concat();
        let mut tallies = [classes, &all].map(|classes| Tally::new(*task, classes.len()));
        let mut has_others = false;
        for batch in batches {
            let (batch, scores) = batch?;
            let truth = self.truth(&batch)?;
            let is_other = |index: &f64| *task == Task::Classification && *index >= classes.len() as f64;
            has_others |= truth.iter().any(is_other);
            let known = truth.map(|index| if is_other(index) { f64::NAN } else { *index });
            tallies[0].record(&scores, known.view());
            tallies[1].record(&align_classes(scores, classes, &all), truth.view());
        }
        let [mut known_metrics, mut all_metrics] = tallies.map(|tally| tally.metrics());
        if !has_others {
            return Ok(Metrics::summarize(&[known_metrics], classes));
        }
        // The model has no score for an unknown class, so AUC is computed on the known classes only.
        const ROC_AUC: &str = Metric::RocAuc.name();
        all_metrics.values.remove(ROC_AUC);
        all_metrics.values.extend(known_metrics.values.remove_entry(ROC_AUC));
        all_metrics.interval.remove(ROC_AUC);
        all_metrics.interval.extend(known_metrics.interval.remove_entry(ROC_AUC));
        Ok(Metrics::summarize(&[all_metrics], &all))
    }

    fn evaluate_with_recipe(
        &self,
        batches: ScoredBatches,
        weight_column: Option<&str>,
    ) -> Result<Report, PredictError> {
        let threshold = self.threshold().map(|threshold| threshold.probability);
        let mut scoring = Scoring::new(self.task, &self.classes, &self.params).with_threshold(threshold);
        scoring.decision_weights = self.decision_weights().to_vec();
        let mut tally = PartTally::new(&scoring);
        let mut weights = WeightReader::new(weight_column);
        // With more classes, the histograms of all blocks would take too much memory.
        let has_blocks = weight_column.is_some() && self.classes.len() <= 2;
        let mut blocks = vec![PartTally::new(&scoring); if has_blocks { JACKKNIFE_BLOCKS } else { 0 }];
        let mut rows = 0;
        let mut has_others = false;
        for batch in batches {
            let (batch, scores) = batch?;
            let truth = self.truth(&batch)?;
            for (row, weight) in weights.read(&batch)?.into_iter().enumerate() {
                let Some(weight) = weight else { continue };
                has_others |= self.task == Task::Classification && truth[row] >= self.classes.len() as f64;
                tally.record(&scoring, &scores, row, truth[row], weight);
                if has_blocks {
                    let block = rng::below(0, rows, JACKKNIFE_BLOCKS as u64) as usize;
                    blocks[block].record(&scoring, &scores, row, truth[row], weight);
                    rows += 1;
                }
            }
        }
        if has_others {
            scoring = scoring.with_unknown_class(OTHER_CLASS);
        }
        let effective_rows = weights.mean.map(|_| tally.weight().effective_rows());
        let mut report = scoring.summarize(vec![tally]).report;
        if let Some(intervals) = weighted_intervals(&scoring, blocks) {
            report.interval = intervals;
        }
        Ok(report.with_effective_rows(effective_rows))
    }
}

/// Reads the sample weights of successive batches.
#[derive(Default)]
pub(super) struct WeightReader<'a> {
    column: Option<&'a str>,
    /// The mean positive weight of the first batch that has one. It stands in for the mean of the table.
    mean: Option<f64>,
    total: f64,
    rows: usize,
}

impl<'a> WeightReader<'a> {
    pub(super) fn new(column: Option<&'a str>) -> Self {
        Self { column, ..Self::default() }
    }

    /// Returns the column's name, if any weights were read from it.
    pub(super) fn used_column(&self) -> Option<&'a str> {
        self.column.filter(|_| self.mean.is_some())
    }

    /// Returns the weight of each row, or `None` for one whose weight is missing or 0.
    pub(super) fn read(&mut self, batch: &RecordBatch) -> Result<Vec<Option<Weight>>, PredictError> {
        let Some(name) = self.column.filter(|name| batch.column_by_name(name).is_some()) else {
            return Ok(vec![Some(Weight::unweighted(1)); batch.num_rows()]);
        };
        let invalid = |why: String| WorkError::Input(format!("the weight column '{name}' {why}"));
        let column = cast(batch, &[(name.into(), ColumnType::Float)])?;
        let weights = column.column(0).as_primitive::<Float64Type>().iter();
        let weights: Vec<f64> =
            weights.map(|weight| weight.filter(|weight| !weight.is_nan()).unwrap_or(0.0)).collect();
        if let Some(at) = weights.iter().position(|weight| !(0.0..f64::INFINITY).contains(weight)) {
            let row = self.rows + at + 1;
            return Err(invalid(format!(
                "has {} in row {row}; weights must be finite and at least 0",
                weights[at]
            ))
            .into());
        }
        self.rows += weights.len();
        let positive = weights.iter().filter(|weight| **weight > 0.0).count();
        if positive == 0 {
            return Ok(vec![None; weights.len()]);
        }
        self.total += weights.iter().sum::<f64>();
        let mean = *self.mean.get_or_insert(self.total / positive as f64);
        if self.total / mean > WeightScale::MAX_TOTAL {
            let why = "sums to more than 2^38 times the weights of the first rows; sort the rows by descending weight";
            return Err(invalid(why.into()).into());
        }
        let scale = WeightScale::new(mean);
        Ok(weights.into_iter().map(|weight| (weight > 0.0).then(|| scale.row(weight))).collect())
    }
}

impl Model {
    /// Returns each row's target value or class index, or NaN if it is missing. An unknown class gets the
    /// index `classes.len()`, so every prediction for it counts as wrong.
    pub(super) fn truth(&self, batch: &RecordBatch) -> Result<Array1<f64>, PredictError> {
        if self.target.is_empty() {
            let why =
                "the imported model has no target to evaluate: import it again, and declare its `target`";
            return Err(PredictError::Imported { reason: why.into() });
        }
        let names = column_names(batch);
        let name = self.find_target(&names).map_or(self.target.as_str(), |at| names[at]);
        self.truth_in(batch, name)
    }

    /// Like [`Self::truth`], for the column `name`.
    pub(super) fn truth_in(&self, batch: &RecordBatch, name: &str) -> Result<Array1<f64>, PredictError> {
        let column = |as_type| cast(batch, &[(name.into(), as_type)]);
        if self.task == Task::Regression {
            let target = column(ColumnType::Float)?;
            let numbers = target.column(0).as_primitive::<Float64Type>();
            return Ok(numbers.iter().map(|number| number.unwrap_or(f64::NAN)).collect());
        }
        // Classes that were strings in training may be numbers or booleans here, and formatted differently.
        let found = batch.column_by_name(name).and_then(|found| column_type(found.data_type()));
        let canonical = |class: &String| match found {
            Some(found) if found != ColumnType::Text => canonical_text(class, found).unwrap_or(class.clone()),
            Some(_) | None => class.clone(),
        };
        let mut indices: BTreeMap<String, usize> = self.classes.iter().map(canonical).zip(0..).collect();
        // `true` and `1` have the same canonical text, so an exact spelling takes precedence.
        indices.extend(self.classes.iter().cloned().zip(0..));
        // Conversely, a class that was a boolean or a number in training may appear here as `True` or `1.0`.
        let find_canonical = |label: &str| {
            let mut types = [ColumnType::Boolean, ColumnType::Float].into_iter();
            types.find_map(|as_type| indices.get(&canonical_text(label, as_type)?))
        };
        // Training merges the spellings of a category by this key.
        let find_merged = |label: &str| {
            let key = loose_key(label);
            self.classes.iter().position(|class| loose_key(class) == key)
        };
        let find = |label: &str| {
            let found = indices.get(label).or_else(|| find_canonical(label)).copied();
            found.or_else(|| matching_class(label, &self.classes)).or_else(|| find_merged(label))
        };
        if found == Some(ColumnType::Integer) {
            let rows: Vec<usize> = (0..batch.num_rows()).collect();
            let values = ColumnValues::by_name(batch, name, ColumnType::Integer)?;
            let index = |label: &str| Ok(find(label).unwrap_or(self.classes.len()) as f64);
            return values.labels(&rows, index).map(Array1::from);
        }
        let target = column(ColumnType::Text)?;
        let mut seen = BTreeMap::new();
        let mut index =
            |label| *seen.entry(label).or_insert_with(|| find(label).unwrap_or(self.classes.len()) as f64);
        Ok(target
            .column(0)
            .as_string::<i32>()
            .iter()
            .map(|label| label.map_or(f64::NAN, &mut index))
            .collect())
    }
}
