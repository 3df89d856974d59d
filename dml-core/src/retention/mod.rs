//! Retention: which resources a workflow's cleanup or a user's prune may remove.
//!
//! Removal is mark and sweep. A [`Plan`] is computed from the [`Summary`] of every resource and from a later
//! [`LedgerState`], and may be outdated at once. It is safe all the same, because whoever creates or starts to use a
//! resource first adds to its [`Marks`], and a removal applies only to the marks that its plan has observed. That makes
//! the resources an observed-remove set (Shapiro et al. 2011, "A comprehensive study of Convergent and Commutative
//! Replicated Data Types").

mod inputs;
mod marks;
mod plan;
mod protection;
mod references;
mod uses;

pub(crate) use self::{
    inputs::{LedgerItem, RunHistory},
    marks::Mark,
    references::References,
};
pub use self::{
    inputs::{LedgerState, Summary},
    marks::{Marks, RecordChange, RunStamp},
    plan::{Plan, Policy, Removal, Target},
    protection::Protection,
    uses::Uses,
};
