//! One attempt at a step: the ledger accepts its beginning, the step runs, and the ledger records its end.

use std::{collections::BTreeMap, panic::AssertUnwindSafe, time::Duration};

use dml_core::{
    Digest,
    ledger::{Actor, Command, ContentRef, Operation, Outcome, Query, RunChange},
    workflow::{
        AttemptEnd, AttemptLog, MAX_ERROR_BYTES, MAX_INLINE_LOG_BYTES, MAX_NESTING, MAX_OUTPUT_BYTES, nesting,
    },
};
use dml_net_client::{client::outage, link::Link};
use dml_net_protocol::{
    format::{size, span},
    ledger::{Consistency, ReadRequest},
    problem::Problem,
    random::random,
};
use futures_util::{FutureExt, future::join_all};
use serde_json::Value;
use tokio::{
    sync::watch,
    time::{sleep, timeout},
};

use crate::{
    connection::Connections,
    context::{STREAMING_BYTES, StepContext},
    definition::CUSTOM,
    empty_result,
    kinds::built_in,
    log::printable,
    step::StepError,
    template,
};

const RETRY_DELAY: Duration = Duration::from_millis(250);

/// The number of times that one attempt starts over after a transfer broke off for no stated reason.
const MAX_RESTARTS: u32 = 5;

/// The limit on all restarts. Each waits for a majority, so an error that outlasts them is not an outage.
const MAX_OUTAGE_RESTARTS: u32 = 30;

/// The delay before an attempt starts over. It triples after each of those times.
const RESTART_DELAY: Duration = Duration::from_millis(500);

/// The time for undoing the work of an attempt that was cancelled or timed out.
const CLEANUP_TIMEOUT: Duration = Duration::from_secs(10);

/// The kinds of steps through which rows pass.
const STREAMING_KINDS: [&str; 4] = ["import", "export", "check", "command"];

/// The reason why the worker stops an attempt early.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Interruption {
    /// The run was cancelled.
    Cancelled,
    /// The ledger has already recorded an end.
    Ended,
    /// The worker is shutting down.
    Shutdown,
}

pub(super) async fn perform(
    link: Link,
    worker: String,
    context: StepContext,
    mut interrupted: watch::Receiver<Option<Interruption>>,
) {
    let grant = context.grant();
    let id = &grant.id;
    let committer = Committer { link, actor: Actor::new(id.run.owner(), &worker, false), context: &context };
    if committer.commit(RunChange::Begin { id: id.clone(), worker }).await != Some(Ok(1)) {
        return;
    }
    let interruption = async { interrupted.wait_for(Option::is_some).await.ok().and_then(|reason| *reason) };
    let limit = grant.step.timeout_ms.map_or(Duration::MAX, Duration::from_millis);
    let (end, needs_cleanup) = tokio::select! {
        biased;
        reason = interruption => (AttemptEnd::Released, reason == Some(Interruption::Cancelled)),
        result = execute_despite_outages(&context) => (ending(&context, result), false),
        () = context.outages().sleep_while_available(limit) => {
            let error = StepError::new(format!("the attempt exceeded its timeout of {}", span(limit.as_secs())));
            (ending(&context, Err(error)), true)
        }
    };
    context.stop();
    // The cleanups refer to the context, so they are taken out of it even if they are not needed.
    let cleanups = context.take_cleanups();
    if needs_cleanup && timeout(CLEANUP_TIMEOUT, join_all(cleanups)).await.is_err() {
        context.log("the work that this attempt started could not be stopped in time");
    }
    let log = committer.store_log().await;
    committer.commit(RunChange::End { id: id.clone(), end, log }).await;
}

/// Runs the step. Its requests wait for the end of an outage, but a streamed transfer cannot, so the step then starts over.
async fn execute_despite_outages(context: &StepContext) -> Result<Value, StepError> {
    let mut restarts = 0;
    let mut unexplained = 0;
    loop {
        let result = execute(context).await;
        let (Err(error), Some(interruption)) = (&result, context.outages().take_interruption()) else {
            return result;
        };
        unexplained += u32::from(interruption == outage::Interruption::Unexplained);
        restarts += 1;
        if context.grant().step.at_most_once || unexplained > MAX_RESTARTS || restarts > MAX_OUTAGE_RESTARTS {
            return result;
        }
        context.log(format_args!("starting over once the cluster is available: {error}"));
        sleep(RESTART_DELAY * 3_u32.pow(unexplained).max(restarts)).await;
        // This read needs a majority, and waits for one.
        context.client().workflow(context.workflow()).await?;
    }
}

