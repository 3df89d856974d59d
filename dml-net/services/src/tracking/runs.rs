//! Runs, and what they log.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use dml_core::Scope;
use dml_net_protocol::{
    compile_once,
    problem::Problem,
    tracking::{
        ARTIFACT_SCHEME, Dataset, DatasetInput, Metric, NewRun, Pair, Run, RunData, RunInfo, RunInputs,
        RunOutputs, RunUpdate, Search, TRAININGS_EXPERIMENT,
    },
    view::Page,
};
use serde_json::Value as Json;

use super::{
    Tracking,
    change::{Change, Kind, Origin, Point, PointSource, Subject, UsedDataset},
    filter::{Field, Group, Schema},
    limits::{
        MAX_BATCH, MAX_BATCH_PAIRS, MAX_DATASET_FIELD, MAX_NAME, check_count, check_key, check_length,
        check_pair, invalid, quoted, tag_changes,
    },
    search::{Query, Value},
    session::{Session, already_exists, found, new_id},
    state::{DEFAULT_EXPERIMENT, Entity, State},
    trainings, views,
};
use crate::Requester;

/// The tag that repeats a run's name.
const NAME_TAG: &str = "mlflow.runName";

/// The tag in which clients of MLflow 2 list a run's models.
const MODELS_TAG: &str = "mlflow.log-model.history";

const STATUSES: [&str; 5] = ["RUNNING", "SCHEDULED", "FINISHED", "FAILED", "KILLED"];

const SCHEMA: Schema = Schema {
    numbers: &["start_time", "end_time"],
    texts: &["run_id", "run_name", "status", "user_id", "artifact_uri"],
    aliases: &[
        ("created", "start_time"),
        ("Created", "start_time"),
        ("run name", "run_name"),
        ("Run name", "run_name"),
        ("Run Name", "run_name"),
    ],
    groups: &[Group::Metric, Group::Param, Group::Tag, Group::Dataset],
    default_order: &[("start_time", true), ("run_id", false)],
    default_results: 1000,
    max_results: 50_000,
};

