//! DML's algorithms, and the interface that they implement. It is internal: use it through `dml-compute`.
//!
//! A learner sees only encoded rows. It knows nothing of tables, files or the cluster.

pub mod interface;
pub mod knn;
pub mod linear_models;
pub mod naive_bayes;
pub mod neural_network;
pub mod registry;
#[doc(hidden)]
pub mod text;
pub mod trees;
mod weights;

#[cfg(test)]
mod golden;
#[cfg(test)]
mod oracles;
#[cfg(test)]
mod testing;

pub use dml_compute_base::WorkError;
#[doc(hidden)]
pub use interface::sparse::SparseMatrix;
pub use interface::{
    algorithm::{Algorithm, Domain, Encoding, Param, ParamError},
    learner::{Block, Fit, Learner, Predict, Reduced, Rows, Scores, Shape, SizeError, TrainingSize},
    memory::{FitMemory, FitSize},
    moments::Moments,
    search_domain::{Range, SearchDomain},
};
pub use registry::Registry;
