//! Evaluation of models on held-out rows. In cross-validation, each model is evaluated on its own fold.

use std::{collections::BTreeMap, ops::Range};

use arrow_array::RecordBatch;
use dml_core::{ColumnType, Dataset, Digest, Split, Summary, Task, job::LearningProblem, rng};
use ndarray::Array1;
use serde::{Deserialize, Serialize};

use super::{
    Inputs,
    permutation::{Permuter, TestRows},
    read_chunk,
    row_split::RowSplitter,
};
use crate::{
    error::WorkError,
    learner::Scores,
    metrics::{
        Curves, LearningTally, Metrics, PermutationImportance, PermutationTally, PredictionSample, Report,
        Tally,
    },
    model::{Model, Predictor, align_classes},
    prepare::{ColumnValues, order_classes},
    registry::Registry,
};

/// The result of an evaluation job. Its JSON form has the report's fields plus `importance`, `permutation`
/// and `curves`.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Evaluation {
    /// The metrics.
    #[serde(flatten)]
    pub report: Report,
    /// Feature importance as shares, averaged over the models. `None` if the algorithm does not report it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub importance: Option<BTreeMap<String, f64>>,
    /// Permutation importance over all models. `None` if there are too many features to permute each one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub permutation: Option<PermutationImportance>,
    /// Data for plots.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub curves: Option<Curves>,
}

impl Evaluation {
    /// Parses the result of an evaluation job.
    pub fn from_json(bytes: &[u8]) -> Result<Self, WorkError> {
        let invalid =
            |error: serde_json::Error| WorkError::Corrupt { what: "a report", why: error.to_string() };
        serde_json::from_slice(bytes).map_err(invalid)
    }
}

/// Evaluates a set of models, each on the test rows of its split, using a common list of classes.
pub(super) struct Evaluator<'a> {
    registry: &'a Registry,
    dataset: &'a Dataset,
    problem: &'a LearningProblem,
    models: Vec<(Model, Split)>,
    classes: Vec<String>,
    permuter: Option<Permuter>,
    inputs: &'a dyn Inputs,
}

/// The statistics of one model on some of its test rows.
#[derive(Serialize, Deserialize)]
struct EvaluationPartial {
    tally: Tally,
    permuted: PermutationTally,
    /// Sampled predictions. Empty for classification.
    sample: PredictionSample,
    learning: LearningTally,
}

/// Approximate number of rows sampled for learning curves: enough for a smooth curve at low cost.
const LEARNING_ROWS: f64 = 50_000.0;

impl<'a> Evaluator<'a> {
    pub(super) fn new(
        registry: &'a Registry,
        dataset: &'a Dataset,
        problem: &'a LearningProblem,
        models: &[(Digest, Split)],
        inputs: &'a dyn Inputs,
    ) -> Result<Self, WorkError> {
        let models =
            models.iter().map(|(digest, split)| Ok((Model::from_bytes(&inputs.blob(*digest)?)?, *split)));
        let models = models.collect::<Result<Vec<_>, WorkError>>()?;
        let splits: Vec<Split> = models.iter().map(|(_, split)| *split).collect();
        let permuter =
            Permuter::new(dataset, sampling_seed(problem, "permutation"), problem.features.len(), &splits);
        Ok(Self { permuter, ..Self::from_models(registry, dataset, problem, models, inputs) })
    }

    /// Creates an evaluator for models that are already loaded. It does not compute permutation importance.
    pub(super) fn from_models(
        registry: &'a Registry,
        dataset: &'a Dataset,
        problem: &'a LearningProblem,
        models: Vec<(Model, Split)>,
        inputs: &'a dyn Inputs,
    ) -> Self {
        let trained_classes = models.iter().flat_map(|(model, _)| model.classes.iter().cloned());
        let classes = class_labels(dataset, problem, trained_classes.collect());
        Self { registry, dataset, problem, models, classes, permuter: None, inputs }
    }

    /// Computes the metrics on all test rows.
    pub(super) fn report(&self) -> Result<Report, WorkError> {
        let predictors = self.models.iter().map(|(model, _)| model.predictor(self.registry));
        let predictors = predictors.collect::<Result<Vec<_>, WorkError>>()?;
        let empty = Tally::new(self.problem.task, self.classes.len());
        let mut tallies = vec![empty; self.models.len()];
        for chunk in 0..self.dataset.chunks.len() {
            let batch = read_chunk(self.dataset, chunk, self.inputs)?;
            let targets = self.truth(&batch)?;
            let splitter = RowSplitter::new(self.dataset, self.problem, chunk, &batch)?;
            for ((predictor, (model, split)), tally) in predictors.iter().zip(&self.models).zip(&mut tallies)
            {
                let rows = test_rows(&targets, split, &splitter);
                let x = model.pipeline.encode_rows(&batch, &rows)?;
                let scores = self.align_classes(predictor.score_encoded(&x)?, &model.classes);
                let truth: Array1<f64> = rows.iter().map(|row| targets[*row]).collect();
                tally.record(&scores, truth.view());
            }
        }
        let metrics: Vec<Metrics> = tallies.iter().map(Tally::metrics).collect();
        Ok(Metrics::summarize(&metrics, &self.classes))
    }

