//! Distributed tracing, the in-memory log buffer and Prometheus metrics.

pub mod logs;
pub(crate) mod metrics;
pub mod trace;
