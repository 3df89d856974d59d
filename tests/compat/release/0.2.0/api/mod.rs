#![allow(warnings)]

mod dml;
mod dml_compute;
mod dml_core;
mod dml_net;
mod dml_store;
