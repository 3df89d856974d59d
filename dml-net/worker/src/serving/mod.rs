//! A worker's part in deployments: the models that it has loaded, its heartbeat, and the steps of tasks.
//!
//! The worker keeps a copy of all deployments and of their model files, so it answers online requests without any db
//! node. [`dml_core::serving`] decides which models it keeps loaded and which steps it performs.

mod agent;
mod decoding_notes;
#[doc(hidden)]
pub mod drift;
mod explanation_limit;
mod feature_sets;
mod hosts;
mod meter;
mod mirror_queue;
mod model_cache;
mod model_store;
pub mod onnx;
mod part;
mod part_log;
mod part_notes;
mod part_output;
mod part_trial;
mod pipeline;
mod prediction_log;
mod publish;
#[doc(hidden)]
pub mod python;
#[doc(hidden)]
pub mod request_ids;
mod routes;
mod runtime;
mod split;
mod step;
#[doc(hidden)]
pub mod task_input;
mod task_rows;
mod trial_columns;
mod turns;

use std::sync::Arc;

use dml_compute::Engine;
use dml_net_transport::memory::MemoryBudget;
use dml_net_workflows::AllowedPrograms;
use tokio::sync::Notify;

pub(crate) use self::agent::run;
#[doc(hidden)]
pub use self::{
    decoding_notes::add_decoding_notes,
    meter::Mode,
    mirror_queue::{MirrorLane, MirrorPermit, MirrorQueue},
    model_cache::{LOADED_SIZE_FACTOR, ModelCache, ModelOrigin, loaded_bytes},
    pipeline::{InferencePipeline, Invocation, VersionDetails},
    prediction_log::{LogPart, LoggedRows, PredictionLog, actuals_stream_name, log_columns},
    request_ids::REQUEST_ID_COLUMN,
    routes::{OnlineRoute, ServedVersion},
    runtime::{LoadedModel, ModelSignature, Predictions, Queries},
    task_rows::TaskRows,
    trial_columns::{RouteColumns, TrialColumns},
};
use dml_net_client::link::{InputCache, Link};

use self::{
    feature_sets::FeatureSets,
    model_store::{ModelStore, ModelUsage},
    onnx::OnnxOptions,
    python::PythonOptions,
    routes::Routes,
    turns::Turns,
};
use crate::streams::Streams;

/// The state that a worker's online requests and steps share.
#[doc(hidden)]
pub struct Serving {
    worker: String,
    slots: usize,
    link: Link,
    cache: Arc<InputCache>,
    models: Arc<ModelStore>,
    routes: Routes,
    turns: Turns,
    mirrors: Arc<MirrorQueue>,
    /// Notified when the coordinator should hear from this worker before the next heartbeat is due.
    news: Arc<Notify>,
}

/// The resources that a worker has for deployments.
pub(crate) struct ServingResources {
    pub(crate) slots: usize,
    pub(crate) memory: MemoryBudget,
    pub(crate) onnx: OnnxOptions,
    pub(crate) programs: AllowedPrograms,
    pub(crate) streams: Arc<Streams>,
}

impl Serving {
    pub(crate) fn new(
        worker: String,
        link: Link,
        engine: Arc<Engine>,
        cache: Arc<InputCache>,
        resources: ServingResources,
    ) -> Self {
        let ServingResources { slots, memory, onnx, programs, streams } = resources;
        let hosts = PythonOptions { programs, limits: onnx };
        let news = Arc::<Notify>::default();
        let mirrors = Arc::new(MirrorQueue::new(memory.clone()));
        let models = Arc::new(ModelStore::new(link.clone(), engine, hosts, slots, memory, news.clone()));
        Self {
            worker,
            slots,
            routes: Routes::new(link.clone(), models.clone(), streams),
            link,
            cache,
            models,
            turns: Turns::new(slots),
            mirrors,
            news,
        }
    }

    pub fn onnx(&self) -> &OnnxOptions {
        self.models.onnx()
    }

    pub fn model_cache(&self) -> &Arc<ModelCache> {
        &self.models.cache
    }

    pub fn feature_sets(&self) -> &FeatureSets {
        &self.models.feature_sets
    }

    pub(crate) fn model_usage(&self) -> ModelUsage {
        self.models.usage()
    }

    pub fn mirrors(&self) -> &Arc<MirrorQueue> {
        &self.mirrors
    }

    pub fn routes(&self) -> &Routes {
        &self.routes
    }

    /// Sends the next heartbeat at once, because a deployment or a task has changed.
    pub fn wake(&self) {
        self.news.notify_one();
    }
}
