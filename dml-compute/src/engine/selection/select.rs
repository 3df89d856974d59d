//! The job that selects a training's winner, or the weights of its ensemble.
//!
//! The winner follows from the evaluation reports. For an ensemble, each work unit predicts the validation rows of
//! some chunks with one candidate, and the reduce step fits the weights.

use dml_core::{
    Dataset, Digest, JobSpec, Method, Params, Recipe, Split, Task, Work,
    job::LearningProblem,
    recipe::{Candidate, Stage},
};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value as Json};

use super::{
    calibrate::ValidationSample,
    division::Division,
    ensemble_selection::{Footprint, Library},
    finish::load_models,
    race::contenders,
    refit_gain::TrainingSample,
};
use crate::{
    engine::{
        Assessment, Inputs,
        evaluation::{
            assessment::CrossFit, evaluate::Evaluator, out_of_fold::OutOfFold,
            stratified_sample::StratifiedSample,
        },
        rare_class_rows, shape,
        stage::unknown_stage,
        trailer, winner,
    },
    ensemble::{combine, mean_importance},
    error::WorkError,
    learner::Scores,
    metrics::{self, PermutationImportance, ThresholdGoal},
    preprocess::{calibration::Temperature, pipeline::Sections},
    registry::Registry,
};

/// Maximum numbers of rows, and of rows times classes, on which the weights of an ensemble are fitted.
pub(crate) const MAX_ROWS: usize = 30_000;
pub(crate) const MAX_SCORES: usize = 1 << 19;

/// The result of a selection job. For an ensemble, its JSON form also has the fields of [`Selection::assessment`].
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Selection {
    /// The chosen models, by their index in the training, with weights that sum to 1.
    pub weights: Vec<(u32, f64)>,
    /// `true` if each final model is the mean of its fold models. Otherwise the chosen models are refitted on all rows.
    #[serde(rename = "bagged")]
    pub is_bagged: bool,
}

/// The fields of a selection's result that calibrate the ensemble.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct EnsembleCalibration {
    #[serde(skip_serializing_if = "Sections::is_empty")]
    sections: Sections,
    #[serde(skip_serializing_if = "Option::is_none")]
    training_sample: Option<TrainingSample>,
}

impl Selection {
    /// The JSON keys that an [`Assessment`] does not have.
    pub const KEYS: [&str; 2] = ["weights", "bagged"];

    /// Returns `true` for a JSON key that does not belong to the [`Assessment`].
    pub(crate) fn is_own_key(key: &str) -> bool {
        Self::KEYS.contains(&key) || key == "sections" || key == "training_sample"
    }

    /// Returns the calibration of the ensemble from the result of its selection job.
    pub(crate) fn sections(bytes: &[u8]) -> Result<Sections, WorkError> {
        Ok(serde_json::from_slice::<EnsembleCalibration>(bytes).map_err(corrupt)?.sections)
    }

    /// Returns the sample that adapts the intervals of a holdout to the refitted ensemble.
    pub(super) fn training_sample(bytes: &[u8]) -> Result<Option<TrainingSample>, WorkError> {
        Ok(serde_json::from_slice::<EnsembleCalibration>(bytes).map_err(corrupt)?.training_sample)
    }

    /// Parses the result of a selection job.
    pub fn from_json(bytes: &[u8]) -> Result<Self, WorkError> {
        serde_json::from_slice(bytes).map_err(corrupt)
    }

    /// Returns the evaluation of the ensemble from the result of its selection job. Each part of the validation rows
    /// is predicted with weights that were fitted on the other parts.
    pub fn assessment(bytes: &[u8]) -> Result<Assessment, WorkError> {
        let mut fields: Map<String, Json> = serde_json::from_slice(bytes).map_err(corrupt)?;
        fields.retain(|key, _| !Self::is_own_key(key));
        serde_json::from_value(fields.into()).map_err(corrupt)
    }

    /// Returns the weight of the model with this index, or `None` if it was not chosen.
    pub fn weight(&self, model: u32) -> Option<f64> {
        self.weights.iter().find(|(index, _)| *index == model).map(|(_, weight)| *weight)
    }

    fn to_json(&self, assessment: Option<&Assessment>, calibration: EnsembleCalibration) -> Vec<u8> {
        #[derive(Serialize)]
        struct Both<'a> {
            #[serde(flatten)]
            selection: &'a Selection,
            #[serde(flatten)]
            assessment: Option<&'a Assessment>,
            #[serde(flatten)]
            calibration: EnsembleCalibration,
        }
        serde_json::to_vec(&Both { selection: self, assessment, calibration })
            .expect("a selection is plain data")
    }
}