    fn empty_partials(&self) -> Vec<EvaluationPartial> {
        let partial = |_| EvaluationPartial {
            tally: Tally::new(self.problem.task, self.classes.len()),
            permuted: PermutationTally::default(),
            sample: PredictionSample::default(),
            learning: LearningTally::default(),
        };
        self.models.iter().map(partial).collect()
    }

    /// Returns the serialized statistics of each model on the test rows of `chunks`.
    pub(super) fn unit(&self, chunks: Range<usize>) -> Result<Vec<u8>, WorkError> {
        let predictors =
            self.models.iter().map(|(model, split)| Ok((model.predictor(self.registry)?, model, split)));
        let predictors = predictors.collect::<Result<Vec<_>, WorkError>>()?;
        let mut partials = self.empty_partials();
        let sampling = sampling_seed(self.problem, "sample");
        for chunk in chunks {
            let batch = read_chunk(self.dataset, chunk, self.inputs)?;
            let first = self.dataset.first_row(chunk);
            let targets = self.truth(&batch)?;
            let splitter = RowSplitter::new(self.dataset, self.problem, chunk, &batch)?;
            for ((predictor, model, split), partial) in predictors.iter().zip(&mut partials) {
                let rows = test_rows(&targets, split, &splitter);
                let x = model.pipeline.encode_rows(&batch, &rows)?;
                let align = |scores| self.align_classes(scores, &model.classes);
                let scores = align(predictor.score_encoded(&x)?);
                let truth: Array1<f64> = rows.iter().map(|row| targets[*row]).collect();
                partial.tally.record(&scores, truth.view());
                if let Scores::Values(values) = &scores {
                    for ((row, value), truth) in rows.iter().zip(values).zip(&truth) {
                        partial.sample.record(sampling, first + *row as u64, *truth, *value);
                    }
                }
                if let Some(permuter) = &self.permuter {
                    let rows = rows.iter().map(|row| first + *row as u64).collect();
                    let held_out = TestRows { rows, x: &x, truth: &truth, scores: &scores };
                    permuter.record((model, predictor), chunk, held_out, align, &mut partial.permuted)?;
                }
                let is_test = |row: usize| splitter.is_test(split, row);
                self.record_learning_curve(
                    (model, predictor),
                    (&batch, first),
                    is_test,
                    &targets,
                    &mut partial.learning,
                )?;
            }
        }
        postcard::to_allocvec(&partials).map_err(|error| corrupt(&error.to_string()))
    }

    /// Records the model's loss after successive steps on a sample of the chunk's test and training rows.
    fn record_learning_curve(
        &self,
        (model, predictor): (&Model, &Predictor<&Model>),
        (batch, first): (&RecordBatch, u64),
        is_test_row: impl Fn(usize) -> bool,
        truth: &[f64],
        learning: &mut LearningTally,
    ) -> Result<(), WorkError> {
        let share = LEARNING_ROWS / self.dataset.rows as f64;
        let seed = sampling_seed(self.problem, "learning");
        for is_test in [true, false] {
            let number = |row: usize| first + row as u64;
            let is_chosen = |row: &usize| {
                let known = !truth[*row].is_nan() && is_test_row(*row) == is_test;
                known && (share >= 1.0 || rng::uniform(seed, number(*row)) < share)
            };
            let rows: Vec<usize> = (0..truth.len()).filter(is_chosen).collect();
            let x = model.pipeline.encode_rows(batch, &rows)?;
            let truth: Array1<f64> = rows.iter().map(|row| truth[*row]).collect();
            predictor.staged(&x, &mut |steps, scores| {
                learning.record(steps, is_test, &self.align_classes(scores, &model.classes), truth.view());
            });
        }
        Ok(())
    }

