//! What a learner implements, and what it is given. Nothing here knows of a particular algorithm.

pub mod algorithm;
pub(crate) mod algorithm_error;
pub mod explain;
pub mod learner;
pub mod memory;
pub(crate) mod moments;
pub mod onnx;
pub(crate) mod search_domain;
