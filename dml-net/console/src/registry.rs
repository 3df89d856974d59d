//! Registry pages: the list of names, and a name's versions, aliases and readers.

use axum::{
    Form, Router,
    extract::{Extension, Path},
    response::Response,
};
use dml_net_client::{Client, ClientError};
use dml_net_protocol::{
    handlers::{get, post},
    routes::escape,
    view::{
        AliasView, Collection, Lineage, ModelVersionView, NameQuery, NamedVersion, Page, RegisteredModelView,
        report,
    },
};
use maud::{Markup, html};
use serde::Deserialize;

use crate::{
    annotations::{self, AnnotationForm},
    deployments::forms::deploy_this,
    format,
    layout::{self, Layout, PageResult, redirect},
    list::{List, ListQuery, Row},
    model_version,
    names::{self, ShareForm, model_path, version_path},
    registration,
};

pub(super) fn router() -> Router {
    Router::new()
        .route("/registry", get(list).merge(post(registration::submit)))
        .route("/registry/{name}", get(page).merge(post(annotate)))
        .route("/registry/{name}/purge", post(purge))
        .route("/registry/{name}/readers", post(share))
        .route("/registry/{name}/aliases", post(set_alias))
        .route("/registry/{name}/aliases/{alias}/rollback", post(roll_back))
        .route("/registry/{name}/aliases/{alias}/remove", post(remove_alias))
        .route(
            "/registry/{name}/versions/{version}",
            get(model_version::page).merge(post(model_version::annotate)),
        )
        .route("/registry/{name}/versions/{version}/purge", post(model_version::purge))
}

async fn list(Extension(client): Extension<Client>, layout: Layout, query: ListQuery) -> PageResult {
    let list =
        List::records(&client, &query, Collection::Registry, row).await.map_err(layout.error_page())?;
    let main = html! {
        h1 { "Registry" }
        (list.render(html! { "Open a " a href="models" { "model" } " to register it." }))
        (registration::import_form())
    };
    Ok(layout.page("Registry", main))
}

/// Returns a name's row, with the metrics and hyperparameters of its latest version.
fn row(model: &RegisteredModelView) -> Row {
    let latest = &model.latest;
    let aliases: Vec<String> =
        model.aliases.iter().map(|(alias, version)| format!("{alias} → {version}")).collect();
    let row = Row::new(&model.name, &model.name, model_path(&model.name))
        .decorate_name(|link| names::mark_if_shared(link, &model.readers))
        .number("Latest", latest.version as f64, version_link(&model.name, latest.version));
    version_cells(row, latest, &aliases).annotations(&model.description, &model.tags)
}

fn version_cells(row: Row, version: &ModelVersionView, aliases: &[String]) -> Row {
    let Lineage { target, kind, metrics, params, .. } = &version.lineage;
    let badges = html! { @for alias in aliases { (format::badge(alias, "good")) " " } };
    let mut row = row
        .cell("Aliases", aliases.join("\n"), badges)
        .time("Registered", version.created_ms)
        .text("Author", &version.author)
        .text("Target", target)
        .text("Algorithm", kind);
    if let Some(report) = report(metrics.as_ref()) {
        row = row.metrics(&report);
    }
    row.params(params).optional(|row| row.bytes("Size", version.bytes))
}

fn version_link(name: &str, version: u64) -> Markup {
    html! { a href=(version_path(name, version)) { "version " (version) } }
}

async fn page(
    Extension(client): Extension<Client>,
    layout: Layout,
    Path(name): Path<String>,
    query: ListQuery,
) -> PageResult {
    let read = |stale| read_model(&client, &name, stale);
    let ((model, aliases), is_stale) = names::read_or_stale(read).await.map_err(layout.error_page())?;
    let path = model_path(&model.name);
    let read_versions = |limit, cursor, stale| {
        let query =
            NameQuery { limit: Some(limit), cursor, stale: stale || is_stale, ..NameQuery::default() };
        let client = &client;
        let name = &name;
        async move { client.model_versions(name, &query).await }
    };
    let versions = List::from_rows(&query, &path, "versions", Vec::new());
    let versions = versions.read(read_versions, version_row).await.map_err(layout.error_page())?;
    let is_own = names::is_own(&model.name);
    let main = html! {
        h1 { (model.name) }
        (names::stale_notice(is_stale))
        p { "Registered model, owner " strong { (model.owner) } ". Predict with "
            a href={ "models/" (escape(&format!("{}@latest", model.name))) } { code { (model.name) "@latest" } } ", a version number or an alias." }
        (annotations::section(&model.description, &model.tags, is_own.then_some(path.as_str())))
        h2 { "Versions" }
        (versions.render(html! {}))
        (deploy_this(&format!("{}@latest", model.name), &model.name, "model's latest version"))
        h2 { "Aliases" }
        @if aliases.is_empty() { p.muted { "No aliases. An alias is a name for a version, which you can move and roll back." } } @else { (alias_table(&aliases, is_own)) }
        @if is_own {
            form.inline method="post" action={ (path) "/aliases" } {
                label { "Point alias " input type="text" name="alias" placeholder="champion" required; }
                label { "to version " input type="number" name="version" min="1" value=(model.latest.version) required; }
                button { "Set alias" }
            }
            (names::sharing(&path, &model.readers))
            div.actions {
                (layout::confirm_button(&format!("{path}/purge"), "Purge all versions", "Permanently remove this model and all its versions from every node? Its aliases must be removed first."))
            }
        }
    };
    Ok(layout.page(&model.name, main))
}

