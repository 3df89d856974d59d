//! Request and response types of the REST API, shared by the server and the client.

mod activity;
#[cfg(feature = "compute")]
mod annotations;
mod audit;
mod backlog;
mod cluster_changes;
mod decision_rule;
mod deployment;
mod drift;
#[cfg(feature = "compute")]
mod ensemble;
#[cfg(feature = "compute")]
mod exploration;
mod files;
mod forecast;
mod health;
mod isolation;
mod ledger;
mod level;
#[cfg(feature = "compute")]
mod like;
#[cfg(feature = "compute")]
mod lineage;
mod login;
mod machine;
mod max_failed;
#[cfg(feature = "compute")]
mod model;
#[cfg(feature = "compute")]
mod model_comparison;
#[cfg(feature = "compute")]
mod owner;
mod page;
#[cfg(feature = "compute")]
mod predict_options;
#[cfg(feature = "compute")]
mod prediction;
mod prediction_log;
mod promotion;
mod prune;
#[cfg(feature = "compute")]
mod reading;
#[cfg(feature = "compute")]
mod registry;
mod retraining;
mod run;
mod space;
#[cfg(feature = "compute")]
mod study;
#[cfg(feature = "compute")]
mod table;
mod task;
#[cfg(feature = "compute")]
mod time_limit;
#[cfg(feature = "compute")]
mod training;
mod workflow;

use std::{net::SocketAddr, time::Duration};

use dml_core::{
    Digest, Requirements, WorkerResources,
    lease::WorkUnit,
    node::{Holder, LeaseInfo, Response, WorkerInfo},
    routing::ReplicaState,
    swim::Health,
};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value as Json;

pub use activity::{
    Bottleneck, DiskUsage, JobTiming, NodeUsage, Timeline, UnitOutcome, UnitSpan, UsageSample,
};
#[cfg(feature = "compute")]
pub use annotations::{Annotated, Annotations, Collection};
pub use audit::{AuditEvent, AuditOutcome, AuditQuery};
pub use backlog::{BacklogQuery, BacklogView, ClassBacklog, SchedulingClass, WorkKind};
#[doc(hidden)]
pub use cluster_changes::NodeList;
pub use cluster_changes::{ChangeState, ChangeView, NewRebalance, NewRemoval, ReplicationView};
pub use decision_rule::DecisionRuleView;
pub use deployment::{
    AssignmentView, CanaryView, DeploymentState, DeploymentView, NewDeployment, Percentiles, RolloutFailure,
    VersionStats,
};
#[cfg(feature = "compute")]
pub use dml_compute::forecast::{
    Backtest, ForecastSummary, SeriesError, SeriesForecast, SeriesPoint, StepError,
};
#[cfg(feature = "compute")]
pub use dml_compute::plan::{
    FitOptions, NewEnsemble, NewModel, NewRequirements, NewSpace, NewValidation, ParamSetting, Range,
    SearchDomain, StudyRequest, TimeLimit, TrainingRequest,
};
pub use dml_core::ledger::Quota;
pub use drift::{ColumnDrift, DriftBin, DriftPoint, DriftView};
#[cfg(feature = "compute")]
pub use ensemble::{EnsemblePredictions, EnsembleStep, EnsembleView, MemberError, MemberView, NewFit};
#[cfg(feature = "compute")]
pub use exploration::{DependenceQuery, DependenceView, RetypeRequest, SegmentQuery};
pub use files::{FileQuery, FileReplicas, FileView, StoredFile};
pub use forecast::ForecastQuery;
pub use health::{Alert, AlertSeverity, CertificateValidity, HealthView};
pub use isolation::{IsolationView, SharingView};
pub use ledger::{
    BackupItem, LedgerMember, LedgerState, LedgerSummary, LedgerView, NameQuery, NamedVersion, NewRecovery,
};
pub use level::{LevelView, NodeLevel};
#[cfg(feature = "compute")]
pub use like::{RepeatedRequest, TrainingOverrides};
#[cfg(feature = "compute")]
pub use lineage::{LineageQuery, LineageView, RunLineage, StepLineage};
pub use login::{LoginView, NewSession, SessionView, UserView};
pub use machine::{MachineRole, MachineView, MachinesView};
pub use max_failed::MaxFailed;
#[cfg(feature = "compute")]
pub use model::{FeatureView, ModelView};
#[cfg(feature = "compute")]
pub use model_comparison::{ComparisonRequest, ModelComparison};
#[cfg(feature = "compute")]
pub use owner::{TokenRequest, TokenView};
pub use page::{Page, Paging};
#[cfg(feature = "compute")]
pub use predict_options::PredictOptions;
#[cfg(feature = "compute")]
pub use prediction::{
    NewEvaluation, OnlinePredictions, PredictionInputs, PredictionRequest, PredictionView, RowsToPredict,
};
pub use prediction_log::{
    Decay, LogSettingsView, NewLogDataset, OutcomesQuery, OutcomesView, PeriodQuality, PredictionLogQuery,
    PredictionLogView, QualityQuery, QualityView, StepQuality, VersionQuality,
};
pub use promotion::{
    ComparisonVerdict, MetricComparison, NewWithdrawal, VersionComparison, VersionComparisonQuery,
};
pub use prune::{KeptItems, Protection, PruneRequest, PruneView, PrunedItem};
#[cfg(feature = "compute")]
#[doc(hidden)]
pub use reading::read_options;
#[cfg(feature = "compute")]
pub use registry::{
    AliasView, AnnotationChange, Lineage, ModelVersionView, NewAlias, NewModelVersion, RegisteredModelView,
};
pub use retraining::{
    DeploymentHealth, NewRetraining, RetrainingView, RetrainingWorkflow, TrialView, TriggerPhase,
    TriggerState,
};
pub use run::{
    AttemptLog, ItemView, NewRun, RunQuery, RunState, RunSummary, RunView, StepState, StepStatus, StepView,
};
pub use space::{OwnerSpace, Space, SpaceItem, SpaceQuery, SpaceView};
#[cfg(feature = "compute")]
pub use study::{StudyView, TrialsView};
#[cfg(feature = "compute")]
pub use table::{
    DatasetView, DownloadOptions, EvaluationView, InputFormats, InputSignature, Note, NoteList, ReadOptions,
    TablePreview, TimeSpellings, UploadOptions, failed_rows,
};
pub use task::{NewTask, TaskQuery, TaskState, TaskView};
#[cfg(feature = "compute")]
#[doc(hidden)]
pub use time_limit::TimeLimitUpdate;
#[cfg(feature = "compute")]
pub use training::{PeriodView, SelectionView, TrainedView, TrainingView, report};
pub use workflow::{
    BackfillRun, BackfillView, DefinitionError, DefinitionView, NewBackfill, NewWorkflow, StepNode,
    WorkflowCheck, WorkflowVersionView, WorkflowView,
};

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

