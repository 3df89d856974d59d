//! Gaussian naive Bayes: within a class, features are independent and normally distributed (Maron 1961,
//! "Automatic indexing"; Duda and Hart 1973, "Pattern Classification and Scene Analysis").
//!
//! Fits in one round: work units compute each class's count, means and squared deviations, which are merged
//! with the update of Chan, Golub and LeVeque 1983. As in scikit-learn, a fraction of the largest variance is
//! added to every variance, which also avoids division by zero for columns that are constant within a class.
//! One-hot columns get at least a tenth, because their tiny variances would otherwise dominate the numeric
//! features.

mod explain;

use dml_core::{Params, Plan, Task};
use ndarray::{Array2, ArrayView1};
use serde::{Deserialize, Serialize};

use super::counts;
use crate::{
    Algorithm, Block, Domain, Encoding, Fit, FitMemory, FitSize, Learner, Param, Predict, Reduced, Scores,
    SearchDomain, Shape, WorkError,
    interface::{
        explain::{ExplainError, Explainer},
        onnx,
    },
    weights::{TotalWeight, row_weight},
};

/// Cap on a normalized squared deviation, which keeps sums finite for extreme inputs.
const MAX_SQUARED_DEVIATION: f64 = 1e290;

/// Minimum fraction of the largest variance that is added to a one-hot column's variance.
const MIN_ONE_HOT_SMOOTHING: f64 = 0.1;

/// The `gaussian_nb` algorithm.
#[derive(Debug, Clone, Copy, Default)]
pub struct GaussianNb;

/// Total weight of the rows, and the weighted mean and sum of squared deviations of each feature.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[doc(hidden)]
pub struct FeatureMoments {
    weight: TotalWeight,
    mean: Vec<f64>,
    squares: Vec<f64>,
}

/// The normal distribution of each feature in one class.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct ClassGaussian {
    /// The weighted fraction of training rows in this class.
    pub prior: f64,
    /// The mean of each feature.
    pub mean: Vec<f64>,
    /// The smoothed variance of each feature, never zero.
    pub variance: Vec<f64>,
}

/// A Gaussian naive Bayes model: one distribution per class, in class order.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct GaussianNbModel(pub Vec<ClassGaussian>);

impl Learner for GaussianNb {
    type State = ();
    type Partial = Vec<FeatureMoments>;
    type Model = GaussianNbModel;

    fn kind(&self) -> Algorithm {
        Algorithm {
            name: "gaussian_nb",
            about: "Gaussian naive Bayes classifier: models each feature as normally distributed within a class.",
            tasks: vec![Task::Classification],
            params: vec![Param {
                name: "var_smoothing",
                about: "Fraction of the largest feature variance added to every variance; at least 0.1 for one-hot columns.",
                domain: Domain::Float { default: 1e-9, min: 1e-15, max: 1e6 },
            }],
            default: true,
            parallel: true,
            deterministic: true,
            exportable: vec!["native", "json", "onnx"],
            encoding: Encoding::Dense,
        }
    }

    fn default_space(&self) -> Vec<(&'static str, SearchDomain)> {
        vec![("var_smoothing", SearchDomain::log_uniform(1e-9, 1.0))]
    }

    fn supports_weights(&self) -> bool {
        true
    }

    fn plan(&self, _: &Params, shape: &Shape) -> Plan {
        Plan::over_chunks(1, shape.rows, shape.chunks, (1 << 27) / shape.columns.max(1) as u64)
    }

    fn memory(&self, _: &Params, size: &FitSize) -> FitMemory {
        counts::memory(size, 2.0)
    }

    fn start(&self, fit: &Fit) -> Result<(), WorkError> {
        if fit.classes == 0 {
            return Err(WorkError::Input("gaussian_nb needs a target with classes".into()));
        }
        Ok(())
    }

