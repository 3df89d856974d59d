//! The page of a registered version: its lineage, metrics, description and tags.

use std::time::Duration;

use axum::{
    Form,
    extract::{Extension, Path},
};
use dml_core::Digest;
use dml_net_client::Client;
use dml_net_protocol::{
    routes::escape,
    tensor::TensorSpec,
    view::{ModelVersionView, RunLineage, report},
};
use maud::{Markup, html};

use crate::{
    annotations::{self, AnnotationForm},
    deployments::forms::deploy_this,
    format,
    layout::{self, Layout, PageResult, redirect},
    models,
    names::{self, model_path, version_path},
    trainings::task_name,
};

pub(super) async fn page(
    Extension(client): Extension<Client>,
    layout: Layout,
    Path((name, selector)): Path<(String, String)>,
) -> PageResult {
    let suffix = format!("/versions/{}", escape(&selector));
    let read = |stale| client.read_registry::<ModelVersionView>(&name, &suffix, stale);
    let (version, is_stale) = names::read_or_stale(read).await.map_err(layout.error_page())?;
    let lineage = &version.lineage;
    let training = match lineage.training {
        Some(id) => {
            let is_gone = names::is_not_found(&client.get_training(&id.to_string()).await);
            Some(origin_link("trainings", &id, lineage.training_name.as_deref(), is_gone))
        }
        None => None,
    };
    let dataset = match lineage.dataset {
        Some(id) => {
            let is_gone = names::is_not_found(&client.dataset(&id.to_string()).await);
            Some(origin_link("datasets", &id, lineage.dataset_name.as_deref(), is_gone))
        }
        None => None,
    };
    let run = run_link(&client, &version).await;
    let reference = format!("{}@{}", version.name, version.version);
    let path = version_path(&version.name, version.version);
    let is_own = names::is_own(&version.name);
    let main = html! {
        h1 { (reference) }
        (names::stale_notice(is_stale))
        p { "Version " (version.version) " of " a href=(model_path(&version.name)) { (version.name) } " "
            @for alias in &version.aliases { (format::badge(alias, "good")) " " } }
        (annotations::section(&version.description, &version.tags, is_own.then_some(path.as_str())))
        div.actions {
            @if lineage.is_onnx() {
                a.button href={ "v1/models/" (escape(&reference)) "/download?format=onnx" } download { "Download ONNX" }
            } @else if lineage.is_python() {
                a.button href={ "v1/models/" (escape(&reference)) "/download?format=native" } download { "Download code" }
            } @else {
                a.button href={ "models/" (escape(&reference)) } { "Predict or download" }
            }
            @if is_own { (layout::confirm_button(&format!("{path}/purge"), "Purge", "Permanently remove this version from every node? No alias may point to it.")) }
        }
        (deploy_this(&reference, &version.name, "version"))
        h2 { "Lineage" }
        table { tbody {
            tr { th scope="row" { "Algorithm" } td { (lineage.kind) " (" (task_name(lineage.task)) ")" } }
            @if !lineage.target.is_empty() { tr { th scope="row" { "Target" } td { (lineage.target) } } }
            @if let Some(rule) = &version.rule { tr { th scope="row" { "Decision rule" } td.text { (rule.to_string()) } } }
            @if let Some(training) = training { tr { th scope="row" { "Training" } td { (training) } } }
            @if let Some(dataset) = dataset { tr { th scope="row" { "Dataset" } td { (dataset) } } }
            @if let Some(run) = run { tr { th scope="row" { "Workflow run" } td { (run) } } }
            @if let Some(source) = &lineage.source { tr { th scope="row" { "Copied from" } td.text { code { (source) } } } }
            tr { th scope="row" { "Registered" } td { (format::ago(version.created_ms)) " by " (version.author) } }
            tr { th scope="row" { "Model file" } td { (format::size(version.bytes)) ", digest " (format::id(&version.digest)) } }
        } }
        @if let Some(report) = report(lineage.metrics.as_ref()) { (models::metrics(&report)) }
        (models::hyperparameters(&lineage.params))
        (tensors("Inputs", &lineage.inputs))
        (tensors("Outputs", &lineage.outputs))
    };
    Ok(layout.page(&reference, main))
}

/// Renders a link to the run that registered a version, or only its ID if the run is no longer available.
async fn run_link(client: &Client, version: &ModelVersionView) -> Option<Markup> {
    let run = version.tags.get(RunLineage::RUN_TAG)?;
    let id = version.name.split_once(':').map_or_else(|| run.clone(), |(owner, _)| format!("{owner}:{run}"));
    let is_gone = names::is_not_found(&client.run(&id, Duration::ZERO).await);
    Some(html! {
        @if is_gone { code { (run) } " " (format::badge("unavailable", "idle")) } @else { a href={ "runs/" (escape(&id)) } { (run) } }
        @if let Some(workflow) = version.tags.get(RunLineage::WORKFLOW_TAG) { " of " (workflow) }
    })
}

/// Renders the inputs or the outputs of an imported model.
fn tensors(heading: &str, specs: &[TensorSpec]) -> Markup {
    html! {
        @if !specs.is_empty() {
            h2 { (heading) }
            table {
                thead { tr { th { "Name" } th { "Type" } th { "Shape" } } }
                tbody { @for spec in specs {
                    tr { td.text { code { (spec.name) } } td { (spec.datatype.name()) } td { (format!("{:?}", spec.shape)) } }
                } }
            }
        }
    }
}

/// Renders a link to the training or the dataset of a version, or only its name if it `is_gone`.
fn origin_link(section: &str, id: &Digest, name: Option<&str>, is_gone: bool) -> Markup {
    let name = format::name(name, id);
    html! {
        @if is_gone { (name) " " (format::badge("deleted", "idle")) } @else { a href={ (section) "/" (id) } { (name) } }
        ", ID " (format::id(id))
    }
}

pub(super) async fn annotate(
    Extension(client): Extension<Client>,
    layout: Layout,
    Path((name, version)): Path<(String, u64)>,
    Form(form): Form<AnnotationForm>,
) -> PageResult {
    let change = form.into_change().map_err(layout.error_page())?;
    client.annotate_model(&name, Some(version), &change).await.map_err(layout.error_page())?;
    Ok(redirect(&layout, &version_path(&name, version)))
}

pub(super) async fn purge(
    Extension(client): Extension<Client>,
    layout: Layout,
    Path((name, version)): Path<(String, u64)>,
) -> PageResult {
    client.purge_model(&name, Some(version)).await.map_err(layout.error_page())?;
    // A name disappears with its last version.
    let is_gone = names::is_not_found(&client.registered_model(&name).await);
    Ok(redirect(&layout, &if is_gone { "registry".into() } else { model_path(&name) }))
}