#[compile_once]
impl Tracking<'_> {
    /// Starts a run.
    pub async fn create_run(&self, user: &Requester, mut new: NewRun) -> Result<Run, Problem> {
        let session = self.open(user, Scope::Write).await?;
        let id = new_id("", new.run_id)?;
        let subject = Kind::Run.of(&id);
        if session.log.read(|state| state.known(&subject).is_some()) {
            return Err(already_exists(Kind::Run, &id));
        }
        check_length("user_id", &new.user_id, MAX_NAME)?;
        let tagged = new.tags.iter().rfind(|tag| tag.key == NAME_TAG).map_or("", |tag| &tag.value);
        let name = match (new.run_name.as_str(), tagged) {
            ("", "") => format!("run-{}", &id[..6]),
            ("", name) | (name, "") => name.into(),
            (name, tagged) if name == tagged => name.into(),
            _ => return Err(invalid(format!("run_name and the tag {NAME_TAG} differ: give one of them"))),
        };
        new.tags.push(Pair::new(NAME_TAG, name));
        let mut changes = run_tag_changes(new.tags)?;
        session.admit(&subject).await?;
        let origin = origin_within(&session, new.experiment_id, &id).await?;
        let origin = Origin { time: new.start_time, user: new.user_id, ..origin };
        changes.extend(Change::creation(origin));
        changes.push(Change::Status(STATUSES[0].into()));
        session.change(&subject, changes).await?;
        Ok(session.view(&subject, |state, entity| views::run(state, &id, entity)))
    }

    /// Returns a run with the latest point of each metric. The ID may be that of a training.
    pub async fn run(&self, user: &Requester, id: &str) -> Result<Run, Problem> {
        let session = self.open_complete(user).await?;
        if let Some(training) = trainings::find(&session.cx, id).await? {
            return Ok(session.log.read(|state| views::run(state, id, &training)));
        }
        session.show(&Kind::Run.of(id), |state, entity| views::run(state, id, entity)).await
    }

    /// Changes the status, the end time or the name of a run.
    pub async fn update_run(
        &self,
        user: &Requester,
        id: &str,
        update: RunUpdate,
    ) -> Result<RunInfo, Problem> {
        let session = self.open(user, Scope::Write).await?;
        if update.status.as_deref().is_some_and(|status| !STATUSES.contains(&status)) {
            return Err(invalid(format!("status must be one of {}", STATUSES.join(", "))));
        }
        let name = Some(update.run_name).filter(|name| !name.is_empty());
        let mut changes = run_tag_changes(Vec::from_iter(name.map(|name| Pair::new(NAME_TAG, name))))?;
        changes.extend(update.status.map(Change::Status));
        changes.extend(update.end_time.map(Change::EndTime));
        let subject = Kind::Run.of(id);
        session.check_active(&subject).await?;
        session.change(&subject, changes).await?;
        Ok(session.view(&subject, |state, entity| views::run_info(state, id, entity)))
    }

    /// Logs metrics, parameters and tags, all or none.
    pub async fn log(&self, user: &Requester, id: &str, data: RunData) -> Result<(), Problem> {
        let cx = self.0.authorize(user, Scope::Write)?;
        let RunData { metrics, params, tags } = data;
        check_count("parameters", params.len(), MAX_BATCH_PAIRS)?;
        check_count("tags", tags.len(), MAX_BATCH_PAIRS)?;
        check_count("metrics, parameters and tags", metrics.len() + params.len() + tags.len(), MAX_BATCH)?;
        let run = Kind::Run.of(id);
        let mut changes = point_changes(&run, metrics)?;
        let subjects = Vec::from_iter(changes.keys().cloned());
        // Points commute, so they need not follow other workers' changes.
        let session = match params.is_empty() && tags.is_empty() {
            true => Session::open_recent(cx, &subjects).await?,
            false => Session::open(cx).await?,
        };
        let mut others = run_tag_changes(tags)?;
        others.extend(session.view(&run, |_, entity| param_changes(entity, params))?);
        changes.entry(run.clone()).or_default().extend(others);
        session.check_active(&run).await?;
        for model in subjects.iter().filter(|subject| subject.kind == Kind::Model) {
            session.check_exists(model).await?;
        }
        changes.retain(|_, changes| !changes.is_empty());
        if changes.is_empty() { Ok(()) } else { session.write(&Vec::from_iter(changes)).await }
    }

    /// Records the datasets and models that a run has used, and the models that it has logged.
    pub async fn link(
        &self,
        user: &Requester,
        id: &str,
        inputs: RunInputs,
        outputs: RunOutputs,
    ) -> Result<(), Problem> {
        let session = self.open(user, Scope::Write).await?;
        let count = inputs.dataset_inputs.len() + inputs.model_inputs.len() + outputs.model_outputs.len();
        check_count("datasets and models", count, MAX_BATCH)?;
        let model_id = |id: String| check_length("model_id", &id, MAX_NAME).map(|()| id);
        let mut changes = Vec::new();
        for input in inputs.dataset_inputs {
            changes.push(dataset_change(input)?);
        }
        for input in inputs.model_inputs {
            changes.push(Change::ModelInput(model_id(input.model_id)?));
        }
        for output in outputs.model_outputs {
            changes.push(Change::ModelOutput(model_id(output.model_id)?, output.step));
        }
        let subject = Kind::Run.of(id);
        session.check_active(&subject).await?;
        session.change(&subject, changes).await
    }

    /// Appends a summary of a model's `MLmodel` to the run's tag for those.
    pub async fn record_model(&self, user: &Requester, id: &str, model_json: &str) -> Result<(), Problem> {
        let session = self.open(user, Scope::Write).await?;
        let model = serde_json::from_str::<serde_json::Map<_, _>>(model_json);
        let mut model = model.map_err(|error| invalid(format!("model_json is no JSON object: {error}")))?;
        let kept = ["run_id", "artifact_path", "utc_time_created", "model_uuid", "flavors"];
        model.retain(|field, _| kept.contains(&field.as_str()));
        let subject = Kind::Run.of(id);
        session.check_active(&subject).await?;
        let earlier = session.view(&subject, |_, entity| serde_json::from_str(entity.tag(MODELS_TAG)?).ok());
        let mut models: Vec<Json> = earlier.unwrap_or_default();
        models.push(model.into());
        session
            .change(&subject, tag_changes(vec![Pair::new(MODELS_TAG, Json::from(models).to_string())])?)
            .await
    }

    /// Returns a page of the runs that match.
    pub async fn search_runs(&self, user: &Requester, search: Search) -> Result<Page<Run>, Problem> {
        let session = self.open_complete(user).await?;
        let query = Query::parse(&SCHEMA, &search)?;
        let experiments = BTreeSet::from_iter(search.experiment_ids);
        let trainings = match experiments.contains(TRAININGS_EXPERIMENT) {
            true => trainings::all(self.0, user).await?,
            false => Vec::new(),
        };
        let trainings = Arc::new(BTreeMap::from_iter(trainings));
        let searched = trainings.clone();
        let run = move |state: &State| {
            let all = state.all(Kind::Run).chain(searched.iter().map(|(id, entity)| (id.as_str(), entity)));
            let visible = all.filter(|(_, entity)| {
                experiments.contains(&entity.origin().experiment)
                    && query.includes(state.is_deleted(Kind::Run, entity))
            });
            query.run(visible, value, found)
        };
        let view = move |state: &State, id: &str| {
            let entity = trainings.get(id).or_else(|| state.get(&Kind::Run.of(id)))?;
            Some(views::run(state, id, entity))
        };
        session.show_page(session.log.scan(run).await?, view).await
    }
}

/// Checks that an experiment is active, and returns the origin of a subject whose artifacts are in `directory` below its own.
pub(super) async fn origin_within(
    session: &Session,
    experiment: String,
    directory: &str,
) -> Result<Origin, Problem> {
    let experiment = if experiment.is_empty() { DEFAULT_EXPERIMENT.into() } else { experiment };
    let subject = Kind::Experiment.of(&experiment);
    session.check_active(&subject).await?;
    let root = session.view(&subject, |_, entity| match entity.origin().artifacts.trim_end_matches('/') {
        "" => format!("{ARTIFACT_SCHEME}{experiment}"),
        root => root.into(),
    });
    Ok(Origin { experiment, artifacts: format!("{root}/{directory}/artifacts"), ..Origin::default() })
}

