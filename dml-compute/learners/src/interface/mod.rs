//! The traits that learners implement, and their inputs. This module is independent of any algorithm.

pub mod algorithm;
pub(crate) mod algorithm_error;
pub mod explain;
#[doc(hidden)]
pub mod host;
pub mod learner;
pub mod memory;
pub(crate) mod moments;
pub mod onnx;
pub(crate) mod search_domain;
pub(crate) mod sparse;
