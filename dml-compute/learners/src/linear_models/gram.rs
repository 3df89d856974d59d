//! Least squares by the normal equations: sufficient statistics that merge across work units, and their
//! solvers. Shared by [`linear`](super::linear), [`ridge`](super::ridge), [`lasso`](super::lasso),
//! [`elastic_net`](super::elastic_net), [`ridge_classifier`](super::ridge_classifier) and
//! [`linfa_linear`](super::linfa_linear).
//!
//! Moments are centered on the mean of each batch and merged with the update of Chan, Golub and LeVeque 1983
//! ("Algorithms for computing the sample variance"), so a target far from zero loses no precision.

use dml_core::{Params, Plan, Task};
use ndarray::{Array1, Array2};
use serde::{Deserialize, Serialize};

use super::{
    coordinate_descent::CoordinateDescent,
    panel::{MAX_SERIAL_WIDTH, Panel, ROWS},
    softmax::outputs,
    symmetric::{SymmetricMatrix, dot},
};
use crate::{
    Algorithm, Block, Encoding, Fit, FitMemory, FitSize, Learner, Param, Predict, Reduced, Rows, Scores,
    SearchDomain, Shape, SizeError, TrainingSize, WorkError,
    interface::{
        explain::{self, ExplainError, Explainer, Scale},
        learner::Interrupt,
        memory::GROWTH,
        onnx,
    },
    weights::row_weight,
};

/// Maximum number of encoded columns. The Gram matrix grows with the square of this number.
pub const MAX_WIDTH: usize = 4096;

/// Total weight, means and centered cross-products of the feature columns followed by the target columns.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct GramStats {
    rows: u64,
    /// The sum of the rows' weights.
    weight: f64,
    targets: usize,
    mean: Vec<f64>,
    products: SymmetricMatrix,
}

/// The encoding of `y` as regression targets.
#[derive(Debug, Clone, Copy)]
pub enum TargetEncoding<'a> {
    /// A single numeric target.
    Number,
    /// One target per classifier output: 1 for rows of its class and -1 otherwise. A row's sample weight is
    /// multiplied by the given weight of its class.
    Classes(&'a [f64]),
}

/// A linear function of the encoded features.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct LinearModel {
    /// The prediction when all features are zero.
    pub intercept: f64,
    /// The coefficient of each encoded feature.
    pub weights: Vec<f64>,
}

/// A regression algorithm that needs only [`GramStats`]. It fits in one round: work units accumulate the
/// statistics and the reduce solves for the weights.
pub trait LeastSquares: Send + Sync + 'static {
    /// Returns the algorithm's name, tasks, hyperparameters and properties.
    fn kind(&self) -> Algorithm;

    /// See [`Learner::default_space`].
    fn search_space(&self) -> Vec<(&'static str, SearchDomain)> {
        Vec::new()
    }

    /// See [`Learner::optional_params`].
    fn optional_hyperparameters(&self) -> &'static [&'static str] {
        &[]
    }

    /// Solves for the model, given the statistics and validated hyperparameters.
    fn solve(
        &self,
        moments: &GramStats,
        params: &Params,
        interrupt: Interrupt,
    ) -> Result<LinearModel, WorkError>;
}

/// Returns an [`Algorithm`] with the properties common to least squares algorithms.
pub fn algorithm(name: &'static str, about: &'static str, params: Vec<Param>) -> Algorithm {
    Algorithm {
        name,
        about,
        tasks: vec![Task::Regression],
        params,
        default: false,
        parallel: true,
        deterministic: true,
        exportable: vec!["native", "json", "onnx"],
        encoding: Encoding::Dense,
    }
}

impl<L: LeastSquares> Learner for L {
    type State = ();
    type Partial = GramStats;
    type Model = LinearModel;

    fn kind(&self) -> Algorithm {
        LeastSquares::kind(self)
    }

    fn default_space(&self) -> Vec<(&'static str, SearchDomain)> {
        self.search_space()
    }

