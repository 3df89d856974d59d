//! The overview page: alerts, deployments, recent activity, the upload form and the cluster's figures.

use axum::extract::Extension;
use dml_net_client::Client;
use dml_net_protocol::view::{NameQuery, NodeView, Paging, Role};
use maud::{Markup, html};

use crate::{
    cluster, datasets, deployments, health,
    layout::{Layout, PageResult},
    list::List,
    live::Throttle,
    trainings, upload, welcome,
};

/// Number of deployments, recent trainings and recent datasets shown.
const RECENT_ITEMS: usize = 8;

pub(super) async fn page(
    Extension(client): Extension<Client>,
    layout: Layout,
    throttle: Throttle,
) -> PageResult {
    // A stale read needs no quorum.
    let query = NameQuery { stale: true, limit: Some(RECENT_ITEMS), ..NameQuery::default() };
    let (nodes, health, deployments) =
        tokio::join!(client.nodes(), health::read(&client, &throttle), client.deployments(&query));
    let nodes = nodes.map_err(layout.error_page())?;
    let deployments = deployments.map(|page| page.items);
    let recent = Paging::newest(RECENT_ITEMS);
    let trainings = client.trainings(&recent).await.map_err(layout.error_page())?.items;
    let datasets = client.datasets(&recent).await.map_err(layout.error_page())?.items;
    let is_empty = datasets.is_empty()
        && trainings.is_empty()
        && deployments.as_ref().is_ok_and(Vec::is_empty)
        && client.registered_models(&query).await.is_ok_and(|page| page.items.is_empty())
        && client.files(&query).await.is_ok_and(|page| page.items.is_empty());
    let main = html! {
        h1 { "Overview" }
        div #live data-live {
            (cluster::alerts(&nodes))
            @if is_empty {
                (welcome::section())
                (health::alerts_before_first_use(&health))
            } @else {
                (health::alerts(&health))
                @match &deployments {
                    Ok(deployments) if deployments.is_empty() => {}
                    Ok(deployments) => {
                        div.page-head { h2 { "Deployments" } a href="deployments" { "All deployments" } }
                        (deployments::preview(deployments, health.as_ref().ok()))
                    }
                    Err(error) => { p.muted { "The deployments could not be read: " (error) } }
                }
            }
            @if !trainings.is_empty() {
                div.page-head { h2 { "Recent trainings" } a href="trainings" { "All trainings" } }
                (List::preview(trainings.iter().map(trainings::row).collect()))
            }
            @if !datasets.is_empty() {
                div.page-head { h2 { "Recent datasets" } a href="datasets" { "All datasets" } }
                (List::preview(datasets.iter().map(datasets::row).collect()))
            }
        }
        (upload::form())
        details open[!is_empty] {
            summary { "Cluster status" }
            div #figures data-live { (node_counts(&nodes)) (health::figures(&health)) }
        }
    };
    Ok(layout.page("Overview", main))
}

fn node_counts(nodes: &[NodeView]) -> Markup {
    let with_role = |role: Role| nodes.iter().filter(move |node| node.role == role);
    let active_count = |role| with_role(role).filter(|node| node.active).count();
    let workers = active_count(Role::Worker);
    let slots: u32 = with_role(Role::Worker).filter(|node| node.active).map(|node| node.slots).sum();
    let busy: u32 = with_role(Role::Worker).filter(|node| node.active).map(|node| node.busy).sum();
    html! {
        ul.summary {
            li { a href="cluster" { strong { (active_count(Role::Db)) " of " (with_role(Role::Db).count()) } " db nodes active" } }
            li { a href="cluster" { strong { (workers) } @if workers == 1 { " worker" } @else { " workers" } } }
            li { a href="trainings" { strong { (busy) " of " (slots) } " slots in use" } }
        }
    }
}
