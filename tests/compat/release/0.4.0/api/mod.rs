#![allow(warnings)]

mod dml;
mod dml_compute;
mod dml_core;
mod dml_net;
mod dml_net_client;
mod dml_net_db;
mod dml_net_protocol;
mod dml_net_transport;
mod dml_store;