    /// Merges the partial results and returns the [`Evaluation`] as JSON.
    pub(super) fn reduce(&self, partials: &[&[u8]]) -> Result<Vec<u8>, WorkError> {
        let mut sums = self.empty_partials();
        for bytes in partials {
            let parts: Vec<EvaluationPartial> =
                postcard::from_bytes(bytes).map_err(|error| corrupt(&error.to_string()))?;
            if parts.len() != sums.len() {
                return Err(corrupt("it has the wrong number of models"));
            }
            for (sum, part) in sums.iter_mut().zip(parts) {
                sum.tally.add(part.tally);
                sum.permuted.add(part.permuted);
                sum.sample.add(part.sample);
                sum.learning.add(part.learning);
            }
        }
        let metrics: Vec<Metrics> = sums.iter().map(|partial| partial.tally.metrics()).collect();
        let mut folds = sums.into_iter();
        let Some(mut all) = folds.next() else { return Err(corrupt("it has no models")) };
        for fold in folds {
            all.tally.add(fold.tally);
            all.permuted.add(fold.permuted);
            all.sample.add(fold.sample);
            all.learning.add(fold.learning);
        }
        let curves = Curves {
            roc: all.tally.curves(&self.classes),
            predicted: all.sample.points(),
            learning: all.learning.curve(self.problem.task),
        };
        let evaluation = Evaluation {
            report: Metrics::summarize(&metrics, &self.classes),
            importance: self.importance()?,
            permutation: all.permuted.importance(self.problem.task, &self.problem.features),
            curves: Some(curves).filter(|curves| *curves != Curves::default()),
        };
        serde_json::to_vec(&evaluation).map_err(|error| corrupt(&error.to_string()))
    }

    /// See [`true_targets`].
    fn truth(&self, batch: &RecordBatch) -> Result<Vec<f64>, WorkError> {
        true_targets(self.dataset, self.problem, &self.classes, batch)
    }

    /// See [`align_classes`].
    fn align_classes(&self, scores: Scores, trained_classes: &[String]) -> Scores {
        align_classes(scores, trained_classes, &self.classes)
    }

    fn importance(&self) -> Result<Option<BTreeMap<String, f64>>, WorkError> {
        let each = self.models.iter().map(|(model, _)| Ok(model.predictor(self.registry)?.importance()));
        let Some(each) = each.collect::<Result<Option<Vec<_>>, WorkError>>()? else { return Ok(None) };
        let mut mean = BTreeMap::new();
        for (feature, share) in each.iter().flatten() {
            *mean.entry(feature.clone()).or_insert(0.0) += share / each.len() as f64;
        }
        Ok(Some(mean))
    }
}

/// Returns the chunk's test rows that have a target.
fn test_rows(truth: &[f64], split: &Split, splitter: &RowSplitter) -> Vec<usize> {
    let is_test = |row: &usize| !truth[*row].is_nan() && splitter.is_test(split, *row);
    (0..truth.len()).filter(is_test).collect()
}

/// Derives a row sampling seed from the dataset ID and the purpose of the sample.
pub(super) fn sampling_seed(problem: &LearningProblem, purpose: &str) -> u64 {
    problem.dataset.child(purpose).seed()
}

/// Returns the class labels in the dataset's column summary. Some may occur only in test rows.
fn summary_labels(dataset: &Dataset, problem: &LearningProblem) -> Vec<String> {
    let Some(column) = dataset.column(&problem.target) else { return Vec::new() };
    let counts = match (&column.summary, column.r#type) {
        (Summary::Categories { top, .. }, _) => top.as_slice(),
        (Summary::Numeric { counts, .. }, ColumnType::Integer) => counts.as_slice(),
        (Summary::Numeric { .. } | Summary::Blank, _) => &[],
    };
    counts.iter().map(|count| count.value.clone()).collect()
}

/// Returns the ordered union of the classes that the models were trained on and those in the column summary.
pub(super) fn class_labels(
    dataset: &Dataset,
    problem: &LearningProblem,
    trained_classes: Vec<String>,
) -> Vec<String> {
    match problem.task {
        Task::Regression => Vec::new(),
        Task::Classification => {
            order_classes(trained_classes.into_iter().chain(summary_labels(dataset, problem)).collect())
        }
    }
}

/// Returns each row's target value or class index, or NaN if it is missing. An unlisted class gets the index
/// `classes.len()`, so every prediction for it counts as wrong.
pub(super) fn true_targets(
    dataset: &Dataset,
    problem: &LearningProblem,
    classes: &[String],
    batch: &RecordBatch,
) -> Result<Vec<f64>, WorkError> {
    let name = &problem.target;
    let missing = || WorkError::Input(format!("the dataset has no column '{name}'"));
    let target = ColumnValues::by_name(batch, name, dataset.column(name).ok_or_else(missing)?.r#type)?;
    let indices: BTreeMap<&str, u32> = classes.iter().map(String::as_str).zip(0..).collect();
    let truth = (0..batch.num_rows()).map(|row| match problem.task {
        Task::Regression => target.number(row),
        Task::Classification => {
            let index =
                |label: &str| indices.get(label).map_or(classes.len() as f64, |index| f64::from(*index));
            target.text(row).map(|label| index(&label))
        }
    });
    Ok(truth.map(|value| value.unwrap_or(f64::NAN)).collect())
}

fn corrupt(why: &str) -> WorkError {
    WorkError::Corrupt { what: "a partial evaluation result", why: why.into() }
}
