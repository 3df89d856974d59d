//! Writes a deployment's queries and predictions to its streams.
//!
//! The names in [`log_columns`] are a stored format. Users' names follow a prefix, so that none can collide.

use std::{
    iter::repeat_n,
    sync::{Arc, RwLock},
    time::Duration,
};

use arrow_array::{Array, ArrayRef, BooleanArray, RecordBatch, StringArray, cast::AsArray};
use arrow_schema::{ArrowError, DataType, Field, Schema, SchemaRef};
use arrow_select::filter::filter_record_batch;
use dml_compute::table::find_columns;
use dml_core::ledger::{Key, LogSettings, ModelVersion};
use dml_net_protocol::random::random;
use dml_net_sql::FeatureSetVersion;

use self::log_columns::{ID, INPUT, MODEL, OUTPUT, SERVED_MODEL, SERVED_OUTPUT};
use super::{
    pipeline::InferencePipeline,
    request_ids,
    runtime::{Predictions, Queries},
};
use crate::streams::{Stream, Streams, now_ms};

/// The stored columns of predictions, and the prefixes of those that a model names.
pub mod log_columns {
    /// The query's ID.
    pub const ID: &str = "id";
    /// The version, as `NAME@NUMBER`.
    pub const MODEL: &str = "model";
    /// The prefix of inputs.
    pub const INPUT: &str = "input.";
    /// The prefix of outputs.
    pub const OUTPUT: &str = "output.";
    /// Beside a shadow's prediction, the version that answered.
    pub const SERVED_MODEL: &str = "served_model";
    /// The prefix of that version's outputs.
    pub const SERVED_OUTPUT: &str = "served.";
}

/// The number of layouts at which the cache is emptied.
const MAX_LAYOUTS: usize = 8;

/// One of the streams of a prediction log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[doc(hidden)]
pub enum LogPart {
    Predictions,
    Shadow,
    Outcomes,
    /// The latest report.
    Quality,
}

impl LogPart {
    pub const ALL: [Self; 4] = [Self::Predictions, Self::Shadow, Self::Outcomes, Self::Quality];

    /// Returns the start of the names of a log's streams.
    pub fn directory(deployment: &Key, settings: &LogSettings) -> String {
        format!("deployments/{}/{}/", deployment.name(), settings.epoch)
    }

    pub fn name(self) -> &'static str {
        match self {
            Self::Predictions => "predictions",
            Self::Shadow => "shadow",
            Self::Outcomes => "outcomes",
            Self::Quality => "quality",
        }
    }

    pub fn stream(self, deployment: &Key, settings: &LogSettings) -> Stream {
        let name = format!("{}{}", Self::directory(deployment, settings), self.name());
        Stream::new(Some(deployment.owner()), &name, Duration::from_secs(settings.retention_seconds))
            .within_quota()
    }
}

/// Returns the name of the stream with a forecaster's errors on actual values, which exists without a log.
#[doc(hidden)]
pub fn actuals_stream_name(deployment: &Key) -> String {
    format!("deployments/{}/actuals", deployment.name())
}

/// The stored columns for one shape of queries. Deriving them would cost more than predicting a row.
struct Layout {
    version: ModelVersion,
    label: String,
    inputs: Option<SchemaRef>,
    outputs: SchemaRef,
    /// The positions of the inputs to log.
    logged: Vec<usize>,
    stored: SchemaRef,
}

/// The writing end of one deployment's log.
#[doc(hidden)]
pub struct PredictionLog {
    streams: Arc<Streams>,
    settings: LogSettings,
    pub(super) predictions: Stream,
    pub(super) shadow: Stream,
    layouts: RwLock<Vec<Arc<Layout>>>,
}

impl PredictionLog {
    pub(super) fn new(streams: Arc<Streams>, deployment: &Key, settings: &LogSettings) -> Self {
        Self {
            streams,
            settings: settings.clone(),
            predictions: LogPart::Predictions.stream(deployment, settings),
            shadow: LogPart::Shadow.stream(deployment, settings),
            layouts: RwLock::default(),
        }
    }