/// The partial result for one candidate of an ensemble.
#[derive(Serialize, Deserialize)]
struct CandidatePredictions {
    predictions: OutOfFold,
    /// The size of all its validation models.
    bytes: u64,
    /// `true` if the validation models have the same classes, so that they can be averaged.
    has_equal_classes: bool,
    /// The jackknife block of each row, by part.
    blocks: Vec<Vec<u8>>,
}

impl CandidatePredictions {
    fn from_bytes(bytes: &[u8]) -> Result<Self, WorkError> {
        let (mut partial, repeats) = trailer::parse::<Self, Vec<Vec<u32>>>(bytes).map_err(corrupt)?;
        let mut repeats = repeats.into_iter().flatten();
        for (part, blocks) in partial.predictions.parts.iter_mut().zip(std::mem::take(&mut partial.blocks)) {
            part.blocks = blocks;
            part.repeats = repeats.next().unwrap_or_default();
        }
        Ok(partial)
    }
}

/// Runs a [`Stage::Select`].
pub(crate) struct Selector<'a> {
    registry: &'a Registry,
    dataset: &'a Dataset,
    problem: &'a LearningProblem,
    recipe: Recipe,
    metric: &'a str,
    splits: &'a [Split],
    /// The candidates that may be selected. In a race, the units beyond them have no work.
    candidates: Vec<Candidate>,
    division: Division,
    inputs: &'a dyn Inputs,
}

impl<'a> Selector<'a> {
    pub(crate) fn new(
        registry: &'a Registry,
        job: &'a JobSpec,
        stage: &'a Stage,
        recipe: Recipe,
        dataset: &'a Dataset,
        inputs: &'a dyn Inputs,
    ) -> Result<Self, WorkError> {
        let (Work::Fit { problem, .. }, Stage::Select { metric, splits, candidates }) = (&job.work, stage)
        else {
            return Err(unknown_stage());
        };
        let metric = metric.as_deref().unwrap_or(metrics::primary(problem.task));
        let division = Division::new(job, candidates.len());
        let candidates = contenders(candidates, inputs)?;
        Ok(Self { registry, dataset, problem, recipe, metric, splits, candidates, division, inputs })
    }

    pub(crate) fn unit(&self, index: u32) -> Result<Vec<u8>, WorkError> {
        let candidate =
            self.candidates.get(self.division.model(index)).filter(|_| self.recipe.has_ensemble());
        let Some((candidate, chunks)) =
            candidate.zip(self.division.chunks(index, self.dataset, self.problem))
        else {
            return Ok(Vec::new());
        };
        let pilot = &self.candidates[self.reports()?.1].models;
        let sample =
            pilot_sample(self.registry, self.dataset, self.problem, pilot, self.splits, self.inputs)?;
        let models = load_models(&candidate.models, self.inputs)?;
        let bytes = models.iter().map(|model| model.learner.len() as u64).sum();
        let has_equal_classes = models.windows(2).all(|pair| pair[0].classes == pair[1].classes);
        let models = models.into_iter().zip(self.splits.iter().copied()).collect();
        let max_rows = MAX_ROWS.min(MAX_SCORES / shape(self.dataset, self.problem).classes.max(1));
        let predictions =
            Evaluator::from_models(self.registry, self.dataset, self.problem, models, self.inputs)
                .out_of_fold_with(sample, max_rows, chunks)?;
        let blocks = Vec::from_iter(predictions.parts.iter().map(|part| part.blocks.clone()));
        let repeats = Vec::from_iter(predictions.parts.iter().map(|part| part.repeats.clone()));
        let repeats = repeats.iter().any(|part| !part.is_empty()).then_some(repeats);
        let partial = CandidatePredictions { predictions, bytes, has_equal_classes, blocks };
        Ok(trailer::append(postcard::to_allocvec(&partial).map_err(corrupt)?, repeats))
    }

    /// Returns the evaluation of each candidate, and the position of the best.
    fn reports(&self) -> Result<(Vec<Assessment>, usize), WorkError> {
        let read_report = |candidate: &Candidate| Assessment::from_json(&self.inputs.blob(candidate.report)?);
        let reports = self.candidates.iter().map(read_report).collect::<Result<Vec<_>, _>>()?;
        let best =
            winner(self.metric, &Vec::from_iter(&reports)).ok_or_else(|| corrupt("it has no candidates"))?;
        Ok((reports, best))
    }

