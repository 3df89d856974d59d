//! Studies: hyperparameter searches.
//!
//! The trials are the work units of a single job. Each is chosen from the scores of a fixed set of earlier trials: those
//! of the earlier rounds, or those before its [window](StudySpec::window). The trials are therefore the same on any
//! number of workers, in any order of completion, and on both sides of a partition.

use alloc::{collections::BTreeMap, string::String, vec::Vec};

use serde::{Deserialize, Serialize};

use crate::{
    id::Digest,
    job::{Job, JobSpec, Plan, Work},
    merge::{self, Merge},
    param::{Params, Value},
    recipe::{Provenance, Recipe, graph::survey_id},
    training::{MissingJobs, State, TrainingSpec},
};

/// The search range of one hyperparameter.
#[derive(Debug, Clone, PartialEq, PartialOrd, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum Dimension {
    /// One of the listed values.
    Values(Vec<Value>),
    /// A number drawn uniformly between two bounds.
    Uniform(f64, f64),
    /// A number drawn log-uniformly between two positive bounds.
    Log(f64, f64),
    /// An integer between two inclusive bounds.
    Int(i64, i64),
    /// An integer drawn log-uniformly between two positive, inclusive bounds.
    LogInt(i64, i64),
}

/// The search space for one algorithm.
#[derive(Debug, Clone, PartialEq, PartialOrd, Serialize, Deserialize)]
pub struct Space {
    /// The name of the algorithm.
    pub kind: String,
    /// The hyperparameters that are held fixed.
    pub fixed: Params,
    /// The hyperparameters to search, with their ranges.
    pub dimensions: BTreeMap<String, Dimension>,
}

/// The search strategy, which chooses the next trials.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum Strategy {
    /// Grid search: every combination of the values, in order.
    Grid,
    /// Random search (Bergstra and Bengio 2012, "Random Search for Hyper-Parameter Optimization").
    Random,
    /// Latin hypercube sampling, which covers each dimension evenly (McKay, Beckman, Conover 1979).
    LatinHypercube,
    /// Tree-structured Parzen estimator, which samples near good trials and away from bad ones (Bergstra et al. 2011,
    /// "Algorithms for Hyper-Parameter Optimization").
    Tpe,
    /// Successive halving: starts many random trials on a small training budget and repeatedly continues the best
    /// fraction (Jamieson and Talwalkar 2016, "Non-stochastic Best Arm Identification").
    Halving,
}

impl Strategy {
    /// Returns the name used in messages and JSON.
    pub fn name(self) -> &'static str {
        match self {
            Self::Grid => "grid",
            Self::Random => "random",
            Self::LatinHypercube => "latin_hypercube",
            Self::Tpe => "tpe",
            Self::Halving => "halving",
        }
    }
}

/// The immutable specification of a study. Its digest is the study's ID.
#[derive(Debug, Clone, PartialEq, PartialOrd, Serialize, Deserialize)]
pub struct StudySpec {
    /// The training that serves as a template for each trial. The trial supplies the model.
    pub training: TrainingSpec,
    /// The search spaces.
    pub spaces: Vec<Space>,
    /// The search strategy.
    pub strategy: Strategy,
    /// Number of trials.
    pub trials: u32,
    /// The reduction factor of successive halving: one in this many trials continues.
    pub reduction: u32,
    /// The metric that ranks the trials.
    pub metric: String,
    /// Number of best trials that are trained as final models.
    pub keep: u32,
    /// The partitioning of the trials into rounds. For TPE, `units` is the number of trials that can run at once.
    pub search: Plan,
}

/// The role of the job that runs the trials.
const SEARCH: &str = "search";

/// Maximum number of trials in a round of a search with a window. An assignment lists the earlier results of its round.
const MAX_WINDOWED_UNITS: u32 = 1_000;

impl StudySpec {
    /// Returns the study's ID.
    pub fn id(&self) -> Digest {
        Digest::of_value(self)
    }

    /// Returns the recipe of the trials. See [`Recipe::from_params`].
    pub fn recipe(&self) -> Recipe {
        Recipe::from_params(self.recipe_params())
    }

    /// Returns [`Recipe::provenance`] without decoding the recipe.
    pub fn provenance(&self) -> Provenance {
        self.recipe_params().provenance()
    }

    fn recipe_params(&self) -> &Params {
        self.spaces.first().map_or(Params::EMPTY, |space| &space.fixed)
    }

    /// Returns the size of the sliding window, if the search has one. Trial `n` then depends only on the scores of the
    /// trials up to `n - window`, and starts as soon as those have finished.
    #[doc(hidden)]
    pub fn window(&self) -> Option<u32> {
        (self.strategy == Strategy::Tpe).then_some(self.search.units.max(1))
    }

    /// Returns the plan of the job that runs the trials. The end of a round is a barrier, so a window gets as few as possible.
    pub(crate) fn search_plan(&self) -> Plan {
        if self.window().is_none_or(|window| window == 1) {
            return self.search;
        }
        let trials = self.trials.max(1);
        let rounds = trials.div_ceil(MAX_WINDOWED_UNITS);
        Plan { rounds, units: trials.div_ceil(rounds), fold: true }
    }