    fn unit(&self, fit: &Fit, _: u32, index: u32, (): &()) -> Result<Vec<FeatureMoments>, WorkError> {
        let width = fit.rows.width();
        let init = || vec![FeatureMoments::new(width); fit.classes];
        let merge = |classes: &mut [FeatureMoments], part: Vec<FeatureMoments>| {
            classes.iter_mut().zip(&part).for_each(|(class, next)| class.merge(next));
        };
        let add = |classes: &mut Vec<FeatureMoments>, part: &Block| {
            let weights = fit.rows.weights(&part.rows)?;
            merge(classes, FeatureMoments::by_class(part, weights.as_deref(), fit.classes));
            Ok(())
        };
        let mut classes = init();
        let chunks = fit.plan.unit_range(index, fit.rows.chunks());
        fit.accumulate_blocks(chunks, init, add, |part| merge(&mut classes, part))?;
        Ok(classes)
    }

    fn fold(
        &self,
        fit: &Fit,
        _: u32,
        (): (),
        partials: Vec<Vec<FeatureMoments>>,
    ) -> Result<Reduced<(), GaussianNbModel>, WorkError> {
        let width = fit.rows.width();
        let mut classes = vec![FeatureMoments::new(width); fit.classes];
        for partial in partials {
            let same = |class: &FeatureMoments| (class.mean.len(), class.squares.len()) == (width, width);
            WorkError::ensure_same_columns(
                partial.len() == fit.classes && partial.iter().all(same),
                "a partial result",
            )?;
            classes.iter_mut().zip(&partial).for_each(|(class, next)| class.merge(next));
        }
        let mut overall = FeatureMoments::new(width);
        classes.iter().for_each(|class| overall.merge(class));
        let total_weight = overall.weight.0;
        if total_weight == 0.0 {
            return Err(WorkError::Input("there are no rows to train on".into()));
        }
        let max_variance = overall.squares.iter().fold(0.0f64, |m, s| m.max(s / total_weight));
        if !(total_weight.is_finite()
            && max_variance.is_finite()
            && overall.mean.iter().all(|m| m.is_finite()))
        {
            return Err(WorkError::Input("the features are too large to square: scale them down".into()));
        }
        // If all features are constant, any positive variance will do.
        let part = fit.params.float("var_smoothing");
        let floor =
            |part: f64| if max_variance > 0.0 { (part * max_variance).max(f64::MIN_POSITIVE) } else { 1.0 };
        let floors: Vec<f64> = overall
            .one_hot()
            .map(|is_one_hot| floor(if is_one_hot { part.max(MIN_ONE_HOT_SMOOTHING) } else { part }))
            .collect();
        let model = classes.into_iter().map(|class| {
            let n = if class.weight.0 > 0.0 { class.weight.0 } else { 1.0 };
            let variance = class.squares.iter().zip(&floors).map(|(s, floor)| s / n + floor).collect();
            ClassGaussian { prior: class.weight.0 / total_weight, mean: class.mean, variance }
        });
        Ok(Reduced::Done(GaussianNbModel(model.collect())))
    }
}

impl Predict for GaussianNbModel {
    fn predict(&self, x: &Array2<f64>) -> Scores {
        let constants: Vec<f64> = self.0.iter().map(ClassGaussian::constant).collect();
        let mut out = Array2::zeros((x.nrows(), self.0.len()));
        for (x, mut out) in x.rows().into_iter().zip(out.rows_mut()) {
            for ((out, class), constant) in out.iter_mut().zip(&self.0).zip(&constants) {
                *out = constant - 0.5 * class.distance(x);
            }
            let top = out.iter().copied().fold(f64::NEG_INFINITY, f64::max);
            out.mapv_inplace(|log| libm::exp(log - top));
            let sum: f64 = out.iter().sum();
            out.mapv_inplace(|p| p / sum);
        }
        Scores::Probabilities(out)
    }

    fn explainer(&self, _: Option<&[u8]>) -> Result<Box<dyn Explainer>, ExplainError> {
        Ok(Box::new(explain::GaussianExplainer::new(&self.0).ok_or(ExplainError::Corrupt)?))
    }