    pub(crate) fn reduce(&self, partials: &[&[u8]]) -> Result<Vec<u8>, WorkError> {
        let (selection, assessment, calibration) =
            self.select(partials, |weights, predictions| self.calibrate(weights, predictions))?;
        Ok(selection.to_json(assessment.as_ref(), calibration))
    }

    /// Runs the whole job again, and returns the choices with which it scores the ensemble. `temperature` is the one in
    /// the job's result, so that the thresholds are on the scale of the stored model.
    pub(crate) fn cross_fit(&self, temperature: Option<Temperature>) -> Result<CrossFit, WorkError> {
        let calibrate = |_: &[f64], predictions: &mut OutOfFold| {
            let mut calibration = EnsembleCalibration::default();
            calibration.sections.temperature = temperature;
            if let Some(temperature) = temperature {
                predictions.parts.iter_mut().for_each(|part| temperature.apply(&mut part.scores));
            }
            Ok(calibration)
        };
        let partials = (0..self.division.units()).map(|index| self.unit(index));
        let partials = partials.collect::<Result<Vec<_>, _>>()?;
        let (_, assessment, _) =
            self.select(&Vec::from_iter(partials.iter().map(Vec::as_slice)), calibrate)?;
        Ok(assessment.map(|assessment| assessment.cross_fit).unwrap_or_default())
    }

    /// Returns the selection and, for an ensemble, its evaluation and calibration. See [`Self::calibrate`].
    fn select(
        &self,
        partials: &[&[u8]],
        calibrate: impl FnOnce(&[f64], &mut OutOfFold) -> Result<EnsembleCalibration, WorkError>,
    ) -> Result<(Selection, Option<Assessment>, EnsembleCalibration), WorkError> {
        let (reports, best) = self.reports()?;
        if !self.recipe.has_ensemble() {
            let selection = Selection { weights: vec![(self.candidates[best].index, 1.0)], is_bagged: false };
            return Ok((selection, None, EnsembleCalibration::default()));
        }

        let partials = (0..self.candidates.len()).map(|position| {
            let mut ranges = self.division.partials(position, partials).map(CandidatePredictions::from_bytes);
            let mut all = ranges.next().ok_or_else(mismatch)??;
            for range in ranges {
                all.predictions.append(range?.predictions, self.problem.task).ok_or_else(mismatch)?;
            }
            Ok(all)
        });
        let partials = partials.collect::<Result<Vec<CandidatePredictions>, WorkError>>()?;
        // The models of an expanding window lack the latest rows, so they are refitted instead.
        let is_bagged = self.splits.len() > 1
            && self.recipe.race.is_none()
            && self.recipe.time.is_none()
            && partials.iter().all(|partial| partial.has_equal_classes);
        // They hold the objective, which defines metrics such as the pinball loss.
        let first_model = self.candidates[best].models.get(..1).unwrap_or_default();
        let params =
            load_models(first_model, self.inputs)?.pop().map(|model| model.params).unwrap_or_default();
        let (weights, part_weights) = self.fit_weights(&partials, is_bagged, &params)?;
        let mut predictions = partials[0].predictions.clone();
        for (index, (part, weights)) in predictions.parts.iter_mut().zip(&part_weights).enumerate() {
            part.scores = weighted_scores(&partials, index, weights)?;
        }
        let calibration = calibrate(&weights, &mut predictions)?;

        let mut assessment = predictions.assess(self.problem.task, &params);
        if ThresholdGoal::of(self.recipe.threshold.as_ref()).is_some() {
            // The threshold must suit the final weights, whose probabilities may have another scale than those of the parts.
            for (index, part) in predictions.parts.iter_mut().enumerate() {
                part.scores = weighted_scores(&partials, index, &weights)?;
                if let Some(temperature) = calibration.sections.temperature {
                    temperature.apply(&mut part.scores);
                }
            }
            let tuned = predictions.assess(self.problem.task, &params);
            assessment.threshold = tuned.threshold;
            assessment.thresholds = tuned.thresholds;
        }
        assessment.baseline = reports[best].baseline.clone();
        let members = reports.iter().zip(&weights);
        let members =
            members.filter_map(|(report, weight)| Some((report.evaluation.permutation.as_ref()?, *weight)));
        assessment.evaluation.permutation = PermutationImportance::mean(&Vec::from_iter(members));
        assessment.evaluation.importance = mean_importance(
            reports.into_iter().map(|report| report.evaluation.importance).zip(weights.clone()),
        );
        let by_index = |weights: Vec<f64>| -> Vec<(u32, f64)> {
            let weights = self.candidates.iter().map(|candidate| candidate.index).zip(weights);
            weights.filter(|(_, weight)| *weight > 0.0).collect()
        };
        assessment.cross_fit.member_weights = part_weights.into_iter().map(by_index).collect();
        Ok((Selection { weights: by_index(weights), is_bagged }, Some(assessment), calibration))
    }

