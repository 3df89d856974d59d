//! The [`Client`] calls for retyping a column, editing a training, comparing models, segments, partial dependence and reports.

use axum::body::Bytes;
use dml_compute::metrics::SegmentScores;
use dml_net_protocol::{
    compile_once,
    routes::{self, escape},
    view::{
        ComparisonRequest, DatasetView, DependenceQuery, DependenceView, ModelComparison, RetypeRequest,
        SegmentQuery, TrainingRequest,
    },
};
use hyper::Method;

use super::request::{error_for_status, read_body};
use crate::{Client, ClientError};

#[compile_once]
impl Client {
    /// Copies a dataset with another type for one column.
    pub async fn retype_column(&self, id: &str, request: &RetypeRequest) -> Result<DatasetView, ClientError> {
        self.post(&format!("/v1/datasets/{}/retype", escape(id)), request).await
    }

    /// Returns a request that repeats a training, and that leaves to defaults what it can.
    pub async fn get_training_request(&self, id: &str) -> Result<TrainingRequest, ClientError> {
        self.get(&format!("/v1/trainings/{}/request", escape(id))).await
    }

    /// Scores `champion` and a challenger on the same rows, with a paired interval for each difference.
    pub async fn compare_models(
        &self,
        champion: &str,
        request: &ComparisonRequest,
    ) -> Result<ModelComparison, ClientError> {
        self.post(&format!("/v1/models/{}/compare", escape(champion)), request).await
    }

    /// Returns a report on a model as one self-contained HTML file, with its data, method, scores, plots and warnings. With a
    /// column, it also breaks the scores down by it.
    pub async fn model_report(&self, id: &str, column: Option<&str>) -> Result<Bytes, ClientError> {
        let query = routes::query(Some("by").zip(column).into_iter());
        let path = format!("/v1/models/{}/report{query}", escape(id));
        let response = self.send(Method::GET, &path, Bytes::new(), None, "*/*").await?;
        read_body(error_for_status(response).await?).await
    }

    /// Returns a model's scores by segment or period, and the segments in which it is clearly worst.
    pub async fn segment_scores(&self, id: &str, query: &SegmentQuery) -> Result<SegmentScores, ClientError> {
        let interval = query.interval.map(|coverage| coverage.to_string());
        let by = Some("by").zip(query.by.as_deref());
        let dataset = Some("dataset").zip(query.dataset.as_deref());
        let query =
            routes::query(by.into_iter().chain(dataset).chain(Some("interval").zip(interval.as_deref())));
        self.get(&format!("/v1/models/{}/segments{query}", escape(id))).await
    }

    /// Returns the partial dependence of a model on a feature.
    pub async fn partial_dependence(
        &self,
        id: &str,
        query: &DependenceQuery,
    ) -> Result<DependenceView, ClientError> {
        let feature = Some("feature").zip(query.feature.as_deref());
        let dataset = Some("dataset").zip(query.dataset.as_deref());
        let query = routes::query(feature.into_iter().chain(dataset));
        self.get(&format!("/v1/models/{}/dependence{query}", escape(id))).await
    }
}
