//! The computation behind DML's work units: table parsing ([`table`]), preprocessing fitted from mergeable
//! statistics ([`prepare`], [`pipeline`]), learners ([`learner`], [`learners`]), models that include their
//! preprocessing pipeline ([`model`]), and [`metrics`]. [`Engine`] runs the work units and reduces of any
//! [`dml_core::Job`], and [`plan`] runs a whole training without a cluster.
//!
//! Results are reproducible: no function here depends on a clock, an entropy source or hash map iteration
//! order.

mod compat;
pub mod engine;
pub mod ensemble;
pub mod import;
pub mod learners;
pub mod metrics;
pub mod model;
pub mod plan;
pub mod plot;
mod preprocess;
pub mod search;

/// Errors from work units and from ONNX export.
pub mod error {
    pub use dml_compute_learners::{WorkError, interface::onnx::OnnxError};
}

#[doc(inline)]
pub use dml_compute_learners::{
    Algorithm, Block, Domain, Encoding, Fit, FitMemory, FitSize, Learner, Param, ParamError, Predict,
    Reduced, Registry, Rows, Scores, Shape, SizeError, TrainingSize, WorkError,
    interface::{algorithm, explain, learner, memory, onnx},
    registry,
};
#[doc(inline)]
pub use dml_compute_table as table;

pub use compat::root::*;
pub use engine::{Engine, Inputs, MemoryInputs, RoundOutcome};
pub use model::Model;
pub use preprocess::{pipeline, prepare};