    /// Logs an answered request without waiting. Returns `None` if its outputs have no rows, which counts as dropping it.
    pub fn append(
        self: &Arc<Self>,
        version: &ModelVersion,
        model: &InferencePipeline,
        ids: Option<StringArray>,
        queries: &Queries,
        predictions: &Predictions,
    ) -> Option<LoggedRows> {
        let count = queries.count();
        let ids: ArrayRef =
            Arc::new(ids.filter(|ids| ids.len() == count).unwrap_or_else(|| StringArray::new_null(count)));
        let inputs = match queries {
            Queries::Rows(rows) => Some(rows.clone()),
            Queries::Tensors(tensors) => model.runtime.input_table(tensors, count),
            Queries::Images(_) => None,
        };
        let time_ms = now_ms();
        let outputs = output_table(model, predictions, count);
        let rows = outputs
            .as_ref()
            .and_then(|outputs| self.rows(version, model, &ids, inputs.as_ref(), outputs).ok());
        self.append_to(&self.predictions, time_ms, rows, count);
        Some(LoggedRows { log: self.clone(), time_ms, ids, version: version.clone(), outputs: outputs? })
    }

    /// Describes a request that a canary has failed. It is logged only beside another version's predictions.
    pub fn failed_rows(
        self: &Arc<Self>,
        version: &ModelVersion,
        ids: StringArray,
        code: &str,
    ) -> Option<LoggedRows> {
        let outputs = RecordBatch::try_from_iter([("error", constant(code, ids.len()))]).ok()?;
        Some(LoggedRows {
            log: self.clone(),
            time_ms: now_ms(),
            ids: Arc::new(ids),
            version: version.clone(),
            outputs,
        })
    }

    fn append_to(&self, stream: &Stream, time_ms: i64, rows: Option<RecordBatch>, count: usize) {
        match rows {
            Some(rows) => self.streams.append(stream, time_ms, rows),
            None => self.streams.count_dropped(stream, count as u64),
        }
    }

    /// Returns the sampled queries as they are stored.
    pub(super) fn rows(
        &self,
        version: &ModelVersion,
        model: &InferencePipeline,
        ids: &ArrayRef,
        inputs: Option<&RecordBatch>,
        outputs: &RecordBatch,
    ) -> Result<RecordBatch, ArrowError> {
        let layout = self.layout(version, model, inputs.map(RecordBatch::schema_ref), outputs.schema_ref());
        let mut columns = Vec::with_capacity(layout.stored.fields().len());
        columns.extend([ids.clone(), constant(&layout.label, ids.len())]);
        if let Some(inputs) = inputs {
            columns.extend(layout.logged.iter().map(|at| inputs.column(*at).clone()));
        }
        columns.extend_from_slice(outputs.columns());
        self.sample(RecordBatch::try_new(layout.stored.clone(), columns)?)
    }

    /// Samples by ID, so that all workers and versions keep the same ones.
    fn sample(&self, rows: RecordBatch) -> Result<RecordBatch, ArrowError> {
        if self.settings.sample_ppm >= LogSettings::FULL_SAMPLE {
            return Ok(rows);
        }
        let is_sampled = |id: Option<&str>| {
            let draw = id.map_or_else(random, |id| request_ids::key(id)[0]);
            Some(draw % u64::from(LogSettings::FULL_SAMPLE) < u64::from(self.settings.sample_ppm))
        };
        let mask: BooleanArray = rows.column(0).as_string::<i32>().iter().map(is_sampled).collect();
        filter_record_batch(&rows, &mask)
    }

    fn layout(
        &self,
        version: &ModelVersion,
        model: &InferencePipeline,
        inputs: Option<&SchemaRef>,
        outputs: &SchemaRef,
    ) -> Arc<Layout> {
        let fits = |layout: &&Arc<Layout>| {
            layout.version == *version && layout.inputs.as_ref() == inputs && layout.outputs == *outputs
        };
        if let Some(layout) = self.layouts.read().expect("lock poisoned").iter().find(fits) {
            return layout.clone();
        }
        let (logged, input_fields): (Vec<usize>, Vec<Field>) =
            inputs.into_iter().flat_map(|schema| self.logged_inputs(model, schema)).unzip();
        let fields =
            [vec![text_field(ID), text_field(MODEL)], input_fields, prefixed(OUTPUT, outputs)].concat();
        let layout = Arc::new(Layout {
            version: version.clone(),
            label: version.to_string(),
            inputs: inputs.cloned(),
            outputs: outputs.clone(),
            logged,
            stored: Arc::new(Schema::new(fields)),
        });
        let mut layouts = self.layouts.write().expect("lock poisoned");
        if layouts.len() >= MAX_LAYOUTS {
            layouts.clear();
        }
        layouts.push(layout.clone());
        layout
    }

