//! Rows that no member of an ensemble learned from: what any subset of its members is measured by, and, for stacking,
//! where their weights come from. They are those that the training keeps from its models; of a large table, some of some
//! chunks, drawn by the table and not by who reads it: the first rows of a table in some order are not like the others.

use std::{ops::Deref, sync::Arc};

use dml_core::{Dataset, Method, Split, job::Problem, rng};
use ndarray::Array1;

use super::{
    Inputs,
    evaluate::{class_labels, sampling_seed, true_targets},
    read_chunk,
    row_split::RowSplitter,
};
use crate::{
    ensemble::{combine, stacking_weights, uniform_weights},
    error::WorkError,
    learner::Scores,
    metrics::{Metrics, Report, Tally},
    model::{self, Model, Predictor, align_classes},
};

/// The rows; see the module.
pub struct HeldOut {
    dataset: Arc<Dataset>,
    problem: Problem,
    classes: Vec<String>,
    /// Some chunks, and which rows of each.
    rows: Vec<(usize, Vec<usize>)>,
    truth: Array1<f64>,
    /// Whether a stacked ensemble learns its weights from the row; else it is measured by it.
    learns: Vec<bool>,
}

/// How good some members are together.
#[derive(Debug, Clone, PartialEq)]
pub struct EnsembleEvaluation {
    /// How much each counts.
    pub weights: Vec<f64>,
    /// What was measured.
    pub report: Report,
}

/// Over so many chunks the rows are spread, if there are so many.
const CHUNKS: usize = 8;

impl HeldOut {
    /// At most so many of the rows that `split` keeps from training. `learned` are the classes that members know.
    pub fn read(
        dataset: Arc<Dataset>,
        problem: Problem,
        split: &Split,
        learned: &[String],
        most: usize,
        inputs: &dyn Inputs,
    ) -> Result<Self, WorkError> {
        let classes = class_labels(&dataset, &problem, learned.to_vec());
        let (order, halves) = (sampling_seed(&problem, "held-out"), sampling_seed(&problem, "stacking"));
        let mut chunks: Vec<usize> = (0..dataset.chunks.len()).collect();
        chunks.sort_by_key(|chunk| rng::draw(order, *chunk as u64));
        let each = most.div_ceil(chunks.len().clamp(1, CHUNKS));
        let (mut rows, mut truth, mut learns) = (Vec::new(), Vec::new(), Vec::new());
        for chunk in chunks {
            let batch = read_chunk(&dataset, chunk, inputs)?;
            let all = true_targets(&dataset, &problem, &classes, &batch)?;
            let parting = RowSplitter::new(&dataset, &problem, chunk, &batch)?;
            let is_held = |row: &usize| !all[*row].is_nan() && parting.is_test(split, *row);
            let mut held: Vec<usize> = (0..all.len()).filter(is_held).collect();
            let first = dataset.first_row(chunk);
            held.sort_by_key(|row| rng::draw(order, first + *row as u64));
            held.truncate(each.min(most - truth.len()));
            held.sort_unstable();
            truth.extend(held.iter().map(|row| all[*row]));
            learns.extend(held.iter().map(|row| rng::draw(halves, parting.split_key(*row)) >> 63 == 0));
            rows.push((chunk, held));
            if truth.len() >= most {
                break;
            }
        }
        Ok(Self { dataset, problem, classes, rows, truth: Array1::from_vec(truth), learns })
    }

    /// What a member says of the rows.
    pub fn scores<M: Deref<Target = Model> + Sync>(
        &self,
        member: &Predictor<M>,
        inputs: &dyn Inputs,
    ) -> Result<Scores, WorkError> {
        let model = member.model();
        let parts = self.rows.iter().map(|(chunk, rows)| {
            let batch = read_chunk(&self.dataset, *chunk, inputs)?;
            let scores = member.score_encoded(&model.pipeline.encode_rows(&batch, rows)?)?;
            Ok(align_classes(scores, &model.classes, &self.classes))
        });
        let parts = parts.collect::<Result<Vec<_>, WorkError>>()?;
        Ok(model::concat_scores(self.problem.task, self.classes.len(), parts))
    }

    /// How much these members count, and how good they are together, given what each says of the rows. A stacked
    /// ensemble learns the weights from about half of the rows and is measured by the other half, the others are
    /// measured by all; none if members are not about these rows.
    pub fn evaluate(&self, method: Method, members: &[&Scores]) -> Option<EnsembleEvaluation> {
        let stacked = method == Method::Stacking;
        let weights = if stacked {
            stacking_weights(members, &self.truth, |row| self.learns[row])
        } else {
            uniform_weights(members.len())
        };
        let together = combine(method, &weights, members)?;
        let kept = self.truth.iter().zip(&self.learns);
        let truth = kept.map(|(truth, learns)| if stacked && *learns { f64::NAN } else { *truth });
        let truth: Array1<f64> = truth.collect();
        let mut tally = Tally::new(self.problem.task, self.classes.len());
        tally.record(&together, truth.view());
        Some(EnsembleEvaluation { weights, report: Metrics::summarize(&[tally.metrics()], &self.classes) })
    }
}

// Names from release 0.1.0, kept for compatibility.

#[doc(hidden)]
#[deprecated(note = "renamed to `EnsembleEvaluation`")]
pub type Judged = EnsembleEvaluation;

impl HeldOut {
    #[doc(hidden)]
    #[deprecated(note = "renamed to `evaluate`")]
    pub fn judge(&self, method: Method, members: &[&Scores]) -> Option<EnsembleEvaluation> {
        self.evaluate(method, members)
    }
}
