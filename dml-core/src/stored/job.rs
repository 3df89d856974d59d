//! The typed views of a job's work and result.

use alloc::{format, vec::Vec};

use super::{UnsupportedRecipe, params::STAGE_KIND};
use crate::{
    coverage::IntervalCoverage,
    id::Digest,
    job::{Job, JobSpec, LearningProblem, Plan, Progress, Work},
    param::Params,
    recipe::{Recipe, Stage},
    split::Split,
    study::StudySpec,
};

/// The computation that a job performs, as decoded by [`Work::kind`].
///
/// A job's ID hashes its [`Work`], in which a stage is a [`Work::Fit`] whose hyperparameters hold the recipe and the stage.
#[derive(Debug, Clone, PartialEq)]
#[non_exhaustive]
#[allow(clippy::large_enum_variant, reason = "it is decoded for one match and never stored")]
pub enum JobKind<'a> {
    /// Fits a model.
    Fit,
    /// Runs a stage of a recipe.
    #[non_exhaustive]
    Stage {
        /// The stage.
        stage: Stage,
        /// The recipe.
        recipe: Recipe,
    },
    /// Evaluates models on their held-out rows.
    #[non_exhaustive]
    Evaluate {
        /// The learning problem.
        problem: &'a LearningProblem,
        /// Each model with the split that it was trained on.
        models: &'a [(Digest, Split)],
    },
    /// Runs the trials of a study.
    #[non_exhaustive]
    Search {
        /// The study's specification.
        study: &'a StudySpec,
        /// The statistics of the validation splits.
        prepared: &'a [Digest],
    },
    /// Predicts every row of a dataset.
    #[non_exhaustive]
    Predict {
        /// The model.
        model: Digest,
    },
}

impl Work {
    /// Creates the work of a stage that fits no model. `seed` is for sampling rows.
    pub fn stage(problem: &LearningProblem, recipe: &Recipe, stage: &Stage, split: Split, seed: u64) -> Self {
        Self::Fit {
            problem: problem.clone(),
            split,
            prepared: problem.dataset,
            kind: STAGE_KIND.into(),
            params: stage.to_params(recipe, &Params::default()),
            seed,
            bag: None,
        }
    }

    /// Decodes the work. Fails if it trains with a [retired](super::Provenance::is_retired) recipe, or has an unknown stage.
    ///
    /// Evaluations and predictions accept the models of every recipe.
    pub fn kind(&self) -> Result<JobKind<'_>, UnsupportedRecipe> {
        Ok(match self {
            Self::Prepare { .. } => return Err(UnsupportedRecipe),
            Self::Fit { params, .. } => match Stage::decode(params)? {
                Some(stage) => JobKind::Stage { stage, recipe: Recipe::from_params(params) },
                None => JobKind::Fit,
            },
            Self::Evaluate { problem, models } => JobKind::Evaluate { problem, models },
            Self::Search { study, .. } if study.provenance().is_retired() => {
                return Err(UnsupportedRecipe);
            }
            Self::Search { study, prepared } => JobKind::Search { study, prepared },
            Self::Predict { model, .. } => JobKind::Predict { model: *model },
        })
    }
}

/// The role of a batch prediction with intervals, up to their coverage.
const INTERVAL_ROLE: &str = "predict/interval=";

impl JobSpec {
    /// Creates a batch prediction. With `interval`, its results have prediction intervals.
    pub fn prediction(
        model: Digest,
        dataset: Digest,
        interval: Option<IntervalCoverage>,
        plan: Plan,
    ) -> Self {
        let role = interval.map_or_else(|| "predict".into(), |coverage| format!("{INTERVAL_ROLE}{coverage}"));
        Self { parent: None, role, work: Work::Predict { model, dataset }, plan }
    }

    /// Returns the coverage of a batch prediction's intervals, if it has any.
    pub fn interval(&self) -> Option<IntervalCoverage> {
        self.role.strip_prefix(INTERVAL_ROLE)?.parse().ok()
    }
}

impl Progress {
    /// Returns the progress after the final reduce step. No partial results remain, so `units` holds the result's parts.
    pub(crate) fn finished(plan: &Plan, result: Digest, parts: Vec<Digest>) -> Self {
        Self { round: plan.rounds, state: Some(result), units: (0..).zip(parts).collect() }
    }
}

impl Job {
    /// Returns the blobs that hold a [result](Self::result) too large for one, in order. Other jobs have none.
    pub fn result_parts(&self) -> impl Iterator<Item = Digest> {
        self.progress.units.values().copied().filter(|_| self.result().is_some())
    }
}
