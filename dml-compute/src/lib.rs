//! The computation behind DML's work units: table parsing ([`table`]), preprocessing fitted from mergeable
//! statistics ([`prepare`], [`pipeline`]), learners ([`learner`], [`learners`]), models that include their
//! preprocessing pipeline ([`model`]), and [`metrics`]. [`Engine`] runs the work units and reduces of any
//! [`dml_core::Job`], and [`plan`] runs a whole training without a cluster.
//!
//! Results are reproducible: no function here depends on a clock, an entropy source or hash map iteration
//! order.

pub mod algorithm;
mod as_bytes;
mod calibration;
mod compat;
pub mod engine;
pub mod ensemble;
pub mod error;
pub mod explain;
mod features;
pub mod import;
pub mod learner;
pub mod learners;
mod lookup;
pub mod memory;
pub mod metrics;
pub mod model;
pub mod onnx;
pub mod pipeline;
pub mod plan;
pub mod plot;
pub mod prepare;
pub mod registry;
pub mod search;
pub mod table;

pub use algorithm::{Algorithm, Domain, Encoding, Param, ParamError};
pub use compat::root::*;
pub use engine::{Engine, Inputs, MemoryInputs, RoundOutcome};
pub use error::WorkError;
pub use learner::{Block, Fit, Learner, Predict, Reduced, Rows, Scores, Shape, SizeError, TrainingSize};
pub use memory::{FitMemory, FitSize};
pub use model::Model;
pub use registry::Registry;
