//! DML's algorithms as [`linfa`] estimators, for use with its `Fit` and `Predict` traits and its
//! cross-validation.
//!
//! ```
//! use dml_compute::{NewModel, estimators::Classifier, ndarray::{Array2, array}};
//! use linfa::prelude::*;
//!
//! let x = Array2::from_shape_fn((100, 1), |(row, _)| (row % 10) as f64);
//! let y = x.column(0).mapv(|x| x > 4.0);
//! let forest = Classifier::new(NewModel::new("random_forest").param("n_estimators", 20));
//! let model = forest.fit(&Dataset::new(x, y))?;
//! assert_eq!(model.predict(&array![[1.0], [8.0]])?, array![false, true]);
//! assert!(model.predict(&array![[1.0, 2.0]]).is_err()); // too many columns
//! # Ok::<(), dml_compute::Error>(())
//! ```
//!
//! Fitting is a [plain fit](crate::Trainer::fit) that uses the dataset's weights. The features are named `x0`, `x1` and so
//! on, and NaN is a missing value.
//!
//! # Panics
//!
//! `model.predict(…)` calls the model's own method, which returns an error for invalid input. Generic code, such as
//! linfa's cross-validation, calls linfa's `Predict` instead. That trait cannot return an error, so it panics on a wrong
//! number of columns or outputs, as for linfa's own models.

use std::collections::{BTreeMap, BTreeSet};

use dml_core::Value;
use linfa::{
    DatasetBase, Label,
    dataset::AsSingleTargets,
    traits::{Fit, PredictInplace},
};
use ndarray::{Array1, ArrayBase, Data, Ix2};

use super::{Error, Table, TrainedModel, Trainer, arrays::Arrays};
use crate::plan::{NewModel, TrainingRequest};

/// An algorithm for `f64` targets.
#[derive(Debug, Clone)]
#[must_use]
pub struct Regressor(TrainingRequest);

/// An algorithm for class labels, such as `usize`, `bool` or `String`.
#[derive(Debug, Clone)]
#[must_use]
pub struct Classifier(TrainingRequest);

/// A fitted [`Regressor`].
#[derive(Debug)]
pub struct FittedRegressor(TrainedModel);

/// A fitted [`Classifier`].
#[derive(Debug)]
pub struct FittedClassifier<L> {
    model: TrainedModel,
    /// The label of each of the model's classes.
    labels: BTreeMap<String, L>,
}

impl Regressor {
    /// Creates an estimator from an algorithm's name, or from a [`NewModel`] with hyperparameters.
    pub fn new(model: impl Into<NewModel>) -> Self {
        Self(TrainingRequest::for_target("y").model(model))
    }

    /// Sets the random seed. Defaults to 0.
    pub fn seed(self, seed: u64) -> Self {
        Self(self.0.seed(seed))
    }
}

impl Classifier {
    /// Creates an estimator from an algorithm's name, or from a [`NewModel`] with hyperparameters.
    pub fn new(model: impl Into<NewModel>) -> Self {
        Self(TrainingRequest::for_target("y").model(model))
    }

    /// Sets the random seed. Defaults to 0.
    pub fn seed(self, seed: u64) -> Self {
        Self(self.0.seed(seed))
    }
}

impl FittedRegressor {
    /// Predicts each row of an array, a dataset or any other [`Table`]. Fails if it lacks the model's features.
    pub fn predict<'t>(&self, rows: impl Into<Table<'t>>) -> Result<Array1<f64>, Error> {
        self.0.predict(rows)?.values().cloned()
    }

    /// Returns the model, for example to save it.
    pub fn model(&self) -> &TrainedModel {
        &self.0
    }
}

impl<L: Label> FittedClassifier<L> {
    /// Predicts each row of an array, a dataset or any other [`Table`]. Fails if it lacks the model's features.
    pub fn predict<'t>(&self, rows: impl Into<Table<'t>>) -> Result<Array1<L>, Error> {
        let predictions = self.model.predict(rows)?;
        Ok(predictions.labels()?.into_iter().map(|class| self.labels[class].clone()).collect())
    }

    /// Returns the model, for example to predict probabilities. Its classes are the labels as text.
    pub fn model(&self) -> &TrainedModel {
        &self.model
    }
}

