//! The runs that MLflow's clients have tracked, in one list with DML's own trainings.

mod artifacts;
mod curves;
mod pages;

use std::collections::{BTreeMap, BTreeSet};

use axum::{Router, extract::Extension};
use dml_core::training::State;
use dml_net_client::Client;
use dml_net_protocol::{
    handlers::get,
    routes::escape,
    tracking::{Run, RunInfo, Search, TRAININGS_EXPERIMENT},
};
use maud::html;

use crate::{
    format,
    layout::{Layout, PageResult},
    list::{List, ListQuery, Row},
};

const PATH: &str = "experiments";

/// The number of metrics, and of parameters, that have a column before the user chooses any.
const SHOWN_METRICS: usize = 3;
const SHOWN_PARAMS: usize = 2;

pub(super) fn router() -> Router {
    Router::new()
        .route("/experiments", get(list))
        .route("/experiments/run", get(pages::run))
        .route("/experiments/compare", get(pages::comparison))
        .route("/experiments/artifacts", get(artifacts::page))
}

async fn list(Extension(client): Extension<Client>, layout: Layout, query: ListQuery) -> PageResult {
    let experiments = client.experiments().await.map_err(layout.error_page())?;
    let names = BTreeMap::from_iter(
        experiments.iter().map(|experiment| (&experiment.experiment_id, &experiment.name)),
    );
    let chosen = query.get("experiment").unwrap_or_default();
    let ids =
        Vec::from_iter(names.keys().filter(|id| chosen.is_empty() || **id == chosen).map(|id| (*id).clone()));
    let read_page = |limit: usize, cursor: Option<String>, _| {
        let search = Search {
            experiment_ids: ids.clone(),
            max_results: Some(limit as i64),
            page_token: cursor.unwrap_or_default(),
            ..Search::default()
        };
        let client = &client;
        async move { client.tracked_runs(&search).await }
    };
    let mut columns = DefaultColumns::default();
    let to_row = |run: &Run| {
        let row = row(run, names.get(&run.info.experiment_id).map_or("", |name| name.as_str()));
        columns.added_by(run).iter().fold(row, |row, column| row.showing(column))
    };
    let list = List::from_rows(&query, PATH, "runs", Vec::new()).compared_at("experiments/compare");
    let list = list.read(read_page, to_row).await.map_err(layout.error_page())?;
    let main = html! {
        div.page-head {
            h1 { "Experiments" }
            form.inline action=(PATH) {
                select name="experiment" aria-label="Experiment" {
                    option value="" { "All experiments" }
                    @for experiment in &experiments {
                        option value=(experiment.experiment_id) selected[experiment.experiment_id == chosen] { (experiment.name) }
                    }
                }
                button.secondary { "Show" }
            }
        }
        (list.render(html! { "Set " code { "MLFLOW_TRACKING_URI" } " to this cluster's address, and run a script that uses MLflow." }))
    };
    Ok(layout.page("Experiments", main))
}

/// Chooses the first metrics, and the first parameters whose values differ among the runs.
#[derive(Default)]
struct DefaultColumns {
    metrics: BTreeSet<String>,
    params: BTreeSet<String>,
    first_values: BTreeMap<String, String>,
}

impl DefaultColumns {
    fn added_by(&mut self, run: &Run) -> Vec<String> {
        let mut added = Vec::new();
        for metric in &run.data.metrics {
            if self.metrics.len() < SHOWN_METRICS && self.metrics.insert(metric.key.clone()) {
                added.push(format!("metric.{}", metric.key));
            }
        }
        for param in &run.data.params {
            let first = self.first_values.entry(param.key.clone()).or_insert_with(|| param.value.clone());
            if *first != param.value
                && self.params.len() < SHOWN_PARAMS
                && self.params.insert(param.key.clone())
            {
                added.push(format!("param.{}", param.key));
            }
        }
        added
    }
}

fn row(run: &Run, experiment: &str) -> Row {
    let Run { info, data, .. } = run;
    let link = html! { a href={ (PATH) "?experiment=" (escape(&info.experiment_id)) } { (experiment) } };
    let row = Row::new(&info.run_id, &info.run_name, href(info))
        .cell("Experiment", experiment, link)
        .cell("Status", &info.status, status(info))
        .time("Started", info.start_time.max(0) as u64);
    row.optional(|mut row| {
        for metric in &data.metrics {
            let value = metric.value.0;
            // A value that is not finite must not sort as the best one.
            if value.is_finite() {
                row = row.score(&format!("metric.{}", metric.key), &metric.key, value, format::number(value));
            }
        }
        row = data.params.iter().fold(row, |row, param| row.param(&param.key, &param.value));
        let tags = data.tags.iter().filter(|tag| !tag.key.starts_with("mlflow."));
        tags.fold(row, |row, tag| row.brief(&format!("tag.{}", tag.key), &tag.value))
            .text("User", &info.user_id)
            .text("ID", &info.run_id)
    })
}

fn is_training(info: &RunInfo) -> bool {
    info.experiment_id == TRAININGS_EXPERIMENT
}

fn href(info: &RunInfo) -> String {
    if is_training(info) { format!("trainings/{}", info.run_id) } else { run_href(&info.run_id) }
}

fn run_href(id: &str) -> String {
    format!("experiments/run?id={}", escape(id))
}

fn status(info: &RunInfo) -> maud::Markup {
    format::state(match info.status.as_str() {
        "SCHEDULED" => State::Queued,
        "FINISHED" => State::Succeeded,
        "FAILED" => State::Failed,
        "KILLED" => State::Cancelled,
        _ => State::Running,
    })
}
