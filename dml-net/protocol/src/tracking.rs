//! The messages of experiment tracking. Their fields are those of MLflow's REST API, apart from the few that serve an import.

use serde::{Deserialize, Deserializer, Serialize, Serializer, de::Error};

/// The experiment whose runs are the cluster's own trainings.
pub const TRAININGS_EXPERIMENT: &str = "1000000000000000";

/// The scheme of the locations whose artifacts the cluster stores, and the route that serves them.
pub const ARTIFACT_SCHEME: &str = "mlflow-artifacts:/";
pub const ARTIFACTS_PATH: &str = "/api/2.0/mlflow-artifacts/artifacts";

/// The route of the console's [`Curve`]s.
pub const CURVES_PATH: &str = "/v1/tracked-curves";

/// A metric's value. As in the JSON of Protocol Buffers, one that is not finite is a string.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Number(pub f64);

impl Serialize for Number {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self.0 {
            f64::INFINITY => serializer.serialize_str("Infinity"),
            f64::NEG_INFINITY => serializer.serialize_str("-Infinity"),
            value if value.is_nan() => serializer.serialize_str("NaN"),
            value => serializer.serialize_f64(value),
        }
    }
}

impl<'de> Deserialize<'de> for Number {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let json = serde_json::Value::deserialize(deserializer)?;
        let value = json.as_f64().or_else(|| json.as_str()?.parse().ok());
        value.map(Self).ok_or_else(|| D::Error::custom("a metric's value must be a number"))
    }
}

/// A tag or a parameter.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Pair {
    pub key: String,
    #[serde(default)]
    pub value: String,
}

impl Pair {
    pub fn new(key: impl Into<String>, value: impl Into<String>) -> Self {
        Self { key: key.into(), value: value.into() }
    }
}

/// One point of a metric.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Metric {
    pub key: String,
    pub value: Number,
    pub timestamp: i64,
    #[serde(default)]
    pub step: i64,
    #[serde(flatten)]
    pub context: MetricContext,
}

