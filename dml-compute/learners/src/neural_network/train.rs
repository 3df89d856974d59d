//! The training loop of a network, with early stopping.

use dml_core::{Task, rng};

use super::{
    NETWORK, PREDICTION_ROWS,
    model::{NetworkModel, StoredNetwork},
    network::{Dropout, Network, Pass},
    optimizer::Optimizer,
    scaling::{FeatureScale, MAX_EMBEDDED, TargetScale, fit_features},
};
use crate::{Fit, WorkError, linear_models::softmax::softmax, trees::mean};

/// Early stopping needs this many rows on each side of its split.
const MIN_SPLIT_ROWS: usize = 10;

pub(super) fn train(fit: &Fit) -> Result<NetworkModel, WorkError> {
    let params = fit.params;
    let (features, mut embedded) = fit_features(&fit.rows.shared_sample()?.x);
    if params.float("frequency_scale") == 0.0 || embedded.len() > MAX_EMBEDDED {
        embedded.clear();
    }
    let mut table = ScaledTable::read(fit, &features)?;
    let target =
        (fit.task == Task::Regression).then(|| TargetScale::standardize(&mut table.y, &table.weights));
    let hidden = vec![params.int("hidden_units") as usize; params.int("hidden_layers") as usize];
    let outputs = if target.is_some() { 1 } else { fit.classes };
    let parameters = optimize(fit, &Network::new(features.len(), &embedded, &hidden, outputs), &table)?;
    NetworkModel::try_from(StoredNetwork { features, embedded, hidden, outputs, target, parameters })
        .map_err(|_| WorkError::Input(format!("{NETWORK} found no finite weights: lower learning_rate")))
}

/// Returns the parameters of the epoch with the lowest validation loss, or of the last one if no rows are held out.
fn optimize(fit: &Fit, network: &Network, table: &ScaledTable) -> Result<Vec<f32>, WorkError> {
    let params = fit.params;
    let (held_out, mut training) = table.split(fit)?;
    let batch_size = params.int("batch_size") as usize;
    let mut optimizer =
        Optimizer::new(network, params, training.len().div_ceil(batch_size), rng::draw(fit.seed, 0));
    let mut gradient = vec![0.0_f32; network.parameter_count];
    let mut best = Vec::new();
    let mut best_loss = f64::INFINITY;
    let mut best_epoch = 0;
    for epoch in 1..=params.int("max_iter") {
        let seed = rng::draw(fit.seed, epoch as u64);
        for last in 1..training.len() {
            training.swap(last, rng::below(seed, last as u64, last as u64 + 1) as usize);
        }
        for (step, batch) in training.chunks(batch_size).enumerate() {
            fit.check_interrupt()?;
            let dropout = Dropout { rate: params.float("dropout"), seed: rng::draw(!seed, step as u64) };
            let pass = table.forward(network, &optimizer.parameters, batch, dropout);
            let (_, delta) = table.loss(&pass.outputs, batch, 1.0 / batch_size as f64);
            network.backward(&optimizer.parameters, &pass, &delta, &mut gradient);
            optimizer.step(&gradient);
        }
        let mut loss = 0.0;
        for batch in held_out.chunks(PREDICTION_ROWS) {
            fit.check_interrupt()?;
            let pass = table.forward(network, &optimizer.average, batch, Dropout::NONE);
            loss += table.loss(&pass.outputs, batch, 1.0).0;
        }
        if held_out.is_empty() || loss < best_loss {
            best.clone_from(&optimizer.average);
            best_loss = loss;
            best_epoch = epoch;
        } else if epoch - best_epoch >= params.int("n_iter_no_change") {
            break;
        }
    }
    Ok(best)
}

/// Returns half the squared error of one output, or the log loss of several. Replaces the outputs by its gradient.
pub(super) fn row_loss(outputs: &mut [f64], y: f64) -> f64 {
    if let [output] = outputs {
        *output -= y;
        return *output * *output / 2.0;
    }
    let class = y as usize;
    let score = outputs[class];
    let loss = softmax(outputs) - score;
    outputs[class] -= 1.0;
    loss
}

