//! The [`Client`] calls that create trainings and studies, and follow trainings.

use dml_core::RecordKind;
use dml_net_protocol::{
    compile_once,
    routes::escape,
    view::{RepeatedRequest, StudyRequest, StudyView, TrainingRequest, TrainingView},
};

use crate::{Client, ClientError};

#[compile_once]
impl Client {
    /// Creates a training, or resumes an identical existing one.
    pub async fn create_training(&self, request: &TrainingRequest) -> Result<TrainingView, ClientError> {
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
    pub async fn get_training(&self, id: &str) -> Result<TrainingView, ClientError> {
        self.get(&format!("/v1/trainings/{}", escape(id))).await
    }

    /// Watches a training until it finishes and returns its final state. Calls `on_update` with every observed state.
    pub async fn watch_training(
        &self,
        id: &str,
        on_update: impl FnMut(&TrainingView),
    ) -> Result<TrainingView, ClientError> {
        self.follow_events(RecordKind::Training, id, on_update, |training| training.state).await
    }

    /// Creates a study, or resumes an identical existing one.
    pub async fn create_study(&self, request: &StudyRequest) -> Result<StudyView, ClientError> {
        self.post("/v1/studies", request).await
    }
}
