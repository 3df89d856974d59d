//! The users' API, typed: what the console application and embedding programs call.

mod request;

use std::time::Duration;

use axum::body::Bytes;
use dml_compute::metrics::Report;
use dml_core::{Digest, record::Kind};
use futures_util::Stream;
use hyper::{
    Method, Request, StatusCode,
    header::{self, HeaderValue},
};

use self::request::{error_for_status, json, read_body};
use crate::{
    protocol::{
        problem::Problem,
        secret::Secret,
        view::{
            DatasetView, EnsemblePredictions, EnsembleView, ModelView, NewEvaluation, NewFit, NewPrediction,
            NewRevocation, NewStudy, NewToken, NewTraining, NodeView, Page, Paging, PredictedRows,
            PredictionView, RetainedResource, RevocationView, RoutingView, RowsToPredict, RowsView,
            StudyView, TokenView, TrainingView, TrialsView,
        },
    },
    telemetry::logs::{Level, LogLine},
    transport::{
        identity::Trust,
        peer::{Peer, PeerError},
    },
};

pub use crate::protocol::routes::escape;
pub use axum::body::Body;

/// Why a call failed, split by what the caller can do.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ClientError {
    /// The cluster refused, and says why.
    #[error("{0}")]
    Problem(#[from] Problem),
    /// No node answers.
    #[error("no cluster answers: {0}")]
    NoAnswer(#[from] PeerError),
    /// The answer broke off, or is not what this version understands.
    #[error("the answer cannot be used: {0}")]
    Garbled(String),
}

/// A client of a cluster: knows some workers, and asks the next when one does not answer or cannot.
#[derive(Clone)]
pub struct Client {
    workers: Vec<Peer>,
}

/// A part of a table that is being uploaded.
pub type UploadChunk = Result<Bytes, std::io::Error>;

impl Client {
    /// A client of these workers.
    pub fn new(workers: impl IntoIterator<Item = Peer>) -> Self {
        Self { workers: workers.into_iter().collect() }
    }

    /// A client of the workers at `http://HOST:PORT[,…]`.
    pub fn http(addresses: &str) -> Result<Self, ClientError> {
        let peers = addresses.split(',').map(str::trim).filter(|a| !a.is_empty()).map(Peer::http);
        Ok(Self::new(peers.collect::<Result<Vec<_>, _>>()?))
    }

    /// A client of the workers at `https://HOST:PORT[,…]`, of the cluster that is trusted; with a token, if there is one.
    pub fn https(addresses: &str, trust: &Trust, token: Option<&Secret>) -> Result<Self, ClientError> {
        let shown = token.map(|token| {
            let shown = HeaderValue::try_from(format!("Bearer {}", token.reveal()));
            let mut shown = shown.expect("a secret has letters and digits");
            shown.set_sensitive(true);
            shown
        });
        let addresses = addresses.split(',').map(str::trim).filter(|a| !a.is_empty());
        let peers = addresses.map(|address| {
            let peer = Peer::https(address, trust)?;
            Ok(match shown.clone() {
                Some(shown) => peer.with_header(header::AUTHORIZATION, shown),
                None => peer,
            })
        });
        Ok(Self::new(peers.collect::<Result<Vec<_>, PeerError>>()?))
    }

    /// Uploads a table that comes in pieces; with an empty name it is given none. A stream cannot be sent twice: when it breaks off nothing is created, and
    /// the caller begins anew.
    pub async fn upload(
        &self,
        name: &str,
        content_type: &str,
        pieces: impl Stream<Item = UploadChunk> + Send + 'static,
    ) -> Result<DatasetView, ClientError> {
        let name = if name.is_empty() { String::new() } else { format!("?name={}", escape(name)) };
        self.post_table(&format!("/v1/datasets{name}"), content_type, Body::from_stream(pieces)).await
    }

    /// Uploads the table in a form as a browser sends it (`multipart/form-data`), under the name of its file.
    pub async fn upload_form(&self, content_type: &str, form: Body) -> Result<DatasetView, ClientError> {
        self.post_table("/v1/datasets", content_type, form).await
    }

    async fn post_table(
        &self,
        uri: &str,
        content_type: &str,
        body: Body,
    ) -> Result<DatasetView, ClientError> {
        // It cannot be sent twice, so it goes to a worker that has just said that a db node answers it.
        let (worker, _) = self.first("/readyz").await?;
        let request = Request::post(uri).header(header::CONTENT_TYPE, content_type).body(body);
        let request = request.map_err(|error| ClientError::Garbled(error.to_string()))?;
        json(error_for_status(worker.call(request).await?).await?).await
    }

    /// A page of datasets, newest first.
    pub async fn datasets(&self, part: &Paging) -> Result<Page<DatasetView>, ClientError> {
        self.list("datasets", part).await
    }

    /// A dataset by id or name.
    pub async fn dataset(&self, id: &str) -> Result<DatasetView, ClientError> {
        self.get(&format!("/v1/datasets/{}", escape(id))).await
    }

    /// The whole table as an Arrow stream, in pieces.
    pub async fn content(&self, id: &str) -> Result<Body, ClientError> {
        let path = format!("/v1/datasets/{}/content", escape(id));
        let arrow = "application/vnd.apache.arrow.stream";
        let response = self.send(Method::GET, &path, Bytes::new(), None, arrow).await?;
        Ok(error_for_status(response).await?.into_body())
    }

    /// Some rows of a dataset.
    pub async fn rows(&self, id: &str, offset: u64, limit: u64) -> Result<RowsView, ClientError> {
        self.get(&format!("/v1/datasets/{}/rows?offset={offset}&limit={limit}", escape(id))).await
    }

    /// Creates a training, or takes up the one that is the same.
    pub async fn train(&self, training: &NewTraining) -> Result<TrainingView, ClientError> {
        self.post("/v1/trainings", training).await
    }

    /// A page of trainings, newest first.
    pub async fn trainings(&self, part: &Paging) -> Result<Page<TrainingView>, ClientError> {
        self.list("trainings", part).await
    }

    /// A training by id or name.
    pub async fn training(&self, id: &str) -> Result<TrainingView, ClientError> {
        self.get(&format!("/v1/trainings/{}", escape(id))).await
    }

    /// A training as it moves: calls `each` with every state of it, the last one included, which is returned.
    pub async fn watch(
        &self,
        id: &str,
        each: impl FnMut(&TrainingView),
    ) -> Result<TrainingView, ClientError> {
        self.follow(Kind::Training, id, each, |training| training.state).await
    }

    /// Cancels a training.
    pub async fn cancel(&self, id: &str) -> Result<TrainingView, ClientError> {
        self.post(&format!("/v1/trainings/{}/cancel", escape(id)), &serde_json::json!({})).await
    }

    /// Creates a study, or takes up the one that is the same.
    pub async fn tune(&self, study: &NewStudy) -> Result<StudyView, ClientError> {
        self.post("/v1/studies", study).await
    }

    /// A page of studies, newest first.
    pub async fn studies(&self, part: &Paging) -> Result<Page<StudyView>, ClientError> {
        self.list("studies", part).await
    }

    /// A study by id or name, at once or when it is over or so much time has passed.
    pub async fn study(&self, id: &str, wait: Duration) -> Result<StudyView, ClientError> {
        self.get(&format!("/v1/studies/{}?wait={}ms", escape(id), wait.as_millis())).await
    }

    /// A study as it moves: calls `each` with every state of it that is seen, the last one included, which is returned.
    pub async fn watch_study(
        &self,
        id: &str,
        each: impl FnMut(&StudyView),
    ) -> Result<StudyView, ClientError> {
        self.follow(Kind::Study, id, each, |study| study.state).await
    }

    /// All trials of a study, best first.
    pub async fn trials(&self, id: &str) -> Result<TrialsView, ClientError> {
        self.get(&format!("/v1/studies/{}/trials", escape(id))).await
    }

    /// The same as a table: CSV.
    pub async fn trials_csv(&self, id: &str) -> Result<Bytes, ClientError> {
        let path = format!("/v1/studies/{}/trials", escape(id));
        read_body(
            error_for_status(self.send(Method::GET, &path, Bytes::new(), None, "text/csv").await?).await?,
        )
        .await
    }

    /// Cancels a study.
    pub async fn cancel_study(&self, id: &str) -> Result<StudyView, ClientError> {
        self.post(&format!("/v1/studies/{}/cancel", escape(id)), &serde_json::json!({})).await
    }

    /// Deletes a dataset, a training, a study, a prediction or a token. By a name that is one of several, it loses that name
    /// alone, and what stays is returned.
    pub async fn delete(&self, kind: Kind, id: &str) -> Result<Option<RetainedResource>, ClientError> {
        #[derive(serde::Deserialize)]
        struct Found {
            id: Digest,
        }
        let mut path = format!("/v1/{}/{}", kind.plural(), escape(id));
        let is_looked_up = kind != Kind::Token;
        if is_looked_up {
            // A second request by name would delete the next thing that was called so.
            let Found { id: found } = self.get(&path).await?;
            path = format!("/v1/{}/{found}", kind.plural());
            // As short as an id may be; names may be shorter.
            let is_id = id.len() >= 8 && found.to_string().starts_with(&id.to_ascii_lowercase());
            if !is_id {
                path += &format!("?name={}", escape(id));
            }
        }
        let answer = self.send(Method::DELETE, &path, Bytes::new(), None, "application/json").await?;
        if is_looked_up && answer.status() == StatusCode::NOT_FOUND {
            // It was there: an answer to the first request got lost.
            return Ok(None);
        }
        let answer = error_for_status(answer).await?;
        if answer.status() == StatusCode::NO_CONTENT { Ok(None) } else { json(answer).await.map(Some) }
    }

    /// Every kind of model.
    pub async fn kinds(&self) -> Result<serde_json::Value, ClientError> {
        self.get("/v1/kinds").await
    }

    /// A page of models, newest first.
    pub async fn models(&self, part: &Paging) -> Result<Page<ModelView>, ClientError> {
        self.list("models", part).await
    }

    /// A model by id or name, or the best model of a training by the training's id or name.
    pub async fn model(&self, id: &str) -> Result<ModelView, ClientError> {
        self.get(&format!("/v1/models/{}", escape(id))).await
    }

    /// A model's bytes: `native`, `onnx` or `json`.
    pub async fn download(&self, id: &str, format: &str) -> Result<Bytes, ClientError> {
        let path = format!("/v1/models/{}/download?format={}", escape(id), escape(format));
        let response = self.send(Method::GET, &path, Bytes::new(), None, "*/*").await?;
        read_body(error_for_status(response).await?).await
    }

    /// Predictions at once, for a table in CSV; CSV comes back.
    pub async fn predict_csv(&self, id: &str, table: Bytes) -> Result<Bytes, ClientError> {
        let path = format!("/v1/models/{}/predict", escape(id));
        let response = self.send(Method::POST, &path, table, Some("text/csv"), "text/csv").await?;
        read_body(error_for_status(response).await?).await
    }

    /// Predictions at once, for rows of named values.
    pub async fn predict_rows(&self, id: &str, rows: &RowsToPredict) -> Result<PredictedRows, ClientError> {
        self.post(&format!("/v1/models/{}/predict", escape(id)), rows).await
    }

    /// How good a model is on a dataset that has its target.
    pub async fn evaluate(&self, model: &str, dataset: &str) -> Result<Report, ClientError> {
        let by = NewEvaluation { dataset: dataset.into() };
        self.post(&format!("/v1/models/{}/evaluate", escape(model)), &by).await
    }

    /// Fits an ensemble and waits for it.
    pub async fn fit_ensemble(&self, order: &NewFit) -> Result<EnsembleView, ClientError> {
        self.post("/v1/ml-distributed/fit", order).await
    }

    /// How good an ensemble is, by name or id, with the members that can be had.
    pub async fn evaluate_ensemble(&self, name: &str) -> Result<EnsembleView, ClientError> {
        let path = format!("/v1/ml-distributed/evaluate?name={}", escape(name));
        self.post(&path, &serde_json::json!({})).await
    }

    /// Predictions of an ensemble, by name or id, with the members that can be had.
    pub async fn predict_ensemble(
        &self,
        name: &str,
        rows: &RowsToPredict,
    ) -> Result<EnsemblePredictions, ClientError> {
        self.post(&format!("/v1/ml-distributed/predict?name={}", escape(name)), rows).await
    }

    /// Predictions of an ensemble for a whole dataset, as they are made, as `text/csv` or NDJSON; and how many members took part
    /// of how many, `3/5`, if not all did.
    pub async fn predict_dataset_with_ensemble(
        &self,
        name: &str,
        dataset: &str,
        form: &str,
    ) -> Result<(Body, Option<String>), ClientError> {
        let (name, dataset) = (escape(name), escape(dataset));
        let path = format!("/v1/ml-distributed/predict?name={name}&dataset={dataset}");
        let answer =
            error_for_status(self.send(Method::POST, &path, Bytes::new(), None, form).await?).await?;
        let share = answer.headers().get("dml-degraded").and_then(|share| share.to_str().ok());
        let share = share.map(Into::into);
        Ok((answer.into_body(), share))
    }

    /// Creates a batch prediction.
    pub async fn predict(&self, prediction: &NewPrediction) -> Result<PredictionView, ClientError> {
        self.post("/v1/predictions", prediction).await
    }

    /// A page of batch predictions, newest first.
    pub async fn predictions(&self, part: &Paging) -> Result<Page<PredictionView>, ClientError> {
        self.list("predictions", part).await
    }

    /// A batch prediction by id or name; waits for its end, but no longer than `wait_s` seconds.
    pub async fn prediction(&self, id: &str, wait_s: u64) -> Result<PredictionView, ClientError> {
        self.get(&format!("/v1/predictions/{}?wait={wait_s}s", escape(id))).await
    }

    /// A batch prediction as it moves: calls `each` with every state of it that is seen, the last one included, which is
    /// returned.
    pub async fn watch_prediction(
        &self,
        id: &str,
        each: impl FnMut(&PredictionView),
    ) -> Result<PredictionView, ClientError> {
        self.follow(Kind::Prediction, id, each, |prediction| prediction.state).await
    }

    /// The rows predicted so far in a form that the API offers for tables, such as `text/csv`, in pieces.
    pub async fn results(&self, id: &str, form: &str) -> Result<Body, ClientError> {
        let path = format!("/v1/predictions/{}/results", escape(id));
        let response = self.send(Method::GET, &path, Bytes::new(), None, form).await?;
        Ok(error_for_status(response).await?.into_body())
    }

    /// Creates a token; the answer alone has its secret.
    pub async fn create_token(&self, token: &NewToken) -> Result<TokenView, ClientError> {
        self.post("/v1/tokens", token).await
    }

    /// A page of tokens, newest first.
    pub async fn tokens(&self, part: &Paging) -> Result<Page<TokenView>, ClientError> {
        self.list("tokens", part).await
    }

    /// Revokes the certificate of a node or an administrator, for good.
    pub async fn revoke(&self, node: &str) -> Result<NewRevocation, ClientError> {
        self.post("/v1/revocations", &NewRevocation { node: node.into() }).await
    }

    /// A page of revoked certificates, newest first.
    pub async fn revocations(&self, part: &Paging) -> Result<Page<RevocationView>, ClientError> {
        self.list("revocations", part).await
    }

    /// The nodes of the cluster.
    pub async fn nodes(&self) -> Result<Vec<NodeView>, ClientError> {
        let page: Page<NodeView> = self.get("/v1/nodes").await?;
        Ok(page.items)
    }

    /// The last lines of the log of the worker that answers, newest first, that are at least so bad.
    pub async fn logs(&self, level: Level, limit: usize) -> Result<Vec<LogLine>, ClientError> {
        let page: Page<LogLine> = self.get(&format!("/v1/logs?level={}&limit={limit}", level.name())).await?;
        Ok(page.items)
    }

    /// The API described for machines: OpenAPI 3.1.
    pub async fn openapi(&self) -> Result<serde_json::Value, ClientError> {
        self.get("/openapi.json").await
    }

    /// Where a dataset, training, model, prediction or job is, who owns it, and who works on it.
    pub async fn routing(&self, name: &str) -> Result<RoutingView, ClientError> {
        self.get(&format!("/v1/routing/{}", escape(name))).await
    }

    #[doc(hidden)]
    #[deprecated(note = "renamed to `predict_dataset_with_ensemble`")]
    pub async fn predict_dataset_together(
        &self,
        name: &str,
        dataset: &str,
        form: &str,
    ) -> Result<(Body, Option<String>), ClientError> {
        self.predict_dataset_with_ensemble(name, dataset, form).await
    }
}

#[doc(hidden)]
#[deprecated(note = "renamed to `UploadChunk`")]
pub type Piece = UploadChunk;
