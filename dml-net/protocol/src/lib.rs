//! Wire types, problem details, route constants, and clock and RNG helpers. This is the lowest layer.
//!
//! | For | Start with |
//! |---|---|
//! | Requests and responses of the REST API | [`view`]: `TrainingRequest` starts a training, and `TrainingView` describes it |
//! | Lists | [`view::Paging`] and [`view::Page`] |
//! | Errors | [`problem::Problem`], whose `code` identifies the error |
//! | Tensors of the Open Inference Protocol | [`tensor`] |
//!
//! Where a resource has both a `…View` and a `…Details` type, use the latter, which has all fields.
//!
//! The types that describe tables, trainings and models need the feature `compute`.

#[doc(hidden)]
pub mod allgather;
#[doc(hidden)]
pub mod audit;
#[doc(hidden)]
pub mod backlog;
#[doc(hidden)]
pub mod backup;
#[doc(hidden)]
pub mod calendar;
#[doc(hidden)]
pub mod clock;
#[cfg(feature = "compute")]
mod compute_errors;
#[doc(hidden)]
pub mod format;
#[doc(hidden)]
pub mod handlers;
#[doc(hidden)]
pub mod health;
#[doc(hidden)]
pub mod inference;
#[doc(hidden)]
pub mod json;
#[cfg(feature = "compute")]
#[doc(hidden)]
pub mod leaderboard;
#[doc(hidden)]
pub mod ledger;
mod literal;
#[doc(hidden)]
pub mod mismatch;
#[cfg(feature = "compute")]
#[doc(hidden)]
pub mod model_spec;
#[doc(hidden)]
pub mod permission;
pub mod problem;
#[doc(hidden)]
pub mod random;
#[cfg(feature = "compute")]
#[doc(hidden)]
pub mod remedies;
#[doc(hidden)]
pub mod retention;
#[doc(hidden)]
pub mod routes;
#[doc(hidden)]
pub mod secret;
#[doc(hidden)]
pub mod serving;
#[doc(hidden)]
pub mod space;
#[doc(hidden)]
pub mod standby;
#[doc(hidden)]
pub mod storage;
pub mod tensor;
#[doc(hidden)]
pub mod tracking;
pub mod view;
#[doc(hidden)]
pub mod workflows;

#[doc(hidden)]
pub use {
    dml_net_macros::{Literal, compile_once, literal},
    literal::Literal,
};

// The macros name this crate, and are also used in it.
extern crate self as dml_net_protocol;

/// The version of the protocol between nodes. Db nodes and workers of different versions refuse each other.
pub const VERSION: u32 = 5;
