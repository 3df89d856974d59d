//! The choice among evaluated models, and the final models that follow from it.

pub(crate) mod calibrate;
mod division;
pub(crate) mod ensemble_selection;
pub(crate) mod finish;
pub(crate) mod race;
pub(crate) mod refit_gain;
pub(crate) mod select;
