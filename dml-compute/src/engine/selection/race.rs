//! The rules of a race: how a trial differs from a full fit, which models become finalists, and how they are refitted.
//!
//! It is one round of successive halving (Jamieson and Talwalkar 2016, "Non-stochastic best arm identification and
//! hyperparameter optimization") that ranks models by their use to an ensemble.

use dml_core::{
    Digest, JobSpec, Metric, Params, Recipe, Split, TrainingSpec, Value, Work,
    job::LearningProblem,
    recipe::{Candidate, Race, Stage},
    sort::SharedSort,
};
use serde::{Deserialize, Serialize};

use super::{
    division::Division,
    ensemble_selection::{Footprint, Library},
    finish::load_models,
    select::{MAX_ROWS, MAX_SCORES, pilot_sample},
};
use crate::{
    engine::{
        Inputs,
        evaluation::{
            evaluate::Evaluator,
            out_of_fold::{OutOfFold, PartPredictions},
        },
        portfolio::{BOOSTING, tuning},
        shape,
        stage::unknown_stage,
    },
    error::WorkError,
    learners::{neural_network::NETWORK, text::TEXT_MODEL},
    metrics,
    registry::Registry,
};

/// The result of a [`Stage::Shortlist`].
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Shortlist {
    /// The models that are validated at full strength and may join the ensemble, by their index in the training.
    pub(crate) finalists: Vec<u32>,
}

impl Shortlist {
    pub(crate) fn from_json(bytes: &[u8]) -> Result<Self, WorkError> {
        serde_json::from_slice(bytes).map_err(corrupt)
    }
}

/// Returns `true` if the model with this index is on the shortlist.
pub(crate) fn is_finalist(index: u32, shortlist: Digest, inputs: &dyn Inputs) -> Result<bool, WorkError> {
    Ok(Shortlist::from_json(&inputs.blob(shortlist)?)?.finalists.contains(&index))
}

/// Returns the candidates that may be selected: the finalists, or all if there was no race or every finalist failed.
pub(super) fn contenders(candidates: &[Candidate], inputs: &dyn Inputs) -> Result<Vec<Candidate>, WorkError> {
    let mut contenders = candidates.to_vec();
    if let Some(digest) = candidates.first().and_then(|candidate| candidate.shortlist) {
        let shortlist = Shortlist::from_json(&inputs.blob(digest)?)?;
        contenders.retain(|candidate| shortlist.finalists.contains(&candidate.index));
    }
    Ok(if contenders.is_empty() { candidates.to_vec() } else { contenders })
}

/// Returns `true` if an algorithm's trial is the same as its full fit.
pub(crate) fn is_trial_complete(kind: &str, race: Race) -> bool {
    kind != BOOSTING && kind != NETWORK && race.trial_share().is_none()
}

/// Changes hyperparameters to those of a trial.
pub(crate) fn shorten(kind: &str, params: &mut Params) {
    if kind == NETWORK {
        let epochs = (params.int("max_iter") / tuning::TRIAL_EPOCH_DIVISOR).max(1);
        params.0.insert("max_iter".into(), Value::Int(epochs));
    }
    if kind != BOOSTING {
        return;
    }
    let rate = params.float("learning_rate").max(tuning::TRIAL_LEARNING_RATE);
    params.0.insert("learning_rate".into(), Value::Float(rate));
    for (name, limit) in
        [("n_estimators", tuning::TRIAL_ITERATIONS), ("n_iter_no_change", tuning::TRIAL_STOPPING)]
    {
        let value = params.int(name).min(limit);
        params.0.insert(name.into(), Value::Int(value));
    }
}

/// Returns the hyperparameters with which a model of a race was validated, given the result of the shortlist job.
pub fn validated_params(spec: &TrainingSpec, index: usize, shortlist: &[u8]) -> Result<Params, WorkError> {
    let model = &spec.models[index];
    let mut params = model.params.clone();
    if !Shortlist::from_json(shortlist)?.finalists.contains(&(index as u32)) {
        shorten(&model.kind, &mut params);
    }
    Ok(params)
}

/// Lowers the learning rate of a refit as far as `n_estimators` allows, and returns the iterations that it then needs.
pub(super) fn slow_down(params: &mut Params, validated_iterations: u32) -> i64 {
    let iterations = f64::from(validated_iterations.max(1)) * tuning::REFIT_GROWTH;
    let slowdown = (params.int("n_estimators") as f64 / iterations).clamp(1.0, tuning::REFIT_SLOWDOWN);
    let rate = params.float("learning_rate") / slowdown;
    params.0.insert("learning_rate".into(), Value::Float(rate));
    (iterations * slowdown).round() as i64
}

