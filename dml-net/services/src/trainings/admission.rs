//! Admission control: determines what the jobs of a new resource need, and refuses what no worker can hold.

use dml_core::{
    Body, ErrorCode, JobRequirements, Requirements, TrainingSpec, WorkerResources,
    node::Request,
    resources::{MAX_LABEL_BYTES, MAX_LABELS, is_valid_label, round_memory},
};
use dml_net_protocol::{
    format::size,
    problem::Problem,
    view::{NewRequirements, NodeDetails},
};

use crate::{Context, lookup::unexpected_response};

/// Maximum number of slots per work unit.
const MAX_SLOTS: u32 = 1024;

/// Returns the requirements of the jobs of `body`. A model that no worker can fit whole is sharded if possible,
/// which changes the plan in `body`.
///
/// Missing labels and slots are not an error: the jobs wait for a suitable worker.
pub(super) async fn admit(
    cx: &Context,
    body: &mut Body,
    requested: &NewRequirements,
) -> Result<JobRequirements, Problem> {
    let declared = check_requirements(requested)?;
    let worker = &cx.worker;
    let requirements = worker.estimate(body, declared.clone(), worker.slots.resources().threads).await?;
    if requirements == JobRequirements::default() {
        return Ok(requirements);
    }
    let workers = active_workers(cx).await?;
    // Workers that report no resources get only the default class, so an estimate would keep the jobs from them.
    if !workers.is_empty() && workers.iter().all(|worker| worker.resources.is_none()) {
        return Ok(JobRequirements::new(declared));
    }
    let mut candidates: Vec<(String, WorkerResources)> =
        workers.into_iter().filter_map(|worker| Some((worker.node.id, worker.resources?))).collect();
    candidates
        .retain(|(_, worker)| declared.labels.is_subset(&worker.labels) && declared.slots <= worker.slots);
    let threads = candidates.iter().map(|(_, resources)| resources.threads).max().unwrap_or(1);
    let Some((name, largest)) = candidates.into_iter().max_by_key(|(_, resources)| resources.memory) else {
        return Ok(requirements);
    };
    let mut requirements = worker.estimate(body, declared.clone(), threads).await?;
    // An existing resource may have finished on workers that have left since.
    if requirements.peak_memory() <= largest.memory || exists(cx, body).await? {
        return Ok(requirements);
    }
    if let Body::Training(training) = body {
        shard_large_models(cx, &mut training.spec, threads, largest.memory).await?;
        requirements = worker.estimate(body, declared, threads).await?;
    }
    if requirements.peak_memory() <= largest.memory || exists(cx, body).await? {
        return Ok(requirements);
    }
    let (subject, remedy) = explain(body, &requirements, largest.memory);
    let detail = format!(
        "{subject} needs up to {} of memory, but the largest worker, {name}, has {} for work units: add a worker \
         with more memory, or {remedy}",
        size(requirements.peak_memory()),
        size(largest.memory)
    );
    Err(Problem::of(ErrorCode::NotEnoughMemory, detail))
}

/// Returns `true` if the resource that the user would create exists already.
pub(super) async fn exists(cx: &Context, body: &Body) -> Result<bool, Problem> {
    Ok(cx.worker.link.record(body.id_for(cx.new_owner().await?)).await?.is_some())
}

fn check_requirements(requested: &NewRequirements) -> Result<Requirements, Problem> {
    let invalid = |detail: String| Err(Problem::of(ErrorCode::BadRequirements, detail));
    let slots = requested.slots.unwrap_or(1);
    if !(1..=MAX_SLOTS).contains(&slots) {
        return invalid(format!("requires.slots must be from 1 to {MAX_SLOTS}, not {slots}"));
    }
    if requested.memory == Some(0) {
        return invalid("requires.memory must be at least 1 byte: leave it out to use the estimates".into());
    }
    if requested.labels.len() > MAX_LABELS {
        return invalid(format!(
            "requires.labels can have at most {MAX_LABELS} labels, not {}",
            requested.labels.len()
        ));
    }
    if let Some(index) = requested.labels.iter().position(|label| !is_valid_label(label)) {
        return invalid(format!(
            "requires.labels[{index}] must have 1 to {MAX_LABEL_BYTES} ASCII letters, digits or the characters - _ . / ="
        ));
    }
    let mut declared = Requirements::default();
    declared.labels = requested.labels.iter().cloned().collect();
    declared.slots = slots;
    declared.memory = requested.memory.unwrap_or(0);
    Ok(declared)
}

async fn active_workers(cx: &Context) -> Result<Vec<NodeDetails>, Problem> {
    let response = cx.worker.link.ask_extended(&Request::Workers.into()).await?;
    let workers = NodeDetails::workers(response).ok_or_else(unexpected_response)?;
    Ok(workers.into_iter().filter(|worker| worker.active).collect())
}

/// Partitions the rows of each model that needs more than `memory`, if its algorithm supports that.
async fn shard_large_models(
    cx: &Context,
    spec: &mut TrainingSpec,
    threads: u32,
    memory: u64,
) -> Result<(), Problem> {
    let dataset = cx.dataset(spec.problem.dataset).await?;
    let estimator = cx.worker.engine.memory_estimator(&dataset, threads as usize);
    for index in 0..spec.candidate_count() {
        let model = &spec.models[index];
        if round_memory(estimator.fit(spec, model)) <= memory {
            continue;
        }
        // Between rounds a shard stays in the cache, which gets only the memory that is not reserved. A shard of at
        // most half the memory therefore need not be rebuilt in every round. Rounding adds up to an eighth.
        let budgets = [memory / 2, memory].map(|budget| budget / 9 * 8);
        if let Some(plan) = budgets.into_iter().find_map(|budget| estimator.sharded_plan(spec, model, budget))
        {
            spec.models[index].plan = plan;
        }
    }
    Ok(())
}

/// Returns the part of a resource that needs the most memory, and a way to need less than `memory`.
fn explain(body: &Body, requirements: &JobRequirements, memory: u64) -> (String, String) {
    if requirements.declared.memory > 0 {
        return ("each work unit".into(), "require less".into());
    }
    if body.as_study().is_some() {
        return ("a trial".into(), "use fewer rows or features, or a search space of smaller models".into());
    }
    let Some(training) = body.as_training() else {
        return ("the prediction".into(), "predict offline with the downloaded model".into());
    };
    let needs = |role: &str| requirements.of_job(role).memory;
    if needs("prepare") > memory {
        return ("reading the table".into(), "use fewer features".into());
    }
    let mut names = training.spec.model_names();
    names.truncate(training.spec.candidate_count());
    let last_split = training.spec.splits().len() - 1;
    let model_needs = |index: &usize| {
        let roles =
            [format!("fit/{index}"), format!("evaluate/{index}"), format!("fit/{index}/{last_split}")];
        roles.iter().map(|role| needs(role)).max().unwrap_or(0)
    };
    if (0..names.len()).all(|index| model_needs(&index) <= memory) {
        return ("combining the models".into(), "use a lower effort, or fewer models or folds".into());
    }
    let largest = (0..names.len()).max_by_key(model_needs).map_or("the training", |index| &names[index]);
    let fitting = (0..names.len()).filter(|index| model_needs(index) <= memory);
    let fitting: Vec<&str> = fitting.take(10).map(|index| names[index].as_str()).collect();
    let remedy = match fitting.is_empty() {
        true => "use fewer rows or features, or a smaller model".into(),
        false => format!("train only the models that fit: {}", fitting.join(", ")),
    };
    (largest.into(), remedy)
}
