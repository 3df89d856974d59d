//! A sum of trees of any shape: its scores, SHAP values and importances.

mod layout;
mod planes;

use dml_compute_base::kernels::shap::{RoutedNode, RoutedTree, Walk};

use self::layout::Layout;
use crate::{
    ImportError,
    model::Scorer,
    tree::{Node, Test, Tree, ZERO},
};

/// The arithmetic of a library.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Precision {
    /// Float32, as in XGBoost. Its rounding errors are reproduced, because they dominate scores near zero.
    Single,
    Double,
}

impl Precision {
    fn round(self, value: f64) -> f64 {
        if self == Self::Single { f64::from(value as f32) } else { value }
    }

    /// Converts a value to a category code. LightGBM truncates before it checks the sign, and XGBoost after.
    fn code(self, value: f64) -> Option<u32> {
        let value = self.round(value);
        let is_valid = if self == Self::Single { value >= 0.0 } else { value > -1.0 };
        is_valid.then_some(value as u32)
    }
}

/// Trees whose leaf values are added, in order, to a base score per output.
#[derive(Debug)]
pub(crate) struct Forest {
    /// The trees of each output.
    trees: Vec<Vec<Tree>>,
    width: usize,
    base: Vec<f64>,
    /// The mean raw scores over the training rows. NaN if the file has no covers.
    expected: Vec<f64>,
    precision: Precision,
    /// `None` if its tables would be too large.
    layout: Option<Layout>,
}

impl Forest {
    /// Prepares trees for rows of `width` values.
    pub(crate) fn new(
        all: Vec<Tree>,
        width: usize,
        base: Vec<f64>,
        precision: Precision,
    ) -> Result<Self, ImportError> {
        if !base.iter().all(|score| score.is_finite()) {
            return Err(ImportError::corrupt("the base score is out of range"));
        }
        let mut trees = vec![Vec::new(); base.len()];
        let mut expected = base.clone();
        for (index, tree) in all.into_iter().enumerate() {
            let is_outside = |node: &Node| matches!(node, Node::Split { feature, .. } if *feature >= width);
            if tree.output >= base.len() || tree.nodes.iter().any(is_outside) {
                let why = format!("tree {index} uses a feature or an output that the model does not have");
                return Err(ImportError::corrupt(why));
            }
            expected[tree.output] += tree.mean(0);
            trees[tree.output].push(tree);
        }
        let layout = Layout::new(&trees, &base, precision);
        Ok(Self { trees, width, base, expected, precision, layout })
    }

    /// Computes raw scores node by node, without the layout.
    pub(crate) fn traverse(&self, rows: &[f64], scores: &mut [f64]) {
        let precision = self.precision;
        for (row, scores) in rows.chunks_exact(self.width).zip(scores.chunks_exact_mut(self.base.len())) {
            for ((score, base), trees) in scores.iter_mut().zip(&self.base).zip(&self.trees) {
                let values = trees.iter().map(|tree| TreeAndRow { tree, row, precision }.value());
                *score = values.fold(*base, |sum, value| precision.round(sum + value));
            }
        }
    }
}

impl Scorer for Forest {
    fn raw_scores(&self, rows: &[f64], scores: &mut [f64]) {
        match &self.layout {
            Some(layout) => layout.raw_scores(rows, self.width, scores),
            None => self.traverse(rows, scores),
        }
    }

    fn shap(&self, rows: &[f64], values: &mut [f64]) -> Result<(), ImportError> {
        if self.expected.iter().any(|score| score.is_nan()) {
            let what = "SHAP values for a file without the training weights of its nodes";
            return Err(ImportError::unsupported(what, "use the file as its library saved it"));
        }
        let mut values = values.chunks_exact_mut(self.width + 1);
        for row in rows.chunks_exact(self.width) {
            for ((trees, expected), values) in self.trees.iter().zip(&self.expected).zip(&mut values) {
                let mut walk = Walk::new(self.width);
                for tree in trees {
                    let routed = TreeAndRow { tree, row, precision: self.precision };
                    walk.add(&routed, tree.depth, tree.depth.min(self.width));
                }
                values[..self.width].copy_from_slice(&walk.contributions);
                values[self.width] = *expected;
            }
        }
        Ok(())
    }

    fn importance(&self) -> Vec<f64> {
        let mut totals = vec![0.0; self.width];
        for node in self.trees.iter().flatten().flat_map(|tree| &tree.nodes) {
            if let Node::Split { feature, gain, .. } = *node {
                totals[feature] = f64::min(totals[feature] + gain.max(0.0), f64::MAX);
            }
        }
        totals
    }
}

struct TreeAndRow<'a> {
    tree: &'a Tree,
    row: &'a [f64],
    precision: Precision,
}

impl TreeAndRow<'_> {
    /// Returns the value of the leaf that the row reaches.
    fn value(&self) -> f64 {
        let mut index = 0;
        loop {
            match self.node(index) {
                RoutedNode::Split { children, taken, .. } => index = children[taken],
                RoutedNode::Leaf(value) => return value,
            }
        }
    }
}

impl RoutedTree for TreeAndRow<'_> {
    #[inline]
    fn node(&self, index: usize) -> RoutedNode {
        match self.tree.nodes[index] {
            Node::Leaf { value, .. } => RoutedNode::Leaf(value),
            Node::Split { feature, ref test, missing_left, children, .. } => {
                let value = self.row[feature];
                let goes_left = match test {
                    _ if value.is_nan() => missing_left,
                    Test::NonzeroAtMost(_) if value.abs() <= ZERO => missing_left,
                    Test::AtMost(threshold) | Test::NonzeroAtMost(threshold) => value <= *threshold,
                    Test::OneOf(codes) => {
                        self.precision.code(value).is_some_and(|code| codes.binary_search(&code).is_ok())
                    }
                };
                RoutedNode::Split { feature, children, taken: usize::from(!goes_left) }
            }
        }
    }

    fn proportion(&self, parent: usize, child: usize) -> f64 {
        self.tree.proportion(parent, child)
    }
}
