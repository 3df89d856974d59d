//! Logged models: the files that a run has saved, with their own parameters and metrics.

use std::collections::BTreeSet;

use dml_core::Scope;
use dml_net_protocol::{
    compile_once,
    problem::Problem,
    tracking::{DatasetFilter, LoggedModel, ModelOrder, NewLoggedModel, Pair, Search},
    view::Page,
};
use dml_net_worker::streams::now_ms;

use super::{
    Tracking,
    change::{Change, Kind, Origin, Point},
    filter::{Field, Group, Schema},
    limits::{MAX_NAME, check_length, invalid, quoted, tag_changes},
    runs::{origin_within, param_changes},
    search::{Query, Value},
    session::{already_exists, found, missing, new_id},
    state::{Entity, State},
    views,
};
use crate::Requester;

/// The start of each status, which filters leave out.
const STATUS_PREFIX: &str = "LOGGED_MODEL_";
const STATUSES: [&str; 3] = ["LOGGED_MODEL_PENDING", "LOGGED_MODEL_READY", "LOGGED_MODEL_UPLOAD_FAILED"];

const SCHEMA: Schema = Schema {
    numbers: &["creation_timestamp_ms", "last_updated_timestamp_ms"],
    texts: &["model_id", "name", "model_type", "source_run_id", "status", "experiment_id"],
    aliases: &[
        ("creation_time", "creation_timestamp_ms"),
        ("creation_timestamp", "creation_timestamp_ms"),
        ("last_updated_timestamp", "last_updated_timestamp_ms"),
    ],
    groups: &[Group::Metric, Group::Param, Group::Tag],
    default_order: &[("creation_timestamp_ms", true), ("model_id", false)],
    default_results: 100,
    max_results: 50_000,
};

#[compile_once]
impl Tracking<'_> {
    /// Creates a logged model, whose files follow as artifacts.
    pub async fn create_model(&self, user: &Requester, new: NewLoggedModel) -> Result<LoggedModel, Problem> {
        let session = self.open(user, Scope::Write).await?;
        let id = new_id("m-", new.model_id)?;
        let subject = Kind::Model.of(&id);
        if session.log.read(|state| state.known(&subject).is_some()) {
            return Err(already_exists(Kind::Model, &id));
        }
        for (field, text) in
            [("name", &new.name), ("model_type", &new.model_type), ("source_run_id", &new.source_run_id)]
        {
            check_length(field, text, MAX_NAME)?;
        }
        if new.name.contains(['/', ':', '.', '%', '"', '\'']) {
            return Err(invalid(format!(
                "the name {} must not contain / : . % or quotes",
                quoted(&new.name)
            )));
        }
        let mut changes = tag_changes(new.tags)?;
        changes.extend(param_changes(&Entity::default(), new.params)?);
        session.admit(&subject).await?;
        let time = new.creation_timestamp_ms.unwrap_or_else(now_ms);
        let origin = origin_within(&session, new.experiment_id, &format!("models/{id}")).await?;
        let origin = Origin { time, model_type: new.model_type, source_run: new.source_run_id, ..origin };
        let name = if new.name.is_empty() { format!("model-{}", &id[2..8]) } else { new.name };
        changes.extend(Change::creation(origin));
        changes.extend([Change::Name(name), Change::Status(STATUSES[0].into()), Change::UpdateTime(time)]);
        session.change(&subject, changes).await?;
        Ok(session.view(&subject, |_, entity| views::logged_model(&id, entity)))
    }

    /// Returns a logged model that is not deleted.
    pub async fn model(&self, user: &Requester, id: &str) -> Result<LoggedModel, Problem> {
        let session = self.open_complete(user).await?;
        let subject = Kind::Model.of(id);
        let view = |state: &State, entity: &Entity| {
            (!state.is_deleted(Kind::Model, entity)).then(|| views::logged_model(id, entity))
        };
        session.show(&subject, view).await?.ok_or_else(|| missing(&subject))
    }

    /// Sets the status of a logged model, once its files are stored or have failed.
    pub async fn finalize_model(
        &self,
        user: &Requester,
        id: &str,
        status: String,
    ) -> Result<LoggedModel, Problem> {
        let session = self.open(user, Scope::Write).await?;
        if !STATUSES.contains(&status.as_str()) {
            return Err(invalid(format!("status must be one of {}", STATUSES.join(", "))));
        }
        let subject = Kind::Model.of(id);
        session.check_exists(&subject).await?;
        session.change(&subject, vec![Change::Status(status), Change::UpdateTime(now_ms())]).await?;
        Ok(session.view(&subject, |_, entity| views::logged_model(id, entity)))
    }

    /// Adds parameters to a logged model.
    pub async fn log_model_params(
        &self,
        user: &Requester,
        id: &str,
        params: Vec<Pair>,
    ) -> Result<(), Problem> {
        let session = self.open(user, Scope::Write).await?;
        let subject = Kind::Model.of(id);
        session.check_exists(&subject).await?;
        session.change(&subject, session.view(&subject, |_, entity| param_changes(entity, params))?).await
    }

    /// Returns a page of the logged models that match.
    pub async fn search_models(
        &self,
        user: &Requester,
        search: Search<ModelOrder>,
    ) -> Result<Page<LoggedModel>, Problem> {
        let session = self.open_complete(user).await?;
        if search.datasets.iter().any(|dataset| dataset.dataset_name.is_empty()) {
            return Err(invalid("each of the datasets needs a dataset_name"));
        }
        let order = search.order_by.iter().map(|term| {
            let field = SCHEMA.field(&term.field_name).map_err(invalid)?;
            Ok((Field { dataset: term.dataset.clone(), ..field }, term.ascending == Some(false)))
        });
        let query = Query::ordered(&SCHEMA, &search, order.collect::<Result<_, Problem>>()?)?;
        let experiments = BTreeSet::from_iter(search.experiment_ids);
        let datasets = search.datasets;
        let run = move |state: &State| {
            let is_measured = |entity: &Entity| {
                datasets.is_empty()
                    || entity.metrics.values().flatten().any(|point| is_on_any(point, &datasets))
            };
            let visible = state.all(Kind::Model).filter(|(_, entity)| {
                experiments.contains(&entity.origin().experiment)
                    && !state.is_deleted(Kind::Model, entity)
                    && is_measured(entity)
            });
            query.run(visible, |model, field| value(model, field, &datasets), found)
        };
        let view = |state: &State, id: &str| Some(views::logged_model(id, state.get(&Kind::Model.of(id))?));
        session.show_page(session.log.scan(run).await?, view).await
    }
}

