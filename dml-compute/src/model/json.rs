//! Exports a [`Model`] as JSON.

use std::ops::Deref;

use serde_json::json;

use super::{Loaded, Model, Predictor, file::VERSION};
use crate::{error::WorkError, model::imported_trees::no_json, registry::Registry};

impl Model {
    /// Exports the whole model as JSON. The fitted parameters are written on one line, because a forest has
    /// millions of numbers.
    pub fn to_json(&self, registry: &Registry) -> Result<String, WorkError> {
        Ok(self.predictor(registry)?.json()? + "\n")
    }
}

impl<M: Deref<Target = Model> + Sync> Predictor<M> {
    fn json(&self) -> Result<String, WorkError> {
        let model = self.model();
        let (encoded, fitted): (_, Box<str>) = match &self.loaded {
            Loaded::Single(loaded) => (model.pipeline.names(), loaded.json()?.into()),
            Loaded::External(_) => return Err(no_json()),
            Loaded::Forecaster(_) => {
                return Err(WorkError::Input("a forecaster is available only in the native format".into()));
            }
            Loaded::Ensemble(ensemble) => {
                let mut members = Vec::new();
                for (member, weight) in &ensemble.members {
                    members.push(format!("{{\"weight\": {}, \"model\": {}}}", json!(weight), member.json()?));
                }
                let method = json!(ensemble.method);
                let fitted = format!("{{\"method\": {method}, \"members\": [\n{}\n]}}", members.join(",\n"));
                (Vec::new(), fitted.into())
            }
        };
        let features: Vec<_> =
            model.features.iter().map(|(name, r#type)| json!({"name": name, "type": r#type})).collect();
        let mut metadata = json!({
            "format": "dml-model",
            "version": VERSION,
            "task": model.task,
            "target": model.target,
            "classes": model.classes,
            "kind": model.kind,
            "params": model.params,
            "seed": model.seed,
            "rows": model.rows,
            "features": features,
            "pipeline": model.pipeline,
            "encoded": encoded,
            "importance": self.importance(),
        });
        if let Some(threshold) = model.threshold() {
            metadata["threshold"] = json!(threshold.probability);
            metadata["positive"] = json!(model.classes[threshold.positive]);
        }
        if !model.decision_weights().is_empty() {
            metadata["decision_weights"] = json!(model.decision_weights());
        }
        let metadata = format!("{metadata:#}");
        let metadata = metadata.strip_suffix("\n}").expect("the metadata is a non-empty JSON object");
        Ok(format!("{metadata},\n  \"model\": {fitted}\n}}"))
    }
}
