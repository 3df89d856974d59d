//! The built-in algorithms, one learner per file.

pub mod bernoulli_nb;
#[doc(hidden)]
pub mod coordinate_descent;
#[doc(hidden)]
pub mod counts;
pub mod decision_tree;
#[doc(hidden)]
pub mod descent;
pub mod elastic_net;
pub mod extra_trees;
pub mod gaussian_nb;
pub mod glm;
pub mod gradient_boosting;
#[doc(hidden)]
pub mod gram;
pub mod knn_classifier;
pub mod knn_regressor;
pub mod lasso;
pub mod linear;
pub mod linear_svm;
pub mod linear_svr;
pub mod linfa_linear;
pub mod logistic;
pub mod multinomial_nb;
#[doc(hidden)]
pub mod neighbors;
pub(crate) mod neural_network;
#[doc(hidden)]
pub mod panel;
pub mod random_forest;
pub mod ridge;
pub mod ridge_classifier;
#[doc(hidden)]
pub mod sgd;
pub mod sgd_classifier;
pub mod sgd_regressor;
#[doc(hidden)]
pub mod softmax;
#[doc(hidden)]
pub mod symmetric;
#[doc(hidden)]
pub mod trees;
mod weights;

#[cfg(test)]
mod golden;
#[cfg(test)]
mod oracles;
#[cfg(test)]
pub(crate) mod testing;

pub use crate::compat::learners::*;
