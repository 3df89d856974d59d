//! The results of a forecaster, on its own page and on that of its training.

mod backtest;
mod chart;
mod numbers;
mod table;

use dml_compute::{forecast::ForecastSummary, table::find_columns};
use dml_core::Note;
use dml_net_client::{Client, ClientError};
use dml_net_protocol::{
    leaderboard::forecast_facts,
    problem::Problem,
    remedies::Interface,
    routes::{self, escape},
    view::{DatasetView, ModelView, Paging, SeriesForecast},
};
use maud::{Markup, html};

use self::table::{COVERAGE, Forecasts};
use crate::{format, layout, upload, verdict};

/// A forecaster, and the user's choices on its page.
#[derive(Clone, Copy)]
pub(super) struct Results<'a> {
    model: &'a ModelView,
    summary: &'a ForecastSummary,
    /// The text that refers to the model in the API.
    reference: &'a str,
    /// The dataset with the future values of the known covariates.
    future: Option<&'a str>,
}

impl<'a> Results<'a> {
    /// Returns `None` for any other model than a forecaster. `future` may be empty.
    pub(super) fn new(model: &'a ModelView, reference: &'a str, future: &'a str) -> Option<Self> {
        let summary = model.forecast.as_ref()?;
        let future = Some(future).filter(|future| !future.is_empty() && !summary.known.is_empty());
        Some(Self { model, summary, reference, future })
    }

    /// Renders the chart and the table of the series that `search` finds, the table of all series, and the downloads.
    pub(super) async fn forecast_tab(self, client: &Client, search: &str) -> Result<Markup, ClientError> {
        let Self { model, summary, reference, future } = self;
        let mut found = refusable(client.forecast_series(reference, search).await)?;
        let choices = match &found {
            Ok(series) if search.is_empty() => series.matches.clone(),
            Ok(_) | Err(_) => client.forecast_series(reference, "").await?.matches,
        };
        let needs_future = !summary.known.is_empty() && future.is_none();
        let forecasts = match needs_future {
            true => None,
            false => Some(refusable(Forecasts::fetch(client, self).await)?),
        };
        if let (Ok(series), Some(Ok(forecasts)), Some(_)) = (&mut found, &forecasts, future) {
            forecasts.replace_assumed(series);
        }
        let futures = if summary.known.is_empty() { Vec::new() } else { self.future_tables(client).await? };
        Ok(html! {
            @if !summary.known.is_empty() { (self.future_form(&futures, search)) }
            @match &forecasts {
                Some(Ok(forecasts)) => { (self.downloads(forecasts)) (upload::notes("Notes on the future values", &forecasts.notes)) },
                Some(Err(problem)) => { (layout::alert(problem)) },
                None => {},
            }
            @match &found {
                Ok(series) => { (self.chart_panel(series, &choices)) },
                Err(problem) => { (layout::alert(problem)) (self.series_form(search, &choices)) },
            }
            @if let Some(Ok(forecasts)) = &forecasts { (forecasts.render(self)) }
            @if let Ok(series) = &found { (table::of_series(summary, series)) }
            (verdict::other_notes("Notes", &summary.notes))
            h2 { "How the table was read" }
            ul.notes { @for (label, fact) in forecast_facts(&model.target, summary) { li { strong { (label) ": " } (fact) } } }
        })
    }

