//! The [`Client`] calls that choose a recipe, and that read the details of trainings, studies and models.

use std::time::Duration;

use dml_core::RecordKind;
use dml_net_protocol::{
    routes::escape,
    view::{
        ModelDetails, NewRequirements, NewStudy, NewTraining, Page, Paging, RecipeOptions, StudyDetails,
        TrainingDetails, WithRecipe, WithRequirements,
    },
};

use crate::{Client, ClientError};

impl Client {
    /// Like [`Self::train_with`], with options such as the effort or sample weights.
    pub async fn train_with_options(
        &self,
        training: &NewTraining,
        options: &RecipeOptions,
        requires: NewRequirements,
    ) -> Result<TrainingDetails, ClientError> {
        let request = WithRecipe::new(training, options.clone());
        self.post("/v1/trainings", &WithRequirements::new(request, requires)).await
    }

    /// Like [`Self::training`], with the baseline, the outcome of model selection, and notes.
    pub async fn training_details(&self, id: &str) -> Result<TrainingDetails, ClientError> {
        self.get(&format!("/v1/trainings/{}", escape(id))).await
    }

    /// Like [`Self::trainings`], with their details.
    pub async fn trainings_with_details(
        &self,
        paging: &Paging,
    ) -> Result<Page<TrainingDetails>, ClientError> {
        self.list("trainings", paging).await
    }

    /// Like [`Self::watch`], with the training's details.
    pub async fn watch_details(
        &self,
        id: &str,
        on_update: impl FnMut(&TrainingDetails),
    ) -> Result<TrainingDetails, ClientError> {
        self.follow_events(RecordKind::Training, id, on_update, |training| training.state).await
    }

    /// Like [`Self::tune_with`], with options such as sample weights. A study has no effort.
    pub async fn tune_with_options(
        &self,
        study: &NewStudy,
        options: &RecipeOptions,
        requires: NewRequirements,
    ) -> Result<StudyDetails, ClientError> {
        let request = WithRecipe::new(study, options.clone());
        self.post("/v1/studies", &WithRequirements::new(request, requires)).await
    }

    /// Like [`Self::study`], with the score on the reserved rows, and notes.
    pub async fn study_details(&self, id: &str, wait: Duration) -> Result<StudyDetails, ClientError> {
        self.get(&format!("/v1/studies/{}?wait={}ms", escape(id), wait.as_millis())).await
    }

    /// Like [`Self::studies`], with their details.
    pub async fn studies_with_details(&self, paging: &Paging) -> Result<Page<StudyDetails>, ClientError> {
        self.list("studies", paging).await
    }

    /// Like [`Self::model`], with the decision threshold and the data for further plots.
    pub async fn model_details(&self, id: &str) -> Result<ModelDetails, ClientError> {
        self.get(&format!("/v1/models/{}", escape(id))).await
    }
}
