//! Tests of the programs as real processes. They share one binary, which saves compiling and linking their helpers again.
//!
//! Tests that need more than Rust and a C compiler are `#[ignore]`d with the reason, and fail if run without it. `.ci/run`
//! runs them. The processes are controlled with signals, so none of the tests exists on Windows.
#![cfg(unix)]
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

mod annotations;
mod assistance;
mod autoscale;
mod chaos;
mod cli;
mod cluster_changes;
mod compat;
mod delegation;
mod deployments;
mod docs;
mod duckdb;
mod expulsion;
mod faults;
mod forecast_replay;
#[path = "../../tests/support/generated.rs"]
mod generated;
mod help;
mod identity;
mod kill;
mod ledger;
mod local_console;
mod local_users;
mod logs;
mod machines;
mod model_kinds;
mod nodes;
mod operate;
mod output;
mod own_program;
mod prediction_progress;
mod reference;
mod root_certificate;
mod s3;
mod support;
mod workflows;
