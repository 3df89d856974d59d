//! Lets `cargo run` and `cargo test --workspace` share one build.
//!
//! Cargo enables the features of dev-dependencies only for tests, and compiles everything that depends on those features
//! again. As a default member of the workspace, this package enables them for every command. Published crates and
//! `cargo install` do not get them.
