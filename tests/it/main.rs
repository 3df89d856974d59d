//! End-to-end tests on real datasets, in process and over sockets.
#![allow(clippy::unwrap_used, clippy::wildcard_enum_match_arm, reason = "a test may panic")]

mod bad_input;
mod common;
mod console;
mod console_deployments;
mod console_names;
mod console_workflows;
mod corpus;
mod deployments;
mod docs;
mod ensembles;
mod feature_sets;
mod files;
mod formats;
mod hostile;
mod inference;
mod log_search;
mod openapi;
mod reading;
mod registry;
mod replicas;
mod rest;
mod same_bytes;
mod scheduling;
mod studies;
mod tasks;
mod transfers;
mod whole;
mod workflow_commands;
mod workflow_definitions;
mod workflow_http;
mod workflow_models;
mod workflow_sql;
mod workflow_support;
mod workflows;
