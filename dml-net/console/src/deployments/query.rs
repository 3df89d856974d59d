//! The page that sends one query to a deployment. Only a submission is sent, because the deployment logs it.

use std::time::Duration;

use axum::{
    Form, Router,
    extract::{Extension, Path},
    response::Response,
};
use dml_net_client::{Client, ClientError};
use dml_net_protocol::{
    handlers::{get, post},
    view::DeploymentView,
};
use maud::{Markup, html};
use serde::Deserialize;

use crate::{
    extract::LenientQuery,
    format,
    layout::{Layout, PageResult},
    names::{deployment_path, model_link},
    try_it::{TryIt, Values},
};

#[derive(Default, Deserialize)]
struct PageQuery {
    /// The row of the training dataset that the form starts from, counted from 1.
    #[serde(default)]
    row: u64,
}

/// Returns the routes. Like the API's, they need only the permission to read.
pub(crate) fn router() -> Router {
    Router::new().route("/deployments/{name}/query", get(page).merge(post(submit)))
}

/// Renders the button that leads to the page.
pub(super) fn link(deployment: &DeploymentView) -> Markup {
    html! {
        div.actions { a.button href={ (deployment_path(&deployment.name)) "/query" } { "Query with a form" } }
    }
}

async fn page(
    Extension(client): Extension<Client>,
    layout: Layout,
    Path(name): Path<String>,
    LenientQuery(query): LenientQuery<PageQuery>,
) -> PageResult {
    render(&client, &layout, &name, query.row, None).await.map_err(layout.error_page())
}

async fn submit(
    Extension(client): Extension<Client>,
    layout: Layout,
    Path(name): Path<String>,
    LenientQuery(query): LenientQuery<PageQuery>,
    Form(fields): Form<Values>,
) -> PageResult {
    render(&client, &layout, &name, query.row, Some(fields)).await.map_err(layout.error_page())
}

async fn render(
    client: &Client,
    layout: &Layout,
    name: &str,
    row: u64,
    submitted: Option<Values>,
) -> Result<Response, ClientError> {
    let deployment = client.deployment(name, Duration::ZERO).await?;
    let name = &deployment.name;
    let form = match &deployment.serving {
        Some(serving) => {
            let model = client.model(serving).await?;
            let try_it = TryIt::for_deployment(client, &model, &deployment, row, submitted).await?;
            html! {
                p { "Serves " (model_link(serving)) ". " (logging(&deployment)) }
                (try_it.render())
            }
        }
        None => html! { p.muted { "The deployment refuses queries until a version has loaded." } },
    };
    let main = html! {
        h1 { "Query " a href=(deployment_path(name)) { (name) } }
        (form)
    };
    Ok(layout.page(&format!("Query {name}"), main))
}

fn logging(deployment: &DeploymentView) -> Markup {
    html! {
        @match deployment.log.as_ref().filter(|log| log.enabled) {
            Some(log) => { "Logs " (format::number(100.0 * log.sample)) "% of the queries. Those from this page count like any other." }
            None => { "The log is off, so a query cannot get an outcome." }
        }
    }
}
