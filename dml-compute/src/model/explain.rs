//! Explains the predictions of a model or an ensemble in terms of its input columns.

use std::{collections::BTreeSet, ops::Deref, sync::OnceLock};

use arrow_array::RecordBatch;
use dml_core::{IntervalCoverage, Method, Task};
use ndarray::{Array2, Axis};
use rayon::prelude::*;

use super::{Loaded, Model, PredictError, Predictor, append_bounds};
use crate::{
    error::WorkError,
    explain::{ExplainError, Explainer, Explanation, Scale, background, rescale::LinearOutput},
    learner::Scores,
    metrics::{DecisionThreshold, decide},
    registry::AnyModel,
};

/// Number of rows per parallel batch. A row can take milliseconds.
const BATCH_ROWS: usize = 16;

/// The options of [`Predictor::output`].
#[derive(Debug, Clone, Copy, Default, PartialEq)]
#[non_exhaustive]
pub struct OutputOptions {
    /// The decision threshold to use instead of the model's own. See [`Model::decision_threshold`].
    pub threshold: Option<DecisionThreshold>,
    /// `true` to append the columns of an [`Explanation`].
    pub explain: bool,
    /// `true` to append `reason_1` to `reason_3`: the largest contributions in words, such as `age is 52 (raises)`.
    pub reasons: bool,
    /// The index of the class to explain, instead of the positive or the predicted one.
    pub explained_class: Option<usize>,
    /// The coverage of the columns `lower` and `upper`. See [`Model::check_interval`].
    pub interval: Option<IntervalCoverage>,
}

/// A model's background, and the explainer that is built from it on first use.
pub(super) struct LazyExplainer {
    background: Option<Vec<u8>>,
    built: OnceLock<Result<ColumnExplainer, ExplainError>>,
}

impl LazyExplainer {
    pub(super) fn new(model: &Model) -> Self {
        // The bytes of an ensemble end with those of its last member.
        let (_, background) = background::split(&model.learner);
        let background = background.filter(|_| !model.is_ensemble());
        Self { background: background.map(<[u8]>::to_vec), built: OnceLock::new() }
    }
}

/// An explainer, with the indices of the input columns behind each encoded feature.
struct ColumnExplainer {
    encoded: Box<dyn Explainer>,
    sources: Vec<Vec<usize>>,
}

/// The sums that become an [`Explanation`]. Each row has a cell for every feature, and then the base value.
struct Totals<'a> {
    cells: Vec<f64>,
    row_len: usize,
    /// The explained class of each row; 0 for regression.
    classes: &'a [usize],
}

impl Totals<'_> {
    /// Makes each row add up to its calibrated probability. The contributions share the difference by their magnitudes.
    fn adjust_to(&mut self, calibrated: &Array2<f64>) {
        for (row, cells) in self.cells.chunks_mut(self.row_len).enumerate() {
            let Some(probability) = calibrated.get((row, self.classes[row])) else { continue };
            let difference = probability - cells.iter().sum::<f64>();
            let Some((base, contributions)) = cells.split_last_mut() else { continue };
            let magnitude: f64 = contributions.iter().map(|value| value.abs()).sum();
            if magnitude > 0.0 {
                contributions.iter_mut().for_each(|value| *value += difference * value.abs() / magnitude);
            } else {
                *base += difference;
            }
        }
    }
}

impl<M: Deref<Target = Model> + Sync> Predictor<M> {
    /// Converts the `scores` of `batch` to output columns like [`Model::output`], with options.
    pub fn output(
        &self,
        batch: &RecordBatch,
        scores: &Scores,
        options: OutputOptions,
    ) -> Result<RecordBatch, PredictError> {
        let threshold = options.threshold.or_else(|| self.model.threshold());
        let mut predicted = self.model.output_with_threshold(scores, threshold);
        if let Some(coverage) = options.interval {
            let values = if let Scores::Values(values) = scores { values.to_vec() } else { Vec::new() };
            predicted = append_bounds(&predicted, &self.bounds(batch, &values, coverage)?);
        }
        if !options.explain && !options.reasons {
            return Ok(predicted);
        }
        let explanation = self.explain_scores(batch, scores, self.explained_class(&options))?;
        if options.reasons {
            predicted = self.append_reasons(&predicted, batch, &explanation)?;
        }
        Ok(if options.explain { explanation.append_to(&predicted) } else { predicted })
    }