impl<F, D, T> Fit<ArrayBase<D, Ix2>, T, Error> for Regressor
where
    F: Copy + Into<f64>,
    D: Data<Elem = F>,
    T: AsSingleTargets<Elem = f64>,
{
    type Object = FittedRegressor;

    fn fit(&self, dataset: &DatasetBase<ArrayBase<D, Ix2>, T>) -> Result<FittedRegressor, Error> {
        let targets = dataset.targets.as_single_targets();
        let values = targets.iter().map(|target| Some(Value::Float(*target)));
        let arrays = Arrays::new(dataset.records.view(), Some(values.collect()));
        fit_arrays(&self.0, arrays, &dataset.weights).map(FittedRegressor)
    }
}

impl<F, D, L, T> Fit<ArrayBase<D, Ix2>, T, Error> for Classifier
where
    F: Copy + Into<f64>,
    D: Data<Elem = F>,
    L: Label,
    T: AsSingleTargets<Elem = L>,
{
    type Object = FittedClassifier<L>;

    fn fit(&self, dataset: &DatasetBase<ArrayBase<D, Ix2>, T>) -> Result<FittedClassifier<L>, Error> {
        let targets = dataset.targets.as_single_targets();
        let distinct: BTreeSet<&L> = targets.iter().collect();
        let labels: BTreeMap<String, L> =
            distinct.iter().map(|label| (class_name(*label), L::clone(label))).collect();
        if labels.len() < distinct.len() {
            return Err(Error::input("two different labels have the same Debug output"));
        }
        let classes = targets.iter().map(|label| Some(Value::Text(class_name(label))));
        let arrays = Arrays::new(dataset.records.view(), Some(classes.collect()));
        Ok(FittedClassifier { model: fit_arrays(&self.0, arrays, &dataset.weights)?, labels })
    }
}

impl<F: Copy + Into<f64>, D: Data<Elem = F>> PredictInplace<ArrayBase<D, Ix2>, Array1<f64>>
    for FittedRegressor
{
    fn predict_inplace(&self, x: &ArrayBase<D, Ix2>, y: &mut Array1<f64>) {
        assert_eq!(x.nrows(), y.len(), "there must be one output for each row");
        *y = self.predict(x).unwrap_or_else(|error| panic!("{error}"));
    }

    fn default_target(&self, x: &ArrayBase<D, Ix2>) -> Array1<f64> {
        Array1::zeros(x.nrows())
    }
}

impl<F: Copy + Into<f64>, D: Data<Elem = F>, L: Label> PredictInplace<ArrayBase<D, Ix2>, Array1<L>>
    for FittedClassifier<L>
{
    fn predict_inplace(&self, x: &ArrayBase<D, Ix2>, y: &mut Array1<L>) {
        assert_eq!(x.nrows(), y.len(), "there must be one output for each row");
        *y = self.predict(x).unwrap_or_else(|error| panic!("{error}"));
    }

    fn default_target(&self, x: &ArrayBase<D, Ix2>) -> Array1<L> {
        Array1::from_elem(x.nrows(), L::default())
    }
}

/// Returns a label as text, which only `Debug` provides. An ordinary string loses its quotes.
fn class_name(label: &impl Label) -> String {
    let text = format!("{label:?}");
    let unquoted = text.strip_prefix('"').and_then(|rest| rest.strip_suffix('"'));
    unquoted.filter(|inner| !inner.trim().is_empty() && !inner.contains('\\')).unwrap_or(&text).into()
}

/// Fits a model. `weights` is empty if the dataset has none.
fn fit_arrays(
    request: &TrainingRequest,
    mut arrays: Arrays,
    weights: &Array1<f32>,
) -> Result<TrainedModel, Error> {
    let mut request = request.clone();
    if !weights.is_empty() {
        request.options.weight = Some(arrays.push_weights(weights.iter().copied().map(f64::from).collect())?);
    }
    Trainer::new(&request).fit(Table::of_arrays(arrays))
}