/// A node of the cluster, with its resources if it is a worker.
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
    /// The labels, slots and memory of an active worker. Absent if the node did not report them.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub resources: Option<WorkerResources>,
    /// Set if a db node's disk takes more than a second for a small write. Absent otherwise.
    #[serde(skip_serializing_if = "std::ops::Not::not", default)]
    pub slow_disk: bool,
    /// Set if the responding db node cannot reach any holder of some resource, or cannot rule that out. Absent otherwise.
    #[serde(skip_serializing_if = "std::ops::Not::not", default)]
    pub lacks_resources: bool,
    /// Set with `lacks_resources` if the audit trail and the prediction logs are complete all the same. Absent otherwise.
    #[serde(skip_serializing_if = "std::ops::Not::not", default)]
    pub has_all_logs: bool,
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
            resources: None,
            slow_disk: false,
            lacks_resources: false,
            has_all_logs: false,
        }
    }

    /// Creates the view of a worker from what the db nodes report about it.
    pub fn worker(info: WorkerInfo) -> Self {
        let timed_out = info.age_ms >= WORKER_TIMEOUT_MS && info.health.is_active();
        let health = if timed_out { Health::Failed } else { info.health };
        let resources = info.resources.filter(|_| health.is_active()).map(|(resources, _)| resources);
        // The leases include work granted since the report. The report includes cancelled work that has
        // no lease but is still computing.
        let busy =
            resources.as_ref().map_or(info.leases, |stated| info.leases.max(stated.busy).min(stated.slots));
        Self {
            id: info.worker,
            role: Role::Worker,
            address: info.address.map(|address| address.to_string()),
            active: health.is_active(),
            state: state_name(health).into(),
            slots: info.capacity,
            busy,
            data: 0,
            age_ms: info.age_ms,
            under_replicated: None,
            pieces: None,
            repeated: None,
            disk: None,
            resources,
            slow_disk: false,
            lacks_resources: false,
            has_all_logs: false,
        }
    }

    /// Returns the workers in a db node's response, or `None` if it is not a list of workers.
    #[doc(hidden)]
    pub fn workers(response: Response) -> Option<Vec<Self>> {
        let Response::Workers(workers) = response else { return None };
        Some(workers.into_iter().map(Self::worker).collect())
    }
}

/// Returns the display name of a node's state.
#[doc(hidden)]
pub fn state_name(health: Health) -> &'static str {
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

/// The replicas, owner and leases of a resource, and the requirements of its waiting jobs.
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
    /// The distinct requirements of the unfinished jobs that no worker is running. Absent if there are none.
    #[serde(skip_serializing_if = "Vec::is_empty", default)]
    pub waiting: Vec<Requirements>,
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
    #[doc(hidden)]
    pub fn new(holder: Holder) -> Self {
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
    #[doc(hidden)]
    pub fn new(lease: LeaseInfo) -> Self {
        let unit = match lease.slot.piece {
            WorkUnit::Unit(unit) => Some(unit),
            WorkUnit::Fold => None,
        };
        let LeaseInfo { slot, worker, left_ms } = lease;
        Self { job: slot.job, round: slot.round, unit, worker, left_ms }
    }
}
