//! The environment of one attempt at a step.

use std::{
    collections::BTreeMap,
    fmt::Display,
    sync::{
        Arc, Mutex, MutexGuard,
        atomic::{AtomicBool, Ordering},
    },
};

use axum::Router;
use dml_compute::table::condense;
use dml_core::{
    Note,
    workflow::{AttemptReport, Grant},
};
use dml_net_client::{Client, client::outage::Outages};
use dml_net_protocol::{
    remedies::{Interface, OptionGroup, Syntax},
    routes::FILE_PREFIX,
};
use dml_net_transport::memory::{MemoryUse, Reservation};
use futures_util::future::BoxFuture;
use serde_json::Value;
use tokio::sync::Notify;

use crate::{
    log::{StepLog, printable},
    options::WorkflowOptions,
};

/// The size to which each text of a note is shortened.
const MAX_NOTE_TEXT_BYTES: usize = 2048;

/// The number of notes from which an attempt only logs further ones.
const MAX_NOTES: usize = 1000;

/// The memory for the buffers of a step through which rows pass.
pub(super) const STREAMING_BYTES: u64 = 32 << 20;

/// The fields of `run` that SQL and commands can use by name.
pub(crate) const INTERVAL_BINDINGS: [&str; 4] = ["interval_start", "interval_end", "start_date", "end_date"];

/// The run that an attempt belongs to, and the services that it can use. Cloning it is cheap.
#[derive(Clone)]
pub struct StepContext(Arc<Attempt>);

struct Attempt {
    grant: Grant,
    client: Client,
    api: Router,
    /// The tokens of the attempt, which are masked like the secrets of connections.
    tokens: Mutex<Vec<String>>,
    outages: Arc<Outages>,
    options: Arc<WorkflowOptions>,
    memory: Reservation,
    log: Mutex<StepLog>,
    notes: Mutex<Vec<Note>>,
    progress: Mutex<Option<String>>,
    is_waiting: AtomicBool,
    is_stopped: AtomicBool,
    cleanups: Mutex<Vec<BoxFuture<'static, ()>>>,
    /// Makes the worker report to the scheduler at once.
    news: Arc<Notify>,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().expect("lock poisoned")
}

impl StepContext {
    pub(super) fn new(
        grant: Grant,
        (client, api): (Client, Router),
        options: Arc<WorkflowOptions>,
        memory: Reservation,
        news: Arc<Notify>,
    ) -> Self {
        let outages = Arc::<Outages>::default();
        Self(Arc::new(Attempt {
            grant,
            client: client.outlasting(outages.clone()),
            api,
            tokens: Mutex::default(),
            outages,
            options,
            memory,
            log: Mutex::default(),
            notes: Mutex::default(),
            progress: Mutex::default(),
            is_waiting: AtomicBool::new(false),
            is_stopped: AtomicBool::new(false),
            cleanups: Mutex::default(),
            news,
        }))
    }

    /// Returns a client that acts for the workflow's owner.
    ///
    /// Its requests wait while the cluster is unavailable.
    pub fn client(&self) -> &Client {
        &self.0.client
    }

    /// Returns the worker's API, in which every request is one of the workflow's owner.
    pub(crate) fn api(&self) -> Router {
        self.0.api.clone()
    }

    /// Masks a token in all that the attempt reports from now on.
    pub(crate) fn hide(&self, token: &str) {
        lock(&self.0.tokens).push(token.into());
    }

    pub(super) fn redact(&self, text: &str) -> String {
        let text = self.0.options.connections.redact(text);
        lock(&self.0.tokens).iter().fold(text, |text, token| text.replace(token, "***"))
    }

    pub(super) fn outages(&self) -> &Outages {
        &self.0.outages
    }

    /// Returns the workflow's owner.
    pub fn owner(&self) -> &str {
        self.0.grant.id.run.owner()
    }

    /// Returns the workflow's name.
    pub fn workflow(&self) -> &str {
        &self.0.grant.workflow
    }

    /// Returns the number of the workflow's version.
    pub fn workflow_version(&self) -> u64 {
        self.0.grant.version
    }

    /// Returns the run's ID.
    pub fn run_id(&self) -> &str {
        self.0.grant.id.run.name()
    }

    /// Returns the step's name.
    pub fn step(&self) -> &str {
        &self.0.grant.step.name
    }

    /// Returns the position of the item, if the step has `for_each`.
    pub fn item(&self) -> Option<u32> {
        self.0.grant.step.for_each.as_ref().map(|_| self.0.grant.id.item)
    }

    /// Returns the number of this attempt, from 1.
    pub fn attempt(&self) -> u32 {
        self.0.grant.id.attempt
    }

    /// Returns 32 hexadecimal digits that are the same for all attempts at this step and item, and for nothing else.
    pub fn idempotency_key(&self) -> &str {
        &self.0.grant.idempotency_key
    }

    /// Returns `true` if an earlier run may have had its effects for the same interval, under other idempotency keys.
    pub fn is_rerun(&self) -> bool {
        self.0.grant.scope.get("run").and_then(|run| run["rerun"].as_bool()).unwrap_or(false)
    }

    /// Returns the run's parameters.
    pub fn params(&self) -> BTreeMap<String, Value> {
        let params = self.0.grant.scope.get("params").and_then(Value::as_object);
        params.into_iter().flatten().map(|(name, value)| (name.clone(), value.clone())).collect()
    }