    /// Returns the class that is explained in every row, or `None` if that is each row's predicted class.
    pub(super) fn explained_class(&self, options: &OutputOptions) -> Option<usize> {
        let threshold = options.threshold.or_else(|| self.model.threshold());
        let chosen = options.explained_class.or(threshold.map(|threshold| threshold.positive));
        chosen.or_else(|| self.model.positive_class())
    }

    /// Returns the contribution of each input column to the prediction of each row.
    ///
    /// A binary classifier explains the score of its positive class, and any other classifier that of the row's
    /// predicted class. A single model is explained on the scale of its raw scores, and an ensemble on that of its
    /// predicted values or probabilities.
    pub fn explain(&self, batch: &RecordBatch) -> Result<Explanation, PredictError> {
        let batch = &*self.decoded(batch)?;
        self.explain_scores(batch, &self.scores(batch)?, self.model.positive_class())
    }

    /// Returns the approximate number of multiplications to explain one row, or the reason why the model has no
    /// explanations. The search for the [words](Explanation::words) depends on the text, and is not included.
    pub fn explanation_cost(&self) -> Result<u64, PredictError> {
        if !self.model.capabilities().explains {
            return Err(self.unexplainable(ExplainError::Unsupported));
        }
        let mut total = 0_u64;
        match &self.loaded {
            Loaded::Single(_) | Loaded::External(_) | Loaded::Forecaster(_) => {
                total = self.explainer()?.encoded.cost()
            }
            Loaded::Ensemble(ensemble) => {
                if ensemble.method == Method::Voting && self.model.task == Task::Classification {
                    return Err(self.unexplainable(ExplainError::Voting));
                }
                for (member, _) in ensemble.members.iter().filter(|(_, weight)| *weight > 0.0) {
                    total = total.saturating_add(member.explainer()?.encoded.cost_of_all_scores());
                }
            }
        }
        Ok(total)
    }

    fn explain_scores(
        &self,
        batch: &RecordBatch,
        scores: &Scores,
        positive: Option<usize>,
    ) -> Result<Explanation, PredictError> {
        // Fail before any work if one member has no explanations.
        self.explanation_cost()?;
        let model = self.model();
        let classes: Vec<usize> = match scores {
            Scores::Values(values) => vec![0; values.len()],
            Scores::Probabilities(p) => p
                .rows()
                .into_iter()
                .map(|row| positive.unwrap_or_else(|| decide(row, None, model.decision_weights())))
                .collect(),
        };
        if classes.len() != batch.num_rows()
            || classes.iter().any(|class| *class >= model.classes.len().max(1))
        {
            return Err(WorkError::Input(
                "the scores or the threshold belong to other rows or another model".into(),
            )
            .into());
        }
        let row_len = model.features.len() + 1;
        let mut totals = Totals { cells: vec![0.0; classes.len() * row_len], row_len, classes: &classes };
        let scale = match &self.loaded {
            Loaded::Single(_) | Loaded::External(_) | Loaded::Forecaster(_) => {
                let raw = |explainer: &dyn Explainer, _: &[f64], class| LinearOutput::raw(explainer, class);
                let scale = self.explainer()?.encoded.scale();
                self.add_contributions(batch, 1.0, raw, scale, &mut totals)?;
                scale
            }
            Loaded::Ensemble(ensemble) => {
                let scale = if model.task == Task::Regression { Scale::Value } else { Scale::Probability };
                for (member, weight) in ensemble.members.iter().filter(|(_, weight)| *weight > 0.0) {
                    member.add_contributions(batch, *weight, LinearOutput::predicted, scale, &mut totals)?;
                }
                if let (Some(_), Scores::Probabilities(calibrated)) = (ensemble.temperature, scores) {
                    totals.adjust_to(calibrated);
                }
                scale
            }
        };
        let cells =
            Array2::from_shape_vec((classes.len(), row_len), totals.cells).expect("rows are complete");
        let ignored: BTreeSet<&str> = model.pipeline.ignored().map(|(name, _)| name).collect();
        let is_used = |feature: &usize| !ignored.contains(model.features[*feature].0.as_str());
        let used: Vec<usize> = (0..model.features.len()).filter(is_used).collect();
        let labels = || classes.iter().map(|class| model.classes[*class].clone()).collect();
        let words = self.top_words(batch, &classes)?;
        let classes = (!model.classes.is_empty()).then(labels);
        let base = cells.column(row_len - 1).to_vec();
        let features = used.iter().map(|feature| model.features[*feature].0.clone()).collect();
        let mut explanation = Explanation::new(scale, classes, base, features, cells.select(Axis(1), &used));
        explanation.words = words;
        Ok(explanation)
    }

