//! The model or the ensemble training that a name stands for.

use dml_net_protocol::view::{ModelView, PredictOptions};

use crate::{Client, ClientError};

/// A model of the cluster, or all models of an ensemble training.
pub struct PredictionModel {
    /// The name or ID that selected it.
    pub name: String,
    /// The model, or the best one of the ensemble.
    pub view: ModelView,
    /// True if `name` is that of a whole training that is an ensemble.
    pub is_ensemble: bool,
}

impl PredictionModel {
    /// Finds out whether `name`, which resolves to `view`, stands for an ensemble.
    pub async fn new(client: &Client, name: &str, view: ModelView) -> Result<Self, ClientError> {
        let is_ensemble = !view.is_registered() && names_an_ensemble(client, name, &view).await?;
        Ok(Self { name: name.into(), view, is_ensemble })
    }

    /// Returns the reference by whose signature the cluster reads a table.
    pub fn reader(&self) -> String {
        if self.is_ensemble { self.view.training.to_string() } else { self.view.reference() }
    }

    /// Returns true if the rows must be predicted in this process. `is_named` is true if the prediction has a name.
    pub fn needs_download(&self, options: &PredictOptions, is_named: bool) -> bool {
        // With a name, the cluster explains that it stores no predictions of this kind of model.
        let is_only_local = self.view.capabilities().stored_predictions.is_err() && !is_named;
        options.explain || options.threshold.is_some() || is_only_local
    }
}

async fn names_an_ensemble(client: &Client, name: &str, model: &ModelView) -> Result<bool, ClientError> {
    match client.get_training(name).await {
        Ok(latest) if latest.id == model.training => Ok(latest.ensemble.is_some()),
        // The name is being reused, and still stands for an earlier training.
        Ok(_) => Ok(client.get_training(&model.training.to_string()).await?.ensemble.is_some()),
        Err(ClientError::Problem(problem)) if problem.status == 404 => Ok(false),
        Err(error) => Err(error),
    }
}