async fn execute(context: &StepContext) -> Result<Value, StepError> {
    let grant = context.grant();
    let arguments = &grant.step.arguments;
    let empty = Value::Object(Default::default());
    let (name, kinds, arguments) = match arguments["kind"].as_str().filter(|_| grant.step.kind == CUSTOM) {
        Some(name) => (name, &context.options().custom, arguments.get("with").unwrap_or(&empty)),
        None => (grant.step.kind.as_str(), built_in(), arguments),
    };
    let kind = kinds
        .get(name)
        .ok_or_else(|| StepError::new(format!("this worker does not know the step '{name}'")))?;
    let arguments = template::render(arguments, kind, &grant.scope).map_err(StepError::permanent)?;
    let buffers = if STREAMING_KINDS.contains(&grant.step.kind.as_str()) { STREAMING_BYTES } else { 0 };
    context.reserve_memory(buffers.max(grant.step.requires.memory)).await;
    let result = AssertUnwindSafe(kind.step.run_json(arguments, context)).catch_unwind().await;
    let outputs = result.unwrap_or_else(|panic| {
        let message =
            panic.downcast_ref::<String>().map(String::as_str).or(panic.downcast_ref::<&str>().copied());
        Err(StepError::new(format!("the step panicked: {}", message.unwrap_or("no message"))))
    })?;
    empty_result::hide_if_tested(context, outputs).await
}

/// Converts a step's result to what the ledger stores, without secrets and within its limits.
fn ending(context: &StepContext, result: Result<Value, StepError>) -> AttemptEnd {
    let connections = &context.options().connections;
    let error = match result.and_then(|outputs| checked_outputs(outputs, connections)) {
        Ok(outputs) => return AttemptEnd::Succeeded(outputs),
        Err(error) => error,
    };
    let mut message = context.redact(&error.to_string());
    // These steps report the errors of other programs, whose flags are not DML's.
    if !["command", "http", CUSTOM].contains(&context.grant().step.kind.as_str()) {
        message = context.interface().error(&message);
    }
    let message = printable(&message, MAX_ERROR_BYTES);
    tracing::info!(
        workflow = context.workflow(),
        run = context.run_id(),
        step = context.step(),
        error = message,
        "a step has failed"
    );
    if error.is_permanent() { AttemptEnd::FailedPermanently(message) } else { AttemptEnd::Failed(message) }
}

fn checked_outputs(outputs: Value, connections: &Connections) -> Result<BTreeMap<String, Value>, StepError> {
    if nesting(&outputs) > MAX_NESTING {
        return Err(StepError::permanent(format!(
            "the outputs are nested more than {MAX_NESTING} levels deep"
        )));
    }
    let outputs = redact(outputs, connections);
    let bytes = outputs.to_string().len();
    if bytes > MAX_OUTPUT_BYTES {
        let sizes = format!("{}, and the limit is {}", size(bytes as u64), size(MAX_OUTPUT_BYTES as u64));
        return Err(StepError::permanent(format!(
            "the outputs have {sizes}: pass large results as datasets"
        )));
    }
    let fields = serde_json::from_value::<Option<_>>(outputs);
    fields
        .map(Option::unwrap_or_default)
        .map_err(|_| StepError::permanent("the outputs must be a JSON object"))
}

fn redact(value: Value, connections: &Connections) -> Value {
    match value {
        Value::String(text) => connections.redact(&text).into(),
        Value::Array(items) => items.into_iter().map(|item| redact(item, connections)).collect(),
        Value::Object(fields) => fields
            .into_iter()
            .map(|(name, field)| (connections.redact(&name), redact(field, connections)))
            .collect(),
        Value::Null | Value::Bool(_) | Value::Number(_) => value,
    }
}

struct Committer<'a> {
    link: Link,
    actor: Actor,
    context: &'a StepContext,
}

impl Committer<'_> {
    /// Commits a change, however long the ledger is unavailable, so that finished work outlasts an outage.
    async fn commit(&self, change: RunChange) -> Option<Outcome> {
        let id = Digest::of_value(&(random(), random()));
        let run = self.context.grant().id.run.clone();
        let command = Command::new(id, self.actor.clone(), run, Operation::Run(change)).ok()?;
        let command = command.with_notes(self.context.notes());
        loop {
            match self.link.write_ledger(&command).await {
                Ok(outcome) => return Some(outcome),
                Err(error) => tracing::debug!(%error, "failed to commit a change to a run"),
            }
            sleep(RETRY_DELAY).await;
        }
    }

    /// Returns the attempt's log. If a long one cannot be stored, its end is kept.
    async fn store_log(&self) -> Option<AttemptLog> {
        let text = self.context.log_text();
        if text.len() > MAX_INLINE_LOG_BYTES {
            match self.store_content(text.clone()).await {
                Ok(content) => return Some(AttemptLog::Content(content)),
                Err(error) => tracing::warn!(%error, "failed to store the log of a step"),
            }
        }
        AttemptLog::tail_of(&text)
    }

    async fn store_content(&self, text: String) -> Result<ContentRef, Problem> {
        let query = Query::CheckAppend { key: self.context.grant().id.run.clone(), expect: None };
        let request =
            ReadRequest { actor: self.actor.clone(), query, consistency: Consistency::Linearizable };
        let response = self.link.read_ledger(&request).await?;
        let stamp = response.listing.map_err(|rejection| Problem::internal(format!("{rejection:?}")))?.stamp;
        let upload = self.link.local_upload();
        let chunk = upload.put(text).await?;
        let (id, _) = upload.create_content(stamp, response.min_replicas, vec![chunk.clone()]).await?;
        Ok(ContentRef::new(id, stamp, chunk.bytes, chunk.digest))
    }
}
