//! Request and response types of the REST API, shared by the server and the client.

mod deployment;
mod ensemble;
mod files;
mod ledger;
mod lineage;
mod owner;
mod page;
mod prediction;
mod registry;
mod run;
mod scheduling;
mod study;
mod table;
mod task;
mod workflow;

use std::{collections::BTreeMap, net::SocketAddr, time::Duration};

use dml_compute::metrics::{Curves, PermutationImportance, Report};
use dml_core::{
    Column, Digest, Params, Scope, Task, Validation,
    lease::WorkUnit,
    node::{Holder, LeaseInfo, WorkerInfo},
    routing::ReplicaState,
    swim::Health,
    training::State,
};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value as Json;

use super::secret::Secret;

pub use deployment::{
    AssignmentView, CanaryView, ColumnDrift, DeploymentState, DeploymentView, DriftBin, DriftView,
    NewDeployment, Percentiles, RolloutFailure, VersionStats,
};
pub use ensemble::{
    EnsemblePredictions, EnsembleStep, EnsembleView, MemberError, MemberView, NewEnsemble, NewFit,
};
pub use files::{FileQuery, FileReplicas, FileView, StoredFile};
pub use ledger::{
    BackupItem, LedgerMember, LedgerState, LedgerSummary, LedgerView, NameQuery, NamedVersion, NewRecovery,
};
pub use lineage::{LineageQuery, LineageView, RunLineage, StepLineage};
pub use owner::WithOwner;
pub use page::{Page, Paging};
pub use prediction::{NewEvaluation, NewPrediction, PredictedRows, PredictionView, RowsToPredict};
pub use registry::{
    AliasView, AnnotationChange, Lineage, ModelVersionView, NewAlias, NewModelVersion, RegisteredModelView,
    WithModelVersion,
};
pub use run::{
    AttemptLog, ItemView, NewRun, RunQuery, RunState, RunSummary, RunView, StepState, StepStatus, StepView,
};
pub use scheduling::{NewRequirements, NodeDetails, RoutingDetails, WithRequirements};
pub use study::{NewSpace, NewStudy, ParamSetting, Range, SearchDomain, StudyView, TrialsView};
pub(crate) use table::query;
pub use table::{DownloadOptions, Note, NoteList, ReadOptions, UploadOptions, WithNotes};
pub use task::{NewTask, TaskQuery, TaskState, TaskView};
pub use workflow::{
    BackfillRun, BackfillView, DefinitionError, DefinitionView, NewBackfill, NewWorkflow, StepNode,
    WorkflowCheck, WorkflowVersionView, WorkflowView,
};

/// A dataset.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct DatasetView {
    /// The ID, which is the digest of the content.
    pub id: Digest,
    /// The most recently assigned name.
    pub name: Option<String>,
    /// The number of rows.
    pub rows: u64,
    /// The stored size in bytes.
    pub bytes: u64,
    /// The name, type, missing value count and statistics of each column.
    pub columns: Vec<Column>,
    /// The upload time, in milliseconds since the Unix epoch.
    pub created_ms: u64,
    /// The number of replicas. Present only in the response to an upload.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub replicas: Option<u32>,
}

/// A resource that still exists under other names after one of its names was deleted.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Kept")]
pub struct RetainedResource {
    /// The ID.
    pub id: Digest,
    /// The most recently assigned of its remaining names.
    pub name: Option<String>,
}

/// A newly created training, study or prediction.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct Created<T> {
    /// The resource.
    #[serde(flatten)]
    pub view: T,
    /// The number of replicas.
    pub replicas: u32,
}

/// A range of rows of a dataset.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct RowsView {
    /// The rows, each as an object keyed by column name.
    pub rows: Vec<serde_json::Map<String, Json>>,
    /// The index of the first returned row.
    pub offset: u64,
    /// The total number of rows in the dataset.
    pub total: u64,
}

/// A request to create a training.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct NewTraining {
    /// Regression or classification. By default, a target of text, booleans or two distinct numbers is classified.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub task: Option<Task>,
    /// The dataset ID or name, or a versioned file as `file:NAME[@VERSION]`.
    pub dataset: String,
    /// The target column.
    pub target: String,
    /// The models to train. Defaults to the default algorithms for the task.
    #[serde(skip_serializing_if = "Vec::is_empty", default)]
    pub models: Vec<NewModel>,
    /// The feature columns. Defaults to all columns except the target and `group`.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub features: Option<Vec<String>>,
    /// The group column. Rows with the same value in it (such as a patient ID) stay on one side of the train/test
    /// split.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub group: Option<String>,
    /// The validation method. Defaults to a 20% holdout, or to 5-fold cross-validation for fewer than 50 rows.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub validation: Option<NewValidation>,
    /// The random seed. Defaults to 0.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub seed: Option<u64>,
    /// The scheduling priority. Higher values run first. Defaults to 0.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub priority: Option<i32>,
    /// The name. Derived from the dataset and the target by default.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub name: Option<String>,
    /// The ensemble settings, to combine the models into an ensemble.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub ensemble: Option<NewEnsemble>,
    /// The metric that ranks the models, such as `macro_f1`. Defaults to accuracy or RMSE.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub metric: Option<String>,
}

