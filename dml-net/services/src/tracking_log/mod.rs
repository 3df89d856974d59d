//! The storage of experiment tracking: each owner's log of changes, and the state that it amounts to.

pub(crate) mod change;
pub(crate) mod histories;
pub(crate) mod log;
pub(crate) mod saved;
pub(crate) mod state;

/// The tag of a registered version with the ID of its original files.
pub(crate) const FILES_TAG: &str = "mlflow.files";
