//! The forecasts of a forecaster for all its series, and the details of one.

use bytes::Bytes;
use dml_compute::{
    forecast::Forecast,
    table::{DATE_INDEX, ERROR_COLUMN, NameIndex, OutputFormat, condense},
};
use dml_core::{Dataset, Scope};
use dml_net_protocol::{
    compile_once,
    problem::Problem,
    view::{ForecastQuery, Note, SeriesForecast},
};
use dml_net_transport::memory::Reservation;

use super::{
    Models, model_loader::load, model_resolution::resolve_native, resolved_model::ResolvedModel, scan,
};
use crate::{
    Context, Requester,
    datasets::{model_input::ModelInput, model_reader::ModelReader},
    lookup::internal_error,
};

/// The memory for a cell of the forecast, as a value and as text in a buffer that grows.
const CELL_BYTES: u64 = 64;

#[compile_once]
impl Models<'_> {
    /// Returns the forecasts for all series and steps, and the notes on the future values.
    pub async fn forecast(
        &self,
        user: &Requester,
        id: &str,
        query: ForecastQuery,
        format: OutputFormat,
    ) -> Result<(Bytes, Vec<Note>), Problem> {
        let cx = self.0.authorize(user, Scope::Read)?;
        let resolved = resolve_native(&cx, id).await?;
        let predictor = load(&cx, resolved.digest).await?;
        let cells = predictor.forecast_summary().map_or(0, |summary| {
            summary.series_count
                * u64::from(summary.horizon)
                * (4 + summary.series.len() + summary.known.len() / 4) as u64
        });
        if let Some(summary) = predictor.forecast_summary() {
            format.check_size(summary.series_count * u64::from(summary.horizon), 0)?;
        }
        Reservation::of_request().grow_to(CELL_BYTES * cells).await?;
        let interval = query.interval;
        let forecast: Forecast = match &query.future {
            Some(future) => {
                let input =
                    ModelInput::resolve(&cx, future, &ModelReader::new(&cx, &[&predictor]).await?).await?;
                scan::check_columns(predictor.model(), &input)?;
                let unused = unmatched_columns(&cx, &resolved, &input.dataset).await;
                scan::run(&cx, input.id, input.dataset.clone(), move |batches| {
                    let mut forecast = predictor
                        .forecast(&mut batches.map(|batch| Ok(input.valid_rows(&batch?)?.0)), interval)?;
                    forecast.notes.extend(input.notes.into_iter().chain(unused));
                    Ok(forecast)
                })
                .await?
            }
            None => {
                let forecast = move || predictor.forecast(&mut std::iter::empty(), interval);
                tokio::task::spawn_blocking(forecast).await.map_err(internal_error)??
            }
        };
        let Forecast { rows, notes, .. } = forecast;
        let encoded =
            tokio::task::spawn_blocking(move || format.encode(&rows)).await.map_err(internal_error)??;
        Ok((encoded.into(), notes))
    }

    /// Returns the history, the backtest and the forecast of one series.
    pub async fn series(
        &self,
        user: &Requester,
        id: &str,
        search: String,
    ) -> Result<SeriesForecast, Problem> {
        let cx = self.0.authorize(user, Scope::Read)?;
        let predictor = load(&cx, resolve_native(&cx, id).await?.digest).await?;
        Ok(tokio::task::spawn_blocking(move || predictor.forecast_series(&search))
            .await
            .map_err(internal_error)??)
    }
}

/// Warns about the columns of the future values that the history lacks, which may be misspelled covariates. Without access to the
/// history, there is no warning.
async fn unmatched_columns(cx: &Context, model: &ResolvedModel, future: &Dataset) -> Vec<Note> {
    let Some(history) = model.training_dataset() else { return Vec::new() };
    let Ok(history) = cx.dataset(history).await else { return Vec::new() };
    let index = NameIndex::new(history.columns.iter().map(|column| column.name.as_str()));
    let message =
        "not used, because only the future values have it; a covariate needs the same name in both tables";
    let names = future.columns.iter().map(|column| column.name.as_str());
    let unmatched =
        names.filter(|name| index.find(name).is_none() && ![ERROR_COLUMN, DATE_INDEX].contains(name));
    condense(unmatched.map(|name| Note::warning("future-columns-unused", message).in_column(name)))
}