    /// Returns the position and the stored field of each input to log. The names are the model's, however a request spelled them.
    fn logged_inputs(&self, model: &InferencePipeline, schema: &Schema) -> Vec<(usize, Field)> {
        let signature = model.signature();
        let names: Vec<&str> = schema.fields().iter().map(|field| field.name().as_str()).collect();
        // Derived features may have the names of raw columns, but not their values.
        if signature.feature_set.is_some() && FeatureSetVersion::find(names.iter().copied()).is_some() {
            return Vec::new();
        }
        let find = |name: &String| find_columns(std::slice::from_ref(name), &names).ok()?.pop();
        let excluded: Vec<usize> = self.settings.exclude.iter().filter_map(find).collect();
        let inputs: Vec<(usize, &str)> = match signature.table {
            Some(table) => {
                let used = table.columns.iter().filter(|column| column.required);
                used.filter_map(|column| Some((find(&column.name)?, column.name.as_str()))).collect()
            }
            None => names.iter().copied().enumerate().collect(),
        };
        let logged = inputs.into_iter().filter(|(at, _)| !excluded.contains(at));
        logged
            .map(|(at, name)| {
                (at, Field::new(format!("{INPUT}{name}"), schema.field(at).data_type().clone(), true))
            })
            .collect()
    }
}

/// A request that has been logged.
#[derive(Clone)]
#[doc(hidden)]
pub struct LoggedRows {
    pub(super) log: Arc<PredictionLog>,
    pub(super) time_ms: i64,
    pub(super) ids: ArrayRef,
    pub(super) version: ModelVersion,
    pub(super) outputs: RecordBatch,
}

impl LoggedRows {
    /// Returns the size in memory.
    pub fn bytes(&self) -> usize {
        self.ids.get_array_memory_size() + self.outputs.get_array_memory_size()
    }

    /// Logs that a shadow has failed on the same queries, with the error's code as its only output.
    pub fn append_shadow_error(&self, version: &ModelVersion, model: &InferencePipeline, code: &str) {
        if let Ok(errors) = RecordBatch::try_from_iter([("error", constant(code, self.ids.len()))]) {
            self.append_shadow(version, model, &Predictions::Table(errors));
        }
    }

    /// Logs a shadow's predictions for the same queries, beside those that were served.
    pub fn append_shadow(
        &self,
        version: &ModelVersion,
        model: &InferencePipeline,
        predictions: &Predictions,
    ) {
        let count = self.ids.len();
        let outputs = output_table(model, predictions, count);
        let rows = outputs.and_then(|outputs| self.shadow_rows(version, &outputs).ok());
        self.log.append_to(&self.log.shadow, self.time_ms, rows, count);
    }

    /// Returns a shadow's outputs for the sampled queries as they are stored.
    pub(super) fn shadow_rows(
        &self,
        version: &ModelVersion,
        outputs: &RecordBatch,
    ) -> Result<RecordBatch, ArrowError> {
        let count = self.ids.len();
        let mut fields = Vec::from([ID, MODEL, SERVED_MODEL].map(text_field));
        fields.extend(prefixed(OUTPUT, outputs.schema_ref()));
        fields.extend(prefixed(SERVED_OUTPUT, self.outputs.schema_ref()));
        let mut columns = vec![self.ids.clone()];
        columns.extend([version, &self.version].map(|version| constant(&version.to_string(), count)));
        columns.extend(outputs.columns().iter().chain(self.outputs.columns()).cloned());
        self.log.sample(RecordBatch::try_new(Arc::new(Schema::new(fields)), columns)?)
    }
}

fn output_table(model: &InferencePipeline, predictions: &Predictions, rows: usize) -> Option<RecordBatch> {
    match predictions {
        Predictions::Table(table) => Some(table.clone()),
        Predictions::Tensors(tensors) => model.runtime.output_table(tensors, rows),
    }
}

fn text_field(name: &str) -> Field {
    Field::new(name, DataType::Utf8, true)
}

fn prefixed(prefix: &str, schema: &Schema) -> Vec<Field> {
    let fields = schema.fields().iter();
    fields
        .map(|field| Field::new(format!("{prefix}{}", field.name()), field.data_type().clone(), true))
        .collect()
}

fn constant(text: &str, rows: usize) -> ArrayRef {
    Arc::new(StringArray::from_iter_values(repeat_n(text, rows)))
}
