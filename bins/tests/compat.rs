//! Checks the programs against the frozen fixtures of every release. See `tests/compat/README.md`.

mod bucket;
mod checksums;
mod cli;
mod compare;
mod errors;
mod fixtures;
mod help;
mod ledger;
pub(crate) mod level_4;
pub(crate) mod metrics;
mod model_files;
mod openapi;
mod recording;
mod rest;
pub(crate) mod server;
mod snapshot;
mod stored;
mod teams;
mod unfinished;
