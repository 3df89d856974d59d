//! Hyperparameter search: trial suggestion and trial history. [`suggest`] depends only on the study and the
//! trials that it is given, so every worker computes the same suggestions.
//!
//! TPE starts with a Latin hypercube (McKay, Beckman and Conover 1979), because it has no scores to fit its model to. The
//! other strategies are grid search, random search (Bergstra and Bengio 2012) and successive halving (Jamieson and
//! Talwalkar 2016).

use std::{
    cmp::Ordering,
    collections::{BTreeMap, BTreeSet},
    ops::Range,
};

use dml_core::{Digest, Params, Strategy, StudySpec, rng, sort::SharedSort};
use serde::{Deserialize, Serialize};

use crate::{error::WorkError, metrics};

mod halving;
mod importance;
mod report;
mod space;
#[cfg(test)]
mod tests;
mod tpe;

pub use halving::rungs;
pub(crate) use halving::{fit_budget, rung_trials};
pub use importance::{IMPORTANCE_CAVEAT, importance};
pub use report::table;
use space::is_continuous;
pub use space::size;

/// Number of Latin hypercube trials that run before [`Strategy::Tpe`] starts to model the results. A large window has more.
pub const STARTUP_TRIALS: u32 = 10;
/// Number of scores from which TPE models the results in a large window. Waiting for more would cost more trials than it gains.
const MIN_SCORES_IN_WINDOW: u32 = 4;
/// Number of trials from which TPE ignores the pending ones in a continuous space. They are then too few to matter, and
/// costly to compute again.
const MAX_TRIALS_WITH_PENDING: u32 = 200;

/// One evaluated hyperparameter configuration and its result.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Trial {
    /// Trial number, in order of suggestion.
    pub number: u32,
    /// Index of the trial's search space in the study.
    pub space: u32,
    /// Algorithm name.
    pub kind: String,
    /// Hyperparameters set by the study. All others have their default values.
    pub params: Params,
    /// Value of the study's metric; absent if the trial failed.
    pub score: Option<f64>,
    /// All metrics, averaged over the folds when cross-validating.
    pub metrics: BTreeMap<String, f64>,
    /// Number of training rounds completed.
    pub rounds: u32,
    /// Number of training rounds in a full fit.
    pub of_rounds: u32,
    /// Error message, if the trial failed.
    pub error: Option<String>,
}

/// A hyperparameter configuration to evaluate.
#[derive(Debug, Clone, PartialEq)]
pub struct Suggestion {
    /// Trial number.
    pub number: u32,
    /// Index of the trial's search space in the study.
    pub space: u32,
    /// Hyperparameters set by the study.
    pub params: Params,
}

impl Trial {
    /// Creates a trial that has no result yet.
    pub(crate) fn pending(spec: &StudySpec, suggestion: Suggestion) -> Self {
        let Suggestion { number, space, params } = suggestion;
        Self {
            number,
            space,
            kind: spec.spaces[space as usize].kind.clone(),
            params,
            score: None,
            metrics: BTreeMap::new(),
            rounds: 0,
            of_rounds: 1,
            error: None,
        }
    }

    /// Returns the trial's ID, a digest of the study ID, search space and hyperparameters.
    pub fn id(&self, study: Digest) -> Digest {
        trial_id(study, self.space, &self.params)
    }
}

fn trial_id(study: Digest, space: u32, params: &Params) -> Digest {
    Digest::of_value(&(study, space, params))
}

/// A set of trials, with the intermediate fit states of those that may continue.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct History {
    /// Trials, sorted by number.
    pub trials: Vec<Trial>,
    /// Serialized states of fits that may resume, keyed by trial number, with one state per split.
    pub states: BTreeMap<u32, Vec<Vec<u8>>>,
}

impl History {
    /// Serializes the history for use as a partial result or round state.
    pub fn to_bytes(&self) -> Vec<u8> {
        // Hyperparameter values need a self-describing format, so trials are JSON. States stay binary.
        let trials = serde_json::to_string(&self.trials).expect("trials have string keys and finite numbers");
        postcard::to_allocvec(&(trials, &self.states)).expect("serializing to a Vec cannot fail")
    }

    /// Deserializes the output of [`History::to_bytes`].
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, WorkError> {
        let corrupt = |why: String| WorkError::Corrupt { what: "the trials of a study", why };
        let (trials, states): (String, _) =
            postcard::from_bytes(bytes).map_err(|error| corrupt(error.to_string()))?;
        let trials: Vec<Trial> =
            serde_json::from_slice(trials.as_bytes()).map_err(|error| corrupt(error.to_string()))?;
        if !trials.is_sorted_by(|a, b| a.number < b.number) {
            return Err(corrupt("they are out of order".into()));
        }
        Ok(Self { trials, states })
    }

