//! What the cluster works on: trainings, studies and predictions that are not finished, how far each job is, who has which piece
//! of it; and what was worked on in vain.

use axum::extract::State as Extract;
use dml_core::{Digest, training::State};
use futures_util::{StreamExt, stream};
use maud::{Markup, html};

use super::{
    format,
    layout::{Layout, PageResult},
};
use crate::{
    client::Client,
    protocol::view::{LeaseView, NodeView, Paging, PredictionView, Role, StudyView, TrainingView},
};

/// How many of the newest things of each sort are looked at.
const NEWEST: usize = 100;

/// How many of those that are not finished are shown.
const SHOWN: usize = 20;

/// How many leases of one are shown.
const LEASES: usize = 50;

pub(super) async fn page(Extract(client): Extract<Client>, frame: Layout) -> PageResult {
    let newest = Paging::newest(NEWEST);
    let (nodes, trainings, studies, predictions) = tokio::try_join!(
        client.nodes(),
        client.trainings(&newest),
        client.studies(&newest),
        client.predictions(&newest)
    )
    .map_err(frame.error_page())?;
    let (mut trainings, mut studies, mut predictions) = (trainings.items, studies.items, predictions.items);
    trainings.retain(|training| !training.state.is_final());
    studies.retain(|study| !study.state.is_final());
    predictions.retain(|prediction| !prediction.state.is_final());
    let all = trainings.len() + studies.len() + predictions.len();
    trainings.truncate(SHOWN);
    studies.truncate(SHOWN);
    predictions.truncate(SHOWN);
    let shown = trainings.len() + studies.len() + predictions.len();
    let ids = trainings.iter().map(|t| t.id).chain(studies.iter().map(|s| s.id));
    let ids = ids.chain(predictions.iter().map(|p| p.id));
    // Where something is gone meanwhile, nobody works on it.
    let held = stream::iter(ids.collect::<Vec<_>>()).map(|id| {
        let client = client.clone();
        async move { client.routing(&id.to_string()).await.map(|routing| routing.leases).unwrap_or_default() }
    });
    let held: Vec<Vec<LeaseView>> = held.buffered(8).collect().await;
    let (of_trainings, rest) = held.split_at(trainings.len());
    let (of_studies, of_predictions) = rest.split_at(studies.len());
    let main = html! {
        h1 { "Jobs" }
        div #live data-live {
            (figures(&nodes, held.iter().map(Vec::len).sum()))
            @if all == 0 { p.quiet { "Nothing is waiting, and nothing is worked on." } }
            @for (training, leases) in trainings.iter().zip(of_trainings) { (a_training(training, leases)) }
            @for (study, leases) in studies.iter().zip(of_studies) { (a_study(study, leases)) }
            @for (prediction, leases) in predictions.iter().zip(of_predictions) { (a_prediction(prediction, leases)) }
            @if all > shown { p.quiet { "and " (all - shown) " more that are not finished" } }
        }
    };
    Ok(frame.page("Jobs", main))
}

/// What is in hand, what came of it so far, and how much of that was in vain.
fn figures(nodes: &[NodeView], leases: usize) -> Markup {
    let sum = |of: fn(&NodeView) -> Option<u64>| nodes.iter().filter_map(of).sum::<u64>();
    let (pieces, repeated) = (sum(|node| node.pieces), sum(|node| node.repeated));
    let slots: u32 = nodes.iter().filter(|n| n.role == Role::Worker && n.active).map(|n| n.slots).sum();
    html! {
        ul.figures {
            li { strong { (format::count(leases as u64)) } " pieces in hand, " (format::counted(slots.into(), "slot")) }
            li { strong { (format::count(pieces)) } " results since the db nodes started" }
            li { strong { (format::count(repeated)) } " of work done twice"
                @if pieces > 0 { " (" (format::percent(repeated as f64 / (pieces + repeated) as f64)) ")" } }
        }
    }
}

fn heading(kind: &str, name: Option<&str>, id: &Digest, state: State, progress: f64) -> Markup {
    html! {
        h2 { a href={ (kind) "/" (id) } { (format::name(name, id)) } " " (format::state(state)) " " (format::progress(progress)) }
    }
}

fn a_training(training: &TrainingView, leases: &[LeaseView]) -> Markup {
    let name = |job: &Digest| {
        let model = training.models.iter().find(|model| model.id == *job);
        model.map_or("preparation or evaluation", |model| model.name.as_str()).to_string()
    };
    let models = training.models.iter().filter(|model| !model.state.is_final());
    html! {
        (heading("trainings", training.name.as_deref(), &training.id, training.state, training.progress))
        table {
            thead { tr { th { "model" } th { "state" } th.number { "round" } th.number { "units of this round" } } }
            tbody {
                @for model in models {
                    tr { td { (model.name) } td { (format::state(model.state)) }
                        td.number { (model.round) " of " (model.rounds) } td.number { (model.units_done) " of " (model.units) } }
                }
            }
        }
        (lease_table(leases, name))
    }
}

fn a_study(study: &StudyView, leases: &[LeaseView]) -> Markup {
    html! {
        (heading("studies", study.name.as_deref(), &study.id, study.state, study.progress))
        p { (study.done) " of " (format::counted(study.trials.into(), "trial")) " are made." }
        (lease_table(leases, |_| "trial".into()))
    }
}

fn a_prediction(prediction: &PredictionView, leases: &[LeaseView]) -> Markup {
    html! {
        (heading("predictions", prediction.name.as_deref(), &prediction.id, prediction.state, prediction.progress))
        p { (prediction.units_done) " of " (format::counted(prediction.units.into(), "unit")) " of the table are predicted." }
        (lease_table(leases, |_| "prediction".into()))
    }
}

/// Who has what.
pub(super) fn lease_table(leases: &[LeaseView], name: impl Fn(&Digest) -> String) -> Markup {
    html! {
        @if leases.is_empty() { p.quiet { "No worker has a piece of it at the moment." } } @else {
            table {
                thead { tr { th { "worker" } th { "job" } th { "piece" } th.number { "lease runs out in" } } }
                tbody {
                    @for lease in leases.iter().take(LEASES) {
                        tr {
                            td { (lease.worker) }
                            td { (name(&lease.job)) }
                            td { "round " (lease.round) ", " @match lease.unit { Some(unit) => { "unit " (unit) } None => "the end of the round" } }
                            td.number { (format::span(lease.left_ms / 1000)) }
                        }
                    }
                }
            }
            @if leases.len() > LEASES { p.quiet { "and " (leases.len() - LEASES) " more pieces" } }
        }
    }
}
