//! The [`Client`] calls that state requirements and read the resources of workers and their backlog.

use dml_net_protocol::{
    routes::escape,
    view::{
        BacklogQuery, BacklogView, NewPrediction, NewRequirements, NewStudy, NewTraining, NodeDetails, Page,
        PredictionView, RoutingDetails, StudyView, TrainingView, WithRequirements,
    },
};

use crate::{Client, ClientError};

impl Client {
    /// Like [`Self::train`], on workers that meet `requires`.
    pub async fn train_with(
        &self,
        training: &NewTraining,
        requires: NewRequirements,
    ) -> Result<TrainingView, ClientError> {
        self.post("/v1/trainings", &WithRequirements::new(training, requires)).await
    }

    /// Like [`Self::tune`], on workers that meet `requires`.
    pub async fn tune_with(
        &self,
        study: &NewStudy,
        requires: NewRequirements,
    ) -> Result<StudyView, ClientError> {
        self.post("/v1/studies", &WithRequirements::new(study, requires)).await
    }

    /// Like [`Self::predict`], on workers that meet `requires`.
    pub async fn predict_with(
        &self,
        prediction: &NewPrediction,
        requires: NewRequirements,
    ) -> Result<PredictionView, ClientError> {
        self.post("/v1/predictions", &WithRequirements::new(prediction, requires)).await
    }

    /// Like [`Self::nodes`], with the labels and the memory of the workers.
    pub async fn node_details(&self) -> Result<Vec<NodeDetails>, ClientError> {
        Ok(self.get::<Page<NodeDetails>>("/v1/nodes").await?.items)
    }

    /// Returns the work that waits or runs, and the number of workers that a pool needs for it.
    pub async fn backlog(&self, pool: &BacklogQuery) -> Result<BacklogView, ClientError> {
        self.get(&format!("/v1/backlog{}", pool.query())).await
    }

    /// Like [`Self::routing`], with the requirements of the jobs that are waiting.
    pub async fn routing_details(&self, name: &str) -> Result<RoutingDetails, ClientError> {
        self.get(&format!("/v1/routing/{}", escape(name))).await
    }
}
