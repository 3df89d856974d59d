//! What the crates of `dml-compute` have in common. It is internal, with no stable API.

pub mod as_bytes;
mod error;
pub mod kernels;

pub use error::WorkError;