    fn optional_params(&self) -> &'static [&'static str] {
        self.optional_hyperparameters()
    }

    fn supports_weights(&self) -> bool {
        true
    }

    fn plan(&self, _: &Params, shape: &Shape) -> Plan {
        plan(shape)
    }

    fn memory(&self, _: &Params, size: &FitSize) -> FitMemory {
        memory(size, 1)
    }

    fn check_size(&self, _: &Params, size: &TrainingSize) -> Result<(), SizeError> {
        check_size(LeastSquares::kind(self).name, size)
    }

    fn start(&self, _: &Fit) -> Result<(), WorkError> {
        Ok(())
    }

    fn unit(&self, fit: &Fit, _: u32, index: u32, (): &()) -> Result<GramStats, WorkError> {
        unit(fit, index, TargetEncoding::Number)
    }

    fn fold(
        &self,
        fit: &Fit,
        _: u32,
        (): (),
        partials: Vec<GramStats>,
    ) -> Result<Reduced<(), LinearModel>, WorkError> {
        let moments = GramStats::sum(&partials, fit.rows.width(), TargetEncoding::Number)?;
        drop(partials);
        self.solve(&moments, fit.params, fit.interrupt()).map(Reduced::Done)
    }
}

/// Plans a single round with about one second of computation per work unit.
pub fn plan(shape: &Shape) -> Plan {
    Plan::over_chunks(1, shape.rows, shape.chunks, (1 << 24) / shape.columns.max(1) as u64)
}

/// Estimates the memory of a fit with this many targets.
pub(crate) fn memory(size: &FitSize, targets: usize) -> FitMemory {
    let order = (size.width.min(MAX_WIDTH) + targets) as f64;
    let stats = |order: f64| order * (order + 3.0) / 2.0;
    let panels = 2.0 * ROWS as f64 * (order + 8.0);
    let narrow = stats(order.min(MAX_SERIAL_WIDTH as f64));
    let in_parallel = size.accumulation_values(narrow, narrow + panels);
    // This also covers the three sums of a wide table: those of the unit, the chunk and the batch.
    let serializing = (1.0 + GROWTH) * stats(order) + size.part_values() + panels;
    // The solver holds the sum and three more triangles, next to the serialized partial results.
    let partials = size.partials_values(stats(order));
    let reduce = f64::max(partials + stats(order), partials / 2.0 + 4.0 * stats(order));
    let model = targets as f64 * size.row_values();
    FitMemory::from_values(in_parallel.max(serializing).max(reduce) + 3.0 * model, model)
}

/// Rejects more than [`MAX_WIDTH`] encoded columns.
pub(crate) fn check_size(kind: &'static str, size: &TrainingSize) -> Result<(), SizeError> {
    if size.width > MAX_WIDTH {
        Err(SizeError::Width { kind, size: *size, max_width: MAX_WIDTH })
    } else {
        Ok(())
    }
}

/// Returns the statistics of a work unit's rows.
pub fn unit(fit: &Fit, index: u32, targets: TargetEncoding) -> Result<GramStats, WorkError> {
    check_size("least squares", &TrainingSize::of(fit, 0)).map_err(SizeError::into_work_error)?;
    let width = fit.rows.width();
    let init = || GramStats::new(width, targets.count());
    let add = |moments: &mut GramStats, part: &Block| {
        let weights = fit.rows.weights(&part.rows)?;
        moments.merge(&GramStats::try_of(part, weights.as_deref(), width, targets, fit.interrupt())?);
        Ok(())
    };
    let mut moments = init();
    let chunks = fit.plan.unit_range(index, fit.rows.chunks());
    if width + targets.count() <= MAX_SERIAL_WIDTH {
        fit.accumulate_blocks(chunks, init, add, |part| moments.merge(&part))?;
        return Ok(moments);
    }
    // The threads share each panel, so memory does not grow with their number.
    for chunk in chunks {
        let mut sum = init();
        fit.rows.parts(chunk, &mut |part| add(&mut sum, part))?;
        moments.merge(&sum);
    }
    Ok(moments)
}

