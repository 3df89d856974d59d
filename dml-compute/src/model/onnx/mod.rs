//! Exports a [`Model`] as an ONNX file. [`crate::onnx`] documents the file's inputs, outputs and metadata.
//!
//! ```text
//! one input per column ──> preprocessing ──> the algorithm's operators ──> scores ──> outputs
//!                          pipeline.rs       Predict::onnx
//! ```

mod pipeline;

#[cfg(test)]
mod tests;

use dml_core::{Digest, Task};
use serde_json::json;

use super::Model;
use crate::{
    error::{OnnxError, WorkError},
    onnx::{Attribute, Graph, Type, Value},
    registry::Registry,
};

/// Maximum size of a Protocol Buffers message.
const MAX_BYTES: usize = i32::MAX as usize;

impl Model {
    /// Exports the model as an ONNX file, with `id` as the model ID in its metadata. See [`crate::onnx`].
    pub fn to_onnx(&self, registry: &Registry, id: &str) -> Result<Vec<u8>, OnnxError> {
        let bytes = self.to_onnx_with_version(registry, id, env!("CARGO_PKG_VERSION"))?;
        if bytes.len() > MAX_BYTES { Err(OnnxError::Size(bytes.len())) } else { Ok(bytes) }
    }

    fn to_onnx_with_version(
        &self,
        registry: &Registry,
        id: &str,
        version: &str,
    ) -> Result<Vec<u8>, OnnxError> {
        let learner = registry.get(&self.kind).map_err(|error| WorkError::Input(error.to_string()))?;
        let loaded = learner.load(&self.learner)?;
        let min_bytes = loaded.min_onnx_bytes();
        if min_bytes > MAX_BYTES {
            return Err(OnnxError::Size(min_bytes));
        }
        let mut graph = Graph::default();
        let x = pipeline::encode(&mut graph, &self.features, &self.pipeline);
        let Some(scores) = loaded.onnx(&mut graph, x) else {
            let algorithms = registry.algorithms();
            let known =
                algorithms.iter().filter(|kind| kind.exportable.contains(&"onnx")).map(|kind| kind.name);
            let known = known.collect::<Vec<_>>().join(", ");
            return Err(OnnxError::Kind { kind: self.kind.clone(), known });
        };
        let outputs = self.outputs(&mut graph, scores);
        Ok(graph.into_bytes(version, &self.metadata(id, version, &outputs)))
    }

    fn outputs(&self, graph: &mut Graph, scores: Value) -> Vec<String> {
        match self.task {
            Task::Regression => vec![graph.output("prediction", scores, Type::Double, &[None, Some(1)])],
            Task::Classification => {
                use Attribute::Int;
                let best = graph.node("ArgMax", &[scores], &[("axis", Int(1)), ("keepdims", Int(0))]);
                let classes = graph.strings(&self.classes);
                let label = graph.node("Gather", &[classes, best], &[("axis", Int(0))]);
                let shape = [None, Some(self.classes.len())];
                vec![
                    graph.output("label", label, Type::Text, &[None]),
                    graph.output("probabilities", scores, Type::Double, &shape),
                ]
            }
        }
    }

    fn metadata(&self, id: &str, version: &str, outputs: &[String]) -> Vec<(&'static str, String)> {
        let column = |(name, r#type): &(String, _)| {
            let (input, blank) = match pipeline::input_type(*r#type) {
                Type::Text => ("string", ""),
                Type::Byte | Type::Integer | Type::Double => ("double", "NaN"),
            };
            json!({"blank": blank, "input": input, "name": name, "type": r#type})
        };
        let schema: Vec<_> = self.features.iter().map(column).collect();
        let task = match self.task {
            Task::Regression => "regression",
            Task::Classification => "classification",
        };
        vec![
            ("dml.version", version.into()),
            ("dml.model", id.into()),
            ("dml.digest", Digest::of(&self.to_bytes()).to_string()),
            ("dml.kind", self.kind.clone()),
            ("dml.params", json!(self.params).to_string()),
            ("dml.task", task.into()),
            ("dml.target", self.target.clone()),
            ("dml.classes", json!(self.classes).to_string()),
            ("dml.schema", json!(schema).to_string()),
            ("dml.outputs", json!(outputs).to_string()),
        ]
    }
}