impl NewTraining {
    /// Creates a request to train the default algorithms, with all columns except `target` as features. `dataset`
    /// is an ID or a name.
    pub fn new(dataset: impl Into<String>, target: impl Into<String>) -> Self {
        Self {
            task: None,
            dataset: dataset.into(),
            target: target.into(),
            models: Vec::new(),
            features: None,
            group: None,
            validation: None,
            seed: None,
            priority: None,
            name: None,
            ensemble: None,
            metric: None,
        }
    }
}

/// An algorithm to train, with its hyperparameters.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct NewModel {
    /// The algorithm, as listed by `GET /v1/kinds`.
    pub kind: String,
    /// The hyperparameters that override the defaults.
    #[serde(default)]
    pub params: Params,
}

/// A validation method: either a holdout or cross-validation.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum NewValidation {
    /// The fraction of rows held out for evaluation.
    Holdout(f64),
    /// The number of cross-validation folds.
    Folds(u32),
}

impl<'de> Deserialize<'de> for NewValidation {
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        #[derive(Deserialize)]
        #[serde(deny_unknown_fields)]
        struct ValidationFields {
            holdout: Option<f64>,
            folds: Option<u32>,
        }
        match ValidationFields::deserialize(deserializer)? {
            ValidationFields { holdout: Some(fraction), folds: None } => Ok(Self::Holdout(fraction)),
            ValidationFields { holdout: None, folds: Some(folds) } => Ok(Self::Folds(folds)),
            ValidationFields { .. } => Err(serde::de::Error::custom(
                "validation must be either {\"holdout\": FRACTION} or {\"folds\": N}",
            )),
        }
    }
}

impl From<Validation> for NewValidation {
    fn from(validation: Validation) -> Self {
        match validation {
            Validation::Holdout(fraction) => Self::Holdout(fraction),
            Validation::Folds(folds) => Self::Folds(folds),
        }
    }
}

/// A training.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct TrainingView {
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
    /// The validation method.
    pub validation: NewValidation,
    /// The random seed.
    pub seed: u64,
    /// The scheduling priority. Higher values run first.
    pub priority: i32,
    /// The creation time, in milliseconds since the Unix epoch.
    pub created_ms: u64,
    /// The ID of the best finished model.
    pub best: Option<Digest>,
    /// The models, best first. Those without metrics come last.
    pub models: Vec<TrainedView>,
    /// The ensemble settings, if the models form an ensemble.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub ensemble: Option<NewEnsemble>,
    /// The metric that ranks the models, if it is not accuracy or RMSE.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub metric: Option<String>,
}

impl TrainingView {
    /// Returns a request that recreates this training on `dataset`.
    pub fn to_request(&self, dataset: impl Into<String>) -> NewTraining {
        let mut models = Vec::from_iter(&self.models);
        models.sort_by_key(|model| model.place);
        let request =
            |model: &TrainedView| NewModel { kind: model.kind.clone(), params: model.params.clone() };
        NewTraining {
            task: Some(self.task),
            models: models.into_iter().map(request).collect(),
            features: Some(self.features.clone()),
            group: self.group.clone(),
            validation: Some(self.validation),
            seed: Some(self.seed),
            priority: Some(self.priority),
            name: self.name.clone(),
            ensemble: self.ensemble,
            metric: self.metric.clone(),
            ..NewTraining::new(dataset, self.target.as_str())
        }
    }

    /// Returns the metric that ranks the models.
    pub fn ranked_by(&self) -> &str {
        self.metric.as_deref().unwrap_or(dml_compute::metrics::primary(self.task))
    }
}

/// A model of a training.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct TrainedView {
    /// The model ID, which is known before training starts.
    pub id: Digest,
    /// The model's name within the training: the algorithm, numbered if it occurs more than once.
    pub name: String,
    /// The zero-based index of the model in the request.
    #[serde(default)]
    pub place: usize,
    /// The algorithm.
    pub kind: String,
    /// All hyperparameters, including defaults.
    pub params: Params,
    /// Queued, running, succeeded, failed or cancelled.
    pub state: State,
    /// The completed fraction, from 0 to 1.
    pub progress: f64,
    /// The current round of the fit.
    pub round: u32,
    /// The maximum number of rounds.
    pub rounds: u32,
    /// The number of completed work units in the current round.
    pub units_done: u32,
    /// The number of work units per round.
    pub units: u32,
    /// The metrics on held-out rows.
    #[schemars(with = "Option<Report>")]
    pub metrics: Option<Json>,
    /// The digest of the serialized model.
    pub digest: Option<Digest>,
    /// The error message, if it failed.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub error: Option<String>,
}

