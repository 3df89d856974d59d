//! The cluster's trainings as runs that cannot be changed. Each has the hyperparameters and the scores of its best model.

use dml_core::{Digest, RecordKind, training::State};
use dml_net_protocol::{
    format::plain_value,
    problem::Problem,
    tracking::{ARTIFACT_SCHEME, TRAININGS_EXPERIMENT},
    view::{Annotations, Paging, TrainingView, report},
};
use serde_json::json;

use super::{
    change::{Change, Origin, Point},
    state::Entity,
};
use crate::{
    Context, Requester, Services,
    lookup::{fetch_record, resolve_id},
    record_annotations,
    trainings::{long_running::LongRunning, training_status::TrainingSnapshot},
};

/// Returns the training whose full ID this is, or `None` if it has the form of another run's ID.
pub(super) async fn find(cx: &Context, id: &str) -> Result<Option<Entity>, Problem> {
    if id.parse::<Digest>().is_err() {
        return Ok(None);
    }
    let id = resolve_id(cx, RecordKind::Training, id).await?;
    let details = TrainingSnapshot::fetch(cx, id, 0, 0).await?.view(cx).await?;
    let annotations = record_annotations::current(&fetch_record(cx, id).await?.names);
    Ok(Some(entity(&details, annotations)))
}

/// Returns the trainings that the user may read, with their IDs.
pub(super) async fn all(services: &Services, user: &Requester) -> Result<Vec<(String, Entity)>, Problem> {
    let mut paging = Paging::newest(1000);
    let mut trainings = Vec::new();
    loop {
        let listing = services.trainings().list(user, &paging).await?;
        if let Some(warning) = listing.notes.first() {
            return Err(Problem::unavailable(&warning.message));
        }
        let items = listing.page.items.into_iter();
        trainings.extend(items.map(|item| (item.view.id.to_string(), entity(&item.view, item.annotations))));
        paging.cursor = listing.page.next_cursor;
        if paging.cursor.is_none() {
            return Ok(trainings);
        }
    }
}

fn entity(training: &TrainingView, annotations: Annotations) -> Entity {
    let time = training.created_ms as i64;
    let origin = Origin {
        time,
        experiment: TRAININGS_EXPERIMENT.into(),
        artifacts: format!("{ARTIFACT_SCHEME}{TRAININGS_EXPERIMENT}/{}/artifacts", training.id),
        ..Origin::default()
    };
    let status = match training.state {
        State::Queued => "SCHEDULED",
        State::Running => "RUNNING",
        State::Succeeded => "FINISHED",
        State::Failed => "FAILED",
        State::Cancelled => "KILLED",
    };
    let name = training.name.clone().unwrap_or_else(|| training.id.short());
    let mut tags = annotations.tags;
    tags.insert("mlflow.runName".into(), name.clone());
    tags.insert("dml.dataset".into(), training.dataset.to_string());
    let mut changes = vec![Change::Create(origin.into()), Change::Name(name), Change::Status(status.into())];
    changes.push(Change::Param("target".into(), training.target.clone()));
    changes.push(Change::Param("task".into(), plain_value(&json!(training.task))));
    if let Some(best) = training.models.first()
        && let Some(report) = report(best.metrics.as_ref())
    {
        tags.insert("dml.model".into(), best.id.to_string());
        changes.push(Change::Param("algorithm".into(), best.kind.clone()));
        let params = best.params.hyperparameters().0.into_iter();
        changes.extend(params.map(|(name, value)| Change::Param(name, value.to_string())));
        changes.extend(report.metric_names().filter_map(|name| {
            Some(Change::Point(
                name.into(),
                Point { step: 0, time, bits: report.get(name)?.to_bits(), source: None },
            ))
        }));
    }
    changes.extend(tags.into_iter().map(|(key, value)| Change::Tag(key, Some(value))));
    Entity::of(changes)
}
