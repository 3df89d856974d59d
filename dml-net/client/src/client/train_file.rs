//! The [`Client`] call that takes a local file to a trained model.

use std::{io, panic::resume_unwind, path::Path};

use axum::body::Bytes;
use dml_compute::{Error, TrainedModel, open_table, plan::internal::warnings_first};
use dml_core::{ErrorCode, training::State};
use dml_net_protocol::{
    problem::Problem,
    view::{DatasetView, TrainingRequest, UploadOptions, report},
};
use dml_net_transport::rpc::OCTET_STREAM;
use futures_util::stream;
use tokio::{fs::File, io::AsyncReadExt, task::spawn_blocking};

use super::busy::BusyRetries;
use crate::{Client, ClientError};

const CHUNK_BYTES: usize = 256 << 10;

/// A failure of [`Client::train_file`].
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum TrainFileError {
    /// The file could not be opened, the training was cancelled, or the model could not be loaded.
    #[error(transparent)]
    Local(#[from] Error),
    /// The cluster was unreachable, rejected the table or the request, or fitted no model.
    #[error(transparent)]
    Cluster(#[from] ClientError),
}

impl Client {
    /// Uploads a file or a directory of parts, runs the training, and downloads its best model. The model is the one
    /// that [`Trainer::train`](dml_compute::Trainer::train) gives, and must have a built-in algorithm.
    ///
    /// The request's `dataset` names the upload, unless it is empty. Dropping the future does not cancel the training,
    /// and repeating the call resumes it.
    pub async fn train_file(
        &self,
        path: impl AsRef<Path>,
        request: &TrainingRequest,
    ) -> Result<TrainedModel, TrainFileError> {
        let dataset = self.upload_for_training(path.as_ref(), request).await?;
        let mut request = request.clone();
        request.dataset = dataset.id.to_string();
        let created = self.create_training(&request).await?;
        let training = self.watch_training(&created.id.to_string(), |_| ()).await?;
        if training.state == State::Cancelled {
            return Err(Error::Cancelled.into());
        }
        let Some(best) = training.models.iter().find(|model| Some(model.id) == training.best) else {
            let error = training.models.iter().find_map(|model| model.error.as_deref());
            let detail = format!("every model failed: {}", error.unwrap_or_default());
            return Err(ClientError::from(Problem::of(ErrorCode::NoModelYet, detail)).into());
        };
        let metrics = report(best.metrics.as_ref());
        let file = self.download(&best.id.to_string(), "native").await?;
        let model = blocking(move || TrainedModel::from_bytes(&file)).await?;

        // Some notes appear only in the response to the submission.
        let mut notes = created.notes;
        notes.retain(|note| !training.notes.contains(note));
        let id = training.id;
        let notes = warnings_first([dataset.notes, training.notes, notes].concat());
        Ok(model.with_results(Some(id), metrics, notes))
    }

    async fn upload_for_training(
        &self,
        path: &Path,
        request: &TrainingRequest,
    ) -> Result<DatasetView, TrainFileError> {
        let mut options = UploadOptions {
            name: Some(request.dataset.clone()).filter(|name| !name.is_empty()),
            ..Default::default()
        };
        options.read.set("target", &request.target).map_err(Error::Table)?;
        let mut retries = BusyRetries::default();
        loop {
            let path = path.to_owned();
            let read = options.read.clone();
            let file = File::from_std(blocking(move || open_table(&path, &read)).await?);
            let uploaded =
                self.create_dataset(&options, OCTET_STREAM, stream::try_unfold(file, next_chunk)).await;
            let delay = uploaded.as_ref().err().and_then(ClientError::retry_after);
            if !retries.wait(delay).await {
                return Ok(uploaded?);
            }
        }
    }
}

async fn next_chunk(mut file: File) -> io::Result<Option<(Bytes, File)>> {
    let mut chunk = Vec::<u8>::with_capacity(CHUNK_BYTES);
    let length = file.read_buf(&mut chunk).await?;
    Ok((length > 0).then(|| (chunk.into(), file)))
}

async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, Error> + Send + 'static,
) -> Result<T, Error> {
    match spawn_blocking(work).await {
        Ok(result) => result,
        Err(error) if error.is_panic() => resume_unwind(error.into_panic()),
        // The runtime is shutting down.
        Err(_) => Err(Error::Cancelled),
    }
}
