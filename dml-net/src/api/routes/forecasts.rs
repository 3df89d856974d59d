//! The operations on forecasters.

use axum::{
    extract::Path,
    http::{HeaderMap, header},
    response::{IntoResponse, Response},
};
use dml_core::IntervalCoverage;
use dml_net_protocol::{
    json::Json,
    permission::Permission::Read,
    problem::Problem,
    view::{ForecastQuery, SeriesForecast},
};
use serde::Deserialize;
use serde_json::json;

use crate::api::{
    call::Call,
    extract::QueryParams,
    negotiation::download_format,
    note_headers,
    operations::{
        Operations,
        content::{JSON, table_formats, text},
    },
};

pub(super) fn declare(api: &mut Operations) {
    let rows = (JSON, json!({ "type": "array", "items": { "type": "object" } }));
    api.get("/v1/models/{id}/forecast", Read, forecast, "Forecasts all series and steps of a forecaster")
        .description("A training with `horizon` creates a forecaster. `Accept` selects the format, which is CSV by default.")
        .query("future", text(), "The dataset with the known covariates: an ID, a name or `file:NAME[@VERSION]`.")
        .query(
            "interval",
            json!({ "type": "number", "exclusiveMinimum": 0, "exclusiveMaximum": 1 }),
            "Adds `lower` and `upper`, a prediction interval with this coverage.",
        )
        .format_option()
        .response_header("DML-Notes", "The notes on the future values, as a JSON array.")
        .response_header("DML-Warnings", "The warnings as text.")
        .response("200", "The series, the time and `forecast`.", table_formats().chain([rows]));
    api.get("/v1/models/{id}/series", Read, series, "Shows the history, backtest and forecast of one series")
        .query(
            "search",
            text(),
            "The values that identify the series, separated by commas, or a part of that text.",
        )
        .json::<SeriesForecast>("200", "The series with this name, or else the first that matches.");
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct DownloadQuery {
    future: Option<String>,
    interval: Option<IntervalCoverage>,
    format: Option<String>,
}

async fn forecast(
    Call(services, user): Call,
    Path(id): Path<String>,
    QueryParams(DownloadQuery { future, interval, format }): QueryParams<DownloadQuery>,
    headers: HeaderMap,
) -> Result<Response, Problem> {
    let format = download_format(&headers, format.as_deref())?;
    let mut query = ForecastQuery::default();
    query.future = future;
    query.interval = interval;
    let (rows, notes) = services.models().forecast(&user, &id, query, format).await?;
    let fields = [(header::CONTENT_TYPE, format.media_type()), (header::VARY, "accept")];
    Ok(note_headers::attach((fields, rows).into_response(), &notes))
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct SeriesQuery {
    #[serde(default)]
    search: String,
}

async fn series(
    Call(services, user): Call,
    Path(id): Path<String>,
    QueryParams(query): QueryParams<SeriesQuery>,
) -> Result<Json<SeriesForecast>, Problem> {
    services.models().series(&user, &id, query.search).await.map(Json)
}
