//! Deprecated names, which forward to their replacements.
#![allow(deprecated, reason = "the old items refer to each other")]

use std::time::Duration;

use dml_net_protocol::view::*;
use futures_util::Stream;

use crate::{
    client::{Body, Client, ClientError, UploadChunk},
    source::{SourceError, TableSource, TableUrl},
};

pub(crate) mod client {
    #[doc(hidden)]
    #[deprecated(since = "0.2.0", note = "renamed to `UploadChunk`")]
    pub type Piece = crate::client::UploadChunk;
}

impl Client {
    #[doc(hidden)]
    #[deprecated(since = "0.3.0", note = "renamed to `get_training`")]
    pub async fn training_details(&self, id: &str) -> Result<TrainingDetails, ClientError> {
        self.get_training(id).await
    }

    #[doc(hidden)]
    #[deprecated(since = "0.3.0", note = "renamed to `list_trainings`")]
    pub async fn trainings_with_details(
        &self,
        paging: &Paging,
    ) -> Result<Page<TrainingDetails>, ClientError> {
        self.list_trainings(paging).await
    }

    #[doc(hidden)]
    #[deprecated(since = "0.3.0", note = "renamed to `watch_training`")]
    pub async fn watch_details(
        &self,
        id: &str,
        on_update: impl FnMut(&TrainingDetails),
    ) -> Result<TrainingDetails, ClientError> {
        self.watch_training(id, on_update).await
    }

    #[doc(hidden)]
    #[deprecated(since = "0.3.0", note = "renamed to `get_study`")]
    pub async fn study_details(&self, id: &str, wait: Duration) -> Result<StudyDetails, ClientError> {
        self.get_study(id, wait).await
    }

    #[doc(hidden)]
    #[deprecated(since = "0.3.0", note = "renamed to `list_studies`")]
    pub async fn studies_with_details(&self, paging: &Paging) -> Result<Page<StudyDetails>, ClientError> {
        self.list_studies(paging).await
    }

    #[doc(hidden)]
    #[deprecated(since = "0.3.0", note = "renamed to `get_model`")]
    pub async fn model_details(&self, id: &str) -> Result<ModelDetails, ClientError> {
        self.get_model(id).await
    }

    #[doc(hidden)]
    #[deprecated(since = "0.3.0", note = "renamed to `get_prediction`")]
    pub async fn prediction_details(&self, id: &str) -> Result<PredictionDetails, ClientError> {
        self.get_prediction(id).await
    }

    #[doc(hidden)]
    #[deprecated(since = "0.3.0", note = "renamed to `list_nodes`")]
    pub async fn node_details(&self) -> Result<Vec<NodeDetails>, ClientError> {
        self.list_nodes().await
    }

    #[doc(hidden)]
    #[deprecated(since = "0.3.0", note = "renamed to `get_routing`")]
    pub async fn routing_details(&self, name: &str) -> Result<RoutingDetails, ClientError> {
        self.get_routing(name).await
    }

    #[doc(hidden)]
    #[deprecated(since = "0.3.0", note = "renamed to `list_tokens`")]
    pub async fn tokens_with_owners(
        &self,
        paging: &Paging,
    ) -> Result<Page<WithOwner<TokenView>>, ClientError> {
        self.list_tokens(paging).await
    }

    #[doc(hidden)]
    #[deprecated(since = "0.3.0", note = "renamed to `create_dataset`")]
    pub async fn upload_with(
        &self,
        options: &UploadOptions,
        content_type: &str,
        chunks: impl Stream<Item = UploadChunk> + Send + 'static,
    ) -> Result<WithNotes<DatasetView>, ClientError> {
        self.create_dataset(options, content_type, chunks).await
    }

    #[doc(hidden)]
    #[deprecated(since = "0.3.0", note = "renamed to `get_dataset`")]
    pub async fn dataset_with_notes(&self, id: &str) -> Result<WithNotes<DatasetView>, ClientError> {
        self.get_dataset(id).await
    }

    #[doc(hidden)]
    #[deprecated(since = "0.3.0", note = "renamed to `download_results`")]
    pub async fn results_with(
        &self,
        id: &str,
        media_type: &str,
        options: &DownloadOptions,
    ) -> Result<Body, ClientError> {
        self.download_results(id, media_type, options).await
    }

