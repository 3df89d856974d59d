//! Admission control: determines what the jobs of a new resource need, and refuses what no worker can hold.
//!
//! A boosted fit that exceeds every worker's memory keeps its rows in a worker's disk cache. Without enough disk space, it
//! is refused too.

use dml_compute::search::{self, History, Suggestion, Trial};
use dml_core::{
    Body, ErrorCode, JobRequirements, Plan, Requirements, StudySpec, Training, TrainingSpec,
    resources::{MAX_LABEL_BYTES, MAX_LABELS, is_valid_label},
};
use dml_net_protocol::{
    format::size,
    problem::Problem,
    view::{NewRequirements, Note, TrainingRequest},
};
use dml_net_worker::Capacity;

use crate::Context;

const BOOSTING: &str = "gradient_boosting";

/// Maximum number of slots per work unit.
const MAX_SLOTS: u32 = 1024;

/// The number of a study's first trials that stand in for its winner.
const SAMPLED_TRIALS: u32 = 8;

/// The requirements of a resource's jobs, compared with the workers.
enum Admission {
    Admitted(JobRequirements),
    TooLarge(Shortage),
}

/// Requirements of which a job exceeds the largest worker.
struct Shortage {
    requirements: JobRequirements,
    capacity: Capacity,
    /// The disk cache in which boosting could keep the rows that exceed the memory, in bytes.
    disk: u64,
}

impl Admission {
    fn into_result(self, body: &Body) -> Result<JobRequirements, Problem> {
        let shortage = match self {
            Self::Admitted(requirements) => return Ok(requirements),
            Self::TooLarge(shortage) => shortage,
        };
        let (subject, remedy) = explain(body, &shortage.requirements, shortage.capacity.memory);
        Err(shortage.refusal(&subject, &remedy))
    }
}

impl Shortage {
    fn refusal(&self, subject: &str, remedy: &str) -> Problem {
        let Self { requirements, capacity, disk } = self;
        let prepare = requirements.of_job("prepare").memory;
        let needed = if prepare > capacity.memory { prepare } else { requirements.peak_memory() };
        let mut detail = format!(
            "{subject} needs up to {} of memory, but the largest worker, {}, has {} for work units: add a worker with more \
             memory, or {remedy}",
            size(needed),
            capacity.worker,
            size(capacity.memory)
        );
        if *disk > capacity.disk {
            detail += &format!(
                "; to keep its rows on disk, boosting needs a `--disk-cache` of {}, and that worker has {}",
                size(*disk),
                size(capacity.disk)
            );
        }
        Problem::of(ErrorCode::NotEnoughMemory, detail)
    }
}

/// Returns the requirements of the jobs of `body`.
///
/// Missing labels and slots are not an error: the jobs wait for a suitable worker.
pub(super) async fn admit(
    cx: &Context,
    body: &Body,
    requested: &NewRequirements,
) -> Result<JobRequirements, Problem> {
    let requirements = assess(cx, body, requested).await?.into_result(body)?;
    // The final training evaluates other rows than the trials. Nobody could be told if it were too large by then.
    if let Some(study) = body.as_study()
        && let Some(training) = sample_final_training(cx, &study.spec).await?
        && let Admission::TooLarge(shortage) = assess(cx, &training, requested).await?
        && !exists(cx, body).await?
    {
        return Err(shortage.refusal("the study's final training", "use fewer rows or smaller models"));
    }
    Ok(requirements)
}

/// Returns the final training that a study would have if its first trials won.
async fn sample_final_training(cx: &Context, study: &StudySpec) -> Result<Option<Body>, Problem> {
    let dataset = cx.dataset(study.training.problem.dataset).await?;
    let as_winner = |Suggestion { number, space, params, .. }| Trial {
        number,
        space,
        kind: study.spaces[space as usize].kind.clone(),
        params,
        score: Some(0.0),
        metrics: Default::default(),
        rounds: 1,
        of_rounds: 1,
        error: None,
    };
    let suggestions = search::suggest(study, &[], 0, study.trials.min(SAMPLED_TRIALS));
    let history = History { trials: suggestions.into_iter().map(as_winner).collect(), ..History::default() };
    let study = StudySpec { keep: SAMPLED_TRIALS, ..study.clone() };
    let spec = cx.worker.engine.best_training(&study, &dataset, &history);
    Ok(spec.map(|spec| Body::Training(Training { spec, priority: 0, stops: 0 })))
}

/// Like [`admit`], but gives up the defaults of `request` that no worker can hold. Returns a warning for each change.
pub(super) async fn admit_training(
    cx: &Context,
    body: &mut Body,
    request: &TrainingRequest,
) -> Result<(JobRequirements, Vec<Note>), Problem> {
    let requested = &request.options.requires;
    let mut notes = Vec::new();
    let mut admission = assess(cx, body, requested).await?;
    // A forecast gives the same model in one work unit, which needs no memory for partial results.
    if let (Admission::TooLarge(_), Body::Training(training)) = (&admission, &mut *body)
        && let [model] = training.spec.models.as_mut_slice()
        && model.params.is_forecast()
        && model.plan.has_shards()
    {
        model.plan = Plan::sequential(1);
        admission = assess(cx, body, requested).await?;
    }
    // First let the boosters keep their rows on disk. That loses no model, and models can be left out only if a booster fits.
    if let (Admission::TooLarge(Shortage { requirements, capacity, .. }), Body::Training(training)) =
        (&admission, &mut *body)
        && has_oversized_booster(&training.spec, requirements, capacity.memory)
        && request.make_shardable(&mut training.spec)
    {
        let message = "boosting uses an objective that can keep its rows on disk, because the exact one for this metric needs \
                       more memory than any worker has; add a larger worker and train again to use the exact one";
        notes.push(Note::warning("objective-replaced", message));
        admission = assess(cx, body, requested).await?;
    }
    // Then leave out the default models that are still too large, but never one that the user named.
    if let (Admission::TooLarge(Shortage { requirements, capacity, .. }), Body::Training(training)) =
        (&admission, &mut *body)
        && request.models.is_empty()
        && let Some(note) = omit_oversized_models(&mut training.spec, requirements, capacity.memory)
    {
        notes.push(note);
        // The evaluation was planned for the costliest model, which may be gone now.
        let dataset = cx.dataset(training.spec.problem.dataset).await?;
        training.spec.evaluate = cx.worker.engine.plan_evaluate_models(&dataset, &training.spec);
        admission = assess(cx, body, requested).await?;
    }
    // The largest default model is not the obstacle, because it could be left out.
    if let Admission::TooLarge(shortage) = &admission
        && request.models.is_empty()
        && shortage.requirements.of_job("prepare").memory <= shortage.capacity.memory
    {
        let remedy = "use a lower budget and a smaller holdout, name the models, or replace the estimate with --require-memory";
        return Err(shortage.refusal("the default training", remedy));
    }
    Ok((admission.into_result(body)?, notes))
}

