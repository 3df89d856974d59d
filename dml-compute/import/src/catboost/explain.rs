//! SHAP values and feature importance, as CatBoost defines them.
//!
//! The SHAP values are the path-dependent ones of Lundberg, Erion, Lee, "Consistent individualized feature attribution
//! for tree ensembles" (2018), except that a player is a set of inputs, which share its value equally.

use super::{
    BLOCK, Ensemble, Result,
    features::Source,
    trees::{Bin, MAX_DEPTH, NodeTree, Split, Tree},
};
use crate::ImportError;

/// All splits of one player on the path to a node.
#[derive(Clone, Copy)]
struct Player<'a> {
    inputs: &'a [usize],
    /// The fraction of the training rows that follow the path at these splits.
    share: f64,
    /// One bit for each row of the block that does.
    rows: u64,
}

/// A depth-first traversal of one tree for a block of rows.
struct Traversal<'a> {
    model: &'a Ensemble,
    tree: &'a NodeTree,
    columns: &'a [[Bin; BLOCK]],
    path: Vec<Player<'a>>,
    values: &'a mut [f64],
}

/// Writes the SHAP values of at most one block of rows.
pub(super) fn shap(model: &Ensemble, rows: &[f64], values: &mut [f64]) -> Result<()> {
    let mut columns = Vec::new();
    model.features.compute(rows, &mut columns);
    let mut expected = model.bias.clone();
    for tree in &model.trees {
        let tree = tree.to_nodes(expected.len());
        if tree.weights[0] <= 0.0 {
            return Err(ImportError::unsupported(
                "explaining a CatBoost model without leaf weights",
                "predict without explanations",
            ));
        }
        for (expected, mean) in expected.iter_mut().zip(&tree.values) {
            *expected += model.scale * mean;
        }
        Traversal { model, tree: &tree, columns: &columns, path: Vec::new(), values }.visit(0);
    }
    let width = model.features.width;
    for (values, expected) in values.chunks_exact_mut(width + 1).zip(expected.iter().cycle()) {
        values[width] = *expected;
    }
    Ok(())
}

impl Traversal<'_> {
    fn visit(&mut self, node: usize) {
        let Some([left, right]) = self.tree.nodes[node].children() else { return self.add_leaf(node) };
        let Split { column, border } = self.tree.nodes[node].split;
        let goes_right = self.columns[column as usize]
            .iter()
            .rfold(0, |bits, value| bits << 1 | u64::from(*value > border));
        let inputs = &self.model.features.sources[column as usize].inputs[..];
        let length = self.path.len();
        let position = self.path.iter().position(|player| player.inputs == inputs).unwrap_or(length);
        if position == length {
            self.path.push(Player { inputs, share: 1.0, rows: u64::MAX });
        }
        let above = self.path[position];
        for (child, rows) in [(left, !goes_right), (right, goes_right)] {
            self.path[position] =
                Player { inputs, share: above.share * self.tree.share(node, child), rows: above.rows & rows };
            self.visit(child);
        }
        self.path[position] = above;
        self.path.truncate(length);
    }

    fn add_leaf(&mut self, node: usize) {
        let outputs = self.model.bias.len();
        let leaf = &self.tree.values[node * outputs..][..outputs];
        let players = self.path.len();
        if players == 0 || leaf.iter().all(|value| *value == 0.0) {
            return;
        }
        // The Shapley weight of a coalition of each size.
        let mut weights = [0.0; MAX_DEPTH + 1];
        weights[0] = 1.0 / players as f64;
        for size in 1..players {
            weights[size] = weights[size - 1] * size as f64 / (players - size) as f64;
        }
        let stride = self.model.features.width + 1;
        let mut sums = Vec::with_capacity(players + 1);
        for (row, values) in self.values.chunks_exact_mut(outputs * stride).enumerate() {
            let follows = |player: &Player<'_>| player.rows >> row & 1 == 1;
            // The probability of reaching the leaf, summed over the coalitions of each size. These are the
            // coefficients of a polynomial with the factor `share + x` for each player that the row follows.
            sums.clear();
            sums.push(
                self.path.iter().filter(|player| !follows(player)).map(|player| player.share).product(),
            );
            for player in self.path.iter().filter(|player| follows(player)) {
                let mut lower = 0.0;
                for sum in &mut sums {
                    lower = std::mem::replace(sum, *sum * player.share + lower);
                }
                sums.push(lower);
            }
            let blocked: f64 = sums.iter().zip(&weights).map(|(sum, weight)| sum * weight).sum();
            for player in &self.path {
                let effect = if follows(player) {
                    effect_of_following(&sums, &weights, player.share)
                } else {
                    -blocked
                };
                let effect = effect * self.model.scale / player.inputs.len() as f64;
                for (output, value) in leaf.iter().enumerate() {
                    player.inputs.iter().for_each(|input| values[output * stride + input] += effect * value);
                }
            }
        }
    }
}

/// Divides a player's factor out of `sums`, and returns its Shapley value for the probability of reaching the leaf.
fn effect_of_following(sums: &[f64], weights: &[f64], share: f64) -> f64 {
    let mut quotient = 0.0;
    let mut total = 0.0;
    for (sum, weight) in sums[1..].iter().zip(weights).rev() {
        quotient = sum - share * quotient;
        total += weight * quotient;
    }
    (1.0 - share) * total
}

/// Returns CatBoost's `PredictionValuesChange`, unnormalized: the sum of squares between the two sides of each split.
pub(super) fn importance(model: &Ensemble) -> Vec<f64> {
    let outputs = model.bias.len();
    let mut by_column = vec![0.0; model.features.sources.len()];
    let mut add = |split: Split, values: &[f64], weights: &[f64], [left, right]: [usize; 2]| {
        if weights[left] > 0.0 && weights[right] > 0.0 {
            let differences =
                (0..outputs).map(|output| values[left * outputs + output] - values[right * outputs + output]);
            let squares: f64 = differences.map(|difference| difference * difference).sum();
            by_column[split.column as usize] +=
                squares * weights[left] * weights[right] / (weights[left] + weights[right]);
        }
    };
    for tree in &model.trees {
        match tree {
            Tree::Oblivious { splits, values, weights } => {
                for (bit, split) in splits.iter().enumerate() {
                    for left in (0..weights.len()).filter(|leaf| leaf >> bit & 1 == 0) {
                        add(*split, values, weights, [left, left | 1 << bit]);
                    }
                }
            }
            Tree::NonSymmetric(tree) => {
                for node in &tree.nodes {
                    if let Some(children) = node.children() {
                        add(node.split, &tree.values, &tree.weights, children);
                    }
                }
            }
        }
    }
    let mut by_input = vec![0.0; model.features.width];
    for (Source { inputs, conditions }, importance) in model.features.sources.iter().zip(by_column) {
        for input in inputs.iter().chain(conditions) {
            by_input[*input] += importance / (inputs.len() + conditions.len()) as f64;
        }
    }
    by_input
}
