//! Prediction of a cluster's table in this process, for the models and options that a stored prediction does not have.

use async_trait::async_trait;
use dml_compute::{metrics::Report, table::ChunkSpool};
use dml_net_protocol::view::{DownloadOptions, Note, TimeSpellings};
use serde_json::json;

use super::{
    LocalPredictor, PredictionMonitor, RowSink, TablePredictionError, TableRequest,
    method::{Method, Started, prepare},
};
use crate::Client;

struct Local<'a> {
    predictor: LocalPredictor,
    rows: ChunkSpool,
    spellings: &'a TimeSpellings,
}

/// Downloads and decodes the rows.
pub(super) async fn start<'a>(
    client: &Client,
    request: &TableRequest<'a>,
    (predictor, description): (LocalPredictor, String),
    monitor: &dyn PredictionMonitor,
) -> Result<Started<'a>, TablePredictionError> {
    let dataset = request.dataset;
    let has_feature_set = predictor.has_feature_set();
    let is_derived = has_feature_set || request.model.is_ensemble && request.options.lets_rows_fail();
    let (prepared, mut notes) = prepare(client, request, is_derived).await?;
    let mut rows = client.spool_dataset(&prepared, monitor.start_download()).await?;
    if !request.is_decoded && !has_feature_set {
        (rows, notes) = predictor.decode(rows, dataset)?;
    }
    let rows_failed = predictor.count_failures(&mut rows)?;
    let model = &request.model.view;
    Ok(Started {
        method: Box::new(Local { predictor, rows, spellings: &dataset.time_spellings }),
        predicted: prepared.id,
        rows_failed,
        notes,
        document: json!({ "model": model.digest, "dataset": prepared.id, "target": model.target, "rows": dataset.rows }),
        predictor: description,
    })
}

#[async_trait(?Send)]
impl Method for Local<'_> {
    async fn evaluate(&mut self) -> Option<Result<Report, String>> {
        Some(self.predictor.evaluate(&mut self.rows).map_err(|error| error.to_string()))
    }

    async fn check(&mut self) -> Result<Vec<Note>, TablePredictionError> {
        Ok(self.predictor.check(&mut self.rows)?)
    }

    async fn write(
        self: Box<Self>,
        options: &DownloadOptions,
        sink: &mut dyn RowSink,
    ) -> Result<(), TablePredictionError> {
        let Self { predictor, rows, spellings } = *self;
        predictor.write(rows, spellings, options, false, sink).await.map(drop)
    }
}
