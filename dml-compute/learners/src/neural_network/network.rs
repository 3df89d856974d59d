//! The layers of a network, and its forward and backward passes.
//!
//! All parameters are in one vector. A batch is stored by unit: the values of one unit for all rows are contiguous.

use std::ops::Range;

use dml_core::rng;

use super::kernels::{Real, add_product, transpose, wave_slope, waves};

/// The number of waves of an embedded feature.
pub(super) const WAVES: usize = 8;
/// The number of inputs that an embedding adds to the feature itself.
pub(super) const EMBEDDING_WIDTH: usize = 3;

/// An affine map. Its parameters are a row of weights per output, followed by the biases.
#[derive(Debug, Clone, Copy)]
pub(super) struct Layer {
    offset: usize,
    pub(super) inputs: usize,
    pub(super) outputs: usize,
}

impl Layer {
    pub(super) fn weights(self) -> Range<usize> {
        self.offset..self.offset + self.inputs * self.outputs
    }

    pub(super) fn biases(self) -> Range<usize> {
        let start = self.weights().end;
        start..start + self.outputs
    }

    fn apply<T: Real>(self, parameters: &[T], input: &[T], rows: usize) -> Vec<T> {
        let mut output = Vec::with_capacity(self.outputs * rows);
        for &bias in &parameters[self.biases()] {
            output.resize(output.len() + rows, bias);
        }
        add_product(&mut output[..], &parameters[self.weights()], input, self.inputs, rows);
        output
    }

    /// Adds to the gradient of the parameters, given that of the outputs.
    fn add_gradient<T: Real>(self, gradient: &mut [T], input: &[T], delta: &[T], rows: usize) {
        add_product(&mut gradient[self.weights()], delta, &transpose(input, rows), rows, self.inputs);
        for (bias, unit) in gradient[self.biases()].iter_mut().zip(delta.chunks_exact(rows)) {
            *bias += unit.iter().fold(T::of(0.0), |sum, &value| sum + value);
        }
    }

    /// Returns the gradient of the inputs from `first` on, given that of the outputs.
    fn propagate<T: Real>(self, parameters: &[T], delta: &[T], first: usize, rows: usize) -> Vec<T> {
        let by_input = transpose(&parameters[self.weights()], self.inputs);
        let mut earlier = vec![T::of(0.0); (self.inputs - first) * rows];
        add_product(&mut earlier[..], &by_input[first * self.outputs..], delta, self.outputs, rows);
        earlier
    }
}

/// A periodic embedding (Gorishniy, Rubachev and Babenko 2022, "On embeddings for numerical features in tabular deep
/// learning"): linear combinations of waves with learned frequencies.
#[derive(Debug, Clone, Copy)]
pub(super) struct Embedding {
    pub(super) feature: usize,
    pub(super) phases: Layer,
    pub(super) mixture: Layer,
}

/// The dropout of one training step.
#[derive(Clone, Copy)]
pub(super) struct Dropout {
    pub(super) rate: f64,
    pub(super) seed: u64,
}

impl Dropout {
    pub(super) const NONE: Self = Self { rate: 0.0, seed: 0 };

    /// Returns the random byte below which a unit is dropped.
    fn threshold(self) -> u8 {
        (self.rate * 256.0).round() as u8
    }

    /// Returns the factor of the kept units that preserves the mean.
    fn gain<T: Real>(self) -> T {
        T::of(256.0 / (256.0 - f64::from(self.threshold())))
    }

    /// Applies ReLU and dropout to a layer's outputs.
    fn activate<T: Real>(self, values: &mut [T], layer: usize) {
        let threshold = self.threshold();
        let mut draws = vec![0_u8; values.len().next_multiple_of(8)];
        if threshold > 0 {
            let seed = rng::draw(self.seed, layer as u64);
            for (bytes, index) in draws.as_chunks_mut::<8>().0.iter_mut().zip(0..) {
                *bytes = rng::draw(seed, index).to_le_bytes();
            }
        }
        let zero = T::of(0.0);
        let gain: T = self.gain();
        for (value, &draw) in values.iter_mut().zip(&draws) {
            let factor = if draw >= threshold { gain } else { zero };
            let scaled = *value * factor;
            *value = if scaled > zero { scaled } else { zero };
        }
    }
}

