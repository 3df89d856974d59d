//! A fitted network: its stored form, its predictions and their ONNX graph.

use std::ops::Range;

use ndarray::{Array1, Array2};
use serde::{Deserialize, Serialize, Serializer};

use super::{
    MAX_LAYERS, MAX_UNITS, PREDICTION_ROWS,
    explain::NetworkExplainer,
    network::{Dropout, EMBEDDING_WIDTH, Embedding, Network, WAVES},
    scaling::{FeatureScale, MAX_DEVIATION, MAX_EMBEDDED, SQUARED_BOUND, TargetScale},
};
use crate::{
    Predict, Rows, Scores, WorkError,
    interface::{
        explain::{self, ExplainError, Explainer},
        onnx::{Attribute::Int, Graph, Value},
    },
    linear_models::softmax::softmax,
};

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct StoredNetwork {
    pub(super) features: Vec<FeatureScale>,
    /// The features that have an embedding.
    pub(super) embedded: Vec<usize>,
    /// The number of units in each hidden layer.
    pub(super) hidden: Vec<usize>,
    /// The number of classes, or 1 for regression.
    pub(super) outputs: usize,
    /// `None` for a classifier.
    pub(super) target: Option<TargetScale>,
    /// The parameters of the embeddings, and then of the dense layers.
    pub(super) parameters: Vec<f32>,
}

#[derive(Debug, Clone, Deserialize)]
#[serde(try_from = "StoredNetwork")]
pub(crate) struct NetworkModel {
    pub(super) stored: StoredNetwork,
    network: Network,
    parameters: Vec<f64>,
}

impl Serialize for NetworkModel {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.stored.serialize(serializer)
    }
}

impl TryFrom<StoredNetwork> for NetworkModel {
    type Error = &'static str;

    fn try_from(stored: StoredNetwork) -> Result<Self, Self::Error> {
        let width = stored.features.len();
        let has_valid_outputs = match stored.target {
            Some(target) => stored.outputs == 1 && target.is_valid(),
            None => (2..=stored.parameters.len()).contains(&stored.outputs),
        };
        let is_valid = has_valid_outputs
            && stored.features.iter().all(|scale| scale.is_valid())
            && stored.embedded.len() <= MAX_EMBEDDED
            && stored.embedded.iter().all(|&feature| feature < width)
            && (1..=MAX_LAYERS).contains(&stored.hidden.len())
            && stored.hidden.iter().all(|units| (1..=MAX_UNITS).contains(units))
            && stored.parameters.iter().all(|parameter| parameter.is_finite());
        if !is_valid {
            return Err("its network has a size or a weight that is out of range");
        }
        let network = Network::new(width, &stored.embedded, &stored.hidden, stored.outputs);
        if network.parameter_count != stored.parameters.len() {
            return Err("its weights do not match its layers");
        }
        let parameters = stored.parameters.iter().copied().map(f64::from).collect();
        Ok(Self { stored, network, parameters })
    }
}

impl NetworkModel {
    /// Returns the predicted values or the logits of `rows` rows, by row. `cell` gets a row and an encoded feature.
    pub(super) fn raw_scores(&self, rows: usize, cell: impl Fn(usize, usize) -> f64) -> Vec<f64> {
        let mut scores: Vec<f64> = Vec::with_capacity(rows * self.stored.outputs);
        let mut x: Vec<f64> = Vec::new();
        for first in (0..rows).step_by(PREDICTION_ROWS) {
            let count = PREDICTION_ROWS.min(rows - first);
            x.clear();
            for row in first..first + count {
                let scales = self.stored.features.iter().enumerate();
                x.extend(scales.map(|(feature, scale)| scale.apply(cell(row, feature))));
            }
            scores.extend(self.network.forward(&self.parameters, &x, count, Dropout::NONE).outputs);
        }
        if let Some(target) = self.stored.target {
            scores.iter_mut().for_each(|score| *score = target.restore(*score));
        }
        scores
    }

    /// Adds the nodes of [`FeatureScale::apply`].
    fn onnx_scaling(&self, graph: &mut Graph, x: Value) -> Value {
        let shape = [1, self.network.width];
        let (medians, factors): (Vec<f64>, Vec<f64>) =
            self.stored.features.iter().map(|scale| (scale.median, scale.factor)).unzip();
        let centered = with_constant(graph, "Sub", x, &shape, &medians);
        let bounded = clip(graph, centered, -MAX_DEVIATION, MAX_DEVIATION);
        let scaled = with_constant(graph, "Mul", bounded, &shape, &factors);
        let squares = graph.node("Mul", &[scaled, scaled], &[]);
        let ratios = with_constant(graph, "Div", squares, &[], &[SQUARED_BOUND]);
        let sums = with_constant(graph, "Add", ratios, &[], &[1.0]);
        let roots = graph.node("Sqrt", &[sums], &[]);
        graph.node("Div", &[scaled, roots], &[])
    }

