//! The integration tests of this crate. They share one binary, which is linked once and runs them side by side.

mod limits;
mod turmoil;
