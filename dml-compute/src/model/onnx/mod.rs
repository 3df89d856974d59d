//! Exports a [`Model`] as an ONNX file. [`crate::onnx`] documents the file's inputs, outputs and metadata.
//!
//! ```text
//! one input per column ──> preprocessing ──> the algorithm's operators ──> scores ──> outputs
//!                          pipeline.rs       Predict::onnx
//! ```
//!
//! The members of an ensemble share the inputs. Each has its own preprocessing and operators.

mod derived;
mod generated;
mod ngrams;
mod pipeline;
mod tokens;

#[cfg(test)]
mod tests;

use std::ops::Deref;

use dml_core::{Digest, Method, Task};
use serde_json::json;

use super::{Loaded, Model, Predictor};
use crate::{
    metrics::DecisionThreshold,
    onnx::{Attribute, Graph, OnnxError, Type, Value},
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
        let predictor = self.predictor(registry)?;
        let min_bytes = predictor.min_onnx_bytes();
        if min_bytes > MAX_BYTES {
            return Err(OnnxError::Size(min_bytes));
        }
        let mut graph = Graph::default();
        let inputs = pipeline::inputs(&mut graph, &self.features);
        let scores = predictor.onnx_scores(&mut graph, &inputs, registry)?;
        let outputs = self.outputs(&mut graph, scores);
        Ok(graph.into_bytes(version, &self.metadata(id, version, &outputs)))
    }

    fn outputs(&self, graph: &mut Graph, scores: Value) -> Vec<String> {
        match self.task {
            Task::Regression => vec![graph.output("prediction", scores, Type::Double, &[None, Some(1)])],
            Task::Classification => {
                use Attribute::Int;
                let best = match self.threshold() {
                    Some(threshold) => decide(graph, scores, threshold),
                    None => {
                        let weighted = apply_decision_weights(graph, scores, self.decision_weights());
                        graph.node("ArgMax", &[weighted], &[("axis", Int(1)), ("keepdims", Int(0))])
                    }
                };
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
        let mut metadata = vec![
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
        ];
        if let Some(threshold) = self.threshold() {
            metadata.push(("dml.threshold", json!(threshold.probability).to_string()));
            metadata.push(("dml.positive", self.classes[threshold.positive].clone()));
        }
        if !self.decision_weights().is_empty() {
            metadata.push(("dml.decision_weights", json!(self.decision_weights()).to_string()));
        }
        metadata
    }
}

impl<M: Deref<Target = Model> + Sync> Predictor<M> {
    fn min_onnx_bytes(&self) -> usize {
        match &self.loaded {
            Loaded::Single(loaded) => loaded.min_onnx_bytes(),
            Loaded::External(_) | Loaded::Forecaster(_) => 0,
            Loaded::Ensemble(ensemble) => {
                let sizes = ensemble.members.iter().map(|(member, _)| member.min_onnx_bytes());
                sizes.fold(0, usize::saturating_add)
            }
        }
    }

    /// Adds the nodes that compute the scores from the graph's inputs.
    fn onnx_scores(
        &self,
        graph: &mut Graph,
        inputs: &[Value],
        registry: &Registry,
    ) -> Result<Value, OnnxError> {
        let model = self.model();
        match &self.loaded {
            Loaded::Single(_) if model.capabilities().onnx_export.is_err() => {
                Err(not_exportable(&model.kind, registry))
            }
            Loaded::External(_) | Loaded::Forecaster(_) => Err(not_exportable(&model.kind, registry)),
            Loaded::Single(loaded) => {
                let x = pipeline::encode(graph, &model.features, inputs, &model.pipeline);
                let mut scores =
                    loaded.onnx(graph, x).ok_or_else(|| not_exportable(&model.kind, registry))?;
                let sections = &model.pipeline.sections;
                for (bound, operator) in [(sections.min_prediction, "Max"), (sections.max_prediction, "Min")]
                {
                    if let Some(bound) = bound {
                        let bound = graph.doubles(&[1], &[bound]);
                        scores = graph.node(operator, &[scores, bound], &[]);
                    }
                }
                Ok(scores)
            }
            Loaded::Ensemble(ensemble) => {
                let is_vote = ensemble.method == Method::Voting && model.task == Task::Classification;
                let mut sum = graph.doubles(&[1], &[0.0]);
                for (member, weight) in &ensemble.members {
                    let scores = member.onnx_scores(graph, inputs, registry)?;
                    let scores = if is_vote { vote(graph, scores, model.classes.len()) } else { scores };
                    let weight = graph.doubles(&[1], &[*weight]);
                    let weighted = graph.node("Mul", &[scores, weight], &[]);
                    sum = graph.node("Add", &[sum, weighted], &[]);
                }
                Ok(ensemble.temperature.map_or(sum, |temperature| temperature.onnx(graph, sum)))
            }
        }
    }
}

/// Multiplies `[N, K]` probabilities by the decision weights, if there are any.
fn apply_decision_weights(graph: &mut Graph, probabilities: Value, weights: &[f64]) -> Value {
    if weights.is_empty() {
        return probabilities;
    }
    let weights = graph.doubles(&[1, weights.len()], weights);
    graph.node("Mul", &[probabilities, weights], &[])
}

/// Converts `[N, 2]` probabilities to `[N]` class indices.
fn decide(graph: &mut Graph, probabilities: Value, threshold: DecisionThreshold) -> Value {
    let positive = graph.integers(&[], &[threshold.positive as i64]);
    let negative = graph.integers(&[], &[1 - threshold.positive as i64]);
    let probability = graph.node("Gather", &[probabilities, positive], &[("axis", Attribute::Int(1))]);
    let bound = graph.doubles(&[1], &[threshold.probability]);
    let is_positive = graph.node("GreaterOrEqual", &[probability, bound], &[]);
    graph.node("Where", &[is_positive, positive, negative], &[])
}

/// Converts `[N, K]` probabilities to 1 for the first most probable class, and 0 for the others.
fn vote(graph: &mut Graph, probabilities: Value, classes: usize) -> Value {
    use Attribute::Int;
    let best = graph.node("ArgMax", &[probabilities], &[("axis", Int(1)), ("keepdims", Int(1))]);
    let all: Vec<i64> = (0..classes as i64).collect();
    let all = graph.integers(&[1, classes], &all);
    let is_best = graph.node("Equal", &[best, all], &[]);
    graph.node("Cast", &[is_best], &[("to", Int(Type::Double as i64))])
}

fn not_exportable(kind: &str, registry: &Registry) -> OnnxError {
    let algorithms = registry.algorithms();
    let known = algorithms.iter().filter(|kind| kind.exportable.contains(&"onnx")).map(|kind| kind.name);
    OnnxError::Kind { kind: kind.into(), known: known.collect::<Vec<_>>().join(", ") }
}
