//! A job's timeline: when its work units ran on each worker, and how long each of its stages took.

use std::{collections::BTreeMap, time::Duration};

use axum::extract::{Extension, Path};
use dml_net_client::{Client, ClientError};
use dml_net_protocol::{
    format::elapsed,
    view::{JobTiming, Timeline, UnitOutcome, UnitSpan},
};
use maud::{Markup, html};

use super::{
    gantt::{self, Bar},
    summary::JobSummary,
};
use crate::{
    format,
    layout::{Layout, PageResult},
    names::is_not_found,
};

/// The stages with their colors. No job has two of the same color.
const STAGES: [(&str, u8); 8] = [
    ("survey", 4),
    ("prepare", 1),
    ("sample", 5),
    ("search", 0),
    ("fit", 0),
    ("evaluate", 2),
    ("select", 3),
    ("predict", 0),
];

/// Time after a job's last work unit for which the page keeps updating, because workers report with a delay.
const SETTLE_MS: u64 = 5_000;

pub(crate) async fn page(
    Extension(client): Extension<Client>,
    layout: Layout,
    Path(id): Path<String>,
) -> PageResult {
    let (job, models) = find_job(&client, &id).await.map_err(layout.error_page())?;
    let Timeline { timing, spans, .. } =
        client.timeline(&job.id.to_string()).await.map_err(layout.error_page())?;
    let is_live = !job.state.is_final() || timing.is_none_or(|timing| timing.idle_ms() < SETTLE_MS);
    let title = format!("Timeline of {}", job.name);
    let main = html! {
        h1 { (title) }
        div #live data-live[is_live] {
            p { (job.status()) " " a href=(job.path()) { "Open the " (job.kind.name()) } ", created " (format::ago(job.created_ms)) }
            @match timing {
                Some(timing) => (Work { timing, spans: &spans, models: &models }.render()),
                None => p.muted { "No work units are on record. Db nodes keep those of recent jobs in memory, until they restart." },
            }
        }
    };
    Ok(layout.page(&title, main))
}

/// Returns a training, study or prediction, with the names of a training's models by their index.
async fn find_job(client: &Client, id: &str) -> Result<(JobSummary, BTreeMap<usize, String>), ClientError> {
    let training = client.get_training(id).await;
    if !is_not_found(&training) {
        let training = training?;
        let models = training.models.iter().map(|model| (model.place, model.name.clone()));
        return Ok((JobSummary::from(&training), models.collect()));
    }
    let study = client.study(id, Duration::ZERO).await;
    let job = match is_not_found(&study) {
        true => JobSummary::from(&client.prediction(id, 0).await?),
        false => JobSummary::from(&study?),
    };
    Ok((job, BTreeMap::new()))
}

struct Work<'a> {
    timing: JobTiming,
    spans: &'a [UnitSpan],
    models: &'a BTreeMap<usize, String>,
}

/// The spans of one stage of one model.
struct StageTotals<'a> {
    label: String,
    first: &'a UnitSpan,
    units: u64,
    unsuccessful: u64,
    compute_ms: u64,
    end_ms: u64,
}

fn stage(span: &UnitSpan) -> &str {
    span.role.split('/').next().unwrap_or_default()
}

fn stage_class(stage: &str) -> String {
    format!("series-{}", STAGES.iter().find(|(known, _)| *known == stage).map_or(7, |(_, color)| *color))
}

fn is_unsuccessful(span: &UnitSpan) -> bool {
    !matches!(span.outcome, UnitOutcome::Running | UnitOutcome::Succeeded)
}

impl Work<'_> {
    fn render(&self) -> Markup {
        let JobTiming { duration_ms, compute_ms, units, .. } = self.timing;
        let rows = self.worker_rows();
        html! {
            ul.summary {
                li { strong { (elapsed(duration_ms)) } " duration" }
                li { strong { (elapsed(compute_ms)) } " compute time" }
                li { strong { (format::count(units)) } " work units" }
            }
            @if units > self.spans.len() as u64 {
                p.notice { "Only " (format::count(self.spans.len() as u64)) " of these work units are still on record." }
            }
            @if !rows.is_empty() {
                h2 { "Work units by worker" }
                (gantt::chart(&rows, duration_ms, elapsed))
                ul.legend {
                    @for (name, _) in STAGES.iter().filter(|(name, _)| self.spans.iter().any(|span| stage(span) == *name)) {
                        li { span class={ "swatch " (stage_class(name)) } {} (name) }
                    }
                    @if self.spans.iter().any(is_unsuccessful) { li { span.swatch.series-6 {} "failed, interrupted or lost" } }
                }
                h2 { "Stages" }
                (self.stage_table())
            }
        }
    }

    fn start_ms(&self, span: &UnitSpan) -> u64 {
        self.timing.age_ms.saturating_sub(span.age_ms)
    }

    /// Returns the stage, with the model that it concerns.
    fn label(&self, span: &UnitSpan) -> String {
        let index = span.role.split('/').nth(1).filter(|_| matches!(stage(span), "fit" | "evaluate"));
        match index.and_then(|index| self.models.get(&index.parse().ok()?)) {
            Some(model) => format!("{} {model}", stage(span)),
            None => stage(span).into(),
        }
    }

    fn worker_rows(&self) -> Vec<(Markup, Vec<Bar>)> {
        let mut workers: BTreeMap<&str, Vec<Bar>> = BTreeMap::new();
        for span in self.spans {
            let unit = span.unit.map(|unit| format!(", unit {unit}")).unwrap_or_default();
            let result = format!("{}, {}", elapsed(span.duration_ms), span.outcome.name());
            workers.entry(&span.worker).or_default().push(Bar {
                start_ms: self.start_ms(span),
                duration_ms: span.duration_ms,
                lane: span.lane,
                class: if is_unsuccessful(span) { "series-6".into() } else { stage_class(stage(span)) },
                tooltip: format!("{}, round {}{unit}: {result}", self.label(span), span.round),
            });
        }
        workers.into_iter().map(|(worker, bars)| (html! { code title=(worker) { (worker) } }, bars)).collect()
    }

    fn stage_table(&self) -> Markup {
        let mut stages: Vec<StageTotals> = Vec::new();
        for span in self.spans {
            let label = self.label(span);
            let index = stages.iter().position(|totals| totals.label == label).unwrap_or_else(|| {
                stages.push(StageTotals {
                    label,
                    first: span,
                    units: 0,
                    unsuccessful: 0,
                    compute_ms: 0,
                    end_ms: 0,
                });
                stages.len() - 1
            });
            let totals = &mut stages[index];
            totals.units += 1;
            totals.unsuccessful += u64::from(is_unsuccessful(span));
            totals.compute_ms = totals.compute_ms.saturating_add(span.duration_ms);
            totals.end_ms = totals.end_ms.max(self.start_ms(span).saturating_add(span.duration_ms));
        }
        html! {
            div.wide tabindex="0" { table.full {
                thead { tr { th { "Stage" } th.number { "Start" } th.number { "End" } th.number { "Compute time" } th.number { "Work units" } th.number { "Unsuccessful" } } }
                tbody {
                    @for totals in &stages {
                        tr {
                            th scope="row" { span class={ "swatch " (stage_class(stage(totals.first))) } {} (totals.label) }
                            td.number { (elapsed(self.start_ms(totals.first))) }
                            td.number { (elapsed(totals.end_ms)) }
                            td.number { (elapsed(totals.compute_ms)) }
                            td.number { (format::count(totals.units)) }
                            td.number { (format::count(totals.unsuccessful)) }
                        }
                    }
                }
            } }
        }
    }
}
