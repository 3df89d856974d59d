//! The [`Client`] calls for predictions with a decision threshold or explanations.

use dml_compute::table::{ChunkSink, ChunkSpool};
use tokio::runtime::Handle;

use super::{Client, ClientError};
use crate::protocol::{
    problem::Problem,
    routes::escape,
    view::{DatasetView, PredictOptions, PredictedRows, RowsToPredict},
};

impl Client {
    /// Like [`Self::predict_rows`], with options.
    pub async fn predict_rows_with(
        &self,
        id: &str,
        rows: &RowsToPredict,
        options: &PredictOptions,
    ) -> Result<PredictedRows, ClientError> {
        self.post(&format!("/v1/models/{}/predict{}", escape(id), options.query()), rows).await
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
