//! Collects what the report on a model shows.

use dml_core::{Digest, Scope, record::RecordKind};
use dml_net_protocol::{
    compile_once,
    problem::Problem,
    view::{DatasetDetails, ModelDetails, ModelVersionView, TrainingDetails},
};

use super::{Models, model_resolution::resolve, resolved_model::ModelSource};
use crate::{
    Context, Requester,
    datasets::dataset_record,
    lookup::{optional, resolve_id},
    trainings::{long_running::LongRunning, training_status::TrainingSnapshot},
};

/// A model, with as much of its origin as still exists and the user may read.
pub struct ReportedModel {
    /// The model.
    pub model: ModelDetails,
    /// The version, if a registered model was named.
    pub version: Option<ModelVersionView>,
    /// The training.
    pub training: Option<TrainingDetails>,
    /// The training dataset.
    pub dataset: Option<DatasetDetails>,
}

#[compile_once]
impl Models<'_> {
    /// Returns the contents of a model's report.
    pub async fn report(&self, user: &Requester, id: &str) -> Result<ReportedModel, Problem> {
        let cx = self.0.authorize(user, Scope::Read)?;
        let resolved = resolve(&cx, id).await?;
        let mut model = resolved.details(&cx).await?;
        let version = match &resolved.source {
            ModelSource::Registry(version) => Some(ModelVersionView::clone(version)),
            ModelSource::Training { .. } => None,
        };
        // Only the training keeps the data of the plots.
        if let Some(id) = version.as_ref().and_then(|version| version.lineage.model)
            && let Some(origin) = optional(resolve(&cx, &id.to_string()).await)?
            && let Some(mut trained) = optional(origin.details(&cx).await)?
            && trained.digest == model.digest
        {
            trained.model.name = model.model.name;
            model = trained;
        }
        let training = optional(training(&cx, model.training).await)?;
        let dataset = optional(dataset(&cx, model.dataset).await)?;
        Ok(ReportedModel { model, version, training, dataset })
    }
}

async fn training(cx: &Context, id: Digest) -> Result<TrainingDetails, Problem> {
    let id = resolve_id(cx, RecordKind::Training, &id.to_string()).await?;
    TrainingSnapshot::fetch(cx, id, 0, 0).await?.view(cx).await
}

async fn dataset(cx: &Context, id: Digest) -> Result<DatasetDetails, Problem> {
    let id = resolve_id(cx, RecordKind::Dataset, &id.to_string()).await?;
    dataset_record::fetch(cx, id).await
}