impl TargetEncoding<'_> {
    fn count(&self) -> usize {
        match self {
            Self::Number => 1,
            Self::Classes(weights) => outputs(weights.len()),
        }
    }

    fn value(&self, target: usize, y: f64) -> f64 {
        match self {
            Self::Number => y,
            Self::Classes(weights) => {
                let class = if weights.len() > 2 { target } else { 1 };
                if y as usize == class { 1.0 } else { -1.0 }
            }
        }
    }

    fn weight(&self, y: f64) -> f64 {
        match self {
            Self::Number => 1.0,
            Self::Classes(weights) => weights[y as usize],
        }
    }
}

impl GramStats {
    /// Creates empty statistics.
    pub fn new(width: usize, targets: usize) -> Self {
        let mean = vec![0.0; width + targets];
        let products = SymmetricMatrix::zero(width + targets);
        Self { rows: 0, weight: 0.0, targets, mean, products }
    }

    /// Computes the statistics of a block.
    pub fn of(block: &Block, width: usize, targets: TargetEncoding) -> Self {
        Self::try_of(block, None, width, targets, Interrupt::NEVER).expect("only an interrupt fails")
    }

    fn try_of(
        block: &Block,
        sample_weights: Option<&[f64]>,
        width: usize,
        targets: TargetEncoding,
        interrupt: Interrupt,
    ) -> Result<Self, WorkError> {
        let mut moments = Self::new(width, targets.count());
        let (cells, y) = block.cells();
        if y.is_empty() {
            return Ok(moments);
        }
        let weight_of = |row: usize| targets.weight(y[row]) * row_weight(sample_weights, row);
        for (i, y) in y.iter().enumerate() {
            let weight = weight_of(i);
            let (features, rest) = moments.mean.split_at_mut(width);
            let row = &cells[i * width..(i + 1) * width];
            features.iter_mut().zip(row).for_each(|(m, v)| *m += weight * v);
            rest.iter_mut().enumerate().for_each(|(t, m)| *m += weight * targets.value(t, *y));
            moments.weight += weight;
        }
        moments.mean.iter_mut().for_each(|m| *m /= moments.weight);
        moments.rows = y.len() as u64;
        let mean = &moments.mean;
        let mut panel = Panel::new(width + targets.count());
        let mut weighted = Panel::new(width + targets.count());
        for (i, y) in y.chunks(ROWS).enumerate() {
            interrupt.check()?;
            let cells = &cells[i * ROWS * width..];
            panel.fill(y.len(), |i, row| {
                let (features, rest) = row.split_at_mut(width);
                let values = cells[i * width..].iter().zip(mean);
                features.iter_mut().zip(values).for_each(|(cell, (value, mean))| *cell = value - mean);
                let targets = (0..).map(|t| targets.value(t, y[i]) - mean[width + t]);
                rest.iter_mut().zip(targets).for_each(|(cell, value)| *cell = value);
            });
            let is_number = matches!(targets, TargetEncoding::Number);
            let right = if is_number && sample_weights.is_none() {
                &panel
            } else {
                let mut weights = [0.0; ROWS];
                (0..y.len()).for_each(|row| weights[row] = weight_of(i * ROWS + row));
                weighted.fill_weighted(&panel, &weights);
                &weighted
            };
            // Only a numeric target needs its product with itself, for the duality gap.
            Panel::add_products(&panel, right, width + usize::from(is_number), &mut moments.products);
        }
        Ok(moments)
    }

    /// Merges in the statistics of the following rows.
    pub fn merge(&mut self, next: &Self) {
        if next.rows == 0 {
            return;
        }
        let n = self.weight;
        let m = next.weight;
        let delta: Vec<f64> = next.mean.iter().zip(&self.mean).map(|(b, a)| b - a).collect();
        self.products.add(&next.products);
        if self.rows > 0 {
            self.mean.iter_mut().zip(&delta).for_each(|(mean, d)| *mean += d * (m / (n + m)));
            self.products.add_outer_product(&delta, n * (m / (n + m)));
        } else {
            self.mean.clone_from(&next.mean);
        }
        self.rows = self.rows.saturating_add(next.rows);
        self.weight += next.weight;
    }

