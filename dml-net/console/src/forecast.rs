//! The part of a model's page that plots one series of a forecaster.

use dml_net_client::{Client, ClientError};
use dml_net_protocol::{
    leaderboard::forecast_facts,
    routes::{self, escape},
    view::ModelDetails,
};
use maud::{Markup, html};

use crate::{format, layout, upload};

/// Renders the series that `search` finds. It is empty for any other model than a forecaster.
pub(super) async fn section(
    client: &Client,
    model: &ModelDetails,
    reference: &str,
    search: &str,
) -> Result<Markup, ClientError> {
    let Some(summary) = &model.forecast else { return Ok(html! {}) };
    let found = match client.forecast_series(reference, search).await {
        Ok(series) => Ok(series),
        Err(ClientError::Problem(problem)) => Err(problem),
        Err(error) => return Err(error),
    };
    let choices = client.forecast_series(reference, "").await?.matches;
    let path = format!("models/{}", escape(reference));
    Ok(html! {
        @if !summary.series.is_empty() {
            form.inline action=(path) {
                label { "Series (" (summary.series.join(",")) ") "
                    input type="search" name="series" list="series-names" value=(search) placeholder=[found.as_ref().ok().map(|series| &series.name)]; }
                datalist #series-names { @for name in &choices { option value=(name) {} } }
                button { "Show" }
            }
        }
        @match &found {
            Ok(series) => {
                img.plot src={ (path) "/plot.svg" (routes::query([("series", series.name.as_str())].into_iter())) } alt={ "History, backtest and forecast of " (model.target) " " (series.name) };
            },
            Err(problem) => { (layout::alert(problem)) },
        }
        @if summary.known.is_empty() {
            div.actions {
                a.button.secondary href={ "v1/" (path) "/forecast" } download="forecast.csv" { "Download all forecasts" }
                (format::workbook_link(&format!("v1/{path}/forecast"), "forecast"))
            }
        }
        @for (label, fact) in forecast_facts(&model.target, summary) { p.muted { strong { (label) ": " } (fact) } }
        (upload::notes("Diagnostics", &summary.notes))
    })
}
