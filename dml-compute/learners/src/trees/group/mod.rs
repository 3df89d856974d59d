//! Boosting by a group of workers, each of which has a shard of the rows in memory or on its disk.
//!
//! The job's plan stays sequential. The worker that holds the lease, the *coordinator*, invites idle workers as
//! *assistants*, and gives each some chunks. All members then run the same iterations in step, and exchange histograms
//! directly. Only the coordinator reports the state.
//!
//! Histograms are integers, so the trees are those of one worker, whatever the group. The coordinator can therefore change
//! the group between any two steps, and repeats a step with other members, or alone, if one is lost.
//!
//! | module | job |
//! |---|---|
//! | `coordinator`, `assistants`, `placement` | Who takes part, with which chunks |
//! | `assistant`, `exchange`, `scatter` | The other side, and the messages |
//! | `supply` | Binning for a coordinator that boosts alone |
//! | `booster`, `grower`, `distributed`, `shard` | One member's iterations, trees and rows |

mod assistant;
mod assistants;
mod booster;
mod coordinator;
mod distributed;
mod exchange;
mod grower;
mod placement;
mod scatter;
mod shard;
mod supply;
#[cfg(test)]
mod tests;

use dml_core::Params;

use super::boosting::regression_loss::ObjectiveKind;
pub use assistant::assist;
pub(crate) use coordinator::run_round;
pub(crate) use grower::MAX_HISTOGRAM_CELLS;

/// Returns true if a boosted model needs only sums over the rows. Renewing its leaves would need all residuals at once.
pub fn can_shard(params: &Params) -> bool {
    !ObjectiveKind::from_params(params).renews_leaves()
}
