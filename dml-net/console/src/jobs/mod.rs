//! The jobs page: unfinished trainings, studies and predictions with their leases, followed by the history of all.

mod gantt;
mod history;
mod summary;
pub(super) mod timeline;

use std::cmp::Reverse;

use axum::extract::Extension;
use dml_core::Digest;
use dml_net_client::Client;
use dml_net_protocol::view::{LeaseView, NodeView, Paging, PredictionView, Role, StudyView, TrainingView};
use futures_util::{StreamExt, stream};
use maud::{Markup, html};

use self::summary::JobSummary;
use crate::{
    format,
    layout::{Layout, PageResult},
    list::ListQuery,
};

/// Number of most recent resources of each type that the page covers.
const SCAN_LIMIT: usize = 100;

/// Maximum number of unfinished resources shown per type.
const MAX_SHOWN: usize = 20;

/// Maximum number of leases shown per resource.
const MAX_LEASES: usize = 50;

pub(super) async fn page(
    Extension(client): Extension<Client>,
    layout: Layout,
    query: ListQuery,
) -> PageResult {
    let newest = Paging::newest(SCAN_LIMIT);
    let (nodes, timings, trainings, studies, predictions) = tokio::try_join!(
        client.nodes(),
        client.timings(3 * SCAN_LIMIT),
        client.trainings(&newest),
        client.studies(&newest),
        client.predictions(&newest)
    )
    .map_err(layout.error_page())?;
    let has_more = [&trainings.next_cursor, &studies.next_cursor, &predictions.next_cursor]
        .iter()
        .any(|next| next.is_some());
    let mut trainings = trainings.items;
    let mut studies = studies.items;
    let mut predictions = predictions.items;
    let mut jobs: Vec<JobSummary> = trainings.iter().map(JobSummary::from).collect();
    jobs.extend(studies.iter().map(JobSummary::from));
    jobs.extend(predictions.iter().map(JobSummary::from));
    jobs.sort_by_key(|job| Reverse(job.created_ms));
    trainings.retain(|training| !training.state.is_final());
    studies.retain(|study| !study.state.is_final());
    predictions.retain(|prediction| !prediction.state.is_final());
    let total = trainings.len() + studies.len() + predictions.len();
    trainings.truncate(MAX_SHOWN);
    studies.truncate(MAX_SHOWN);
    predictions.truncate(MAX_SHOWN);
    let shown = trainings.len() + studies.len() + predictions.len();
    let ids = trainings.iter().map(|t| t.id).chain(studies.iter().map(|s| s.id));
    let ids = ids.chain(predictions.iter().map(|p| p.id));
    // A resource that was deleted after it was listed has no leases.
    let leases = stream::iter(ids.collect::<Vec<_>>()).map(|id| {
        let client = client.clone();
        async move { client.routing(&id.to_string()).await.map(|routing| routing.leases).unwrap_or_default() }
    });
    let leases: Vec<Vec<LeaseView>> = leases.buffered(8).collect().await;
    let (training_leases, rest) = leases.split_at(trainings.len());
    let (study_leases, prediction_leases) = rest.split_at(studies.len());
    let main = html! {
        h1 { "Jobs" }
        div #live data-live {
            (summary(&nodes, leases.iter().map(Vec::len).sum()))
            @if total == 0 { p.muted { "No queued or running jobs." } }
            @for (training, leases) in trainings.iter().zip(training_leases) { (training_section(training, leases)) }
            @for (study, leases) in studies.iter().zip(study_leases) { (study_section(study, leases)) }
            @for (prediction, leases) in predictions.iter().zip(prediction_leases) { (prediction_section(prediction, leases)) }
            @if total > shown { p.muted { "and " (total - shown) " more queued or running" } }
            (history::chart(&jobs, &timings))
        }
        h2 { "History" }
        @if has_more { p.muted { "The latest " (SCAN_LIMIT) " jobs of each type. Their own lists have all of them." } }
        (history::list(&query, &jobs, &timings))
    };
    Ok(layout.page("Jobs", main))
}

/// Renders the numbers of running, completed and duplicated work units.
fn summary(nodes: &[NodeView], leases: usize) -> Markup {
    let sum = |field: fn(&NodeView) -> Option<u64>| nodes.iter().filter_map(field).sum::<u64>();
    let completed = sum(|node| node.pieces);
    let repeated = sum(|node| node.repeated);
    let slots: u32 = nodes.iter().filter(|n| n.role == Role::Worker && n.active).map(|n| n.slots).sum();
    html! {
        ul.summary {
            li { strong { (format::count(leases as u64)) } " work units running, " (format::counted(slots.into(), "slot")) }
            li { strong { (format::count(completed)) } " work units completed since db node startup" }
            li { strong { (format::count(repeated)) } " duplicate results"
                @if completed > 0 { " (" (format::percent(repeated as f64 / (completed + repeated) as f64)) ")" } }
        }
    }
}

fn heading(job: &JobSummary) -> Markup {
    html! {
        h2 { a href=(job.path()) { (job.name) } " " (job.status()) " " a.button.secondary href=(job.timeline_path()) { "Timeline" } }
    }
}

fn training_section(training: &TrainingView, leases: &[LeaseView]) -> Markup {
    let name = |job: &Digest| {
        let model = training.models.iter().find(|model| model.id == *job);
        model.map_or("preparation or evaluation", |model| model.name.as_str()).to_string()
    };
    let models = training.models.iter().filter(|model| !model.state.is_final());
    html! {
        (heading(&training.into()))
        div.wide tabindex="0" { table {
            thead { tr { th { "Model" } th { "Status" } th.number { "Round" } th.number { "Units completed" } } }
            tbody {
                @for model in models {
                    tr { td { (model.name) } td { (format::state(model.state)) }
                        td.number { (model.round) " of " (model.rounds) } td.number { (model.units_done) " of " (model.units) } }
                }
            }
        } }
        (lease_table(leases, name))
    }
}

fn study_section(study: &StudyView, leases: &[LeaseView]) -> Markup {
    html! {
        (heading(&study.into()))
        p { (study.done) " of " (format::counted(study.trials.into(), "trial")) " completed." }
        (lease_table(leases, |_| "trial".into()))
    }
}

fn prediction_section(prediction: &PredictionView, leases: &[LeaseView]) -> Markup {
    html! {
        (heading(&prediction.into()))
        p { (prediction.units_done) " of " (format::counted(prediction.units.into(), "work unit")) " completed." }
        (lease_table(leases, |_| "prediction".into()))
    }
}

/// Renders the leases of a resource. `name` returns the label of a job.
pub(super) fn lease_table(leases: &[LeaseView], name: impl Fn(&Digest) -> String) -> Markup {
    html! {
        @if leases.is_empty() { p.muted { "No running work units." } } @else {
            div.wide tabindex="0" { table {
                thead { tr { th { "Worker" } th { "Job" } th { "Work unit" } th.number { "Lease expires in" } } }
                tbody {
                    @for lease in leases.iter().take(MAX_LEASES) {
                        tr {
                            td { (lease.worker) }
                            td { (name(&lease.job)) }
                            td { "round " (lease.round) ", " @match lease.unit { Some(unit) => { "unit " (unit) } None => "reduce" } }
                            td.number { (format::span(lease.left_ms / 1000)) }
                        }
                    }
                }
            } }
            @if leases.len() > MAX_LEASES { p.muted { "and " (leases.len() - MAX_LEASES) " more work units" } }
        }
    }
}