fn is_on(point: &Point, dataset: &DatasetFilter) -> bool {
    let fits = |wanted: &str, actual: &str| wanted.is_empty() || wanted == actual;
    point.source.as_ref().is_some_and(|source| {
        fits(&dataset.dataset_name, &source.dataset_name)
            && fits(&dataset.dataset_digest, &source.dataset_digest)
    })
}

fn is_on_any(point: &Point, datasets: &[DatasetFilter]) -> bool {
    datasets.is_empty() || datasets.iter().any(|dataset| is_on(point, dataset))
}

fn value<'a>((id, entity): (&'a str, &'a Entity), field: &Field, datasets: &[DatasetFilter]) -> Value<'a> {
    let origin = entity.origin();
    let optional = |text: &'a str| Value::from(Some(text).filter(|text| !text.is_empty()));
    match (field.group, field.key.as_str()) {
        (Group::Metric, key) => {
            let points = entity.metrics.get(key).into_iter().flatten();
            let selected = points.filter(|point| is_on(point, &field.dataset) && is_on_any(point, datasets));
            selected
                .max_by_key(|point| point.recency())
                .map_or(Value::Missing, |point| Value::Number(point.value()))
        }
        (Group::Param, key) => entity.param(key).into(),
        (Group::Tag, key) => entity.tag(key).into(),
        (_, "creation_timestamp_ms") => origin.time.into(),
        (_, "last_updated_timestamp_ms") => entity.update_time.into(),
        (_, "name") => Value::Text(&entity.name.value),
        (_, "model_type") => optional(&origin.model_type),
        (_, "source_run_id") => optional(&origin.source_run),
        (_, "experiment_id") => Value::Text(&origin.experiment),
        (_, "status") => {
            Value::Text(entity.status.value.trim_start_matches(STATUS_PREFIX).trim_start_matches("UPLOAD_"))
        }
        _ => Value::Text(id),
    }
}
