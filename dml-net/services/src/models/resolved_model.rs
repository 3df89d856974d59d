//! The model that a name, an ID or a registered version refers to.

use std::sync::Arc;

use dml_core::Digest;
use dml_net_protocol::view::ModelVersionView;

use crate::trainings::training_status::TrainingSnapshot;

/// A fitted model.
pub(crate) struct ResolvedModel {
    /// The model's ID in its training, or else the digest of its file.
    pub(crate) id: Digest,
    /// The blob that holds the model or lists its parts.
    pub(crate) digest: Digest,
    pub(crate) source: ModelSource,
    /// Unset if the text will mean another model when a training ends, so that the result must not be cached.
    pub(crate) is_final: bool,
}

pub(crate) enum ModelSource {
    Training {
        snapshot: Arc<TrainingSnapshot>,
        index: usize,
        /// Set if the text named the training, and this is its best model.
        is_whole: bool,
    },
    Registry(Box<ModelVersionView>),
}

impl ResolvedModel {
    /// Returns the model with this ID, or `None` if the training has not fitted it.
    pub(crate) fn trained(id: Digest, snapshot: Arc<TrainingSnapshot>, is_whole: bool) -> Option<Self> {
        let index = snapshot.model_index(id)?;
        let digest = snapshot.model_blob(index)?;
        Some(Self { id, digest, source: ModelSource::Training { snapshot, index, is_whole }, is_final: true })
    }

    /// Returns `NAME@NUMBER` for a registered version.
    pub(crate) fn version(&self) -> Option<String> {
        let ModelSource::Registry(version) = &self.source else { return None };
        Some(format!("{}@{}", version.name, version.version))
    }

    /// Returns the dataset that the model was trained on, if that is known.
    pub(crate) fn training_dataset(&self) -> Option<Digest> {
        match &self.source {
            ModelSource::Training { snapshot, .. } => Some(snapshot.training.spec.problem.dataset),
            ModelSource::Registry(version) => version.lineage.dataset,
        }
    }

    /// Returns `true` for an ONNX or a Python model, which runs in a child process.
    pub(crate) fn is_hosted(&self) -> bool {
        self.is_python()
            || matches!(&self.source, ModelSource::Registry(version) if version.lineage.is_onnx())
    }

    pub(crate) fn is_python(&self) -> bool {
        matches!(&self.source, ModelSource::Registry(version) if version.lineage.is_python())
    }
}
