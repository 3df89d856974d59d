//! The clients of a DML cluster. Start with [`Client`], which calls the REST API: connect with [`Client::http`] or
//! [`Client::https`]. Its request and response types are in `dml_net_protocol::view`.
//!
//! Many methods have a twin that takes fewer options or omits fields, including the warnings. Use these:
//!
//! | To | Call | Rather than |
//! |---|---|---|
//! | Upload a table | [`Client::create_dataset`] | `upload` |
//! | Get a dataset | [`Client::get_dataset`] | `dataset` |
//! | Train models | [`Client::create_training`] | `train` |
//! | Wait for a training | [`Client::watch_training`] | `watch` |
//! | Get or list trainings | [`Client::get_training`], [`Client::list_trainings`] | `training`, `trainings` |
//! | Tune hyperparameters | [`Client::create_study`] | `tune` |
//! | Get or list studies | [`Client::get_study`], [`Client::list_studies`] | `study`, `studies` |
//! | Get a model | [`Client::get_model`] | `model` |
//! | Predict rows | [`Client::predict_online`] | `predict_rows` |
//! | Predict a dataset | [`Client::create_prediction`], [`Client::get_prediction`] | `predict`, `prediction` |
//! | Download predictions | [`Client::download_results`] | `results` |
//! | Share a resource | [`Client::set_reader`] | `share` |
//! | Create or list tokens | [`Client::issue_token`], [`Client::list_tokens`] | `create_token`, `tokens` |
//! | Inspect the cluster | [`Client::list_nodes`], [`Client::get_routing`] | `nodes`, `routing` |
//!
//! [`Client::on_notes`] receives the warnings for which a result has no field.
//!
//! [`source`] reads tables from URLs, [`autoscale`] scales a pool of workers, and [`link::Link`] carries a worker's requests
//! to the db nodes.

pub mod autoscale;
pub mod client;
pub mod link;
pub mod source;

pub use client::{Client, ClientError};