    fn chart_panel(self, series: &SeriesForecast, choices: &[String]) -> Markup {
        let target = &self.model.target;
        let title =
            if series.name.is_empty() { target.clone() } else { format!("{target}: {}", series.name) };
        let query = routes::query([("series", series.name.as_str())].into_iter());
        html! {
            section.panel #chart {
                div.heading { h2 { (title) } (self.series_form("", choices)) }
                (chart::render(self.summary, series, &title))
                @if series.assumes_covariates && !self.summary.known.is_empty() {
                    p.notice { "This chart and its table assume that " (self.summary.known.join(", ")) " will repeat the last season." }
                }
                @if self.future.is_none() { a.export href={ (self.path()) "/plot.svg" (query) } download="forecast.svg" { "Download chart" } }
            }
        }
    }

    /// Renders the search for a series, which suggests the first names.
    fn series_form(self, search: &str, choices: &[String]) -> Markup {
        let label = format!("Series ({})", self.summary.series.join(","));
        html! {
            @if !self.summary.series.is_empty() {
                form.inline action={ (self.path()) "#chart" } {
                    @if let Some(future) = self.future { input type="hidden" name="future" value=(future); }
                    input type="search" name="series" list="series-names" value=(search) placeholder=(label) aria-label=(label);
                    datalist #series-names { @for name in choices { option value=(name) {} } }
                    button.secondary { "Show" }
                }
            }
        }
    }

    /// Returns those of the 100 most recent datasets that have the columns of future values.
    async fn future_tables(self, client: &Client) -> Result<Vec<DatasetView>, ClientError> {
        let ForecastSummary { time, series, known, .. } = self.summary;
        let needed = [std::slice::from_ref(time), series, known].concat();
        let mut datasets = client.datasets(&Paging::newest(100)).await?.items;
        datasets.retain(|dataset| {
            let columns = Vec::from_iter(dataset.columns.iter().map(|column| column.name.as_str()));
            find_columns(&needed, &columns).is_ok()
        });
        Ok(datasets)
    }

    fn future_form(self, datasets: &[DatasetView], search: &str) -> Markup {
        let ForecastSummary { known, from, until, .. } = self.summary;
        html! {
            h2 { "Future values" }
            p { "The forecast needs a table with " strong { (known.join(", ")) } " for every series, from " (from) " to " (until) ". "
                a href="datasets#upload" { "Upload it" } " with the column names of the history, and choose it here." }
            form.inline action=(self.path()) {
                @if !search.is_empty() { input type="hidden" name="series" value=(search); }
                select name="future" aria-label="Table of future values" required {
                    option value="" { "Table of future values" }
                    @for dataset in datasets {
                        @let id = dataset.id.to_string();
                        @let is_chosen = self.future.is_some_and(|future| future == id || Some(future) == dataset.name.as_deref());
                        option value=(id) selected[is_chosen] {
                            (format::name(dataset.name.as_deref(), &dataset.id)) " (" (format::counted(dataset.rows, "row")) ")"
                        }
                    }
                }
                button { "Forecast" }
            }
        }
    }

    fn downloads(self, forecasts: &Forecasts) -> Markup {
        let href = |has_interval: bool, options: &[(&str, &str)]| {
            let interval = has_interval.then(|| COVERAGE.to_string());
            let pairs = [("future", self.future), ("interval", interval.as_deref())];
            let pairs = pairs.into_iter().filter_map(|(name, value)| Some((name, value?)));
            format!("v1/{}/forecast{}", self.path(), routes::query(pairs.chain(options.iter().copied())))
        };
        let rows = self.summary.series_count * u64::from(self.summary.horizon);
        html! {
            div.actions {
                @if format::fits_worksheet(rows) {
                    a.button href=(href(forecasts.has_interval, &[("format", "xlsx")])) download=(self.file_name("forecast.xlsx")) { "Download workbook" }
                }
                a.button.secondary href=(href(forecasts.has_interval, &[("escape", "formulas")])) download=(self.file_name("forecast.csv")) { "Download CSV" }
                @if !self.summary.series.is_empty() {
                    a.button.secondary href=(href(forecasts.has_total_interval, &[("total", "true"), ("format", "xlsx")]))
                        download=(self.file_name("totals.xlsx")) { "Download totals" }
                }
            }
        }
    }

    fn file_name(self, suffix: &str) -> String {
        format!("{}-{suffix}", self.model.name.split('/').next().unwrap_or_default().replace(':', "-"))
    }

    fn path(self) -> String {
        format!("models/{}", escape(self.reference))
    }

    /// Renders the name of a series, with a link to its chart.
    fn series_link(self, name: &str) -> Markup {
        let query = routes::query([("series", name)].into_iter().chain(Some("future").zip(self.future)));
        html! { a href={ (self.path()) (query) "#chart" } { (name) } }
    }
}

/// Separates a refusal, which the page shows in place, from an error that replaces the page.
fn refusable<T>(result: Result<T, ClientError>) -> Result<Result<T, Problem>, ClientError> {
    match result {
        Ok(value) => Ok(Ok(value)),
        Err(ClientError::Problem(problem)) => Ok(Err(problem)),
        Err(error) => Err(error),
    }
}

pub(super) fn has_failed_checks(summary: Option<&ForecastSummary>) -> bool {
    summary.is_some_and(|summary| summary.failed_checks().next().is_some())
}

/// Renders the checks of the table that a forecaster has failed. They come before its verdict, which they put in doubt.
pub(super) fn failed_checks(summary: Option<&ForecastSummary>) -> Markup {
    html! {
        @if has_failed_checks(summary) {
            div.alert role="alert" {
                strong { "Check the table before you use this forecast" }
                @for note in summary.into_iter().flat_map(ForecastSummary::failed_checks) { p { (Interface::console().note(note)) } }
                p { "To end the history at another date, choose “Edit and rerun”, and set “History until”." }
            }
        }
    }
}

/// Renders the warnings among `notes` that [`failed_checks`] does not show.
pub(super) fn other_warnings(summary: Option<&ForecastSummary>, notes: &[Note]) -> Markup {
    let failed = Vec::from_iter(summary.into_iter().flat_map(ForecastSummary::failed_checks));
    let others = notes.iter().filter(|note| failed.iter().all(|check| check.code != note.code));
    verdict::warnings(&Vec::from_iter(others.cloned()))
}
