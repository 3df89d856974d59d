//! Cluster-wide log search: its requests and results, the search of one process's log, and the merge.
//!
//! A worker forwards a [`LogQuery`] to one db node. That node sends it to every db node and worker, each of which
//! searches its own log, and merges the responses into [`LogResults`].

mod cursor;
mod filter;
#[doc(hidden)]
pub mod local;
#[doc(hidden)]
pub mod merge;
mod pattern;
mod scan;
mod view;
#[doc(hidden)]
pub mod wire;

pub use self::view::{LogMatch, LogQuery, LogResults, NodeLogReport};

#[cfg(test)]
mod tests;
