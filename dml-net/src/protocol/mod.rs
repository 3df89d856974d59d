//! Wire types, problem details, route constants, and clock and RNG helpers. This is the lowest layer.

pub(crate) mod allgather;
pub(crate) mod backlog;
pub(crate) mod backup;
pub(crate) mod calendar;
pub(crate) mod clock;
#[doc(hidden)]
pub mod format;
pub(crate) mod inference;
pub(crate) mod json;
#[doc(hidden)]
pub mod leaderboard;
pub(crate) mod ledger;
#[doc(hidden)]
pub mod model_spec;
pub mod problem;
pub(crate) mod random;
pub(crate) mod routes;
pub(crate) mod secret;
pub(crate) mod serving;
pub(crate) mod storage;
pub mod tensor;
pub mod view;
pub(crate) mod workflows;

/// The version of the protocol between db nodes. Nodes with different versions ignore each other.
pub const VERSION: u32 = 4;