    /// Returns `true` if both have the same numbers of columns and targets.
    fn has_same_shape(&self, other: &Self) -> bool {
        let shape = |moments: &Self| (moments.targets, moments.mean.len());
        shape(self) == shape(other) && self.products.has_same_shape(&other.products)
    }

    /// Merges partial results in unit order. Fails if there are no rows, the shapes differ, or the products
    /// overflow.
    pub fn sum(partials: &[Self], width: usize, targets: TargetEncoding) -> Result<Self, WorkError> {
        let mut sum = Self::new(width, targets.count());
        for partial in partials {
            WorkError::ensure_same_columns(partial.has_same_shape(&sum), "a partial result")?;
            sum.merge(partial);
        }
        if sum.rows == 0 {
            return Err(WorkError::Input("there are no rows to train on".into()));
        }
        // Target-by-target products may overflow. Only the duality gap uses them, and in that case it is
        // never treated as converged.
        let targets = width..width + sum.targets;
        for i in targets.clone() {
            for j in i..targets.end {
                let product = sum.products.at_mut(i, j);
                *product = product.min(f64::MAX);
            }
        }
        if !(sum.products.is_finite() && sum.mean.iter().all(|m| m.is_finite())) {
            return Err(WorkError::Input(
                "the values are so large that their products overflow: divide the target or the features by a \
                 power of ten"
                    .into(),
            ));
        }
        Ok(sum)
    }

    /// Minimizes the sum of squared errors plus `alpha` times the squared L2 norm of the weights, for each
    /// target. The intercept is not penalized. For a rank-deficient matrix and `alpha` 0, the result is
    /// approximately the minimum-norm solution.
    pub(super) fn solve_all(&self, alpha: f64, interrupt: Interrupt) -> Result<Vec<LinearModel>, WorkError> {
        let width = self.width();
        let mut matrix = self.gram_matrix();
        for j in (0..width).filter(|&j| !self.is_constant(j)) {
            *matrix.at_mut(j, j) += alpha;
        }
        let b: Vec<Vec<f64>> = (0..self.targets).map(|t| self.target_products(t)).collect();
        let weights = matrix.solve_all(&b, interrupt)?.ok_or_else(no_solution)?;
        Ok(weights.into_iter().enumerate().map(|(t, weights)| self.model_for(t, weights)).collect())
    }

    /// Runs [`GramStats::solve_all`] for a single target.
    pub(super) fn solve(&self, alpha: f64, interrupt: Interrupt) -> Result<LinearModel, WorkError> {
        self.solve_all(alpha, interrupt)?.pop().ok_or_else(no_solution)
    }

    /// Minimizes `|errors|² / 2 rows + l1 * |w| + l2 / 2 * |w|²` for the first target by coordinate descent.
    /// Stops after `max_iter` sweeps, or when the duality gap is at most `tol` times the target's centered
    /// sum of squares (as in scikit-learn).
    pub(super) fn solve_elastic_net(
        &self,
        l1: f64,
        l2: f64,
        tol: f64,
        max_iter: i64,
        interrupt: Interrupt,
    ) -> Result<LinearModel, WorkError> {
        let width = self.width();
        let n = self.weight;
        let l1 = l1 * n;
        let l2 = l2 * n;
        let mut matrix = self.gram_matrix();
        for j in (0..width).filter(|&j| !self.is_constant(j)) {
            *matrix.at_mut(j, j) += l2;
        }
        let b = self.target_products(0);
        let target_squares = self.products.at(width, width);
        let gradient = b.iter().map(|b| -b).collect();
        let mut solver = CoordinateDescent::new(&matrix, gradient, vec![l1; width], vec![0.0; width]);
        for _ in 0..max_iter {
            interrupt.check()?;
            let moved = solver.sweep();
            // With residuals r, X'r - l2 w is the negative gradient, and r'r follows from w'X'y and w'(X'X +
            // l2) w.
            let max_gradient = solver.gradient().iter().fold(0.0f64, |m, s| m.max(s.abs()));
            let dot_target = solver.dot(&b);
            let dot_gradient = solver.dot(solver.gradient());
            let norm = l2 * solver.dot(solver.point());
            let errors = target_squares - dot_target + dot_gradient - norm;
            let scale = if max_gradient > l1 { l1 / max_gradient } else { 1.0 };
            let gap = 0.5 * (errors + norm) * (1.0 + scale * scale) + solver.penalty()
                - scale * (target_squares - dot_target);
            if target_squares < f64::MAX && gap <= tol * target_squares || moved == 0.0 {
                break;
            }
        }
        let weights = solver.point().to_vec();
        let finite = weights.iter().all(|w| w.is_finite());
        finite.then(|| self.model_for(0, weights)).ok_or_else(no_solution)
    }

