//! The [`Client`] calls for trainings, studies and models that take all options and return all fields.

use std::time::Duration;

use dml_core::RecordKind;
use dml_net_protocol::{
    compile_once,
    routes::escape,
    view::{
        ModelDetails, Page, Paging, RepeatedRequest, StudyDetails, StudyRequest, TrainingDetails,
        TrainingRequest,
    },
};

use crate::{Client, ClientError};

#[compile_once]
impl Client {
    /// Creates a training, or resumes an identical existing one.
    pub async fn create_training(&self, request: &TrainingRequest) -> Result<TrainingDetails, ClientError> {
        self.post("/v1/trainings", request).await
    }

    /// Returns the request that trains like `model` on the dataset of `given`, for [`Self::create_training`]. `model` is a
    /// training, one of its models, a registered version or a deployment. The fields that are set in `given` override the
    /// model's, so `TrainingRequest::new(dataset, "")` keeps all of them.
    pub async fn request_like(
        &self,
        model: &str,
        given: &TrainingRequest,
    ) -> Result<RepeatedRequest, ClientError> {
        self.post(&format!("/v1/models/{}/request", escape(model)), given).await
    }

    /// Returns a training by ID or name, with the baseline, the outcome of model selection, and notes.
    pub async fn get_training(&self, id: &str) -> Result<TrainingDetails, ClientError> {
        self.get(&format!("/v1/trainings/{}", escape(id))).await
    }

    /// Returns a page of trainings with all their fields, newest first.
    pub async fn list_trainings(&self, paging: &Paging) -> Result<Page<TrainingDetails>, ClientError> {
        self.list("trainings", paging).await
    }

    /// Watches a training until it finishes and returns its final state. Calls `on_update` with every observed state.
    pub async fn watch_training(
        &self,
        id: &str,
        on_update: impl FnMut(&TrainingDetails),
    ) -> Result<TrainingDetails, ClientError> {
        self.follow_events(RecordKind::Training, id, on_update, |training| training.state).await
    }

    /// Creates a study, or resumes an identical existing one.
    pub async fn create_study(&self, request: &StudyRequest) -> Result<StudyDetails, ClientError> {
        self.post("/v1/studies", request).await
    }

    /// Returns a study with its test score and notes, after waiting up to `wait` for it to finish.
    pub async fn get_study(&self, id: &str, wait: Duration) -> Result<StudyDetails, ClientError> {
        self.get(&format!("/v1/studies/{}?wait={}ms", escape(id), wait.as_millis())).await
    }

    /// Returns a page of studies with all their fields, newest first.
    pub async fn list_studies(&self, paging: &Paging) -> Result<Page<StudyDetails>, ClientError> {
        self.list("studies", paging).await
    }

    /// Returns a model by ID or name, with its decision threshold and the data for its plots.
    pub async fn get_model(&self, id: &str) -> Result<ModelDetails, ClientError> {
        self.get(&format!("/v1/models/{}", escape(id))).await
    }
}
