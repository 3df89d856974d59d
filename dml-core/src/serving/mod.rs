//! Scheduling for the deployments and tasks in a [ledger](crate::ledger).
//!
//! Each worker sends a [`Heartbeat`] to the [`Coordinator`] twice a second, and gets a [`Directive`] in return: the
//! models to keep loaded, its time shares, and work. The coordinator's state is soft. Heartbeats rebuild it within a
//! second, so any replica of the ledger can take over, and two coordinators can only cause duplicate work.

mod balance;
mod coordinator;
mod dispatch;
mod message;
mod placement;
mod statistics;
mod status;
mod time_sharing;

use core::time::Duration;

pub use balance::TOLERANCE;
pub use coordinator::Coordinator;
pub use message::{
    Directive, Heartbeat, LoadState, ModelFile, ModelRoute, RouteTable, Step, StepGrant, StepReport,
    TableVersion, Usage,
};
pub use statistics::{BinCounts, LatencyHistogram, Rates};
pub use status::{DeploymentStatus, Lag, TaskStatus, WorkerShare};
pub use time_sharing::TimeSharing;

/// The interval between a worker's heartbeats. It sends one earlier when it has news.
pub const HEARTBEAT_INTERVAL: Duration = Duration::from_millis(500);

/// The time for which a worker keeps a model loaded after it was last needed, so that a pause in the load or a small
/// change of the shares does not unload it.
pub const LINGER: Duration = Duration::from_secs(30);
