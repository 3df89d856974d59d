//! Prediction of a cluster's table in this process, for the models and options that a stored prediction does not have.

use async_trait::async_trait;
use dml_compute::{
    metrics::{Breakdown, Report},
    model::comparison::{is_about_training_rows, unsearched_training_data},
    table::ChunkSpool,
};
use dml_core::Digest;
use dml_net_protocol::view::{DownloadOptions, MaxFailed, ModelView, Note, TimeSpellings};
use serde_json::json;

use super::{
    LocalPredictor, PredictionMonitor, RowSink, TablePredictionError, TableRequest,
    method::{Method, Started, prepare},
};
use crate::{Client, ClientError};

struct Local<'a> {
    predictor: LocalPredictor,
    rows: ChunkSpool,
    spellings: &'a TimeSpellings,
    client: &'a Client,
    model: &'a ModelView,
    /// The dataset from which the rows were downloaded.
    dataset: Digest,
    max_failed: Option<MaxFailed>,
}

impl Local<'_> {
    /// Returns the notes of an evaluation in the cluster, which has the training dataset.
    async fn cluster_notes(&self) -> Result<Vec<Note>, ClientError> {
        let model = self.model.reference();
        let mut dataset = self.dataset.to_string();
        // An evaluation skips only the invalid rows that are marked as such.
        if self.max_failed.is_some() {
            dataset = self.client.prepare_inputs(&model, &dataset, self.max_failed).await?.id.to_string();
        }
        Ok(self.client.evaluate(&model, &dataset).await?.1)
    }
}

/// Downloads and decodes the rows.
pub(super) async fn start<'a>(
    client: &'a Client,
    request: &TableRequest<'a>,
    (mut predictor, description): (LocalPredictor, String),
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
    predictor.add_warnings(&dataset.notes);
    predictor.add_warnings(&notes);
    notes.extend_from_slice(predictor.column_notes());
    let model = &request.model.view;
    Ok(Started {
        method: Box::new(Local {
            predictor,
            rows,
            spellings: &dataset.time_spellings,
            client,
            model,
            dataset: prepared.id,
            max_failed: request.options.max_failed,
        }),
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

    async fn find_training_rows(&mut self) -> Option<Note> {
        if !self.model.capabilities().predicts_training_rows {
            return None;
        }
        match self.cluster_notes().await {
            Ok(notes) => notes.into_iter().find(is_about_training_rows),
            Err(error) => Some(unsearched_training_data(&self.model.name, &error.to_string())),
        }
    }

    fn break_down(&mut self, column: &str) -> Result<Option<Breakdown>, TablePredictionError> {
        Ok(Some(self.predictor.break_down(&mut self.rows, column)?))
    }

    async fn check(&mut self) -> Result<Vec<Note>, TablePredictionError> {
        let notes = self.predictor.check(&mut self.rows)?;
        self.predictor.add_warnings(&notes);
        Ok(notes)
    }

    async fn write(
        self: Box<Self>,
        options: &DownloadOptions,
        sink: &mut dyn RowSink,
    ) -> Result<(), TablePredictionError> {
        let Self { predictor, rows, spellings, .. } = *self;
        predictor.write(rows, spellings, options, false, sink).await.map(drop)
    }
}