    /// Returns `sigma * sqrt(2 ln(columns) / rows)`, where `sigma` is the root mean squared error of a model with these
    /// leading weights. An L1 penalty of that size keeps features without an effect out of the model.
    pub(super) fn noise_penalty(&self, weights: &[f64]) -> f64 {
        let width = self.width();
        let active = Vec::from_iter(weights.iter().copied().enumerate().filter(|(_, weight)| *weight != 0.0));
        let mut errors = self.products.at(width, width);
        for &(i, weight) in &active {
            let fitted: f64 = active.iter().map(|&(j, other)| other * self.products.at(i, j)).sum();
            errors += weight * (fitted - 2.0 * self.products.at(i, width));
        }
        (errors.max(0.0) / self.weight * 2.0 * libm::log(width.max(2) as f64) / self.rows as f64).sqrt()
    }

    /// Returns the cross-products of the features with a target (X'y).
    fn target_products(&self, target: usize) -> Vec<f64> {
        (0..self.width())
            .map(|j| if self.is_constant(j) { 0.0 } else { self.products.at(j, self.width() + target) })
            .collect()
    }

    fn model_for(&self, target: usize, weights: Vec<f64>) -> LinearModel {
        LinearModel { intercept: self.mean[self.width() + target] - dot(&weights, &self.mean), weights }
    }

    /// Returns the encoded columns that are neither (nearly) constant nor linear combinations of earlier
    /// columns.
    pub(super) fn independent_columns(&self, interrupt: Interrupt) -> Result<Vec<usize>, WorkError> {
        let limit = self.rows.saturating_sub(1).try_into().unwrap_or(usize::MAX);
        self.gram_matrix().independent_columns(limit, interrupt)
    }

    fn width(&self) -> usize {
        self.mean.len() - self.targets
    }

    /// Returns the Gram matrix of the features (X'X), with constant columns zeroed.
    fn gram_matrix(&self) -> SymmetricMatrix {
        let mut matrix = SymmetricMatrix::zero(self.width());
        for i in (0..self.width()).filter(|&i| !self.is_constant(i)) {
            for j in (i..self.width()).filter(|&j| !self.is_constant(j)) {
                *matrix.at_mut(i, j) = self.products.at(i, j);
            }
        }
        matrix
    }

    /// Returns `true` if a column's variation is within rounding error.
    fn is_constant(&self, column: usize) -> bool {
        let noise = 1e-12 * self.mean[column].abs();
        self.products.at(column, column) <= self.weight * noise * noise
    }
}

fn no_solution() -> WorkError {
    WorkError::Input("the normal equations have no finite solution for this data".into())
}

impl LinearModel {
    /// Builds the model from an optimizer's single output: the weights followed by the intercept.
    pub fn from_outputs(outputs: Vec<Vec<f64>>) -> Self {
        let mut weights = outputs.into_iter().next().unwrap_or_default();
        Self { intercept: weights.pop().unwrap_or(0.0), weights }
    }

    /// Returns the prediction for each row.
    pub(super) fn predict_values(&self, x: &Array2<f64>) -> Array1<f64> {
        let value = |row: ndarray::ArrayView1<f64>| {
            let sum = row
                .as_slice()
                .map_or_else(|| dot(&self.weights, &row.to_vec()), |row| dot(&self.weights, row));
            // Extreme inputs can overflow to infinities of both signs, whose sum is NaN.
            if sum.is_nan() { self.intercept } else { (self.intercept + sum).clamp(f64::MIN, f64::MAX) }
        };
        Array1::from_iter(x.rows().into_iter().map(value))
    }
}

