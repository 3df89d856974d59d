//! TreeSHAP: the exact Shapley values of a tree ensemble (Lundberg et al. 2020, "From local explanations to global
//! understanding with explainable AI for trees").
//!
//! A feature that is absent from a coalition sends a row down both sides of its splits, in proportion to their
//! *covers*: the numbers of background rows that reach them. For one leaf and one feature `j` on its path, let `z[j]`
//! be the product of those proportions, and let `o[j]` be 1 if the row takes all the path's splits on `j`, and 0
//! otherwise. Shapley weights are Beta integrals, so the leaf contributes to the feature `i`
//!
//! ```text
//! value * (o[i] - z[i]) * integral from 0 to 1 of the product over j != i of (z[j] + t * (o[j] - z[j])) dt
//! ```
//!
//! As in Yu et al. 2022, "Linear TreeSHAP", one traversal multiplies these polynomials on the way down and sums them
//! on the way up. They are represented by their values at Gauss-Legendre points, which keeps deep trees stable.

use std::{array, sync::LazyLock};

use super::quadrature::Quadrature;

static RULE_4: LazyLock<Quadrature<4>> = LazyLock::new(Quadrature::new);
static RULE_8: LazyLock<Quadrature<8>> = LazyLock::new(Quadrature::new);
static RULE_16: LazyLock<Quadrature<16>> = LazyLock::new(Quadrature::new);
static RULE_64: LazyLock<Quadrature<64>> = LazyLock::new(Quadrature::new);

/// Returns the size of the smallest rule that is exact for this many features on a path. Beyond 128 features, the
/// largest rule is an approximation.
#[inline]
pub fn rule_size(path_features: usize) -> usize {
    [4, 8, 16].into_iter().find(|points| path_features <= 2 * points).unwrap_or(64)
}

/// The share of the background below which a subtree that the row does not enter is skipped. It is far too small to
/// affect a result, and keeps the divisions finite.
const NEGLIGIBLE_SHARE: f64 = 1e-100;

/// A tree together with the row to explain.
pub trait RoutedTree {
    /// Returns a node. The root has the index 0.
    fn node(&self, index: usize) -> RoutedNode;

    /// Returns the share of a node's background that goes to its child.
    fn proportion(&self, parent: usize, child: usize) -> f64;
}

/// A node of a [`RoutedTree`].
pub enum RoutedNode {
    /// A split.
    Split {
        /// The feature that it tests.
        feature: usize,
        /// The indices of its children.
        children: [usize; 2],
        /// 0 if the row goes to the first child, and 1 otherwise.
        taken: usize,
    },
    /// A leaf with its value.
    Leaf(f64),
}

/// The fractions of the background and of the explained row that pass all splits on one feature along a path.
#[derive(Clone, Copy, PartialEq)]
struct PathShare {
    /// The share of the background: `z` in the module's documentation.
    background: f64,
    /// 1 if the row passes, and 0 otherwise: `o` in the module's documentation.
    row: f64,
}

impl PathShare {
    const UNTESTED: Self = Self { background: 1.0, row: 1.0 };

    #[inline]
    fn slope(self) -> f64 {
        self.row - self.background
    }

    /// Returns the feature's factor in the polynomial at each point.
    fn factor<const N: usize>(self, points: &[f64; N]) -> [f64; N] {
        array::from_fn(|k| self.background + points[k] * self.slope())
    }
}

/// A node on the current path. The arrays are polynomials, evaluated at the points of a quadrature rule.
struct Frame<const N: usize> {
    node: usize,
    children_visited: usize,
    /// The feature of the parent's split, and its share above that split.
    feature: usize,
    share_above: PathShare,
    /// The quadrature weights times the factors of all features on the path.
    product: [f64; N],
    /// The sum of `value * product` over the leaves below.
    sum: [f64; N],
    /// Converts `sum` to the contribution of `feature`.
    attribution: [f64; N],
}

/// The traversal of the trees for one row.
pub struct Walk {
    /// The share of each feature on the current path.
    paths: Vec<PathShare>,
    /// The contribution of each feature in the trees added so far.
    pub contributions: Vec<f64>,
}

impl Walk {
    /// Starts the explanation of a row with `width` features.
    pub fn new(width: usize) -> Self {
        Self { paths: vec![PathShare::UNTESTED; width], contributions: vec![0.0; width] }
    }

    /// Adds the contributions of a tree whose paths have at most `depth` splits on `path_features` features.
    pub fn add(&mut self, tree: &impl RoutedTree, depth: usize, path_features: usize) {
        match rule_size(path_features) {
            4 => self.integrate(tree, depth, &RULE_4),
            8 => self.integrate(tree, depth, &RULE_8),
            16 => self.integrate(tree, depth, &RULE_16),
            _ => self.integrate(tree, depth, &RULE_64),
        }
    }

    fn integrate<const N: usize>(&mut self, tree: &impl RoutedTree, depth: usize, rule: &Quadrature<N>) {
        // The stack is explicit, because the depth of a tree is not bounded.
        let mut stack = Vec::with_capacity(depth + 1);
        stack.push(Frame {
            node: 0,
            children_visited: 0,
            feature: 0,
            share_above: PathShare::UNTESTED,
            product: rule.weights,
            sum: [0.0; N],
            attribution: [0.0; N],
        });
        while let Some(top) = stack.last_mut() {
            match tree.node(top.node) {
                RoutedNode::Split { feature, children, taken } if top.children_visited < 2 => {
                    let side = top.children_visited;
                    top.children_visited += 1;
                    let above = self.paths[feature];
                    let below = PathShare {
                        background: above.background * tree.proportion(top.node, children[side]),
                        row: if taken == side { above.row } else { 0.0 },
                    };
                    if below.row != 0.0 || below.background >= NEGLIGIBLE_SHARE {
                        self.paths[feature] = below;
                        let child = top.descend(children[side], feature, above, below, &rule.points);
                        stack.push(child);
                    }
                    continue;
                }
                RoutedNode::Split { .. } => {}
                RoutedNode::Leaf(value) => top.sum = array::from_fn(|k| top.product[k] * value),
            }
            if let [.., parent, done] = &mut stack[..] {
                self.paths[done.feature] = done.share_above;
                self.contributions[done.feature] +=
                    (0..N).map(|k| done.sum[k] * done.attribution[k]).sum::<f64>();
                parent.sum = array::from_fn(|k| parent.sum[k] + done.sum[k]);
            }
            stack.pop();
        }
    }
}

impl<const N: usize> Frame<N> {
    /// Returns the frame of a child, on the way to which the share of `feature` changes from `above` to `below`.
    #[inline]
    fn descend(
        &self,
        node: usize,
        feature: usize,
        above: PathShare,
        below: PathShare,
        points: &[f64; N],
    ) -> Self {
        let factor = below.factor(points);
        let mut product: [f64; N] = array::from_fn(|k| self.product[k] * factor[k]);
        let mut attribution: [f64; N] = array::from_fn(|k| below.slope() / factor[k]);
        if above != PathShare::UNTESTED {
            // An earlier split on this feature also covers these leaves. Cancel its factor and its attribution.
            let earlier = above.factor(points);
            for k in 0..N {
                let inverse = 1.0 / earlier[k];
                product[k] *= inverse;
                attribution[k] -= above.slope() * inverse;
            }
        }
        Self { node, children_visited: 0, feature, share_above: above, product, sum: [0.0; N], attribution }
    }
}
