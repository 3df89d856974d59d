//! Distributed tracing, logs and their search, Prometheus metrics, and the recent activity of nodes and jobs.

pub(crate) mod activity;
pub mod log_search;
pub mod logs;
pub(crate) mod metrics;
pub mod trace;