/// Parses a model's metrics. Returns `None` if it has not been evaluated.
pub fn report(metrics: Option<&Json>) -> Option<Report> {
    serde_json::from_value(metrics?.clone()).ok()
}

/// A trained model.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct ModelView {
    /// The ID.
    pub id: Digest,
    /// The name, in the form `training/algorithm`.
    pub name: String,
    /// The training ID.
    pub training: Digest,
    /// The ID of the training dataset.
    pub dataset: Digest,
    /// Regression or classification.
    pub task: Task,
    /// The target column.
    pub target: String,
    /// The algorithm.
    pub kind: String,
    /// All hyperparameters, including defaults.
    pub params: Params,
    /// The metrics on held-out rows.
    #[schemars(with = "Option<Report>")]
    pub metrics: Option<Json>,
    /// Feature importance: each feature's share of the total. The values sum to 1.
    pub importance: Option<BTreeMap<String, f64>>,
    /// Permutation importance: how much the metric on held-out rows degrades when a feature's values are shuffled.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub permutation: Option<PermutationImportance>,
    /// The data for the evaluation plots. Present only when a single model is requested.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub curves: Option<Curves>,
    /// The digest of the serialized model.
    pub digest: Digest,
    /// The creation time of the training, in milliseconds since the Unix epoch.
    pub created_ms: u64,
    /// The input features. Present only when a single model is requested.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub features: Option<Vec<FeatureView>>,
    /// The class labels. Present only when a single model is requested.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub classes: Option<Vec<String>>,
}

/// An input feature of a model.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct FeatureView {
    /// The column name.
    pub name: String,
    /// The column type.
    pub r#type: dml_core::ColumnType,
    /// The reason that the model ignores this feature. Absent if the feature is used.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub unused: Option<String>,
}

/// A request to create a token.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct NewToken {
    /// A human-readable label for the token's owner or purpose.
    pub label: String,
    /// The permissions that the token grants.
    pub scope: Scope,
    /// The lifetime, such as `30d`, `12h`, `90m` or `60s`. By default, the token never expires.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expires_in: Option<String>,
}

/// A token.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct TokenView {
    /// The ID, which is derived from the secret's digest and does not reveal the secret.
    pub id: Digest,
    /// A human-readable label for the token's owner or purpose.
    pub label: Option<String>,
    /// The permissions that the token grants.
    pub scope: Scope,
    /// The creation time, in milliseconds since the Unix epoch.
    pub created_ms: u64,
    /// The expiry time, in milliseconds since the Unix epoch.
    pub expires_ms: Option<u64>,
    /// The secret. Returned only when the token is created.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub secret: Option<Secret>,
}

/// A request to revoke a certificate.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct NewRevocation {
    /// The certificate's principal: a db node or worker as named in the node list, or the administrator named by
    /// `dml cluster init`.
    pub node: String,
}

/// A revoked certificate.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct RevocationView {
    /// The certificate's principal.
    pub node: String,
    /// The revocation time, in milliseconds since the Unix epoch.
    pub created_ms: u64,
}

/// A node of the cluster.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct NodeView {
    /// The node's unique name.
    pub id: String,
    /// The node's role.
    pub role: Role,
    /// The node's address. Absent for an in-process node.
    pub address: Option<String>,
    /// True if the node responded when it was last contacted.
    pub active: bool,
    /// The membership state: active, suspected, failed or left.
    pub state: String,
    /// The number of work units that the node can run concurrently. 0 for a db node.
    pub slots: u32,
    /// The number of work units that the node is running.
    pub busy: u32,
    /// The number of resources that the node stores. 0 for a worker.
    pub data: u64,
    /// The time since the node was last seen, in milliseconds.
    pub age_ms: u64,
    /// The number of resources that a db node owns and that have fewer replicas than the replication factor and the
    /// available nodes allow. Absent if the node did not report it.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub under_replicated: Option<u64>,
    /// The number of new work unit results that a db node has received since it started. Absent if the node did not
    /// report it.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub pieces: Option<u64>,
    /// The number of duplicate results, from work that was run or reported twice. Absent if the node did not report
    /// it.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub repeated: Option<u64>,
    /// The disk usage of a db node. Absent if the node did not report it.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub disk: Option<DiskView>,
}

