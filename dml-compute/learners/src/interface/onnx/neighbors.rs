//! ONNX operators for k-nearest neighbors. Distances are bit-identical to those of the learners, so ties are
//! ordered the same way.
//!
//! The runtime holds several copies of the distance matrix between query rows and training rows, so predict
//! at most a few thousand rows at a time.

use super::graph::{Attribute::Int, Graph, Type, Value};

impl Graph {
    /// Returns the squared distances and indices of the nearest training rows, nearest first, both `[N,
    /// count]`. `known` holds the training rows in row-major order.
    ///
    /// The summation order matches the learners: squares are accumulated in `lanes` lanes, the lanes are
    /// added pairwise, and the remaining features are added last.
    #[doc(hidden)]
    pub fn nearest(
        &mut self,
        x: Value,
        known: &[f64],
        width: usize,
        lanes: usize,
        count: usize,
    ) -> (Value, Value) {
        let squares: Vec<Value> = (0..width).map(|feature| self.squares(x, known, width, feature)).collect();
        let (whole, rest) = squares.split_at(width / lanes * lanes);
        let lane = |first: usize| whole.iter().skip(first).step_by(lanes).copied().collect::<Vec<_>>();
        let mut sums: Vec<Value> = (0..lanes).filter_map(|first| self.add_in_order(&lane(first))).collect();
        while sums.len() > 1 {
            sums = sums.chunks(2).filter_map(|pair| self.add_in_order(pair)).collect();
        }
        sums.extend(self.add_in_order(rest));
        let zero = self.doubles(&[1, 1], &[0.0]);
        let distances = self.add_in_order(&sums).unwrap_or(zero);
        let max = self.doubles(&[], &[f64::MAX]);
        let distances = self.node("Min", &[distances, max], &[]);
        let count = self.integers(&[1], &[count as i64]);
        self.node_pair(
            "TopK",
            &[distances, count],
            &[("axis", Int(1)), ("largest", Int(0)), ("sorted", Int(1))],
        )
    }

    /// Returns neighbor weights that sum to 1: uniform (`[1, count]`) or by inverse distance (`[N, count]`).
    /// With distance weighting, if any neighbors are at distance zero, only those count.
    #[doc(hidden)]
    pub fn neighbor_weights(&mut self, distances: Value, count: usize, by_distance: bool) -> Value {
        if !by_distance {
            return self.doubles(&[1, count], &vec![1.0 / count as f64; count]);
        }
        let zero = self.doubles(&[], &[0.0]);
        let exact = self.node("Equal", &[distances, zero], &[]);
        let exact = self.node("Cast", &[exact], &[("to", Int(Type::Double as i64))]);
        let any_exact = self.row_sums(exact);
        let any_exact = self.node("Greater", &[any_exact, zero], &[]);
        let roots = self.node("Sqrt", &[distances], &[]);
        let inverses = self.node("Reciprocal", &[roots], &[]);
        let weights = self.node("Where", &[any_exact, exact, inverses], &[]);
        let all = self.row_sums(weights);
        self.node("Div", &[weights, all], &[])
    }

    /// Returns the weighted mean of the neighbors' targets, `[N, 1]`. `numbers` has one target per training
    /// row.
    #[doc(hidden)]
    pub fn weighted_mean(&mut self, rows: Value, shares: Value, numbers: &[f64]) -> Value {
        let numbers = self.doubles(&[numbers.len()], numbers);
        let gathered = self.node("Gather", &[numbers, rows], &[("axis", Int(0))]);
        let weighted = self.node("Mul", &[gathered, shares], &[]);
        self.row_sums(weighted)
    }

    /// Returns the weighted vote share of each class, `[N, classes]`. `labels` has one class per training
    /// row.
    #[doc(hidden)]
    pub fn votes(&mut self, rows: Value, shares: Value, labels: &[i64], classes: usize) -> Value {
        let labels = self.integers(&[labels.len()], labels);
        let gathered = self.node("Gather", &[labels, rows], &[("axis", Int(0))]);
        let axis = self.integers(&[1], &[2]);
        let gathered = self.node("Unsqueeze", &[gathered, axis], &[]);
        let shares = self.node("Unsqueeze", &[shares, axis], &[]);
        let all: Vec<i64> = (0..classes as i64).collect();
        let all = self.integers(&[1, 1, classes], &all);
        let hit = self.node("Equal", &[gathered, all], &[]);
        let hit = self.node("Cast", &[hit], &[("to", Int(Type::Double as i64))]);
        let votes = self.node("Mul", &[hit, shares], &[]);
        self.sum(votes, 1)
    }

    /// Returns the squared differences in one feature, `[N, training rows]`.
    fn squares(&mut self, x: Value, known: &[f64], width: usize, feature: usize) -> Value {
        let column: Vec<f64> = known.iter().skip(feature).step_by(width).copied().collect();
        let known = self.doubles(&[1, column.len()], &column);
        let index = self.integers(&[1], &[feature as i64]);
        let query = self.node("Gather", &[x, index], &[("axis", Int(1))]);
        let differences = self.node("Sub", &[query, known], &[]);
        self.node("Mul", &[differences, differences], &[])
    }

    /// Returns the sum of each row, `[N, 1]`.
    fn row_sums(&mut self, values: Value) -> Value {
        let axis = self.integers(&[1], &[1]);
        self.node("ReduceSum", &[values, axis], &[("keepdims", Int(1))])
    }

    /// Adds the values from left to right. Returns `None` if there are none.
    fn add_in_order(&mut self, values: &[Value]) -> Option<Value> {
        let (first, rest) = values.split_first()?;
        Some(rest.iter().fold(*first, |sum, value| self.node("Add", &[sum, *value], &[])))
    }
}