    /// Adds the trials and states of `other`, replacing those with the same trial number.
    pub fn add(&mut self, other: Self) {
        for trial in other.trials {
            match self.trials.binary_search_by_key(&trial.number, |known| known.number) {
                Ok(place) => self.trials[place] = trial,
                Err(place) => self.trials.insert(place, trial),
            }
        }
        self.states.extend(other.states);
    }

    /// Returns the trials from best to worst: by training progress, then by metric, then by number. Failed
    /// trials come last.
    pub fn ranked(&self, metric: &str) -> Vec<&Trial> {
        let mut trials: Vec<&Trial> = self.trials.iter().collect();
        trials.shared_sort_by(|a, b| by_progress_then_score(metric, a, b));
        trials
    }
}

/// Orders trials by the fraction of training completed, then by score, so that pruned trials rank lower.
fn by_progress_then_score(metric: &str, a: &Trial, b: &Trial) -> Ordering {
    let progress = |trial: &Trial| match trial.score {
        Some(_) => f64::from(trial.rounds) / f64::from(trial.of_rounds.max(1)),
        None => f64::NEG_INFINITY,
    };
    progress(b).total_cmp(&progress(a)).then_with(|| by_score(metric, a, b))
}

/// Orders trials by the metric, then by its tie-breaker metric, then by number.
fn by_score(metric: &str, a: &Trial, b: &Trial) -> Ordering {
    let value = |trial: &Trial, name: &str| match name == metric {
        true => trial.score,
        false => trial.metrics.get(name).copied(),
    };
    metrics::rank(metric, |name| value(a, name), |name| value(b, name)).then(a.number.cmp(&b.number))
}

/// RNG stream IDs for the study's seed, distinct from those that its training uses.
const PERMUTATION_STREAM: u64 = 10;
const RANDOM_STREAM: u64 = 11;
const STRATA_STREAM: u64 = 12;
const TPE_STREAM: u64 = 13;

/// Suggests up to `count` trials numbered from `first`, given the trials `done` in earlier rounds. Returns
/// fewer when the trial budget or the search space is exhausted.
///
/// TPE ignores the scores of the `spec.search.units - 1` trials before each, which may still be running.
pub fn suggest(spec: &StudySpec, done: &[Trial], first: u32, count: u32) -> Vec<Suggestion> {
    let seed = spec.training.seed;
    let numbers = first..spec.trials.min(first.saturating_add(count));
    let size = size(&spec.spaces);
    match (spec.strategy, size) {
        (Strategy::Grid, _) => {
            let all = numbers.filter(|n| size.is_none_or(|size| u64::from(*n) < size));
            all.filter_map(|n| space::grid_point(spec, n, u64::from(n))).collect()
        }
        (Strategy::Tpe, _) => {
            let window = spec.search.units.max(1);
            numbers.filter_map(|n| suggest_in_window(spec, done, window, n)).collect()
        }
        // A finite space is sampled without replacement.
        (Strategy::Random | Strategy::LatinHypercube | Strategy::Halving, Some(size))
            if size <= spec.trials.into() =>
        {
            let place = |n: u32| rng::permute(rng::draw(seed, PERMUTATION_STREAM), n.into(), size);
            numbers
                .filter(|n| u64::from(*n) < size)
                .filter_map(|n| space::grid_point(spec, n, place(n)))
                .collect()
        }
        (Strategy::Random | Strategy::LatinHypercube | Strategy::Halving, Some(size)) => {
            suggest_distinct(spec, size, numbers)
        }
        (Strategy::Random | Strategy::Halving, None) => numbers.map(|n| random(spec, n, 0)).collect(),
        (Strategy::LatinHypercube, None) => {
            numbers.map(|n| latin_hypercube_point(spec, n, spec.trials)).collect()
        }
    }
}

/// Returns point `number` of a Latin hypercube of size `points`: each dimension has one point in each of
/// `points` equal strata (McKay, Beckman, Conover 1979, "A comparison of three methods for selecting values
/// of input variables").
fn latin_hypercube_point(spec: &StudySpec, number: u32, points: u32) -> Suggestion {
    let strata = rng::draw(spec.training.seed, STRATA_STREAM);
    space::point_at(spec, number, |d| {
        let place = rng::permute(rng::draw(strata, d), number.into(), points.into());
        let within = rng::uniform(rng::draw(strata, !d), number.into());
        (place as f64 + within) / f64::from(points.max(1))
    })
}

/// Returns a random point. Each attempt gives an independent sample.
fn random(spec: &StudySpec, number: u32, attempt: u64) -> Suggestion {
    let seed = rng::draw(rng::draw(rng::draw(spec.training.seed, RANDOM_STREAM), number.into()), attempt);
    space::point_at(spec, number, |d| rng::uniform(seed, d))
}

