//! Distributed tracing, logs and their search, Prometheus metrics, and the recent activity of nodes and jobs.

#[doc(hidden)]
pub mod activity;
pub mod log_search;
pub mod logs;
#[doc(hidden)]
pub mod metrics;
pub mod trace;