/// The training rows, as the network sees them.
#[derive(Default)]
struct ScaledTable {
    x: Vec<f32>,
    y: Vec<f64>,
    /// Sample weights, scaled to a mean of 1, times class weights.
    weights: Vec<f64>,
    row_ids: Vec<u64>,
    /// Empty if rows are not grouped.
    groups: Vec<u64>,
}

impl ScaledTable {
    fn read(fit: &Fit, scales: &[FeatureScale]) -> Result<Self, WorkError> {
        let chunks = 0..fit.rows.chunks();
        let capacity = fit.rows.max_rows(chunks.clone()).unwrap_or(0) as usize * scales.len();
        let mut table = Self { x: Vec::with_capacity(capacity), ..Self::default() };
        for chunk in chunks {
            for part in fit.rows.part_iter(chunk)? {
                let part = part?;
                let cells = part.x.iter().zip(scales.iter().cycle());
                table.x.extend(cells.map(|(&value, scale)| scale.apply(value) as f32));
                table.y.extend(&part.y);
                table
                    .weights
                    .extend(fit.rows.weights(&part.rows)?.unwrap_or_else(|| vec![1.0; part.rows.len()]));
                table.row_ids.extend(part.rows);
                table.groups.extend(part.together);
            }
        }
        if table.y.is_empty() {
            return Err(WorkError::Input(format!("{NETWORK} needs at least one training row")));
        }
        let mean_weight = mean(&table.weights);
        let class_weights = fit.class_weights();
        for (weight, &y) in table.weights.iter_mut().zip(&table.y) {
            *weight = *weight / mean_weight * class_weights.get(y as usize).copied().unwrap_or(1.0);
        }
        Ok(table)
    }

    /// Returns the positions of the validation rows and of the others.
    fn split(&self, fit: &Fit) -> Result<(Vec<usize>, Vec<usize>), WorkError> {
        let all = 0..self.y.len();
        let fraction = fit.params.float("validation_fraction");
        if fraction > 0.0 {
            let is_held_out: Vec<bool> = fit.rows.are_latest(&self.row_ids, fraction)?.unwrap_or_else(|| {
                let keys = if self.groups.is_empty() { &self.row_ids } else { &self.groups };
                let seed = rng::draw(fit.seed, u64::MAX);
                keys.iter().map(|&key| rng::uniform(seed, key) < fraction).collect()
            });
            let (held_out, training): (Vec<usize>, Vec<usize>) =
                all.clone().partition(|&row| is_held_out[row]);
            if held_out.len().min(training.len()) >= MIN_SPLIT_ROWS {
                return Ok((held_out, training));
            }
        }
        Ok((Vec::new(), all.collect()))
    }

    fn forward(&self, network: &Network, parameters: &[f32], batch: &[usize], dropout: Dropout) -> Pass<f32> {
        let mut x = Vec::with_capacity(batch.len() * network.width);
        for &row in batch {
            x.extend_from_slice(&self.x[row * network.width..][..network.width]);
        }
        network.forward(parameters, &x, batch.len(), dropout)
    }

    /// Returns the weighted sum of a batch's losses times `factor`, and its gradient.
    fn loss(&self, outputs: &[f32], batch: &[usize], factor: f64) -> (f64, Vec<f32>) {
        let mut scores: Vec<f64> = outputs.iter().copied().map(f64::from).collect();
        let mut delta = Vec::with_capacity(outputs.len());
        let mut total = 0.0;
        for (scores, &row) in scores.chunks_exact_mut(outputs.len() / batch.len()).zip(batch) {
            let weight = factor * self.weights[row];
            total += weight * row_loss(scores, self.y[row]);
            delta.extend(scores.iter().map(|slope| (weight * slope) as f32));
        }
        (total, delta)
    }
}
