//! Subgraphs that several models share: affine maps, Gaussian log densities and link functions.
//!
//! `x` is the encoded feature matrix, `[N, width]`.

use super::graph::{Attribute::Int, Graph, Value};

impl Graph {
    /// Returns weighted sums of the features, `[N, K]`, given a row of weights and an intercept per output.
    pub fn affine(&mut self, x: Value, weights: &[&[f64]], intercepts: &[f64]) -> Value {
        let width = weights.first().map_or(0, |weights| weights.len());
        let by_feature: Vec<f64> = (0..width).flat_map(|j| weights.iter().map(move |row| row[j])).collect();
        let matrix = self.doubles(&[width, weights.len()], &by_feature);
        let intercepts = self.doubles(&[1, intercepts.len()], intercepts);
        let sums = self.node("MatMul", &[x, matrix], &[]);
        self.node("Add", &[sums, intercepts], &[])
    }

    /// Makes `[N, K]` scores finite, since extreme inputs can overflow. Replaces NaN with `fallback` (one
    /// value per output), and clips to `[-limit, limit]`.
    #[doc(hidden)]
    pub fn clamp_scores(&mut self, sums: Value, fallback: &[f64], limit: f64) -> Value {
        let fallback = self.doubles(&[1, fallback.len()], fallback);
        let nan = self.node("IsNaN", &[sums], &[]);
        let numbers = self.node("Where", &[nan, fallback, sums], &[]);
        let min = self.doubles(&[], &[-limit]);
        let max = self.doubles(&[], &[limit]);
        self.node("Clip", &[numbers, min, max], &[])
    }

    /// Converts `[N, K]` logits to probabilities.
    pub fn softmax(&mut self, sums: Value) -> Value {
        self.node("Softmax", &[sums], &[("axis", Int(1))])
    }

    /// Converts the log-odds of the second class, `[N, 1]`, to the probabilities of both classes, `[N, 2]`.
    pub fn logistic(&mut self, sums: Value) -> Value {
        let second = self.node("Sigmoid", &[sums], &[]);
        let one = self.doubles(&[1], &[1.0]);
        let first = self.node("Sub", &[one, second], &[]);
        self.node("Concat", &[first, second], &[("axis", Int(1))])
    }

    /// Returns `[N, K]` log densities, up to a constant per row, of independent normal features with one set
    /// of means and variances per output. `constants` holds the log normalizing factors, including the
    /// priors. Each scaled squared deviation is capped at `limit`.
    #[doc(hidden)]
    pub fn gaussian(
        &mut self,
        x: Value,
        means: &[&[f64]],
        variances: &[&[f64]],
        constants: &[f64],
        limit: f64,
    ) -> Value {
        let shape = [means.len(), means.first().map_or(0, |means| means.len())];
        let means = self.doubles(&shape, &means.concat());
        let variances = self.doubles(&shape, &variances.concat());
        let axis = self.integers(&[1], &[1]);
        let rows = self.node("Unsqueeze", &[x, axis], &[]);
        let deviations = self.node("Sub", &[rows, means], &[]);
        let squares = self.node("Mul", &[deviations, deviations], &[]);
        let scaled = self.node("Div", &[squares, variances], &[]);
        let limit = self.doubles(&[1], &[limit]);
        let bounded = self.node("Min", &[scaled, limit], &[]);
        let distances = self.sum(bounded, 2);
        let half = self.doubles(&[1], &[0.5]);
        let halves = self.node("Mul", &[distances, half], &[]);
        let constants = self.doubles(&[1, constants.len()], constants);
        self.node("Sub", &[constants, halves], &[])
    }

    /// Sums along `axis` and removes it.
    pub fn sum(&mut self, values: Value, axis: i64) -> Value {
        let axis = self.integers(&[1], &[axis]);
        self.node("ReduceSum", &[values, axis], &[("keepdims", Int(0))])
    }
}
