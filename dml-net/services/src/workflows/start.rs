//! The requests that create runs: manual runs and webhooks.

use std::collections::BTreeMap;

use dml_core::{
    Digest, ErrorCode, Scope,
    ledger::{Key, Namespace, Operation, Reference, Selector, Workflow, WorkflowChange},
    workflow::{
        Cause, Interval, MAX_INPUT_BYTES, MAX_NESTING, Parameter, RunRequest, nesting, resolve_parameters,
    },
};
use dml_net_protocol::{
    calendar::CronCalendar,
    clock::now,
    compile_once,
    problem::Problem,
    view::{NewRun, RunView},
    workflows::{RunInputs, WorkflowQuery},
};
use serde_json::Value;

use super::{
    Workflows,
    definitions::{compile, no_version},
    query,
};
use crate::{Requester, deployments::status::own_key, idempotency::IdempotencyKey, ledger::UserLedger};

pub(super) fn bad_field(detail: impl Into<String>) -> Problem {
    Problem::of(ErrorCode::BadField, detail)
}

pub(super) fn resolve(
    declared: &BTreeMap<String, Parameter>,
    given: &BTreeMap<String, Value>,
) -> Result<BTreeMap<String, Value>, Problem> {
    resolve_parameters(declared, given)
        .map_err(|error| Problem::of(ErrorCode::BadParameter, error.to_string()))
}

/// Returns the inputs of a version, or else those of the applied one.
pub(super) async fn inputs(
    ledger: &UserLedger,
    key: &Key,
    version: Option<u64>,
) -> Result<RunInputs, Problem> {
    let (workflow, response) =
        query::read_workflow(ledger, key, WorkflowQuery::Inputs { workflow: key.clone(), version }, false)
            .await?;
    if version.or(workflow.version).is_none() {
        let name = workflow.name;
        let newest = workflow.latest_version;
        let detail =
            format!("'{name}' has not been applied: use `dml workflow apply`, or run {name}@{newest}");
        return Err(Problem::of(ErrorCode::NotApplied, detail));
    }
    response.inputs.ok_or_else(|| no_version(&workflow.name, version.unwrap_or_default()))
}

#[compile_once]
impl Workflows<'_> {
    /// Starts a run of a stored workflow, or of the definition in the request.
    pub async fn start_run(
        &self,
        user: &Requester,
        idempotency: &IdempotencyKey,
        new: NewRun,
    ) -> Result<RunView, Problem> {
        let ledger = self.0.ledger(user, Scope::Write)?;
        let request = Digest::of_value(&new);
        let (key, inputs) = match (new.workflow, new.source) {
            (Some(text), None) => {
                let (name, version) = match Reference::parse(&text)
                    .map(|reference| (reference.name, reference.selector))
                {
                    Ok((name, None)) => (name, None),
                    Ok((name, Some(Selector::Number(number)))) => (name, Some(number)),
                    _ => return Err(bad_field("give a workflow as NAME, or as NAME@VERSION with a number")),
                };
                let key = own_key(&ledger, Namespace::Workflow, name)?;
                let inputs = inputs(&ledger, &key, version).await?;
                (key, inputs)
            }
            (None, Some(source)) => {
                let (key, definition) = compile(&ledger, source).await?;
                // Wrong parameters should leave no version behind.
                resolve(&definition.params, &new.params)?;
                let mut inputs = RunInputs::new(0, &definition);
                let change =
                    WorkflowChange::Define { definition: definition.into(), applies: false, pauses: false };
                // Defining twice is harmless, and the request's idempotency key belongs to the run.
                inputs.version = ledger
                    .write(&IdempotencyKey::default(), &key, Operation::Workflow(change))
                    .await?
                    .version;
                (key, inputs)
            }
            _ => return Err(bad_field("give either workflow or source")),
        };
        let mut run = RunRequest::default();
        run.params = new.params;
        start(&ledger, (idempotency, request), &key, inputs, run).await
    }

    /// Starts a run with `body` as its event.
    pub async fn webhook(
        &self,
        user: &Requester,
        name: &str,
        idempotency: &IdempotencyKey,
        body: Value,
    ) -> Result<RunView, Problem> {
        let ledger = self.0.ledger(user, Scope::Write)?;
        let key = own_key(&ledger, Namespace::Workflow, name)?;
        let inputs = inputs(&ledger, &key, None).await?;
        if !inputs.triggers.webhook {
            let detail = format!("'{name}' has no webhook: add `webhook = true` to its [trigger]");
            return Err(Problem::not_found(detail));
        }
        if body.to_string().len() > MAX_INPUT_BYTES || nesting(&body) > MAX_NESTING {
            let limits = format!("{} KiB and {MAX_NESTING} levels", MAX_INPUT_BYTES >> 10);
            return Err(bad_field(format!("the body of a webhook may have at most {limits}")));
        }
        let request = Digest::of_value(&body);
        let mut run = RunRequest::default();
        run.cause = Cause::Webhook;
        run.params =
            inputs.params.keys().filter_map(|name| Some((name.clone(), body.get(name)?.clone()))).collect();
        run.event = body;
        start(&ledger, (idempotency, request), &key, inputs, run).await
    }
}

/// Completes the request for a run, and creates the run once for each idempotency key.
async fn start(
    ledger: &UserLedger,
    (idempotency, request): (&IdempotencyKey, Digest),
    key: &Key,
    inputs: RunInputs,
    mut run: RunRequest,
) -> Result<RunView, Problem> {
    let now_ms = now().as_millis() as u64;
    // With a schedule, the run covers the latest complete interval, so that it does what a scheduled run would.
    let interval = inputs.triggers.schedule.as_ref().and_then(|schedule| {
        Some(schedule.interval(&CronCalendar, schedule.before(&CronCalendar, now_ms + 1)?))
    });
    run.interval = interval.unwrap_or(Interval::at(now_ms));
    run.version = inputs.version;
    run.params = resolve(&inputs.params, &run.params)?;
    let seed = idempotency.command_id(&request);
    let change = WorkflowChange::Start { seed, request: run };
    ledger.write_for(idempotency, request, key, Operation::Workflow(change)).await?;
    query::run(ledger, &Workflow::run_key(key, &seed), false).await
}