/// The outputs of a forward pass, and what the backward pass needs.
pub(super) struct Pass<T> {
    /// The outputs, by row.
    pub(super) outputs: Vec<T>,
    rows: usize,
    gain: T,
    /// The wrapped phases and the waves of each embedding.
    embeddings: Vec<(Vec<T>, Vec<T>)>,
    /// The input of each dense layer.
    inputs: Vec<Vec<T>>,
}

/// The structure of a network, without its parameters.
#[derive(Debug, Clone)]
pub(super) struct Network {
    pub(super) width: usize,
    pub(super) outputs: usize,
    pub(super) embeddings: Vec<Embedding>,
    /// The dense layers. The first one gets the features, followed by their embeddings.
    pub(super) layers: Vec<Layer>,
    pub(super) parameter_count: usize,
}

impl Network {
    pub(super) fn new(width: usize, embedded: &[usize], hidden: &[usize], outputs: usize) -> Self {
        let mut offset = 0;
        let mut allocate = |inputs: usize, outputs: usize| {
            let layer = Layer { offset, inputs, outputs };
            offset = layer.biases().end;
            layer
        };
        let mut embeddings = Vec::new();
        for &feature in embedded {
            let phases = allocate(1, WAVES);
            embeddings.push(Embedding { feature, phases, mixture: allocate(WAVES, EMBEDDING_WIDTH) });
        }
        let mut inputs = width + EMBEDDING_WIDTH * embedded.len();
        let mut layers = Vec::new();
        for units in hidden.iter().copied().chain([outputs]) {
            layers.push(allocate(inputs, units));
            inputs = units;
        }
        Self { width, outputs, embeddings, layers, parameter_count: offset }
    }

    /// Runs the network on `x`, which has the scaled features of at least one row, by row.
    pub(super) fn forward<T: Real>(
        &self,
        parameters: &[T],
        x: &[T],
        rows: usize,
        dropout: Dropout,
    ) -> Pass<T> {
        let mut values = transpose(x, self.width);
        values.reserve_exact(self.embeddings.len() * EMBEDDING_WIDTH * rows);
        let mut embeddings = Vec::with_capacity(self.embeddings.len());
        for embedding in &self.embeddings {
            let mut phases =
                embedding.phases.apply(parameters, &values[embedding.feature * rows..][..rows], rows);
            let heights = waves(&mut phases[..]);
            values.extend(embedding.mixture.apply(parameters, &heights, rows));
            embeddings.push((phases, heights));
        }
        let mut inputs = Vec::with_capacity(self.layers.len());
        for (index, layer) in self.layers.iter().enumerate() {
            if index > 0 {
                dropout.activate(&mut values[..], index);
            }
            let output = layer.apply(parameters, &values, rows);
            inputs.push(std::mem::replace(&mut values, output));
        }
        Pass { outputs: transpose(&values, rows), rows, gain: dropout.gain(), embeddings, inputs }
    }

    /// Writes the gradient of the parameters, given that of [`Pass::outputs`].
    pub(super) fn backward<T: Real>(
        &self,
        parameters: &[T],
        pass: &Pass<T>,
        delta: &[T],
        gradient: &mut [T],
    ) {
        let rows = pass.rows;
        let zero = T::of(0.0);
        gradient.fill(zero);
        let mut delta = transpose(delta, self.outputs);
        for (layer, input) in self.layers.iter().zip(&pass.inputs).skip(1).rev() {
            layer.add_gradient(gradient, input, &delta, rows);
            delta = layer.propagate(parameters, &delta, 0, rows);
            // A unit is 0 exactly if it is inactive or was dropped.
            for (delta, &unit) in delta.iter_mut().zip(input) {
                *delta *= if unit > zero { pass.gain } else { zero };
            }
        }
        let features = &pass.inputs[0];
        self.layers[0].add_gradient(gradient, features, &delta, rows);
        let delta = self.layers[0].propagate(parameters, &delta, self.width, rows);
        let deltas = delta.chunks_exact(EMBEDDING_WIDTH * rows);
        for ((embedding, (phases, heights)), delta) in
            self.embeddings.iter().zip(&pass.embeddings).zip(deltas)
        {
            embedding.mixture.add_gradient(gradient, heights, delta, rows);
            let mut delta = embedding.mixture.propagate(parameters, delta, 0, rows);
            for (delta, &phase) in delta.iter_mut().zip(phases) {
                *delta *= wave_slope(phase);
            }
            embedding.phases.add_gradient(
                gradient,
                &features[embedding.feature * rows..][..rows],
                &delta,
                rows,
            );
        }
    }
}
