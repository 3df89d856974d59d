//! Request and response types for studies.

use std::collections::{BTreeMap, BTreeSet};

use dml_compute::search::Trial;
use dml_core::{Digest, Gap, Monotone, Strategy, Task, Threshold, training::State};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{NewSpace, NewValidation, Note, StudyRequest};
use crate::Literal;

/// A study.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema, Literal)]
#[non_exhaustive]
pub struct StudyView {
    /// The ID, which is the digest of the request.
    pub id: Digest,
    /// The most recently assigned name.
    pub name: Option<String>,
    /// Queued, running, succeeded, failed or cancelled.
    pub state: State,
    /// The completed fraction, from 0 to 1.
    pub progress: f64,
    /// Regression or classification.
    pub task: Task,
    /// The dataset ID.
    pub dataset: Digest,
    /// The target column.
    pub target: String,
    /// The feature columns.
    pub features: Vec<String>,
    /// The group column. Rows with the same value in it (such as a patient ID) stay on one side of the train/test
    /// split.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub group: Option<String>,
    /// The algorithms in the search.
    pub kinds: Vec<String>,
    /// The search space of each algorithm.
    pub models: Vec<NewSpace>,
    /// The search strategy.
    pub strategy: Strategy,
    /// The metric that ranks the trials.
    pub metric: String,
    /// The validation method.
    pub validation: NewValidation,
    /// The random seed.
    pub seed: u64,
    /// The scheduling priority. Higher values run first.
    pub priority: i32,
    /// The creation time, in milliseconds since the Unix epoch.
    pub created_ms: u64,
    /// The total number of trials.
    pub trials: u32,
    /// For `tpe`, the number of trials that can run at once.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub batch: Option<u32>,
    /// For `halving`, the reduction factor: one in this many trials is promoted.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub reduction: Option<u32>,
    /// The number of top trials to keep as models.
    pub keep: u32,
    /// The number of completed trials, including failed ones.
    pub done: u32,
    /// The number of failed trials.
    pub failed: u32,
    /// The total number of training rounds in all trials so far.
    pub rounds: u64,
    /// The best trials so far, best first. The list is final once the study has succeeded. Their scores selected the
    /// winner, so they tend to be optimistic.
    pub leaders: Vec<Trial>,
    /// Hyperparameter importance: each hyperparameter's share of the variation in scores, from 0 to 1. Omits those
    /// for which it cannot be estimated.
    pub importance: BTreeMap<String, f64>,
    /// The ID of the training of the best trials, which starts when the study ends. Null if all trials failed or
    /// the training was deleted.
    pub training: Option<Digest>,
    /// The error message, if it failed.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub error: Option<String>,
    /// The version of the training procedure.
    pub recipe: u32,
    /// The column of sample weights.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub weight: Option<String>,
    /// The column that orders the rows in time.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub time: Option<String>,
    /// The time before each validation period whose rows are not trained on.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub gap: Option<Gap>,
    /// The time zone of calendar parts, if the request states one.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub timezone: Option<String>,
    /// The features that are declared as free text.
    #[serde(skip_serializing_if = "BTreeSet::is_empty", default)]
    pub text: BTreeSet<String>,
    /// The column whose values are the validation folds. With a validation table, it is `__validation__`.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub fold_column: Option<String>,
    /// The positive class of a binary target.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub positive: Option<String>,
    /// The decision threshold as it was requested.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub threshold: Option<Threshold>,
    /// The monotone constraints that every model obeys, by feature.
    #[serde(skip_serializing_if = "BTreeMap::is_empty", default)]
    pub monotone: BTreeMap<String, Monotone>,
    /// True if 20% of the rows are reserved for `test_score`. No trial is trained or validated on them.
    #[serde(default)]
    pub nested: bool,
    /// The metric of the best model on the reserved rows. Unlike the scores of the trials, it is not biased by the
    /// search. Present once `training` has succeeded, if the study is `nested`.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub test_score: Option<f64>,
    /// Notes on the columns, with warnings first. Absent if there are none.
    #[serde(skip_serializing_if = "Vec::is_empty", default)]
    pub notes: Vec<Note>,
}

impl StudyView {
    /// Returns a request that recreates this study on `dataset`.
    pub fn to_request(&self, dataset: impl Into<String>) -> StudyRequest {
        let mut request = StudyRequest::new(dataset, &self.target);
        request.models.clone_from(&self.models);
        request.strategy = Some(self.strategy);
        request.trials = Some(self.trials);
        request.batch = self.batch;
        request.reduction = self.reduction;
        request.keep = Some(self.keep);
        request.name.clone_from(&self.name);
        let options = &mut request.options;
        options.task = Some(self.task);
        options.features = Some(self.features.clone());
        options.group.clone_from(&self.group);
        options.metric = Some(self.metric.clone());
        options.validation = Some(self.validation);
        options.seed = Some(self.seed);
        options.priority = Some(self.priority);
        request
    }
}

/// All trials of a study.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct TrialsView {
    /// The study ID.
    pub study: Digest,
    /// The metric that ranks the trials.
    pub metric: String,
    /// The trials so far, best first.
    pub items: Vec<Trial>,
}