/// The origin of a logged model's metric.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct MetricContext {
    #[serde(skip_serializing_if = "String::is_empty")]
    pub model_id: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub run_id: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub dataset_name: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub dataset_digest: String,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Experiment {
    pub experiment_id: String,
    pub name: String,
    pub artifact_location: String,
    pub lifecycle_stage: String,
    pub creation_time: i64,
    pub last_update_time: i64,
    pub tags: Vec<Pair>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct NewExperiment {
    pub name: String,
    pub artifact_location: String,
    pub tags: Vec<Pair>,
    /// For an import: the ID to keep, unless it is taken.
    pub experiment_id: Option<String>,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Run {
    pub info: RunInfo,
    pub data: RunData,
    pub inputs: RunInputs,
    pub outputs: RunOutputs,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct RunInfo {
    pub run_id: String,
    pub run_uuid: String,
    pub run_name: String,
    pub experiment_id: String,
    pub user_id: String,
    pub status: String,
    pub start_time: i64,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub end_time: Option<i64>,
    pub artifact_uri: String,
    pub lifecycle_stage: String,
}

/// The metrics, parameters and tags of a run, or of one request to log them.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct RunData {
    pub metrics: Vec<Metric>,
    pub params: Vec<Pair>,
    pub tags: Vec<Pair>,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct RunInputs {
    #[serde(alias = "datasets")]
    pub dataset_inputs: Vec<DatasetInput>,
    #[serde(alias = "models")]
    pub model_inputs: Vec<ModelInput>,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct DatasetInput {
    pub dataset: Dataset,
    #[serde(default)]
    pub tags: Vec<Pair>,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Dataset {
    pub name: String,
    pub digest: String,
    pub source_type: String,
    pub source: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub schema: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub profile: Option<String>,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct ModelInput {
    pub model_id: String,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct RunOutputs {
    #[serde(alias = "models")]
    pub model_outputs: Vec<ModelOutput>,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct ModelOutput {
    pub model_id: String,
    #[serde(default)]
    pub step: i64,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct NewRun {
    pub experiment_id: String,
    pub user_id: String,
    pub run_name: String,
    pub start_time: i64,
    pub tags: Vec<Pair>,
    /// For an import: the ID to keep.
    pub run_id: Option<String>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct RunUpdate {
    pub status: Option<String>,
    pub end_time: Option<i64>,
    pub run_name: String,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
pub enum ViewType {
    #[default]
    ActiveOnly,
    DeletedOnly,
    All,
}

/// A search. Only logged models have an `order_by` of [`ModelOrder`]s, and `datasets`.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Search<Order: Default = String> {
    pub experiment_ids: Vec<String>,
    pub filter: String,
    #[serde(alias = "run_view_type")]
    pub view_type: ViewType,
    pub datasets: Vec<DatasetFilter>,
    pub order_by: Vec<Order>,
    pub max_results: Option<i64>,
    pub page_token: String,
}

/// The dataset on which metrics were measured. An empty field matches any.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct DatasetFilter {
    pub dataset_name: String,
    pub dataset_digest: String,
}

#[derive(Debug, Default, Deserialize)]
pub struct ModelOrder {
    pub field_name: String,
    pub ascending: Option<bool>,
    #[serde(flatten)]
    pub dataset: DatasetFilter,
}

#[derive(Debug, Deserialize)]
pub struct HistoryQuery {
    pub metric_key: String,
    pub max_results: Option<i64>,
    #[serde(default)]
    pub page_token: String,
}

/// The steps and the finite values of one metric of a run, thinned out for a chart.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Curve {
    pub run_id: String,
    pub key: String,
    pub points: Vec<(i64, f64)>,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct FileInfo {
    pub path: String,
    pub is_dir: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub file_size: Option<u64>,
}

/// One directory of the artifacts of a run or a logged model.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Artifacts {
    pub root_uri: String,
    pub files: Vec<FileInfo>,
}

#[derive(Debug, Clone, Serialize)]
pub struct LoggedModel {
    pub info: LoggedModelInfo,
    pub data: LoggedModelData,
}

#[derive(Debug, Clone, Serialize)]
pub struct LoggedModelInfo {
    pub model_id: String,
    pub experiment_id: String,
    pub name: String,
    pub creation_timestamp_ms: i64,
    pub last_updated_timestamp_ms: i64,
    pub artifact_uri: String,
    pub status: String,
    pub model_type: String,
    pub source_run_id: String,
    pub tags: Vec<Pair>,
}

#[derive(Debug, Clone, Serialize)]
pub struct LoggedModelData {
    pub params: Vec<Pair>,
    pub metrics: Vec<Metric>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct NewLoggedModel {
    pub experiment_id: String,
    pub name: String,
    pub model_type: String,
    pub source_run_id: String,
    pub params: Vec<Pair>,
    pub tags: Vec<Pair>,
    /// For an import: the ID and the time to keep.
    pub model_id: Option<String>,
    pub creation_timestamp_ms: Option<i64>,
}

#[derive(Debug, Clone, Serialize)]
pub struct RegisteredModel {
    pub name: String,
    pub creation_timestamp: i64,
    pub last_updated_timestamp: i64,
    pub description: String,
    pub latest_versions: Vec<ModelVersion>,
    pub tags: Vec<Pair>,
    pub aliases: Vec<ModelAlias>,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct ModelAlias {
    pub alias: String,
    #[serde(default)]
    pub version: String,
}

#[derive(Debug, Clone, Serialize)]
pub struct ModelVersion {
    pub name: String,
    pub version: String,
    pub creation_timestamp: i64,
    pub last_updated_timestamp: i64,
    pub user_id: String,
    pub current_stage: String,
    pub description: String,
    pub source: String,
    pub run_id: String,
    pub run_link: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub model_id: String,
    pub status: &'static str,
    pub tags: Vec<Pair>,
    pub aliases: Vec<String>,
}

/// A new registered model, or with a `source` a new version of one.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct Registration {
    pub name: String,
    pub description: String,
    pub tags: Vec<Pair>,
    pub source: String,
    pub run_id: String,
    pub run_link: String,
    pub model_id: String,
    /// For an import: the location of a copy of the files at `source`.
    pub copied_source: Option<String>,
}
