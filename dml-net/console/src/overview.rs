//! The overview page: cluster health, recent activity and the upload form.

use axum::extract::Extension;
use dml_net_client::Client;
use dml_net_protocol::view::{DatasetView, NodeView, Paging, Role, TrainingDetails};
use maud::{Markup, html};

use crate::{
    cluster, datasets, health,
    layout::{Layout, PageResult},
    list::List,
    live::Throttle,
    trainings,
};

/// Number of recent trainings and datasets shown.
const RECENT_ITEMS: usize = 8;

pub(super) async fn page(
    Extension(client): Extension<Client>,
    layout: Layout,
    throttle: Throttle,
) -> PageResult {
    let health = throttle.read(async { health::section(&client.health().await) });
    let (nodes, health) = tokio::join!(client.nodes(), health);
    let nodes = nodes.map_err(layout.error_page())?;
    let recent = Paging::newest(RECENT_ITEMS);
    let trainings = client.list_trainings(&recent).await.map_err(layout.error_page())?.items;
    let datasets = client.datasets(&recent).await.map_err(layout.error_page())?.items;
    Ok(layout.page("Overview", render(&nodes, &health, &trainings, &datasets)))
}

fn render(
    nodes: &[NodeView],
    health: &Markup,
    trainings: &[TrainingDetails],
    datasets: &[DatasetView],
) -> Markup {
    let with_role = |role: Role| nodes.iter().filter(move |node| node.role == role);
    let active_count = |role| with_role(role).filter(|node| node.active).count();
    let workers = active_count(Role::Worker);
    let slots: u32 = with_role(Role::Worker).filter(|node| node.active).map(|node| node.slots).sum();
    let busy: u32 = with_role(Role::Worker).filter(|node| node.active).map(|node| node.busy).sum();
    html! {
        h1 { "Overview" }
        div #live data-live {
            (cluster::alerts(nodes))
            ul.summary {
                li { a href="cluster" { strong { (active_count(Role::Db)) " of " (with_role(Role::Db).count()) } " db nodes active" } }
                li { a href="cluster" { strong { (workers) } @if workers == 1 { " worker" } @else { " workers" } } }
                li { a href="trainings" { strong { (busy) " of " (slots) } " slots in use" } }
            }
            (health)
            @if !trainings.is_empty() {
                div.page-head { h2 { "Recent trainings" } a href="trainings" { "All trainings" } }
                (List::preview(trainings.iter().map(trainings::row).collect()))
            }
            @if !datasets.is_empty() {
                div.page-head { h2 { "Recent datasets" } a href="datasets" { "All datasets" } }
                (List::preview(datasets.iter().map(datasets::row).collect()))
            }
        }
        (crate::upload::form())
        @if datasets.is_empty() {
            p.muted { "No datasets yet. Upload a dataset and select a target column to train models." }
        }
    }
}