/// The partial result for one model.
#[derive(Serialize, Deserialize)]
struct TrialPredictions {
    index: u32,
    kind: String,
    predictions: OutOfFold,
}

/// Runs a [`Stage::Shortlist`]. Each work unit predicts the validation rows of some chunks with the trials of one model.
pub(crate) struct Shortlister<'a> {
    problem: &'a LearningProblem,
    race: Race,
    metric: &'a str,
    splits: &'a [Split],
    trials: &'a [(u32, Vec<Digest>)],
    /// The trials that choose the validation rows, or empty. The log loss does well without.
    pilot: &'a [Digest],
    division: Division,
    inputs: &'a dyn Inputs,
}

impl<'a> Shortlister<'a> {
    pub(crate) fn new(
        job: &'a JobSpec,
        stage: &'a Stage,
        recipe: &Recipe,
        inputs: &'a dyn Inputs,
    ) -> Result<Self, WorkError> {
        let (Work::Fit { problem, .. }, Stage::Shortlist { metric, splits, trials, .. }, Some(race)) =
            (&job.work, stage, recipe.race)
        else {
            return Err(unknown_stage());
        };
        let metric = metric.as_deref().unwrap_or(metrics::primary(problem.task));
        let needs_pilot = metric != Metric::LogLoss.name();
        // The last models of a race are the most flexible.
        let pilot = trials.last().filter(|_| needs_pilot).map_or(&[][..], |(_, models)| &models[..]);
        Ok(Self {
            problem,
            race,
            metric,
            splits,
            trials,
            pilot,
            division: Division::new(job, trials.len()),
            inputs,
        })
    }

    pub(crate) fn unit(&self, registry: &Registry, unit: u32) -> Result<Vec<u8>, WorkError> {
        let (index, digests) =
            self.trials.get(self.division.model(unit)).ok_or_else(|| corrupt("it has no models"))?;
        let dataset = self.inputs.dataset(self.problem.dataset)?;
        let Some(chunks) = self.division.chunks(unit, &dataset, self.problem) else { return Ok(Vec::new()) };
        let sample = pilot_sample(registry, &dataset, self.problem, self.pilot, self.splits, self.inputs)?;
        let models = load_models(digests, self.inputs)?;
        let kind = models.first().map(|model| model.kind.clone()).unwrap_or_default();
        let models = models.into_iter().zip(self.splits.iter().copied()).collect();
        let max_rows = MAX_ROWS.min(MAX_SCORES / shape(&dataset, self.problem).classes.max(1));
        let evaluator = Evaluator::from_models(registry, &dataset, self.problem, models, self.inputs);
        let mut predictions = match evaluator.out_of_fold_with(sample, max_rows, chunks) {
            // The model's own evaluation will report this. It must not fail the others.
            Err(WorkError::Input(_)) => return Ok(Vec::new()),
            result => result?,
        };
        predictions.parts.iter_mut().for_each(PartPredictions::move_repeats_to_weights);
        postcard::to_allocvec(&TrialPredictions { index: *index, kind, predictions }).map_err(corrupt)
    }

    /// Joins the predictions of the model at `position`. Returns `None` if it has failed on any of the chunks.
    fn whole_trial(
        &self,
        position: usize,
        partials: &[&[u8]],
    ) -> Result<Option<TrialPredictions>, WorkError> {
        let dataset = self.inputs.dataset(self.problem.dataset)?;
        let has_failed = |unit: u32| {
            self.division.model(unit) == position
                && partials[unit as usize].is_empty()
                && self.division.chunks(unit, &dataset, self.problem).is_some()
        };
        if (0..self.division.units()).any(has_failed) {
            return Ok(None);
        }
        let parse = |bytes| postcard::from_bytes::<TrialPredictions>(bytes).map_err(corrupt);
        let mut ranges = self.division.partials(position, partials).map(parse);
        let Some(mut all) = ranges.next().transpose()? else { return Ok(None) };
        for range in ranges {
            let appended = all.predictions.append(range?.predictions, self.problem.task);
            appended.ok_or_else(|| corrupt("its units have predicted different classes"))?;
        }
        Ok(Some(all))
    }

