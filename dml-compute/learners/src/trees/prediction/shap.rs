//! Explains a tree ensemble with TreeSHAP ([`dml_compute_base::kernels::shap`]).

mod covers;
#[cfg(test)]
mod tests;

pub(super) use covers::background;
use dml_compute_base::kernels::shap::{RoutedNode, RoutedTree, Walk, rule_size};

use self::covers::{CoveredTree, NodeView, node};
use super::ensemble::{Link, TreeEnsemble, ValueLink};
use crate::{
    interface::explain::{ExplainError, Explainer, Scale},
    trees::boosting::trend::LinearTrend,
};

/// The [`Explainer`] of a [`TreeEnsemble`].
pub(crate) struct TreeExplainer {
    scale: Scale,
    width: usize,
    trees: Vec<CoveredTree>,
    trend: Option<LinearTrend>,
    /// The raw scores before any tree is added.
    initial: Vec<f64>,
    /// The factor of every leaf value: 1 for boosting, and the inverse of the number of trees for a forest.
    tree_weight: f64,
    base: Vec<f64>,
}

impl TreeExplainer {
    pub(crate) fn new(model: &TreeEnsemble, background: Option<&[u8]>) -> Result<Self, ExplainError> {
        let averaging_weight = 1.0 / model.trees().len().max(1) as f64;
        let (scale, tree_weight) = match model.link() {
            Link::Identity if model.has_log_link() => (Scale::LogValue, 1.0),
            Link::Identity if model.value_link() == ValueLink::Log1p => (Scale::Log1pValue, 1.0),
            Link::Identity => (Scale::Value, 1.0),
            Link::Mean => (Scale::Value, averaging_weight),
            Link::Shares => (Scale::Probability, averaging_weight),
            Link::Logistic => (Scale::LogOdds, 1.0),
            Link::Softmax => (Scale::Logit, 1.0),
        };
        let trees = covers::decode(model, background)?;
        let initial: Vec<f64> = model.base().iter().map(|score| score * tree_weight).collect();
        let mut base = initial.clone();
        for tree in &trees {
            tree.add_mean(tree_weight, &mut base);
        }
        Ok(Self {
            scale,
            width: model.width(),
            trees,
            trend: model.trend().cloned(),
            initial,
            tree_weight,
            base,
        })
    }
}

impl Explainer for TreeExplainer {
    fn scale(&self) -> Scale {
        self.scale
    }

    fn width(&self) -> usize {
        self.width
    }

    fn base(&self) -> &[f64] {
        &self.base
    }

    fn raw_scores(&self, row: &[f64]) -> Vec<f64> {
        let mut scores = self.initial.clone();
        if let Some(trend) = &self.trend {
            scores[0] += trend.predict(ndarray::aview1(row));
        }
        for tree in &self.trees {
            tree.for_each_value(tree.leaf_of(row), |output, value| {
                scores[output] += self.tree_weight * value
            });
        }
        scores
    }

    fn contributions(&self, row: &[f64], coefficients: &[f64]) -> Vec<f64> {
        let coefficients: Vec<f64> = coefficients.iter().map(|factor| factor * self.tree_weight).collect();
        let mut walk = Walk::new(self.width);
        for tree in &self.trees {
            if coefficients[tree.outputs()].iter().all(|coefficient| *coefficient == 0.0) {
                continue;
            }
            walk.add(&TreeAndRow { tree, row, coefficients: &coefficients }, tree.depth, tree.path_features);
        }
        if let Some(trend) = &self.trend {
            trend.for_each_term(ndarray::aview1(row), |feature, value| {
                walk.contributions[feature] += coefficients[0] * value;
            });
        }
        walk.contributions
    }

    fn cost(&self) -> u64 {
        // Multiclass boosting has separate trees for each class.
        let outputs_per_tree = self.trees.first().map_or(1, |tree| tree.outputs().len());
        self.cost_of_all_scores() / (self.base.len() / outputs_per_tree).max(1) as u64
    }

    fn cost_of_all_scores(&self) -> u64 {
        let tree_cost = |tree: &CoveredTree| {
            let per_node = 8 * rule_size(tree.path_features) + tree.outputs().len();
            (tree.max_visits * per_node) as u64
        };
        self.trees.iter().map(tree_cost).sum()
    }
}

/// A tree, the explained row, and the coefficient of each raw score.
struct TreeAndRow<'a> {
    tree: &'a CoveredTree,
    row: &'a [f64],
    coefficients: &'a [f64],
}

impl RoutedTree for TreeAndRow<'_> {
    #[inline(always)]
    fn node(&self, index: usize) -> RoutedNode {
        match node(&self.tree.tree, index) {
            NodeView::Split { test, children } => RoutedNode::Split {
                feature: test.feature as usize,
                children,
                taken: covers::side(test, self.row),
            },
            NodeView::Leaf(leaf) => {
                let mut total = 0.0;
                self.tree.for_each_value(leaf, |output, value| total += self.coefficients[output] * value);
                RoutedNode::Leaf(total)
            }
        }
    }

    #[inline]
    fn proportion(&self, parent: usize, child: usize) -> f64 {
        self.tree.proportion(parent, child)
    }
}
