//! Checks the programs against the frozen fixtures of every release. See `tests/compat/README.md`.

mod breaks;
mod bucket;
mod checksums;
mod cli;
mod compare;
mod errors;
mod fixtures;
mod help;
mod ledger;
mod level_4;
pub(crate) mod metrics;
mod model_files;
mod openapi;
mod recording;
mod rest;
mod retired_recipes;
mod server;
mod snapshot;
mod stored;
mod teams;
mod tracked;
mod unfinished;