    fn onnx(&self, graph: &mut onnx::Graph, x: onnx::Value) -> Option<onnx::Value> {
        let part = |part: fn(&ClassGaussian) -> &[f64]| self.0.iter().map(part).collect::<Vec<_>>();
        let means = part(|class| &class.mean);
        let variances = part(|class| &class.variance);
        let constants: Vec<f64> = self.0.iter().map(ClassGaussian::constant).collect();
        let logs = graph.gaussian(x, &means, &variances, &constants, MAX_SQUARED_DEVIATION);
        Some(graph.softmax(logs))
    }
}

impl FeatureMoments {
    fn new(width: usize) -> Self {
        Self { weight: TotalWeight(0.0), mean: vec![0.0; width], squares: vec![0.0; width] }
    }

    /// Computes the moments of each class in two passes: means, then deviations.
    fn by_class(block: &Block, weights: Option<&[f64]>, classes: usize) -> Vec<Self> {
        let width = block.x.ncols();
        let mut all = vec![Self::new(width); classes];
        let (cells, y) = block.cells();
        let row = |i: usize| &cells[i * width..(i + 1) * width];
        for (i, class) in y.iter().enumerate() {
            let class = &mut all[*class as usize];
            let weight = row_weight(weights, i);
            class.weight.0 += weight;
            class.mean.iter_mut().zip(row(i)).for_each(|(m, x)| *m += weight * x);
        }
        for class in all.iter_mut().filter(|class| class.weight.0 > 0.0) {
            class.mean.iter_mut().for_each(|m| *m /= class.weight.0);
        }
        for (i, class) in y.iter().enumerate() {
            let Self { mean, squares, .. } = &mut all[*class as usize];
            let weight = row_weight(weights, i);
            let deviations = row(i).iter().zip(mean).map(|(x, m)| x - *m);
            squares.iter_mut().zip(deviations).for_each(|(s, d)| *s += weight * d * d);
        }
        all
    }

    /// Returns, for each column, whether it is one-hot, detected by a variance of `mean * (1 - mean)`.
    /// Standardized numeric columns do not satisfy this.
    fn one_hot(&self) -> impl Iterator<Item = bool> {
        let columns = self.mean.iter().zip(&self.squares);
        columns.map(|(mean, squares)| (squares / self.weight.0 - mean * (1.0 - mean)).abs() < 1e-9)
    }

    /// Merges in the moments of the following rows.
    fn merge(&mut self, next: &Self) {
        if next.weight.0 == 0.0 {
            return;
        }
        let n = self.weight.0;
        let m = next.weight.0;
        for j in 0..self.mean.len() {
            let delta = next.mean[j] - self.mean[j];
            self.mean[j] += delta * (m / (n + m));
            self.squares[j] += next.squares[j] + delta * delta * (n * (m / (n + m)));
        }
        self.weight.0 += m;
    }
}

impl ClassGaussian {
    /// Returns the log of the prior times the normalizing factors; negative infinity for an empty class.
    fn constant(&self) -> f64 {
        let log_normalizer: f64 =
            self.variance.iter().map(|v| libm::log(2.0 * std::f64::consts::PI * v)).sum();
        if self.prior > 0.0 { libm::log(self.prior) - 0.5 * log_normalizer } else { f64::NEG_INFINITY }
    }

