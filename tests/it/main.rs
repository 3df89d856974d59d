//! End-to-end tests on real datasets, in process and over sockets.
#![allow(clippy::unwrap_used, clippy::wildcard_enum_match_arm, reason = "a test may panic")]

mod activity;
mod annotations;
mod bad_input;
mod common;
mod compressed_downloads;
mod console;
mod console_deployments;
mod console_lists;
mod console_names;
mod console_pages;
mod console_workflows;
mod corpus;
mod deployments;
mod docs;
mod ensembles;
mod exhaustive_types;
mod explanations;
mod feature_sets;
mod files;
mod formats;
#[path = "../support/generated.rs"]
mod generated;
mod hostile;
mod inference;
mod log_search;
mod openapi;
mod outages;
mod permissions;
mod plan;
mod proxies;
mod reading;
mod recipes;
mod reference;
mod registry;
mod replicas;
mod rest;
mod rollouts;
mod same_bytes;
mod scaling_policy;
mod scheduling;
mod signatures;
mod snapshots;
mod storage;
mod studies;
mod tasks;
mod transfers;
mod whole;
#[cfg(unix)]
mod workflow_commands;
mod workflow_definitions;
mod workflow_http;
mod workflow_models;
mod workflow_sql;
mod workflow_support;
mod workflows;
