//! Linear and generalized linear models, and their solvers.

#[doc(hidden)]
pub mod coordinate_descent;
#[doc(hidden)]
pub mod descent;
#[doc(hidden)]
pub mod deviance;
pub mod elastic_net;
pub mod glm;
#[doc(hidden)]
pub mod gram;
pub mod lasso;
pub mod linear;
pub mod linear_svm;
pub mod linear_svr;
pub mod linfa_linear;
pub mod logistic;
#[doc(hidden)]
pub mod panel;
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
