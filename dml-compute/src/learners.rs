//! The built-in algorithms.

#[doc(hidden)]
pub use dml_compute_learners::{
    knn::neighbors,
    linear_models::{coordinate_descent, descent, gram, panel, sgd, softmax, symmetric},
    naive_bayes::counts,
    trees,
};
#[doc(inline)]
pub use dml_compute_learners::{
    knn::{knn_classifier, knn_regressor},
    linear_models::{
        elastic_net, glm, lasso, linear, linear_svm, linear_svr, linfa_linear, logistic, ridge,
        ridge_classifier, sgd_classifier, sgd_regressor,
    },
    naive_bayes::{bernoulli_nb, gaussian_nb, multinomial_nb},
    trees::{decision_tree, extra_trees, gradient_boosting, random_forest},
};
pub(crate) use dml_compute_learners::{neural_network, text};