async fn assess(cx: &Context, body: &Body, requested: &NewRequirements) -> Result<Admission, Problem> {
    let worker = &cx.worker;
    let mut declared = check_requirements(requested)?;
    declared.labels.extend(worker.algorithm_labels(body).await?);
    let requirements = worker.estimate(body, declared.clone(), worker.slots.resources().threads).await?;
    if requirements == JobRequirements::default() {
        return Ok(Admission::Admitted(requirements));
    }
    let workers = worker.active_workers().await?;
    let Some(capacity) = Capacity::of(&workers, &declared) else {
        // The workers that return are probably as small as those for which the resource was planned.
        let record = worker.link.record(body.id_for(cx.new_owner().await?)).await?;
        let stored = record.map(|record| record.names.metadata().requirements());
        let adapted = stored.filter(|stored| stored.is_adapted_to_memory() && stored.declared == declared);
        return Ok(Admission::Admitted(adapted.unwrap_or(requirements)));
    };
    let (requirements, disk) = worker.estimate_within(body, declared, &capacity).await?;
    // An existing resource may have finished on workers that have left since.
    if requirements.peak_memory() <= capacity.memory || exists(cx, body).await? {
        return Ok(Admission::Admitted(requirements));
    }
    Ok(Admission::TooLarge(Shortage { requirements, capacity, disk }))
}

/// Returns `true` if the resource that the user would create exists already.
async fn exists(cx: &Context, body: &Body) -> Result<bool, Problem> {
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

/// Returns the most memory that a job of the model with this index needs.
fn model_memory(spec: &TrainingSpec, requirements: &JobRequirements, index: usize) -> u64 {
    let last_split = spec.splits().len() - 1;
    let roles = [format!("fit/{index}"), format!("evaluate/{index}"), format!("fit/{index}/{last_split}")];
    roles.iter().map(|role| requirements.of_job(role).memory).max().unwrap_or(0)
}

fn has_oversized_booster(spec: &TrainingSpec, requirements: &JobRequirements, memory: u64) -> bool {
    let mut boosters = (0..spec.candidate_count()).filter(|index| spec.models[*index].kind == BOOSTING);
    boosters.any(|index| model_memory(spec, requirements, index) > memory)
}

/// Removes the default models that need more than `memory`, and returns a warning. Returns `None` and changes nothing if
/// no boosted model would remain, because the rest would be a poor substitute.
fn omit_oversized_models(
    spec: &mut TrainingSpec,
    requirements: &JobRequirements,
    memory: u64,
) -> Option<Note> {
    let (oversized, kept): (Vec<usize>, Vec<usize>) =
        (0..spec.candidate_count()).partition(|index| model_memory(spec, requirements, *index) > memory);
    let keeps_booster = kept.iter().any(|index| spec.models[*index].kind == BOOSTING);
    if !keeps_booster || spec.ensemble.is_some() {
        return None;
    }
    let needed = oversized.iter().map(|index| model_memory(spec, requirements, *index)).max()?;
    let mut kinds = Vec::from_iter(oversized.iter().rev().map(|index| spec.models.remove(*index).kind));
    kinds.reverse();
    let message = format!(
        "some default models fit no worker and were left out: {}; to include them, add a worker with {} of memory for \
         work units and train again",
        kinds.join(", "),
        size(needed)
    );
    Some(Note::warning("models-omitted", message))
}

/// Returns the part of a resource that needs the most memory, and a way to need less than `memory`.
fn explain(body: &Body, requirements: &JobRequirements, memory: u64) -> (String, String) {
    if requirements.declared.memory > 0 {
        return ("each work unit".into(), "require less".into());
    }
    let needs = |role: &str| requirements.of_job(role).memory;
    if needs("prepare") > memory {
        return ("reading the table".into(), "use fewer features".into());
    }
    if body.as_study().is_some() {
        let remedy = "use fewer rows or features, or a search space of smaller models (only gradient_boosting can keep its \
                      rows on disk, and not with an absolute or quantile loss)";
        return ("a trial".into(), remedy.into());
    }
    let Some(training) = body.as_training() else {
        return ("the prediction".into(), "predict offline with the downloaded model".into());
    };
    let mut names = training.spec.model_names();
    names.truncate(training.spec.candidate_count());
    if (0..names.len())
        .all(|index| needs(&format!("fit/{index}")) <= memory && needs(&format!("evaluate/{index}")) > memory)
    {
        return ("evaluating the models".into(), "use a smaller holdout or smaller models".into());
    }
    let model_needs = |index: &usize| model_memory(&training.spec, requirements, *index);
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
