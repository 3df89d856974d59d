//! Initializes and updates a network's parameters with AdamW (Loshchilov and Hutter 2019, "Decoupled weight decay
//! regularization"), and keeps their moving average.

use std::ops::Range;

use dml_core::{Params, rng};
use multiversion::multiversion;

use super::network::{Layer, Network, WAVES};

/// The decay rates of Adam's first and second moments.
const BETA_1: f32 = 0.9;
const BETA_2: f32 = 0.95;
const EPSILON: f32 = 1e-8;
/// Added to every gradient, so that the state of an unused weight never decays to subnormal numbers, which are slow.
const GRADIENT_FLOOR: f32 = 1e-15;
/// The factors of the learning rate for embeddings and for biases.
const EMBEDDING_RATE: f64 = 0.4;
const BIAS_RATE: f64 = 0.1;
/// The share of the steps during which the learning rate rises. It then falls linearly to 0.
const WARMUP: f64 = 0.05;
/// The time constant of the moving average, in epochs.
const AVERAGED_EPOCHS: f64 = 2.0;

/// Parameters that share a factor of the learning rate, and a weight decay.
struct Group {
    range: Range<usize>,
    rate: f64,
    decay: f64,
}

pub(super) struct Optimizer {
    pub(super) parameters: Vec<f32>,
    /// The moving average of the parameters, which is validated and delivered.
    pub(super) average: Vec<f32>,
    means: Vec<f32>,
    squares: Vec<f32>,
    groups: Vec<Group>,
    peak_rate: f64,
    steps_per_epoch: f64,
    total_steps: f64,
    steps: f64,
}

impl Optimizer {
    pub(super) fn new(network: &Network, params: &Params, steps_per_epoch: usize, seed: u64) -> Self {
        let parameters = initialize(network, params.float("frequency_scale"), seed);
        let decay = params.float("weight_decay");
        let mut groups = Vec::new();
        let mut add = |layer: Layer, rate: f64, bias_rate: f64, decay: f64| {
            groups.push(Group { range: layer.weights(), rate, decay });
            groups.push(Group { range: layer.biases(), rate: bias_rate, decay: 0.0 });
        };
        for embedding in &network.embeddings {
            add(embedding.phases, EMBEDDING_RATE, EMBEDDING_RATE * BIAS_RATE, 0.0);
            add(embedding.mixture, EMBEDDING_RATE, EMBEDDING_RATE * BIAS_RATE, decay);
        }
        for &layer in &network.layers {
            add(layer, 1.0 / (layer.inputs.max(1) as f64).sqrt(), BIAS_RATE, decay);
        }
        Self {
            average: parameters.clone(),
            means: vec![0.0; parameters.len()],
            squares: vec![0.0; parameters.len()],
            parameters,
            groups,
            peak_rate: params.float("learning_rate"),
            steps_per_epoch: steps_per_epoch as f64,
            total_steps: steps_per_epoch as f64 * params.int("max_iter") as f64,
            steps: 0.0,
        }
    }

    pub(super) fn step(&mut self, gradient: &[f32]) {
        self.steps += 1.0;
        let progress = (self.steps - 0.5) / self.total_steps;
        let rate = self.peak_rate * (progress / WARMUP).min((1.0 - progress) / (1.0 - WARMUP));
        let filled = |beta: f32| 1.0 - libm::pow(f64::from(beta), self.steps);
        let correction = filled(BETA_2).sqrt() / filled(BETA_1);
        for group in &self.groups {
            adam(
                &mut self.parameters[group.range.clone()],
                &mut self.means[group.range.clone()],
                &mut self.squares[group.range.clone()],
                &gradient[group.range.clone()],
                (rate * group.rate * correction) as f32,
                (1.0 - rate * group.decay) as f32,
            );
        }
        // The window starts short, so that the initial parameters are soon forgotten.
        let window = (AVERAGED_EPOCHS * self.steps_per_epoch).min((self.steps + 3.0) / 4.0);
        let share = (1.0 / window) as f32;
        for (average, &parameter) in self.average.iter_mut().zip(&self.parameters) {
            *average += share * (parameter - *average);
        }
    }
}

#[multiversion(targets("x86_64+avx2"))]
fn adam(
    parameters: &mut [f32],
    means: &mut [f32],
    squares: &mut [f32],
    gradient: &[f32],
    rate: f32,
    kept: f32,
) {
    for (((parameter, mean), square), &slope) in parameters.iter_mut().zip(means).zip(squares).zip(gradient) {
        let slope = slope + GRADIENT_FLOOR;
        *mean = BETA_1 * *mean + (1.0 - BETA_1) * slope;
        *square = BETA_2 * *square + (1.0 - BETA_2) * slope * slope;
        *parameter = *parameter * kept - rate * *mean / (square.sqrt() + EPSILON);
    }
}

/// Returns random parameters. Hidden layers get He initialization, and the output layer starts at 0.
fn initialize(network: &Network, frequency_scale: f64, seed: u64) -> Vec<f32> {
    let mut parameters = vec![0.0_f32; network.parameter_count];
    let mut randomize = |range: Range<usize>, bound: f64| {
        for (parameter, index) in parameters[range.clone()].iter_mut().zip(range) {
            *parameter = (bound * (2.0 * rng::uniform(seed, index as u64) - 1.0)) as f32;
        }
    };
    for embedding in &network.embeddings {
        randomize(embedding.phases.weights(), frequency_scale * 3.0_f64.sqrt());
        randomize(embedding.phases.biases(), 0.5);
        randomize(embedding.mixture.weights(), 1.0 / (WAVES as f64).sqrt());
    }
    for layer in network.layers.iter().rev().skip(1) {
        randomize(layer.weights(), (6.0 / layer.inputs as f64).sqrt());
    }
    parameters
}