    /// Calibrates the ensemble that has these weights, and updates its validation predictions to match.
    fn calibrate(
        &self,
        weights: &[f64],
        predictions: &mut OutOfFold,
    ) -> Result<EnsembleCalibration, WorkError> {
        let mut calibration = EnsembleCalibration::default();
        if self.problem.task == Task::Classification {
            calibration.sections.temperature = predictions.calibrate_probabilities();
            return Ok(calibration);
        }
        let mut sample =
            ValidationSample::new(self.registry, self.dataset, self.problem, self.splits, self.inputs);
        for (candidate, weight) in self.candidates.iter().zip(weights).filter(|(_, weight)| **weight > 0.0) {
            sample.add(load_models(&candidate.models, self.inputs)?, *weight)?;
        }
        sample.set_intervals(&self.recipe, &mut calibration.sections);
        calibration.training_sample = sample.into_holdout_sample();
        Ok(calibration)
    }

    /// Returns the weights that are best on all rows, and for each part those that are best on the other parts.
    fn fit_weights(
        &self,
        partials: &[CandidatePredictions],
        is_bagged: bool,
        params: &Params,
    ) -> Result<(Vec<f64>, Vec<Vec<f64>>), WorkError> {
        let folds = self.splits.len();
        let footprint = |partial: &CandidatePredictions| match is_bagged {
            true => Footprint { models: folds, bytes: partial.bytes },
            false => Footprint { models: 1, bytes: partial.bytes / folds.max(1) as u64 },
        };
        let candidates = Vec::from_iter(partials.iter().map(|partial| &partial.predictions));
        let footprints = partials.iter().map(footprint).collect();
        let library = Library::new(self.problem.task, self.metric, params, &candidates, footprints)
            .ok_or_else(mismatch)?;
        let mut part_weights = Vec::new();
        for part in 0..candidates[0].parts.len() {
            self.inputs.check_interrupt()?;
            part_weights.push(library.select(Some(part)));
        }
        Ok((library.select(None), part_weights))
    }
}

/// Returns the weighted mean of the candidates' predictions for one part.
fn weighted_scores(
    partials: &[CandidatePredictions],
    part: usize,
    weights: &[f64],
) -> Result<Scores, WorkError> {
    let scores = partials.iter().map(|partial| &partial.predictions.parts[part].scores);
    // A candidate without weight may predict NaN.
    let (weights, members): (Vec<f64>, Vec<&Scores>) =
        weights.iter().copied().zip(scores).filter(|(weight, _)| *weight > 0.0).unzip();
    combine(Method::Stacking, &weights, &members).ok_or_else(mismatch)
}

/// Returns the validation rows that the models in `pilot` choose, if a binary target with a rare class has too many.
pub(super) fn pilot_sample(
    registry: &Registry,
    dataset: &Dataset,
    problem: &LearningProblem,
    pilot: &[Digest],
    splits: &[Split],
    inputs: &dyn Inputs,
) -> Result<Option<StratifiedSample>, WorkError> {
    if pilot.is_empty() || dataset.rows <= MAX_ROWS as u64 || rare_class_rows(dataset, problem).is_none() {
        return Ok(None);
    }
    let models = Vec::from_iter(pilot.iter().copied().zip(splits.iter().copied()));
    match Evaluator::new(registry, dataset, problem, &models, inputs)?.stratified_sample(MAX_ROWS, true) {
        // The pilot's own evaluation will report this. It must not fail the others.
        Err(WorkError::Input(_)) => Ok(None),
        result => result,
    }
}

fn mismatch() -> WorkError {
    corrupt("its candidates have predicted different rows")
}

fn corrupt(why: impl ToString) -> WorkError {
    WorkError::Corrupt { what: "a selection", why: why.to_string() }
}