/// The disk usage of a db node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct DiskView {
    /// The free space in bytes.
    pub free: u64,
    /// The total capacity in bytes.
    pub total: u64,
    /// True if free space is so low that the node rejects uploads and results.
    pub full: bool,
}

impl NodeView {
    /// Creates the view of a db node.
    pub fn db(id: &str, address: Option<SocketAddr>, health: Health, data: u64, age: Duration) -> Self {
        Self {
            id: id.into(),
            role: Role::Db,
            address: address.map(|address| address.to_string()),
            active: health.is_active(),
            state: state_name(health).into(),
            slots: 0,
            busy: 0,
            data,
            age_ms: age.as_millis() as u64,
            under_replicated: None,
            pieces: None,
            repeated: None,
            disk: None,
        }
    }

    /// Creates the view of a worker from what the db nodes report about it.
    pub fn worker(info: WorkerInfo) -> Self {
        let timed_out = info.age_ms >= WORKER_TIMEOUT_MS && info.health.is_active();
        let health = if timed_out { Health::Failed } else { info.health };
        Self {
            id: info.worker,
            role: Role::Worker,
            address: info.address.map(|address| address.to_string()),
            active: health.is_active(),
            state: state_name(health).into(),
            slots: info.capacity,
            busy: info.leases,
            data: 0,
            age_ms: info.age_ms,
            under_replicated: None,
            pieces: None,
            repeated: None,
            disk: None,
        }
    }
}

/// Returns the display name of a node's state.
pub(crate) fn state_name(health: Health) -> &'static str {
    match health {
        Health::Active => "active",
        Health::Suspected => "suspected",
        Health::Failed => "failed",
        Health::Left => "left",
    }
}

/// Time without contact after which a worker is shown as failed. A worker sends a claim at least every 30 s, and a
/// fully busy one renews its leases more often than that.
const WORKER_TIMEOUT_MS: u64 = 45_000;

/// The role of a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum Role {
    /// Stores data and schedules work.
    Db,
    /// Serves the API and runs work units.
    Worker,
}

/// The replicas, owner and leases of a resource.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct RoutingView {
    /// The ID of the requested resource.
    pub id: Digest,
    /// The ID of its replication unit: the dataset, training or prediction that it belongs to, or the resource
    /// itself.
    pub root: Digest,
    /// The owner, which schedules the resource's work. It is the active holder with the lowest address.
    pub owner: Option<String>,
    /// The number of replicas on active nodes.
    pub copies: u32,
    /// The replication factor.
    pub factor: u32,
    /// The nodes that hold a replica.
    pub holders: Vec<HolderView>,
    /// The current leases on its work units.
    pub leases: Vec<LeaseView>,
}

/// A db node that holds a replica of a resource.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct HolderView {
    /// The node's name.
    pub node: String,
    /// The node's address.
    pub address: Option<String>,
    /// True if the node is active.
    pub active: bool,
    /// True if the node holds only a tombstone.
    pub deleted: bool,
}

impl HolderView {
    pub(crate) fn new(holder: Holder) -> Self {
        Self {
            node: holder.node.to_string(),
            address: holder.address.map(|address| address.to_string()),
            active: holder.active,
            deleted: holder.held == ReplicaState::Dead,
        }
    }
}

/// A worker's lease on a work unit.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct LeaseView {
    /// The job ID.
    pub job: Digest,
    /// The round.
    pub round: u32,
    /// The unit index. Null for the reduce step.
    pub unit: Option<u32>,
    /// The worker that holds the lease.
    pub worker: String,
    /// The time until the lease expires unless it is renewed, in milliseconds.
    pub left_ms: u64,
}

impl LeaseView {
    pub(crate) fn new(lease: LeaseInfo) -> Self {
        let unit = match lease.slot.piece {
            WorkUnit::Unit(unit) => Some(unit),
            WorkUnit::Fold => None,
        };
        let LeaseInfo { slot, worker, left_ms } = lease;
        Self { job: slot.job, round: slot.round, unit, worker, left_ms }
    }
}

#[doc(hidden)]
#[deprecated(note = "renamed to `RetainedResource`")]
pub type Kept = RetainedResource;

#[doc(hidden)]
#[deprecated(note = "renamed to `SearchDomain`")]
pub use SearchDomain as Sought;

#[doc(hidden)]
#[deprecated(note = "renamed to `ParamSetting`")]
pub use ParamSetting as Tried;

#[doc(hidden)]
#[deprecated(note = "renamed to `EnsembleStep`")]
pub use EnsembleStep as Step;
