//! Tests of the programs as real processes. They share one binary, which saves compiling and linking their helpers again.
//!
//! Tests that need more than Rust and a C compiler are `#[ignore]`d with the reason, and fail if run without it. `.ci/run`
//! runs them. Tests that suspend processes, or need a shell or Unix's permissions, do not exist on Windows.
#![cfg_attr(windows, allow(dead_code, unused_imports, reason = "some helpers serve only the tests of Unix"))]
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

mod annotations;
#[cfg(unix)]
mod assistance;
#[cfg(target_os = "linux")]
mod at_login;
mod autoscale;
#[cfg(unix)]
mod chaos;
mod cli;
mod cluster_changes;
mod compat;
#[cfg(unix)]
mod delegation;
mod deployments;
#[cfg(unix)]
mod docs;
#[cfg(unix)]
mod duckdb;
mod expulsion;
#[cfg(unix)]
mod faults;
mod forecast_replay;
#[path = "../../tests/support/generated.rs"]
mod generated;
mod help;
mod identity;
mod kill;
mod laptops;
mod ledger;
mod local_console;
mod local_users;
#[cfg(unix)]
mod logs;
mod machines;
mod model_kinds;
mod nodes;
mod operate;
#[cfg(unix)]
mod output;
mod own_program;
#[cfg(unix)]
mod prediction_progress;
mod reference;
#[cfg(unix)]
mod root_certificate;
mod s3;
mod support;
#[cfg(unix)]
mod workflows;
