//! Per-class feature sums: the sufficient statistics of multinomial and Bernoulli naive Bayes.

use dml_core::Plan;
use serde::{Deserialize, Serialize};

use crate::{
    Block, Domain, Fit, FitMemory, FitSize, Param, Shape, WorkError, interface::memory::GROWTH,
    linear_models::descent::MAX_SCORE, weights::row_weight,
};

/// The row count and feature sums of one class.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct ClassCounts {
    /// Number of rows.
    pub rows: u64,
    /// Weighted sum of each feature. In a fit with sample weights, the sum of the weights follows.
    pub sums: Vec<f64>,
}

impl ClassCounts {
    /// Returns the weighted sum of each feature.
    pub(super) fn feature_sums(&self, fit: &Fit) -> &[f64] {
        &self.sums[..fit.rows.width()]
    }

    /// Returns the total weight of the rows.
    pub(crate) fn weight(&self, fit: &Fit) -> f64 {
        self.sums.get(fit.rows.width()).copied().unwrap_or(self.rows as f64)
    }
}

/// Returns the hyperparameters shared by both algorithms.
pub fn params() -> [Param; 2] {
    [
        Param {
            name: "alpha",
            about: "Additive (Laplace) smoothing: the pseudocount added to every feature count.",
            domain: Domain::Float { default: 1.0, min: 1e-10, max: 1e12 },
        },
        Param {
            name: "fit_prior",
            about: "Estimate class priors from the class frequencies; if false, use a uniform prior.",
            domain: Domain::Bool { default: true },
        },
    ]
}

/// Plans a single round of work units that only sum.
pub fn plan(shape: &Shape) -> Plan {
    Plan::over_chunks(1, shape.rows, shape.chunks, (1 << 27) / shape.columns.max(1) as u64)
}

/// Estimates the memory of a fit whose partial results and model have `values` numbers per class and feature.
pub(crate) fn memory(size: &FitSize, values: f64) -> FitMemory {
    let sums = values * size.shape.classes as f64 * (size.row_values() + 1.0);
    let unit = size.accumulation_values(sums, sums).max((1.0 + GROWTH) * sums);
    FitMemory::from_values(unit.max(size.partials_values(sums) + 2.0 * sums), sums)
}

/// Returns the per-class counts over a work unit's rows. `value` maps a cell to its count or to an error
/// message.
pub fn unit(
    fit: &Fit,
    index: u32,
    value: impl Fn(f64) -> Result<f64, String> + Sync,
) -> Result<Vec<ClassCounts>, WorkError> {
    let mut sum = empty(fit);
    let count = |counts: &mut Vec<ClassCounts>, block: &Block| {
        let (cells, y) = block.cells();
        let width = block.x.ncols();
        let weights = fit.rows.weights(&block.rows)?;
        for (i, class) in y.iter().enumerate() {
            let class = &mut counts[*class as usize];
            let weight = row_weight(weights.as_deref(), i);
            class.rows += 1;
            class.sums[width..].iter_mut().for_each(|total| *total += weight);
            for (sum, cell) in class.sums.iter_mut().zip(&cells[i * width..(i + 1) * width]) {
                let invalid = |why| WorkError::Input(format!("row {} of the table {why}", block.rows[i] + 1));
                *sum += weight * value(*cell).map_err(invalid)?;
            }
        }
        Ok(())
    };
    fit.accumulate_blocks(
        fit.plan.unit_range(index, fit.rows.chunks()),
        || empty(fit),
        count,
        |part| add(&mut sum, &part),
    )?;
    Ok(sum)
}

/// Sums the counts of all work units.
pub fn total(fit: &Fit, partials: &[Vec<ClassCounts>]) -> Result<Vec<ClassCounts>, WorkError> {
    let mut sum = empty(fit);
    partials.iter().for_each(|part| add(&mut sum, part));
    if sum.iter().all(|class| class.rows == 0) {
        return Err(WorkError::Input("there are no rows to train on".into()));
    }
    if sum.iter().flat_map(|class| &class.sums).any(|sum| !sum.is_finite()) {
        return Err(WorkError::Input("the features are too large to sum: scale them down".into()));
    }
    Ok(sum)
}

/// Returns the log prior of each class. A class without rows is never predicted.
pub fn log_priors(fit: &Fit, counts: &[ClassCounts]) -> Vec<f64> {
    let by_rows = fit.params.bool("fit_prior");
    let weight = |class: &ClassCounts| if by_rows { class.weight(fit) } else { 1.0 };
    let total_weight: f64 = counts.iter().filter(|class| class.rows > 0).map(weight).sum();
    let prior = |class: &ClassCounts| {
        if class.rows > 0 { libm::log(weight(class) / total_weight) } else { -MAX_SCORE }
    };
    counts.iter().map(prior).collect()
}

fn empty(fit: &Fit) -> Vec<ClassCounts> {
    let sums = fit.rows.width() + usize::from(fit.rows.weight_moments().is_some());
    vec![ClassCounts { rows: 0, sums: vec![0.0; sums] }; fit.classes]
}

fn add(sum: &mut [ClassCounts], part: &[ClassCounts]) {
    for (sum, part) in sum.iter_mut().zip(part) {
        sum.rows += part.rows;
        sum.sums.iter_mut().zip(&part.sums).for_each(|(a, b)| *a += b);
    }
}
