//! The [`Client`] calls for forecasters. Create one with [`Client::create_training`].

use axum::body::{Body, Bytes};
use dml_net_protocol::{
    compile_once,
    routes::{self, escape},
    view::{ForecastQuery, Note, SeriesForecast},
};
use hyper::Method;

use super::request::{error_for_status, header_notes};
use crate::{Client, ClientError};

#[compile_once]
impl Client {
    /// Downloads a forecaster's forecasts for all series and steps, as a table of this media type, with the notes on the
    /// future values.
    pub async fn forecast(
        &self,
        model: &str,
        query: &ForecastQuery,
        media_type: &str,
    ) -> Result<(Body, Vec<Note>), ClientError> {
        let interval = query.interval.map(|coverage| coverage.share().to_string());
        let future = Some("future").zip(query.future.as_deref());
        let query = routes::query(future.into_iter().chain(Some("interval").zip(interval.as_deref())));
        let path = format!("/v1/models/{}/forecast{query}", escape(model));
        let response =
            error_for_status(self.send(Method::GET, &path, Bytes::new(), None, media_type).await?).await?;
        let notes = header_notes(&response);
        Ok((response.into_body(), notes))
    }

    /// Returns the history, the backtest and the forecast of the series named `search`, or of the first whose name contains it.
    pub async fn forecast_series(&self, model: &str, search: &str) -> Result<SeriesForecast, ClientError> {
        self.get(&format!(
            "/v1/models/{}/series{}",
            escape(model),
            routes::query([("search", search)].into_iter())
        ))
        .await
    }
}
