//! The [`Client`] calls for predictions with a decision threshold or explanations, and for browsing their results.

use dml_compute::table::{ChunkSink, ChunkSpool};
use dml_net_protocol::{
    compile_once,
    problem::Problem,
    routes::escape,
    view::{
        DatasetView, OnlinePredictions, PredictOptions, PredictionRequest, PredictionView, ReadOptions,
        RowsToPredict, RowsView,
    },
};
use tokio::runtime::Handle;

use crate::{Client, ClientError};

#[compile_once]
impl Client {
    /// Predicts JSON rows synchronously, optionally with explanations or another decision threshold.
    pub async fn predict_online(
        &self,
        id: &str,
        rows: &RowsToPredict,
        options: &PredictOptions,
    ) -> Result<OnlinePredictions, ClientError> {
        let query = options.query(&ReadOptions::default());
        self.post(&format!("/v1/models/{}/predict{query}", escape(id)), rows).await
    }

    /// Creates a batch prediction.
    pub async fn create_prediction(
        &self,
        request: &PredictionRequest,
    ) -> Result<PredictionView, ClientError> {
        self.post("/v1/predictions", request).await
    }

    /// Returns up to `limit` results of a batch prediction, starting at `offset`.
    pub async fn prediction_rows(&self, id: &str, offset: u64, limit: u64) -> Result<RowsView, ClientError> {
        self.get(&format!("/v1/predictions/{}/rows?offset={offset}&limit={limit}", escape(id))).await
    }

    /// Like [`Self::rows`], with only the columns at these positions, of which there must be at least one.
    pub async fn rows_of_columns(
        &self,
        id: &str,
        offset: u64,
        limit: u64,
        columns: impl IntoIterator<Item = usize>,
    ) -> Result<RowsView, ClientError> {
        let columns: Vec<String> = columns.into_iter().map(|position| position.to_string()).collect();
        let query = format!("offset={offset}&limit={limit}&columns={}", columns.join(","));
        self.get(&format!("/v1/datasets/{}/rows?{query}", escape(id))).await
    }

    /// Downloads the rows of a dataset, for example to predict them locally. `on_progress` receives the number of rows
    /// so far.
    pub async fn spool_dataset(
        &self,
        dataset: &DatasetView,
        on_progress: impl Fn(u64) + Send + 'static,
    ) -> Result<ChunkSpool, ClientError> {
        let client = self.clone();
        let dataset = dataset.clone();
        // The thread outlives this future if it is dropped, and stops when it finds the receiver gone.
        let (sender, receiver) = tokio::sync::oneshot::channel();
        tokio::task::spawn_blocking(move || {
            let mut spool = ChunkSpool::default();
            let read = client.read_batches(&Handle::current(), &dataset, |rows| {
                spool.push(rows).map_err(|error| Problem::internal(error.to_string()))?;
                on_progress(spool.rows());
                Ok(!sender.is_closed())
            });
            sender.send(read.map(|()| spool)).ok();
        });
        Ok(receiver.await.map_err(|error| Problem::internal(error.to_string()))??)
    }
}