    /// Appends the embeddings to the scaled features. The axes between are row, feature, output and wave.
    fn onnx_embeddings(&self, graph: &mut Graph, scaled: Value) -> Value {
        let embeddings = &self.network.embeddings;
        let count = embeddings.len();
        let gather = |range: fn(&Embedding) -> Range<usize>| -> Vec<f64> {
            embeddings.iter().flat_map(range).map(|index| self.parameters[index]).collect()
        };
        let frequencies = gather(|embedding| embedding.phases.weights());
        let shifts = gather(|embedding| embedding.phases.biases());
        let weights = gather(|embedding| embedding.mixture.weights());
        let biases = gather(|embedding| embedding.mixture.biases());

        let features: Vec<i64> = embeddings.iter().map(|embedding| embedding.feature as i64).collect();
        let features = graph.integers(&[count, 1, 1], &features);
        let values = graph.node("Gather", &[scaled, features], &[("axis", Int(1))]);
        let turns = with_constant(graph, "Mul", values, &[count, 1, WAVES], &frequencies);
        let phases = with_constant(graph, "Add", turns, &[count, 1, WAVES], &shifts);
        let nearest = graph.node("Round", &[phases], &[]);
        let wrapped = graph.node("Sub", &[phases, nearest], &[]);
        let distances = graph.node("Abs", &[wrapped], &[]);
        let falls = with_constant(graph, "Mul", distances, &[], &[-16.0]);
        let factors = with_constant(graph, "Add", falls, &[], &[8.0]);
        let waves = graph.node("Mul", &[wrapped, factors], &[]);
        let terms = with_constant(graph, "Mul", waves, &[count, EMBEDDING_WIDTH, WAVES], &weights);
        let sums = graph.sum(terms, 3);
        let mixtures = with_constant(graph, "Add", sums, &[count, EMBEDDING_WIDTH], &biases);
        let flat = graph.node("Flatten", &[mixtures], &[("axis", Int(1))]);
        graph.node("Concat", &[scaled, flat], &[("axis", Int(1))])
    }
}

impl Predict for NetworkModel {
    fn predict(&self, x: &Array2<f64>) -> Scores {
        // A corrupt file's pipeline can be narrower than its network.
        let mut scores =
            self.raw_scores(x.nrows(), |row, feature| x.get((row, feature)).copied().unwrap_or(0.0));
        if self.stored.target.is_some() {
            return Scores::Values(Array1::from_vec(scores));
        }
        for row in scores.chunks_exact_mut(self.stored.outputs) {
            softmax(row);
        }
        let shape = (x.nrows(), self.stored.outputs);
        Scores::Probabilities(Array2::from_shape_vec(shape, scores).expect("each row has all outputs"))
    }

    fn background(&self, rows: &dyn Rows) -> Result<Option<Vec<u8>>, WorkError> {
        explain::linear::background(rows)
    }

    fn explainer(&self, background: Option<&[u8]>) -> Result<Box<dyn Explainer>, ExplainError> {
        let means = explain::background::decode(background, self.network.width)?;
        Ok(Box::new(NetworkExplainer::new(self.clone(), means)))
    }

    fn onnx(&self, graph: &mut Graph, x: Value) -> Option<Value> {
        let mut values = self.onnx_scaling(graph, x);
        if !self.network.embeddings.is_empty() {
            values = self.onnx_embeddings(graph, values);
        }
        for (index, layer) in self.network.layers.iter().enumerate() {
            if index > 0 {
                values = graph.node("Relu", &[values], &[]);
            }
            let weights = &self.parameters[layer.weights()];
            let rows: Vec<&[f64]> =
                (0..layer.outputs).map(|unit| &weights[unit * layer.inputs..][..layer.inputs]).collect();
            values = graph.affine(values, &rows, &self.parameters[layer.biases()]);
        }
        let Some(target) = self.stored.target else { return Some(graph.softmax(values)) };
        let deviations = with_constant(graph, "Mul", values, &[], &[target.std]);
        let predictions = with_constant(graph, "Add", deviations, &[], &[target.mean]);
        Some(clip(graph, predictions, target.min, target.max))
    }
}

/// Adds a binary operator whose second operand is a constant.
fn with_constant(graph: &mut Graph, operator: &str, x: Value, shape: &[usize], values: &[f64]) -> Value {
    let constant = graph.doubles(shape, values);
    graph.node(operator, &[x, constant], &[])
}

fn clip(graph: &mut Graph, x: Value, min: f64, max: f64) -> Value {
    let min = graph.doubles(&[], &[min]);
    let max = graph.doubles(&[], &[max]);
    graph.node("Clip", &[x, min, max], &[])
}