    /// Returns the ID of the job that decides which columns are used.
    pub fn survey_id(&self, study: Digest) -> Digest {
        survey_id(study)
    }

    /// Returns the ID of the job that runs the trials.
    pub fn search_id(&self, study: Digest) -> Digest {
        study.child(SEARCH)
    }

    /// Returns the jobs whose inputs are ready but that do not exist yet. `job` looks up existing jobs.
    ///
    /// A study whose recipe is retired gets no jobs.
    pub fn reconcile<'a>(&self, id: Digest, job: impl Fn(&Digest) -> Option<&'a Job>) -> Vec<JobSpec> {
        if self.provenance().is_retired() {
            return Vec::new();
        }
        let mut missing = MissingJobs::new(id, job);
        let mut prepared = Vec::new();
        let recipe = self.recipe();
        missing.survey(&self.training, &recipe);
        for (s, split) in self.training.validation_splits().into_iter().enumerate() {
            prepared.push(missing.prepare(&self.training, &recipe, s, split));
        }
        if let Some(prepared) = prepared.into_iter().collect::<Option<Vec<_>>>() {
            missing.require(SEARCH.into(), self.search_plan(), || Work::Search {
                study: self.clone(),
                prepared,
            });
        }
        missing.jobs
    }
}

impl JobSpec {
    /// Returns the [window](StudySpec::window) of a search job.
    pub(crate) fn window(&self) -> Option<u32> {
        let Work::Search { study, .. } = &self.work else { return None };
        study.window()
    }

    /// Returns the partial results that a unit depends on, out of the `finished` ones of its round.
    pub(crate) fn unit_inputs(&self, unit: u32, finished: &BTreeMap<u32, Digest>) -> BTreeMap<u32, Digest> {
        let Some(last) = self.window().and_then(|window| unit.checked_sub(window)) else {
            return BTreeMap::new();
        };
        finished.range(..=last).map(|(unit, partial)| (*unit, *partial)).collect()
    }
}

impl Job {
    /// Returns the index of the first unit of the current round that has to wait for others, or else the number of units.
    pub(crate) fn window_end(&self) -> u32 {
        let units = self.spec.plan.units;
        let Some(window) = self.spec.window() else { return units };
        let first_unfinished = (0..units).find(|unit| !self.progress.units.contains_key(unit));
        first_unfinished.map_or(units, |first| first.saturating_add(window).min(units))
    }
}

/// The body of a study record.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Study {
    /// The immutable specification.
    pub spec: StudySpec,
    /// The scheduling priority. Higher values are scheduled first.
    pub priority: i32,
    /// Number of cancellations and resumptions. Odd while the study is canceled.
    pub stops: u64,
}

impl Merge for Study {
    fn merge(&mut self, other: Self) -> bool {
        let changed = merge::greatest(&mut self.priority, other.priority);
        merge::greatest(&mut self.stops, other.stops) || changed
    }
}

/// The status of a study, derived from its jobs.
#[derive(Debug, Clone, PartialEq)]
pub struct StudyStatus {
    /// The lifecycle state.
    pub state: State,
    /// The completed fraction, in thousandths.
    pub permille: u32,
    /// The reason why the study has failed.
    pub error: Option<String>,
    /// `true` if the study has failed because it was unfinished when its recipe was retired.
    pub is_retired: bool,
}

impl Study {
    /// Returns `true` if the study is canceled.
    pub fn is_cancelled(&self) -> bool {
        !self.stops.is_multiple_of(2)
    }

    /// Returns the study's status. `job` looks up its jobs.
    pub fn status<'a>(&self, id: Digest, job: impl Fn(&Digest) -> Option<&'a Job>) -> StudyStatus {
        let prepare = 0..self.spec.training.validation_splits().len();
        let prepare = prepare.map(|s| id.child(&TrainingSpec::prepare_role(s)));
        let jobs = [survey_id(id)].into_iter().chain(prepare).chain([self.spec.search_id(id)]);
        let error = jobs.filter_map(|id| job(&id)).find_map(|job| job.error().map(String::from));
        let search = job(&self.spec.search_id(id));
        let permille = search.map_or(0, |search| search.progress.permille(&search.spec.plan));
        let state = match () {
            () if search.is_some_and(Job::is_finished) => State::Succeeded,
            () if error.is_some() => State::Failed,
            () if self.is_cancelled() => State::Cancelled,
            () if search.is_some() => State::Running,
            () => State::Queued,
        };
        let provenance = self.spec.provenance();
        if state.is_final() || !provenance.is_retired() {
            return StudyStatus { state, permille, error, is_retired: false };
        }
        StudyStatus {
            state: State::Failed,
            permille,
            error: Some(provenance.retirement_error()),
            is_retired: true,
        }
    }
}
