//! Distributed tracing, logs and their search, and Prometheus metrics.

pub mod log_search;
pub mod logs;
pub(crate) mod metrics;
pub mod trace;