    /// Returns the values that SQL and commands can use by name: the parameters, `interval_start` and `interval_end`
    /// as RFC 3339 strings in UTC, the local dates `start_date` and `end_date` unless parameters have those names,
    /// and `item` if the step has `for_each`.
    pub fn bindings(&self) -> BTreeMap<String, Value> {
        let scope = &self.0.grant.scope;
        let mut bindings = self.params();
        for name in INTERVAL_BINDINGS {
            if let Some(value) = scope.get("run").and_then(|run| run.get(name)) {
                bindings.entry(name.into()).or_insert_with(|| value.clone());
            }
        }
        bindings.extend(scope.get("item").map(|item| ("item".into(), item.clone())));
        bindings
    }

    /// Returns the name for a dataset or a training that the definition does not name: `WORKFLOW.STEP[.ITEM]`.
    pub fn default_name(&self) -> String {
        let item = self.item().map(|item| format!(".{item}")).unwrap_or_default();
        format!("{}.{}{item}", self.workflow(), self.step())
    }

    /// Appends lines to the attempt's log. The secrets of the worker's connections are masked.
    pub fn log(&self, text: impl Display) {
        lock(&self.0.log).push(&self.redact(&text.to_string()));
    }

    /// Logs notes and warnings, and attaches them to the step, where the run's status shows them. Secrets are masked.
    pub fn add_notes(&self, notes: &[Note]) {
        for mut note in self.interface().notes(notes) {
            // A default name stands for the step's latest result, which may well be empty.
            if note.code == "replaced-by-empty" && self.0.grant.step.arguments["name"].is_null() {
                continue;
            }
            for text in note.columns.iter_mut().chain([&mut note.code, &mut note.message]) {
                *text = printable(&self.redact(text), MAX_NOTE_TEXT_BYTES);
            }
            let mut known = lock(&self.0.notes);
            if !known.contains(&note) {
                self.log(format_args!("{}: {note}", if note.warning { "warning" } else { "note" }));
                known.push(note);
                known.truncate(MAX_NOTES);
            }
        }
    }

    /// Replaces the line that shows the attempt's progress, such as `120,000 rows`.
    pub fn progress(&self, text: impl Display) {
        let text = self.redact(&text.to_string());
        *lock(&self.0.progress) = Some(text.chars().take(200).collect());
    }

    /// Gives the step's slots and memory to other steps for the rest of the attempt. Call it before a long wait.
    pub fn release_slot(&self) {
        self.0.memory.set(0);
        if !self.0.is_waiting.swap(true, Ordering::Relaxed) {
            self.0.news.notify_one();
        }
    }

    /// Returns `true` once the attempt is over. Work on other threads must poll this, because it is not dropped.
    pub fn is_stopped(&self) -> bool {
        self.0.is_stopped.load(Ordering::Relaxed)
    }

    /// Registers work for the case that the run is cancelled or the attempt times out. It does not run if the attempt
    /// ends by itself or moves to another worker.
    pub fn on_cancel(&self, cleanup: impl Future<Output = ()> + Send + 'static) {
        lock(&self.0.cleanups).push(Box::pin(cleanup));
    }

    pub(crate) fn options(&self) -> &WorkflowOptions {
        &self.0.options
    }

    /// Returns the memory in bytes that the step's `requires` declares, if any.
    pub(crate) fn declared_memory(&self) -> Option<u64> {
        Some(self.0.grant.step.requires.memory).filter(|bytes| *bytes > 0)
    }

    /// Returns the attempt's share of the worker's memory budget.
    pub(crate) fn memory(&self) -> &Reservation {
        &self.0.memory
    }

    /// Waits until the attempt has `bytes`, or as much as a step can get on this worker. Call it before using any.
    pub(crate) async fn reserve_memory(&self, bytes: u64) {
        let memory = &self.0.memory;
        let attainable = || bytes.min(memory.budget().ceiling(MemoryUse::Step));
        if attainable() <= memory.bytes() {
            return;
        }
        self.progress("waiting for memory");
        // A waiter that holds nothing cannot deadlock.
        memory.set(0);
        while memory.grow_to(attainable()).await.is_err() {}
        *lock(&self.0.progress) = None;
    }

    /// Releases all memory but that for streaming a result.
    pub(crate) fn release_working_memory(&self) {
        self.0.memory.set(self.0.memory.bytes().min(STREAMING_BYTES));
    }

    pub(super) fn grant(&self) -> &Grant {
        &self.0.grant
    }

    pub(super) fn is_waiting(&self) -> bool {
        self.0.is_waiting.load(Ordering::Relaxed)
    }

    pub(super) fn stop(&self) {
        self.0.is_stopped.store(true, Ordering::Relaxed);
    }

    pub(super) fn take_cleanups(&self) -> Vec<BoxFuture<'static, ()>> {
        std::mem::take(&mut lock(&self.0.cleanups))
    }

    /// Returns the terms in which this step states remedies.
    pub(crate) fn interface(&self) -> Interface {
        let step = &self.0.grant.step;
        let reads_file =
            step.arguments["dataset"].as_str().is_some_and(|table| table.starts_with(FILE_PREFIX));
        if step.kind == "predict" && reads_file {
            return Interface::new(Syntax::Workflow, &[OptionGroup::Reading, OptionGroup::MaxFailed]);
        }
        Interface::of_step(&step.kind)
    }

    pub(super) fn notes(&self) -> Vec<Note> {
        condense(lock(&self.0.notes).clone())
    }

    pub(super) fn log_text(&self) -> String {
        lock(&self.0.log).text()
    }

    pub(super) fn report(&self) -> AttemptReport {
        let mut report = AttemptReport::default();
        report.is_waiting = self.is_waiting();
        let outage = self.0.outages.current().map(|error| format!("waiting for the cluster: {error}"));
        report.progress = outage.or_else(|| lock(&self.0.progress).clone());
        report.log = lock(&self.0.log).tail();
        report
    }
}