    /// Adds `weight` times the base value and the contributions of a single model to `totals`. `output` selects what
    /// is explained, given an encoded row and its class, and `scale` is its unit.
    fn add_contributions(
        &self,
        batch: &RecordBatch,
        weight: f64,
        output: fn(&dyn Explainer, &[f64], usize) -> LinearOutput,
        scale: Scale,
        totals: &mut Totals,
    ) -> Result<(), PredictError> {
        let ColumnExplainer { encoded: explainer, sources } = self.explainer()?;
        let row_len = totals.row_len;
        let classes = totals.classes;
        self.with_columns(batch, None, |columns| {
            totals.cells.par_chunks_mut(BATCH_ROWS * row_len).enumerate().for_each(|(part, cells)| {
                let rows: Vec<usize> = (part * BATCH_ROWS..).take(cells.len() / row_len).collect();
                let x = self.encode(columns, &rows);
                for ((row, features), cells) in rows.iter().zip(x.rows()).zip(cells.chunks_mut(row_len)) {
                    let features = features.to_vec();
                    let LinearOutput { mut base, coefficients } =
                        output(&**explainer, &features, classes[*row]);
                    let mut contributions = explainer.contributions(&features, &coefficients);
                    self.model.explain_bounds(scale, &mut base, &mut contributions);
                    for (inputs, value) in sources.iter().zip(contributions) {
                        inputs.iter().for_each(|input| cells[*input] += weight * value / inputs.len() as f64);
                    }
                    cells[row_len - 1] += weight * base;
                }
            });
            Ok(())
        })
    }

    /// Returns the explainer of the encoded features of a model that is not an ensemble.
    pub(super) fn encoded_explainer(&self) -> Result<&dyn Explainer, PredictError> {
        Ok(&*self.explainer()?.encoded)
    }

    /// Returns the explainer of a model that is not an ensemble.
    fn explainer(&self) -> Result<&ColumnExplainer, PredictError> {
        let built = self.explainer.built.get_or_init(|| match &self.loaded {
            Loaded::Single(loaded) => self.build_explainer(&**loaded),
            Loaded::Ensemble(_) | Loaded::External(_) | Loaded::Forecaster(_) => {
                Err(ExplainError::Unsupported)
            }
        });
        built.as_ref().map_err(|reason| self.unexplainable(*reason))
    }

    fn build_explainer(&self, loaded: &dyn AnyModel) -> Result<ColumnExplainer, ExplainError> {
        let encoded = loaded.explainer(self.explainer.background.as_deref())?;
        let pipeline = &self.model.pipeline;
        let has_matching_scores = encoded.scale().fits(encoded.base().len(), self.model.classes.len());
        if !has_matching_scores || encoded.width() != pipeline.width() {
            return Err(ExplainError::Corrupt);
        }
        let sources = (0..encoded.width()).map(|feature| pipeline.sources(feature)).collect();
        Ok(ColumnExplainer { encoded, sources })
    }

    fn unexplainable(&self, reason: ExplainError) -> PredictError {
        PredictError::Explain { kind: self.model.kind.clone(), reason }
    }
}