    pub(crate) fn reduce(&self, partials: &[&[u8]]) -> Result<Vec<u8>, WorkError> {
        let trials = (0..self.trials.len()).map(|position| self.whole_trial(position, partials));
        let trials = trials.filter_map(Result::transpose).collect::<Result<Vec<TrialPredictions>, _>>()?;
        // A metric such as the pinball loss depends on the objective, which all models then share.
        let first_model = self.trials.first().and_then(|(_, models)| models.get(..1)).unwrap_or_default();
        let params =
            load_models(first_model, self.inputs)?.pop().map(|model| model.params).unwrap_or_default();
        let mut standings = Vec::new();
        if !trials.is_empty() {
            let predictions = Vec::from_iter(trials.iter().map(|trial| &trial.predictions));
            let footprints = vec![Footprint::default(); trials.len()];
            let library = Library::new(self.problem.task, self.metric, &params, &predictions, footprints)
                .ok_or_else(|| corrupt("its models have predicted different rows"))?;
            for (at, (trial, weight)) in trials.iter().zip(library.select(None)).enumerate() {
                standings.push(Standing {
                    index: trial.index,
                    kind: &trial.kind,
                    loss: library.loss_of(at),
                    weight,
                });
            }
        }
        serde_json::to_vec(&Shortlist { finalists: finalists(standings, self.race) }).map_err(corrupt)
    }
}

/// The result of a model's trials.
#[derive(Clone, Copy)]
struct Standing<'a> {
    index: u32,
    kind: &'a str,
    loss: f64,
    /// Its weight in an ensemble of the trials.
    weight: f64,
}

/// Returns the indices of the finalists in ascending order.
fn finalists(mut standings: Vec<Standing<'_>>, race: Race) -> Vec<u32> {
    standings.shared_sort_by(|a, b| a.loss.total_cmp(&b.loss));
    let Some(&best) = standings.first() else { return Vec::new() };
    if best.kind == TEXT_MODEL {
        let (margin, min_weight) = tuning::BEHIND_TEXT;
        standings.retain(|model| {
            model.index == best.index || model.loss <= best.loss * margin || model.weight >= min_weight
        });
    }
    // Boosting gains the most from more rows and iterations, so its best trial always advances. So does a text model that
    // is of any use, because more rows give it more words.
    let best_boosted = standings.iter().find(|model| model.kind == BOOSTING).map(|model| model.index);
    let best_text = standings
        .iter()
        .find(|model| model.kind == TEXT_MODEL && model.weight > 0.0)
        .map(|model| model.index);
    let is_seeded = |index: u32| [Some(best.index), best_boosted, best_text].contains(&Some(index));
    // The sorts are stable, so the loss decides between equal weights.
    standings.shared_sort_by(|a, b| b.weight.total_cmp(&a.weight));
    standings.shared_sort_by_key(|model| !is_seeded(model.index));
    let mut finalists = Vec::new();
    let mut costly = 0;
    for model in standings {
        let is_free = is_trial_complete(model.kind, race);
        let can_win = model.weight > 0.0 || model.loss <= best.loss * tuning::FINALIST_MARGIN;
        let has_place = is_free || (can_win && costly < race.finalists);
        // Naive Bayes hardly ever improves an ensemble.
        if is_seeded(model.index) || (has_place && model.kind != "gaussian_nb") {
            finalists.push(model.index);
            costly += u32::from(!is_free);
        }
    }
    finalists.sort_unstable();
    finalists
}

fn corrupt(why: impl ToString) -> WorkError {
    WorkError::Corrupt { what: "a shortlist", why: why.to_string() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn places_go_to_the_best_then_the_complementary_then_the_close() {
        let results = [
            ("ridge", 1.0, 0.5),
            (BOOSTING, 1.002, 0.0),
            (BOOSTING, 1.001, 0.1),
            (BOOSTING, 1.5, 0.4),
            (BOOSTING, 1.4, 0.0),
            ("random_forest", 2.0, 0.0),
        ];
        let standings =
            (0..).zip(results).map(|(index, (kind, loss, weight))| Standing { index, kind, loss, weight });
        let chosen = |places, permille| finalists(standings.clone().collect(), Race::new(places, permille));
        assert_eq!(chosen(1, 100), [0, 2]);
        assert_eq!(chosen(3, 100), [0, 2, 3]);
        assert_eq!(chosen(9, 100), [0, 1, 2, 3]);
        assert_eq!(chosen(2, 1000), [0, 2, 3, 5], "a trial that is a full fit takes no place");
    }

    #[test]
    fn a_text_model_advances_if_it_is_of_use_and_eliminates_those_far_behind() {
        let chosen = |text_loss: f64, text_weight: f64| {
            let text = Standing { index: 0, kind: TEXT_MODEL, loss: text_loss, weight: text_weight };
            let boosted = Standing { index: 1, kind: BOOSTING, loss: 1.0, weight: 1.0 - text_weight };
            finalists(vec![text, boosted], Race::new(1, 100))
        };
        assert_eq!(chosen(0.3, 0.95), [0]);
        assert_eq!(chosen(0.9, 0.95), [0, 1]);
        assert_eq!(chosen(1.2, 0.2), [0, 1]);
        assert_eq!(chosen(1.2, 0.0), [1]);
    }
}
