//! The integration tests of this crate. They share one binary, which is linked once and runs them side by side.

mod conformance;
mod directory;
mod faults;
mod open_files;
mod power_loss;