async fn read_model(
    client: &Client,
    name: &str,
    stale: bool,
) -> Result<(RegisteredModelView, Vec<AliasView>), ClientError> {
    let (model, aliases) = tokio::try_join!(
        client.read_registry(name, "", stale),
        client.read_registry::<Page<AliasView>>(name, "/aliases", stale),
    )?;
    Ok((model, aliases.items))
}

fn version_row(version: &ModelVersionView) -> Row {
    let name = format!("version {}", version.version);
    let row = Row::new(&name, &name, version_path(&version.name, version.version));
    version_cells(row, version, &version.aliases).annotations(&version.description, &version.tags)
}

fn alias_table(aliases: &[AliasView], is_own: bool) -> Markup {
    html! {
        table {
            thead { tr { th { "Alias" } th { "Points to" } th { "History" } @if is_own { th { span.hidden { "Actions" } } } } }
            tbody {
                @for alias in aliases {
                    @let path = format!("{}/aliases/{}", model_path(&alias.name), escape(&alias.alias));
                    tr {
                        th scope="row" { (alias.alias) }
                        td { @match alias.version { Some(version) => (version_link(&alias.name, version)), None => span.muted { "removed" } } }
                        td { (history(alias)) }
                        @if is_own { td { div.inline {
                            @if alias.history.len() > 1 {
                                (layout::confirm_button(&format!("{path}/rollback"), "Roll back", "Move this alias back to its previous version?"))
                            }
                            @if alias.version.is_some() {
                                (layout::confirm_button(&format!("{path}/remove"), "Remove", "Remove this alias? Predictions that use it will fail."))
                            }
                        } } }
                    }
                }
            }
        }
    }
}

fn history(alias: &AliasView) -> Markup {
    html! {
        details {
            summary { (format::counted(alias.history.len() as u64, "change")) }
            ul.notes {
                @for step in &alias.history {
                    li {
                        @match step.version {
                            Some(version) if step.is_rollback => { "Rolled back to version " (version) }
                            Some(version) => { "Set to version " (version) }
                            None => { "Removed" }
                        }
                        span.muted { " by " (step.author) ", " (format::ago(step.time_ms)) }
                    }
                }
            }
        }
    }
}

async fn annotate(
    Extension(client): Extension<Client>,
    layout: Layout,
    Path(name): Path<String>,
    Form(form): Form<AnnotationForm>,
) -> PageResult {
    let change = form.into_change().map_err(layout.error_page())?;
    client.annotate_model(&name, None, &change).await.map_err(layout.error_page())?;
    Ok(redirect(&layout, &model_path(&name)))
}

async fn purge(Extension(client): Extension<Client>, layout: Layout, Path(name): Path<String>) -> PageResult {
    client.purge_model(&name, None).await.map_err(layout.error_page())?;
    Ok(redirect(&layout, "registry"))
}

async fn share(
    Extension(client): Extension<Client>,
    layout: Layout,
    Path(name): Path<String>,
    Form(form): Form<ShareForm>,
) -> PageResult {
    crate::sharing::apply(&client, &layout, "registry", &name, &form, &model_path(&name)).await
}

#[derive(Deserialize)]
struct AliasForm {
    alias: String,
    version: u64,
}

async fn set_alias(
    Extension(client): Extension<Client>,
    layout: Layout,
    Path(name): Path<String>,
    Form(form): Form<AliasForm>,
) -> PageResult {
    let moved =
        client.set_alias(&name, form.alias.trim(), form.version, None).await.map_err(layout.error_page())?;
    Ok(after_move(&layout, &moved))
}

/// Returns to the model's page, unless there are warnings about the deployments that follow the alias.
fn after_move(layout: &Layout, moved: &NamedVersion) -> Response {
    let path = model_path(&moved.name);
    if moved.notes.is_empty() {
        return redirect(layout, &path);
    }
    let main = html! {
        h1 { "The alias points to " (moved) }
        (crate::upload::notes("Deployments that follow it", &moved.notes))
        p { a.button href=(path) { "Continue" } }
    };
    layout.page(&moved.name, main)
}

async fn roll_back(
    Extension(client): Extension<Client>,
    layout: Layout,
    Path((name, alias)): Path<(String, String)>,
) -> PageResult {
    let moved = client.roll_back_alias(&name, &alias).await.map_err(layout.error_page())?;
    Ok(after_move(&layout, &moved))
}

async fn remove_alias(
    Extension(client): Extension<Client>,
    layout: Layout,
    Path((name, alias)): Path<(String, String)>,
) -> PageResult {
    client.remove_alias(&name, &alias).await.map_err(layout.error_page())?;
    Ok(redirect(&layout, &model_path(&name)))
}
