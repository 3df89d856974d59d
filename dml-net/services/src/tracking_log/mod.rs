//! The storage of experiment tracking: each owner's log of changes, and the state that it amounts to.

pub(crate) mod change;
pub(crate) mod log;
pub(crate) mod state;
