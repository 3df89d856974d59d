//! The deployments in `dml top`: their rates, and the workers that serve them.

use std::{collections::BTreeMap, time::Duration};

use comfy_table::Cell;
use dml_net::{
    Client,
    view::{DeploymentView, NameQuery},
};

use super::with_overflow_note;
use crate::cli::{
    chart,
    console::{Console, count, rate, right_aligned},
    deployment::latencies,
};

const SPARKLINE_WIDTH: usize = 10;

/// The deployments at one moment, busiest first.
#[derive(Default)]
pub(super) struct DeploymentSample {
    pub(super) items: Vec<DeploymentView>,
    /// The reason why they could not be listed.
    pub(super) error: Option<String>,
}

impl DeploymentSample {
    /// Never fails, because the rest of the frame matters most when the ledger does not respond.
    pub(super) async fn fetch(client: &Client, timeout: Duration) -> Self {
        let query = NameQuery { limit: Some(1000), ..Default::default() };
        let error = match tokio::time::timeout(timeout, client.deployments(&query)).await {
            Ok(Ok(page)) => {
                let mut items = page.items;
                // Sorting by the rate itself would shuffle deployments whose rates are level.
                items.sort_by_key(|deployment| {
                    (deployment.backlog == 0, deployment.queries_per_second == 0.0)
                });
                return Self { items, error: None };
            }
            Ok(Err(error)) => error.to_string(),
            Err(_) => "the ledger does not respond".into(),
        };
        Self { items: Vec::new(), error: Some(error) }
    }

    /// Renders a table of at most `lines` deployments with the reasons why any lag, or nothing if there are none.
    pub(super) fn draw(&self, console: &Console, lines: usize) -> Option<String> {
        if self.items.is_empty() {
            return self.error.as_ref().map(|error| format!("deployments are unavailable: {error}"));
        }
        let mut table = console
            .table(&[
                "deployment",
                "serving",
                "queries/s",
                "last minute",
                "p50/90/99 ms",
                "errors/s",
                "backlog",
            ])
            .optional(&["last minute", "serving", "p50/90/99 ms"]);
        let mut notes = String::new();
        for deployment in self.items.iter().take(lines) {
            let name = &deployment.name;
            // Percentiles cannot be added up, so these are of the version with the most requests.
            let busiest = deployment.versions.iter().filter(|version| version.latency_ms.is_some());
            let busiest = busiest.max_by(|a, b| a.requests_per_second.total_cmp(&b.requests_per_second));
            table.add_row([
                Cell::new(name),
                Cell::new(deployment.serving.as_deref().unwrap_or(deployment.state.name())),
                right_aligned(rate(deployment.queries_per_second)),
                Cell::new(chart::sparkline(&deployment.rate_history, SPARKLINE_WIDTH)),
                right_aligned(busiest.map_or("-".into(), |version| latencies(version).join("/"))),
                right_aligned(rate(
                    deployment.versions.iter().map(|version| version.errors_per_second).sum(),
                )),
                right_aligned(count(deployment.backlog)),
            ]);
            notes.extend(deployment.loading.as_ref().map(|model| format!("\n{name} is loading {model}")));
            notes.extend(deployment.lagging.as_ref().map(|reason| format!("\n{name} is lagging: {reason}")));
        }
        Some(with_overflow_note(table.to_string(), self.items.len(), lines) + &notes)
    }

    /// Renders the deployments of at most `lines` workers, or nothing if no worker has any.
    pub(super) fn draw_workers(&self, console: &Console, lines: usize) -> Option<String> {
        let mut workers: BTreeMap<&str, Vec<String>> = BTreeMap::new();
        for deployment in &self.items {
            for assignment in &deployment.assignments {
                let label = match assignment.slots {
                    _ if !assignment.loaded => format!("{} (loading)", deployment.name),
                    0.0 => deployment.name.clone(),
                    slots => format!("{} ({slots:.2})", deployment.name),
                };
                workers.entry(&assignment.worker).or_default().push(label);
            }
        }
        let mut table = console.table(&["worker", "serves (slots for tasks)"]).max_row_height(2);
        for (worker, labels) in workers.iter().take(lines) {
            table.add_row([worker.to_string(), labels.join(", ")]);
        }
        (!workers.is_empty()).then(|| with_overflow_note(table.to_string(), workers.len(), lines))
    }
}