    /// Returns the sum of squared deviations divided by the variances, kept finite for extreme inputs.
    fn distance(&self, x: ArrayView1<f64>) -> f64 {
        let terms = x.iter().zip(self.mean.iter().zip(&self.variance));
        terms.map(|(x, (m, v))| ((x - m) * (x - m) / v).min(MAX_SQUARED_DEVIATION)).sum()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing;

    fn fit(block: &Block, classes: usize) -> Result<GaussianNbModel, WorkError> {
        testing::run(&GaussianNb, block, &Params::default(), Task::Classification, classes)
    }

    fn predict(model: &GaussianNbModel, block: &Block) -> Array2<f64> {
        match model.predict(&block.x) {
            Scores::Probabilities(p) => p,
            Scores::Values(_) => unreachable!("a classification"),
        }
    }

    fn table() -> Block {
        testing::block(90, |row| {
            let class = (row % 3) as f64;
            (vec![class + testing::noise(row, 0), 1000.0 - class * testing::noise(row, 1)], class)
        })
    }

    #[test]
    fn probabilities_match_the_definition() {
        let block = table();
        let p = predict(&fit(&block, 3).unwrap(), &block);
        let of = |class: usize, j: usize| {
            let rows = (0..90).filter(move |i| i % 3 == class);
            rows.map(|i| block.x[[i, j]]).collect::<Vec<f64>>()
        };
        let mean = |v: &[f64]| v.iter().sum::<f64>() / v.len() as f64;
        let variance = |v: &[f64]| v.iter().map(|x| (x - mean(v)).powi(2)).sum::<f64>() / v.len() as f64;
        let max_variance = (0..2).map(|j| variance(&block.x.column(j).to_vec())).fold(0.0, f64::max);
        for i in 0..90 {
            let density = |class: usize| {
                let factor = |j: usize| {
                    let v = variance(&of(class, j)) + 1e-9 * max_variance;
                    let d = block.x[[i, j]] - mean(&of(class, j));
                    (-d * d / (2.0 * v)).exp() / (2.0 * std::f64::consts::PI * v).sqrt()
                };
                factor(0) * factor(1)
            };
            let sum: f64 = (0..3).map(density).sum();
            for class in 0..3 {
                assert!((p[[i, class]] - density(class) / sum).abs() < 1e-6, "row {i}, class {class}");
            }
        }
    }

    #[test]
    fn chunks_change_nothing_but_the_last_digits() {
        let block = table();
        let run = |chunks, units| {
            let plan = Plan { rounds: 1, units, fold: true };
            let given = Params::default();
            testing::run_chunked(&GaussianNb, &block, &given, Task::Classification, 3, chunks, Some(plan))
                .unwrap()
        };
        let one = run(1, 1);
        let many = run(100, 17);
        for (a, b) in one.0.iter().zip(&many.0) {
            let pairs = a.mean.iter().zip(&b.mean).chain(a.variance.iter().zip(&b.variance));
            assert!(pairs.into_iter().all(|(a, b)| (a - b).abs() < 1e-9));
            assert_eq!(a.prior, b.prior);
        }
    }

    #[test]
    fn degenerate_tables_give_finite_models_or_clear_errors() {
        let constant = testing::block(6, |row| (vec![2.0, 0.0], (row % 2) as f64));
        let missing = testing::block(6, |row| (vec![testing::noise(row, 0)], (row % 2) as f64));
        let single = testing::block(1, |_| (vec![3.0], 2.0));
        let bare = testing::block(4, |row| (vec![], (row % 3) as f64));
        let far = testing::block(2, |row| (vec![[1e308, -1e308][row as usize]], 0.0));
        for (block, classes) in [(&constant, 2), (&missing, 4), (&single, 3), (&bare, 3)] {
            let model = fit(block, classes).unwrap();
            for rows in [block, &far].into_iter().filter(|rows| rows.x.ncols() == block.x.ncols()) {
                let p = predict(&model, rows);
                assert!(p.rows().into_iter().all(|row| (row.sum() - 1.0).abs() < 1e-9), "{p}");
            }
        }
        assert!(predict(&fit(&constant, 2).unwrap(), &constant).iter().all(|p| (p - 0.5).abs() < 1e-12));
        assert!(predict(&fit(&missing, 4).unwrap(), &missing).column(3).iter().all(|p| *p == 0.0));
        let none = testing::block(0, |_| (vec![], 0.0));
        for (block, classes) in [(&none, 2), (&far, 1), (&missing, 0)] {
            assert!(matches!(fit(block, classes), Err(WorkError::Input(_))));
        }
    }
}