    #[doc(hidden)]
    #[deprecated(since = "0.3.0", note = "renamed to `download_ensemble_results`")]
    pub async fn ensemble_results_with(
        &self,
        name: &str,
        dataset: &str,
        media_type: &str,
        options: &DownloadOptions,
    ) -> Result<(Body, Option<String>), ClientError> {
        self.download_ensemble_results(name, dataset, media_type, options).await
    }

    #[doc(hidden)]
    #[deprecated(since = "0.3.0", note = "use `create_training`")]
    pub async fn train_with(
        &self,
        training: &NewTraining,
        requires: NewRequirements,
    ) -> Result<TrainingView, ClientError> {
        Ok(self.train_with_options(training, &RecipeOptions::default(), requires).await?.training)
    }

    #[doc(hidden)]
    #[deprecated(since = "0.3.0", note = "use `create_training`")]
    pub async fn train_with_options(
        &self,
        training: &NewTraining,
        options: &RecipeOptions,
        requires: NewRequirements,
    ) -> Result<TrainingDetails, ClientError> {
        let mut request = TrainingRequest::from(training.clone());
        set_options(&mut request.options, options.clone(), requires);
        self.create_training(&request).await
    }

    #[doc(hidden)]
    #[deprecated(since = "0.3.0", note = "use `create_study`")]
    pub async fn tune_with(
        &self,
        study: &NewStudy,
        requires: NewRequirements,
    ) -> Result<StudyView, ClientError> {
        Ok(self.tune_with_options(study, &RecipeOptions::default(), requires).await?.study)
    }

    #[doc(hidden)]
    #[deprecated(since = "0.3.0", note = "use `create_study`")]
    pub async fn tune_with_options(
        &self,
        study: &NewStudy,
        options: &RecipeOptions,
        requires: NewRequirements,
    ) -> Result<StudyDetails, ClientError> {
        let mut request = StudyRequest::from(study.clone());
        set_options(&mut request.options, options.clone(), requires);
        self.create_study(&request).await
    }

    #[doc(hidden)]
    #[deprecated(since = "0.3.0", note = "use `create_prediction`")]
    pub async fn predict_with(
        &self,
        prediction: &NewPrediction,
        requires: NewRequirements,
    ) -> Result<PredictionView, ClientError> {
        let mut request = PredictionRequest::from(prediction.clone());
        request.requires = requires;
        Ok(self.create_prediction(&request).await?.prediction)
    }

    #[doc(hidden)]
    #[deprecated(since = "0.3.0", note = "use `issue_token`")]
    pub async fn create_token_for(
        &self,
        token: &NewToken,
        owner: &str,
    ) -> Result<WithOwner<TokenView>, ClientError> {
        let mut request = TokenRequest::from(token.clone());
        request.owner = Some(owner.into());
        self.issue_token(&request).await
    }

    #[doc(hidden)]
    #[deprecated(since = "0.3.0", note = "use `predict_online`")]
    pub async fn predict_rows_with_version(
        &self,
        model: &str,
        rows: &RowsToPredict,
    ) -> Result<WithModelVersion<PredictedRows>, ClientError> {
        self.predict_online(model, rows, &PredictOptions::default()).await
    }

    #[doc(hidden)]
    #[deprecated(since = "0.3.0", note = "use `predict_online`")]
    pub async fn predict_rows_with(
        &self,
        id: &str,
        rows: &RowsToPredict,
        options: &PredictOptions,
    ) -> Result<PredictedRows, ClientError> {
        Ok(self.predict_online(id, rows, options).await?.view)
    }

    #[doc(hidden)]
    #[deprecated(since = "0.2.0", note = "renamed to `predict_dataset_with_ensemble`")]
    pub async fn predict_dataset_together(
        &self,
        name: &str,
        dataset: &str,
        media_type: &str,
    ) -> Result<(Body, Option<String>), ClientError> {
        self.predict_dataset_with_ensemble(name, dataset, media_type).await
    }
}

fn set_options(options: &mut FitOptions, recipe: RecipeOptions, requires: NewRequirements) {
    options.effort = recipe.effort;
    options.weight = recipe.weight;
    options.time = recipe.time;
    options.threshold = recipe.threshold;
    options.positive = recipe.positive;
    options.recipe = recipe.recipe;
    options.requires = requires;
}

impl TableSource {
    #[doc(hidden)]
    #[deprecated(since = "0.3.0", note = "renamed to `from_variables`")]
    pub async fn open_with(
        url: &TableUrl,
        options: &ReadOptions,
        variable: impl Fn(&str) -> Option<String>,
    ) -> Result<Self, SourceError> {
        Self::from_variables(url, options, variable).await
    }
}
