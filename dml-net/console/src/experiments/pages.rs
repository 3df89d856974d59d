//! The page of one tracked run, and the comparison of several.

use std::{collections::BTreeSet, slice};

use axum::extract::Extension;
use dml_net_client::Client;
use dml_net_protocol::{
    format::{abbreviate, elapsed, utc_time},
    routes::escape,
    tracking::{Metric, Pair, Run, Search},
};
use maud::{Markup, html};

use super::{artifacts, curves, href, run_href, status};
use crate::{
    compare::{MAX_COMPARED, Settings, differences},
    extract::LenientQuery,
    format,
    layout::{Layout, PageResult},
};

/// Maximum number of characters of a tag that are shown.
const TAG_CHARS: usize = 300;

const PARENT_TAG: &str = "mlflow.parentRunId";
const SHOWN_CHILDREN: i64 = 50;

fn ids(parameters: Vec<(String, String)>) -> Vec<String> {
    parameters.into_iter().filter(|(name, _)| name == "id").map(|(_, id)| id).collect()
}

pub(super) async fn run(
    Extension(client): Extension<Client>,
    layout: Layout,
    LenientQuery(parameters): LenientQuery<Vec<(String, String)>>,
) -> PageResult {
    let id = ids(parameters).pop().unwrap_or_default();
    let run = client.tracked_run(&id).await.map_err(layout.error_page())?;
    let Run { info, data, inputs, outputs } = &run;
    let curves = curves::section(&client, slice::from_ref(&run)).await;
    let files = client.artifacts(&id, "").await;
    let tag = |key: &str| data.tags.iter().find(|tag| tag.key == key);
    let parent = tag(PARENT_TAG);
    let search = Search {
        experiment_ids: vec![info.experiment_id.clone()],
        filter: format!("tags.{PARENT_TAG} = '{}'", info.run_id),
        max_results: Some(SHOWN_CHILDREN),
        ..Search::default()
    };
    let children = client.tracked_runs(&search).await;
    let scores = Vec::from_iter(data.metrics.iter().map(|metric| Pair::new(&metric.key, score(metric))));
    let tags =
        Vec::from_iter(data.tags.iter().map(|tag| Pair::new(&tag.key, abbreviate(&tag.value, TAG_CHARS))));
    let main = html! {
        h1 { (info.run_name) }
        p {
            (status(info)) @if info.lifecycle_stage == "deleted" { " " (format::badge("deleted", "bad")) }
            " Started " (utc_time(info.start_time.max(0) as u64))
            @if !info.user_id.is_empty() { " by " (info.user_id) }
            @if let Some(end) = info.end_time { ", and took " (elapsed(end.saturating_sub(info.start_time).max(0) as u64)) }
            ". Its ID is " code { (info.run_id) } ". "
            a href={ "experiments?experiment=" (escape(&info.experiment_id)) } { "All runs of its experiment" }
            @if let Some(parent) = parent { ", " a href=(run_href(&parent.value)) { "its parent run" } }
        }
        @if let Some(description) = tag("mlflow.note.content") { p { (description.value) } }
        div.panels { (pairs("Scores", &scores)) (pairs("Parameters", &data.params)) }
        (curves)
        @match &children {
            Ok(children) if children.items.is_empty() => {},
            Ok(children) => {
                h2 { @if children.next_cursor.is_some() { "Latest nested runs" } @else { "Nested runs" } }
                ul { @for Run { info, .. } in &children.items { li { a href=(href(info)) { (info.run_name) } " " (status(info)) } } }
            },
            Err(error) => p.bad { (error) },
        }
        h2 { "Artifacts" }
        @match &files {
            Ok(files) => (artifacts::table(&id, files)),
            Err(error) => p.bad { (error) },
        }
        @if !outputs.model_outputs.is_empty() {
            h2 { "Logged models" }
            ul { @for model in &outputs.model_outputs {
                li { a href=(artifacts::href(&model.model_id, "")) { code { "models:/" (model.model_id) } } }
            } }
        }
        @if !inputs.dataset_inputs.is_empty() {
            h2 { "Datasets" }
            ul { @for input in &inputs.dataset_inputs { li { (input.dataset.name) " " code { (input.dataset.digest) } } } }
        }
        details { summary { (format::counted(tags.len() as u64, "tag")) } (pairs("Tags", &tags)) }
    };
    Ok(layout.page(&info.run_name, main))
}

fn pairs(title: &str, pairs: &[Pair]) -> Markup {
    html! {
        section.panel {
            h2 { (title) }
            @if pairs.is_empty() { p.muted { "None." } } @else {
                div.wide tabindex="0" { table { tbody {
                    @for pair in pairs { tr { th scope="row" { (pair.key) } td { (pair.value) } } }
                } } }
            }
        }
    }
}

fn score(metric: &Metric) -> String {
    let value = metric.value.0;
    if value.is_finite() { format::number(value) } else { value.to_string() }
}

pub(super) async fn comparison(
    Extension(client): Extension<Client>,
    layout: Layout,
    LenientQuery(parameters): LenientQuery<Vec<(String, String)>>,
) -> PageResult {
    let ids = ids(parameters);
    let mut runs = Vec::new();
    for id in ids.iter().take(MAX_COMPARED) {
        runs.push(client.tracked_run(id).await.map_err(layout.error_page())?);
    }
    distinguish_names(&mut runs);
    let curves = curves::section(&client, &runs).await;
    let heading = |run: &Run| html! { a href=(href(&run.info)) { (run.info.run_name) } };
    let params = |run: &Run| {
        Settings::from_iter(run.data.params.iter().map(|param| (param.key.clone(), param.value.clone())))
    };
    let metrics =
        BTreeSet::from_iter(runs.iter().flat_map(|run| &run.data.metrics).map(|metric| &metric.key));
    let main = html! {
        h1 { "Compare runs" }
        @if runs.is_empty() { p.empty { "Select the " a href="experiments" { "runs" } " to compare." } } @else {
            @if runs.len() < ids.len() { p.notice { "Only the first " (MAX_COMPARED) " of " (ids.len()) " are compared." } }
            h2 { "Scores" }
            div.wide tabindex="0" { table {
                thead { tr { th scope="col" { "Metric" } @for run in &runs { th scope="col" { (heading(run)) } } } }
                tbody { @for key in metrics { tr {
                    th scope="row" { (key) }
                    @for run in &runs { td {
                        @match run.data.metrics.iter().find(|metric| metric.key == *key) {
                            Some(metric) => (score(metric)),
                            None => span.muted { "not logged" },
                        }
                    } }
                } } }
            } }
            p.muted { "Each run has chosen its own rows to score, so equal names need not mean comparable scores." }
            h2 { "Parameters that differ" }
            (differences("Parameter", &Vec::from_iter(runs.iter().map(|run| (heading(run), params(run))))))
            (curves)
        }
    };
    Ok(layout.page("Compare runs", main))
}

/// Adds the start of the ID to the names that several runs have.
fn distinguish_names(runs: &mut [Run]) {
    let names = Vec::from_iter(runs.iter().map(|run| run.info.run_name.clone()));
    for Run { info, .. } in runs {
        if names.iter().filter(|name| **name == info.run_name).count() > 1 {
            info.run_name = format!("{} ({:.6})", info.run_name, info.run_id);
        }
    }
}
