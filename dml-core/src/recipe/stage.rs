//! The jobs that a [`Recipe`](super::Recipe) adds to a training.

use alloc::{string::String, vec::Vec};

use serde::{Deserialize, Serialize};

use crate::{id::Digest, split::Split};

/// A job of a recipe, with the blobs that it reads.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Stage {
    /// Decides, once for all splits, which columns are used and how. It reads no targets.
    Survey,
    /// Computes statistics of the training rows of a split, from which each model derives its preprocessing.
    Profile {
        /// The result of the survey.
        survey: Digest,
    },
    /// Chooses the winner or, for [`Effort::Best`](super::Effort::Best), the weights of the ensemble.
    Select {
        /// The metric that ranks the candidates.
        metric: Option<String>,
        /// The validation splits.
        splits: Vec<Split>,
        /// The models that were validated without error.
        candidates: Vec<Candidate>,
    },
    /// Produces a final model: refits the candidate on all rows, bags its validation models, or keeps one.
    Finish {
        /// The validated model.
        candidate: Candidate,
        /// The result of the selection, if there is one.
        selection: Option<Digest>,
    },
    /// Combines final models into the weighted ensemble.
    Assemble {
        /// The result of the selection.
        selection: Digest,
        /// The final models, each with its index in the training.
        models: Vec<(u32, Digest)>,
    },
    /// Fits a cheap version of a model for a [`Race`](super::Race).
    Trial,
    /// Copies the rows on which the trials of one split train.
    #[non_exhaustive]
    Sample {
        /// The split's statistics.
        profile: Digest,
    },
    /// A [`Self::Trial`] that reads its rows from a sample.
    #[non_exhaustive]
    SampledTrial {
        /// The result of the split's [`Self::Sample`].
        sample: Digest,
    },
    /// Chooses the finalists of a race.
    #[non_exhaustive]
    Shortlist {
        /// The metric that ranks the candidates.
        metric: Option<String>,
        /// The validation splits.
        splits: Vec<Split>,
        /// The index of each model whose trials have succeeded, with its trial on each split.
        trials: Vec<(u32, Vec<Digest>)>,
    },
    /// Fits a finalist at full strength. Any other model keeps its trial.
    #[non_exhaustive]
    Advance {
        /// The model's index in the training.
        index: u32,
        /// Its trial on the same split.
        trial: Digest,
        /// The finalists.
        shortlist: Digest,
    },
    /// Evaluates a model of a race, like [`Work::Evaluate`](crate::Work::Evaluate).
    #[non_exhaustive]
    Evaluate {
        /// Each fitted model with the split that it was trained on.
        models: Vec<(Digest, Split)>,
        /// The finalists.
        shortlist: Digest,
    },
}

/// The results of validating one model of a training.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Candidate {
    /// The model's index in the training.
    pub index: u32,
    /// The fitted model of each validation split.
    pub models: Vec<Digest>,
    /// The evaluation report.
    pub report: Digest,
    /// The finalists, if the training is a race.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub shortlist: Option<Digest>,
    /// The split of each of `models`, if the final model gets prediction intervals.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub splits: Vec<Split>,
    /// The model that was fitted on all rows during validation, if any. The final model then only calibrates it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub refit: Option<Digest>,
}

impl Stage {
    /// Returns `true` if the result is a model.
    pub fn produces_model(&self) -> bool {
        matches!(
            self,
            Self::Finish { .. }
                | Self::Assemble { .. }
                | Self::Trial
                | Self::SampledTrial { .. }
                | Self::Advance { .. }
        )
    }

    /// Returns the blobs that the stage reads. `prepared` is the field of its `Work::Fit`, which only a fit uses.
    pub(crate) fn blobs(&self, prepared: Digest) -> Vec<Digest> {
        match self {
            Self::Survey => Vec::new(),
            Self::Profile { survey } => alloc::vec![*survey],
            Self::Trial => alloc::vec![prepared],
            Self::Sample { profile } => alloc::vec![*profile],
            Self::SampledTrial { sample } => alloc::vec![*sample, prepared],
            Self::Shortlist { trials, .. } => trials.iter().flat_map(|(_, models)| models).copied().collect(),
            Self::Advance { trial, shortlist, .. } => alloc::vec![*trial, *shortlist, prepared],
            Self::Evaluate { models, .. } => models.iter().map(|(model, _)| *model).collect(),
            Self::Select { candidates, .. } => candidates.iter().flat_map(Candidate::blobs).collect(),
            Self::Finish { candidate, selection } => {
                candidate.blobs().chain(*selection).chain([prepared]).collect()
            }
            Self::Assemble { selection, models } => {
                models.iter().map(|(_, model)| *model).chain([*selection]).collect()
            }
        }
    }
}

impl Candidate {
    fn blobs(&self) -> impl Iterator<Item = Digest> {
        self.models.iter().copied().chain([self.report]).chain(self.shortlist).chain(self.refit)
    }
}