fn run_tag_changes(tags: Vec<Pair>) -> Result<Vec<Change>, Problem> {
    let name = tags.iter().rfind(|tag| tag.key == NAME_TAG).map(|tag| Change::Name(tag.value.clone()));
    Ok(tag_changes(tags)?.into_iter().chain(name).collect())
}

/// Returns the changes that add new parameters. Fails if one would get another value.
pub(super) fn param_changes(entity: &Entity, params: Vec<Pair>) -> Result<Vec<Change>, Problem> {
    let mut seen = BTreeSet::new();
    for param in &params {
        check_pair(param)?;
        if !seen.insert(&param.key) {
            return Err(invalid(format!("the request has the parameter {} twice", quoted(&param.key))));
        }
        if let Some(known) = entity.param(&param.key).filter(|known| *known != param.value) {
            return Err(invalid(format!(
                "the parameter {} is {}, and cannot change to {}: log it in another run, or as a metric",
                quoted(&param.key),
                quoted(known),
                quoted(&param.value)
            )));
        }
    }
    let new = params.into_iter().filter(|param| entity.param(&param.key).is_none());
    Ok(new.map(|param| Change::Param(param.key, param.value)).collect())
}

/// Returns the changes that add points to a run, and to the logged models that they name.
fn point_changes(run: &Subject, metrics: Vec<Metric>) -> Result<BTreeMap<Subject, Vec<Change>>, Problem> {
    let mut changes: BTreeMap<Subject, Vec<Change>> = BTreeMap::new();
    let mut of_run = Vec::new();
    for Metric { key, value, timestamp, step, context } in metrics {
        check_key(&key)?;
        if timestamp < 0 {
            return Err(invalid(format!("the timestamp of {} must not be negative", quoted(&key))));
        }
        let point = Point { step, time: timestamp, bits: value.0.to_bits(), source: None };
        if !context.model_id.is_empty() {
            check_length("dataset_name", &context.dataset_name, MAX_NAME)?;
            check_length("dataset_digest", &context.dataset_digest, MAX_NAME)?;
            let source = PointSource {
                dataset_name: context.dataset_name,
                dataset_digest: context.dataset_digest,
                run: run.id.clone(),
            };
            let change = Change::Point(key.clone(), Point { source: Some(source.into()), ..point });
            changes.entry(Kind::Model.of(context.model_id)).or_default().push(change);
        }
        of_run.push(Change::Point(key, point));
    }
    changes.insert(run.clone(), of_run);
    Ok(changes)
}

fn dataset_change(input: DatasetInput) -> Result<Change, Problem> {
    let Dataset { name, digest, source_type, source, schema, profile } = input.dataset;
    for text in [&name, &digest, &source_type] {
        check_length("the name, the digest or the source type of a dataset", text, MAX_NAME)?;
    }
    for text in [Some(&source), schema.as_ref(), profile.as_ref()].into_iter().flatten() {
        check_length("the source, the schema or the profile of a dataset", text, MAX_DATASET_FIELD)?;
    }
    check_count("tags of a dataset", input.tags.len(), MAX_BATCH_PAIRS)?;
    input.tags.iter().try_for_each(check_pair)?;
    let tags = input.tags.into_iter().map(|tag| (tag.key, tag.value)).collect();
    Ok(Change::Dataset(UsedDataset { name, digest, source_type, source, schema, profile, tags }.into()))
}

fn value<'a>((id, entity): (&'a str, &'a Entity), field: &Field) -> Value<'a> {
    let origin = entity.origin();
    let of_datasets = |text: fn(&UsedDataset) -> Option<&String>| {
        Value::Texts(entity.datasets().filter_map(text).map(String::as_str).collect())
    };
    match (field.group, field.key.as_str()) {
        (Group::Metric, key) => {
            let latest = entity.metrics.get(key).and_then(|points| points.first());
            latest.map_or(Value::Missing, |point| Value::Number(point.value()))
        }
        (Group::Param, key) => entity.param(key).into(),
        (Group::Tag, key) => entity.tag(key).into(),
        (Group::Dataset, "name") => of_datasets(|dataset| Some(&dataset.name)),
        (Group::Dataset, "digest") => of_datasets(|dataset| Some(&dataset.digest)),
        (Group::Dataset, _) => of_datasets(|dataset| dataset.tags.get("mlflow.data.context")),
        (Group::Attribute, "start_time") => origin.time.into(),
        (Group::Attribute, "end_time") => entity.end_time.value.map_or(Value::Missing, Value::from),
        (Group::Attribute, "run_name") => Value::Text(&entity.name.value),
        (Group::Attribute, "status") => Value::Text(&entity.status.value),
        (Group::Attribute, "user_id") => Value::Text(&origin.user),
        (Group::Attribute, "artifact_uri") => Value::Text(&origin.artifacts),
        (Group::Attribute, _) => Value::Text(id),
    }
}
