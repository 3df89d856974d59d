//! The number of leaves that a fully grown tree can have, from a table's column summaries.

use dml_core::{Column, Summary};

use crate::interface::learner::INNER_FOLDS;

/// Limits on the leaves of a tree, beside the number of its rows.
#[derive(Debug, Clone, Copy)]
#[doc(hidden)]
pub struct LeafBounds {
    /// The number of distinct rows of features.
    distinct_rows: f64,
    /// The leaves per row if the labels are noise.
    per_row: f64,
}

impl LeafBounds {
    /// The bounds for a table about which nothing is known.
    pub const UNKNOWN: Self = Self { distinct_rows: f64::INFINITY, per_row: 1.0 };

    /// Returns the bounds for these features, and for the `labels` of a classification.
    pub fn new(features: &[&Column], labels: Option<&Column>, rows: u64) -> Self {
        let combinations: f64 = features.iter().copied().map(distinct_values).product();
        // Target encoding gives a value another code in each inner fold.
        let distinct_rows = combinations * INNER_FOLDS as f64;
        Self { distinct_rows, per_row: labels.map_or(1.0, |labels| leaves_per_row(labels, rows)) }
    }

    /// Returns the number of leaves of a tree on `rows` distinct rows of the table.
    pub(crate) fn of(&self, rows: u64) -> u64 {
        let expected = self.per_row * rows as f64;
        (expected + 8.0 * expected.sqrt() + 1.0).min(self.distinct_rows) as u64
    }
}

fn distinct_values(column: &Column) -> f64 {
    let present = match &column.summary {
        Summary::Blank => 1.0,
        Summary::Numeric { counts, .. } if !counts.is_empty() => counts.len() as f64,
        Summary::Categories { distinct: Some(distinct), .. } => *distinct as f64,
        Summary::Numeric { .. } | Summary::Categories { .. } => f64::INFINITY,
    };
    present + f64::from(column.nulls > 0)
}

/// Returns the expected leaves per row of a tree that cuts at random, on labels that are independent of the features.
/// Better splits and learnable labels give fewer.
///
/// Such a tree has `2 / (k (k + 1))` nodes of `k` rows per row. A node is not split if all its rows have one class, which
/// has the probability `p^k` for a class with the share `p`. The sum over `k >= 2` has a closed form.
fn leaves_per_row(labels: &Column, rows: u64) -> f64 {
    let (Summary::Categories { top: counts, .. } | Summary::Numeric { counts, .. }) = &labels.summary else {
        return 1.0;
    };
    // The extra row keeps every share below 1.
    let labeled = rows.saturating_sub(labels.nulls) as f64 + 1.0;
    let shares = counts.iter().map(|count| count.rows as f64 / labeled).filter(|p| *p > 0.0 && *p < 1.0);
    let pure: f64 = shares.map(|p| 2.0 - p + 2.0 * (1.0 - p) * libm::log1p(-p) / p).sum();
    (1.0 - pure).clamp(0.0, 1.0)
}
