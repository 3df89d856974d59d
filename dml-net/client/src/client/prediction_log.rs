//! The [`Client`] calls for a deployment's prediction log, outcomes, quality and retraining.

use axum::body::{Body, Bytes};
use dml_compute::table::OutputFormat;
use dml_net_protocol::{
    compile_once,
    routes::{self, escape},
    view::{
        DatasetView, DeploymentHealth, NewLogDataset, NewRetraining, Note, OutcomesQuery, OutcomesView,
        PredictionLogQuery, QualityQuery, QualityView, ReadOptions, RetrainingView,
    },
};
use dml_net_transport::rpc::OCTET_STREAM;
use hyper::Method;

use super::request::{error_for_status, json};
use crate::{Client, ClientError};

/// Returns a path below a deployment, with the parameters that are set.
fn path(name: &str, resource: &str, parameters: &[(&str, Option<&str>)]) -> String {
    let query = routes::query(parameters.iter().filter_map(|(name, value)| Some((*name, (*value)?))));
    format!("/v1/deployments/{}/{resource}{query}", escape(name))
}

fn outcomes_path(name: &str, query: &OutcomesQuery, read: &ReadOptions) -> String {
    let mut parameters = vec![
        ("column", query.column.as_deref()),
        ("dataset", query.dataset.as_deref()),
        ("time", query.time.as_deref()),
        ("require_history", query.require_history.then_some("true")),
    ];
    parameters.extend(read.pairs().map(|(name, value)| (name, Some(value))));
    path(name, "outcomes", &parameters)
}

#[compile_once]
impl Client {
    /// Streams a deployment's logged predictions with their outcomes, and returns the warnings about them.
    pub async fn prediction_log(
        &self,
        name: &str,
        query: &PredictionLogQuery,
        format: OutputFormat,
    ) -> Result<(Body, Vec<Note>), ClientError> {
        let parameters = [
            ("since", query.since.as_deref()),
            ("until", query.until.as_deref()),
            ("view", Some(query.view.name())),
        ];
        let path = path(name, "log", &parameters);
        let response = self.send(Method::GET, &path, Bytes::new(), None, format.media_type()).await?;
        let response = error_for_status(response).await?;
        let header = response.headers().get(routes::NOTES_HEADER);
        let notes: Option<Vec<Note>> = header.and_then(|json| serde_json::from_slice(json.as_bytes()).ok());
        Ok((response.into_body(), notes.unwrap_or_default()))
    }

    /// Stores a deployment's logged predictions as a dataset, for SQL or for training.
    pub async fn store_prediction_log(
        &self,
        name: &str,
        new: &NewLogDataset,
    ) -> Result<DatasetView, ClientError> {
        self.post(&path(name, "log/datasets", &[]), new).await
    }

    /// Adds true values from a table in any format that has the ID column and the target. With a dataset, `table` is empty.
    pub async fn add_outcomes(
        &self,
        name: &str,
        query: &OutcomesQuery,
        table: Bytes,
    ) -> Result<OutcomesView, ClientError> {
        let path = outcomes_path(name, query, &ReadOptions::default());
        let response = self.send(Method::POST, &path, table, Some(OCTET_STREAM), "application/json").await?;
        json(error_for_status(response).await?).await
    }

    /// Like [`Self::add_outcomes`], for a table that is streamed. It is not sent again if a worker fails.
    pub async fn upload_outcomes(
        &self,
        name: &str,
        query: &OutcomesQuery,
        read: &ReadOptions,
        table: Body,
    ) -> Result<OutcomesView, ClientError> {
        self.send_stream(Method::POST, &outcomes_path(name, query, read), OCTET_STREAM, table).await
    }

    /// Returns each version's metrics on the logged predictions that have an outcome.
    pub async fn deployment_quality(
        &self,
        name: &str,
        query: &QualityQuery,
    ) -> Result<QualityView, ClientError> {
        let parameters = [
            ("since", query.since.as_deref()),
            ("until", query.until.as_deref()),
            ("stale", query.stale.then_some("true")),
        ];
        self.get(&path(name, "quality", &parameters)).await
    }

    /// Returns a deployment's alerts, and the state of its trial.
    pub async fn deployment_health(&self, name: &str) -> Result<DeploymentHealth, ClientError> {
        self.get(&path(name, "alerts", &[])).await
    }

    /// Applies the workflows that retrain a deployment, try the result as a shadow, and promote it if it is better.
    pub async fn retrain(&self, name: &str, new: &NewRetraining) -> Result<RetrainingView, ClientError> {
        self.post(&path(name, "retraining", &[]), new).await
    }

    /// Pauses the workflows of [`Self::retrain`].
    pub async fn stop_retraining(&self, name: &str) -> Result<RetrainingView, ClientError> {
        json(self.send_empty(Method::DELETE, &path(name, "retraining", &[])).await?).await
    }
}
