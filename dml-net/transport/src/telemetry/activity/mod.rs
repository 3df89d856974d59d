//! The recent activity of a cluster: the resource usage of its nodes, and the spans of its work units.
//!
//! Each worker reports to whichever db node it uses, which keeps a bounded history in memory. The history therefore
//! outlives the worker, and needs no connection to it. A query is sent to every db node, and the results are merged.

mod job_history;
mod recorder;
mod sampler;
mod store;
#[cfg(test)]
mod tests;
mod wire;

pub use self::{
    recorder::SpanRecorder,
    sampler::{Sampler, disk_space_of, temp_disk_space},
    store::ActivityStore,
    wire::{ActivityQuery, ActivityReport, ActivityResult, QUERY_PATH, QUERY_TIMEOUT, REPORT_PATH},
};