impl Predict for LinearModel {
    fn predict(&self, x: &Array2<f64>) -> Scores {
        Scores::Values(self.predict_values(x))
    }

    /// Returns the absolute weights, which are comparable because features are standardized.
    fn importance(&self) -> Option<Vec<f64>> {
        Some(self.weights.iter().map(|w| w.abs()).collect())
    }

    fn linear_scores(&self) -> Option<Vec<(&[f64], f64)>> {
        Some(vec![(&self.weights[..], self.intercept)])
    }

    fn background(&self, rows: &dyn Rows) -> Result<Option<Vec<u8>>, WorkError> {
        explain::linear::background(rows)
    }

    fn explainer(&self, background: Option<&[u8]>) -> Result<Box<dyn Explainer>, ExplainError> {
        explain::linear::explainer(Scale::Value, [(&self.weights[..], self.intercept)], background)
    }

    fn onnx(&self, graph: &mut onnx::Graph, x: onnx::Value) -> Option<onnx::Value> {
        let sums = graph.affine(x, &[&self.weights], &[self.intercept]);
        Some(graph.clamp_scores(sums, &[self.intercept], f64::MAX))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{linear_models::ridge::Ridge, testing};
    use proptest::prelude::*;

    fn block(rows: &[Vec<f64>], width: usize) -> Block {
        let x = Array2::from_shape_fn((rows.len(), width), |(i, j)| rows[i][j]);
        let y = rows.iter().map(|row| row[width]).collect();
        Block { x, y, rows: (0..rows.len() as u64).collect(), together: Vec::new() }
    }

    proptest! {
        #[test]
        fn moments_do_not_depend_on_partitioning(
            rows in proptest::collection::vec(proptest::collection::vec(-9.0..9.0f64, 4), 1..40),
            cut in 0usize..40,
        ) {
            let (left, right) = rows.split_at(cut.min(rows.len()));
            let parts = [GramStats::of(&block(left, 3), 3, TargetEncoding::Number), GramStats::of(&block(right, 3), 3, TargetEncoding::Number)];
            let sum = GramStats::sum(&parts, 3, TargetEncoding::Number).unwrap();
            let whole = GramStats::of(&block(&rows, 3), 3, TargetEncoding::Number);
            prop_assert_eq!(sum.rows, whole.rows);
            for i in 0..4 {
                prop_assert!((sum.mean[i] - whole.mean[i]).abs() < 1e-12);
                for j in 0..3 {
                    prop_assert!((sum.products.at(i, j) - whole.products.at(i, j)).abs() < 1e-9);
                }
            }
        }
    }

    #[test]
    fn batched_fit_matches_single_block_far_from_zero() {
        let table = testing::block(5000, |row| {
            let x = row as f64 / 5000.0;
            (vec![x], 1e9 + 3.0 * x + testing::noise(row, 0))
        });
        let whole = GramStats::of(&table, 1, TargetEncoding::Number).solve(1.0, Interrupt::NEVER).unwrap();
        let parts =
            testing::run_chunked(&Ridge, &table, &Params::default(), Task::Regression, 0, 1, None).unwrap();
        assert!((parts.weights[0] - whole.weights[0]).abs() < 1e-4, "{parts:?} {whole:?}");
        assert!((parts.intercept - whole.intercept).abs() < 1e-4, "{parts:?} {whole:?}");
    }

    #[test]
    fn overflow_and_no_rows_are_errors() {
        let huge =
            GramStats::of(&block(&[vec![1e200, 1e200], vec![-1e200, -1e200]], 1), 1, TargetEncoding::Number);
        for partials in [vec![], vec![GramStats::new(1, 1)], vec![huge]] {
            assert!(matches!(GramStats::sum(&partials, 1, TargetEncoding::Number), Err(WorkError::Input(_))));
        }
        let other = GramStats::sum(&[GramStats::new(2, 1)], 1, TargetEncoding::Number);
        assert!(matches!(other, Err(WorkError::Corrupt { .. })));
    }
}
