//! A consumer of the whole public API of release 0.1.0. It is type-checked but never run.
//!
//! Every path is imported, every function is called with its original signature, every type is constructed and matched as
//! far as its visibility allows, and every trait is implemented.
#![allow(dead_code, forgetting_copy_types, unused_imports, unused_must_use, unused_variables)]

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt::{Debug, Display},
    net::SocketAddr,
    sync::Arc,
    time::Duration,
};

use schemars::JsonSchema;
use serde::{Deserialize, Serialize, de::DeserializeOwned};

#[path = "dml.rs"]
mod facade;
#[path = "dml_compute.rs"]
mod compute;
#[path = "dml_core.rs"]
mod state_machines;
#[path = "dml_net.rs"]
mod net;
#[path = "dml_store.rs"]
mod store;

/// Stands for any value of type `T`.
fn v<T>() -> T {
    unreachable!()
}

/// Stands for the value of a field, without moving it.
fn of<T>(_: &T) -> T {
    unreachable!()
}