/// Samples distinct points from a finite space that is larger than the trial budget. Earlier suggestions are
/// recomputed in order to exclude them.
fn suggest_distinct(spec: &StudySpec, size: u64, numbers: Range<u32>) -> Vec<Suggestion> {
    let study = spec.id();
    let mut seen = BTreeSet::new();
    let distinct = (0..numbers.end).filter_map(|n| {
        let hypercube =
            (spec.strategy == Strategy::LatinHypercube).then(|| latin_hypercube_point(spec, n, spec.trials));
        let sampled = (0..RANDOM_ATTEMPTS).map(|attempt| random(spec, n, attempt));
        let grid = (0..size).filter_map(|place| space::grid_point(spec, n, place));
        let is_new =
            |candidate: &Suggestion| seen.insert(trial_id(study, candidate.space, &candidate.params));
        hypercube.into_iter().chain(sampled).chain(grid).find(is_new)
    });
    distinct.filter(|suggestion| suggestion.number >= numbers.start).collect()
}

/// Attempts to get an unseen point from TPE, and then from random sampling, before falling back to the first
/// unseen grid point.
const TPE_ATTEMPTS: u64 = 16;
const RANDOM_ATTEMPTS: u64 = 64;

/// Suggests trial `number` from the scores of the trials before its window.
///
/// The trials within the window may be running, so their suggestions are computed again, each from the scores that it saw.
fn suggest_in_window(spec: &StudySpec, done: &[Trial], window: u32, number: u32) -> Option<Suggestion> {
    let startup = STARTUP_TRIALS.max(window.saturating_add(MIN_SCORES_IN_WINDOW - 1).min(spec.trials));
    let is_scored_for = |n: u32, trial: &Trial| trial.number.saturating_add(window) <= n;
    // Drop the trials within the window even if they have finished, so that timing cannot change the result.
    let mut trials = Vec::from_iter(done.iter().filter(|trial| is_scored_for(number, trial)).cloned());
    trials.shared_sort_by_key(|trial| trial.number);
    let suggest_one = |n: u32, trials: &[Trial]| {
        // An earlier trial saw fewer scores than `number` does. Hide the others, to get its suggestion again.
        let (scored, pending) = trials.split_at(trials.partition_point(|trial| is_scored_for(n, trial)));
        let without_score = |trial: &Trial| Trial { score: None, metrics: BTreeMap::new(), ..trial.clone() };
        let pending = Vec::from_iter(pending.iter().map(without_score));
        let estimator =
            (n >= startup && !scored.is_empty()).then(|| tpe::ParzenEstimator::new(spec, scored, &pending));
        suggest_tpe(spec, trials, estimator, startup, n)
    };

    // A discrete space needs the pending trials to avoid repeating one. In a continuous space, only the estimator needs
    // them. They are replayed in order, because each depends on those before it.
    let needs_pending = !is_continuous(&spec.spaces) || (startup..MAX_TRIALS_WITH_PENDING).contains(&number);
    if needs_pending {
        for n in trials.last().map_or(0, |trial| trial.number + 1)..number {
            let suggestion = suggest_one(n, &trials)?;
            trials.push(Trial::pending(spec, suggestion));
        }
    }
    suggest_one(number, &trials)
}

/// Suggests trial `n`, which differs from the `earlier` ones. Without an estimator, the first `startup` trials form a Latin
/// hypercube, and any others are random.
fn suggest_tpe(
    spec: &StudySpec,
    earlier: &[Trial],
    estimator: Option<tpe::ParzenEstimator>,
    startup: u32,
    n: u32,
) -> Option<Suggestion> {
    let study = spec.id();
    let seen: BTreeSet<Digest> = earlier.iter().map(|trial| trial.id(study)).collect();
    let seed = rng::draw(rng::draw(spec.training.seed, TPE_STREAM), n.into());
    let modeled = estimator.iter().flat_map(|estimator| {
        (0..TPE_ATTEMPTS).map(move |attempt| estimator.suggest(n, rng::draw(seed, attempt)))
    });
    let hypercube = (n < startup).then(|| latin_hypercube_point(spec, n, startup));
    let sampled = (0..RANDOM_ATTEMPTS).map(|attempt| random(spec, n, attempt));
    let grid = (0..size(&spec.spaces).unwrap_or(0)).filter_map(|place| space::grid_point(spec, n, place));
    let is_new =
        |candidate: &Suggestion| !seen.contains(&trial_id(study, candidate.space, &candidate.params));
    // For a finite space the chain ends with the whole grid, so finding none means that the space is exhausted.
    modeled.chain(hypercube).chain(sampled).chain(grid).find(is_new)
}
