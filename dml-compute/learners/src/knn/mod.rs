//! Nearest-neighbor models.

pub mod knn_classifier;
pub mod knn_regressor;
#[doc(hidden)]
pub mod neighbors;
