//! Types and numerical kernels shared by the crates of `dml-compute`. This crate is internal, with no stable API.

pub mod as_bytes;
mod error;
pub mod kernels;

pub use error::WorkError;
