//! Evaluation of fitted models on held-out rows. [`crate::metrics`] has the formulas.

pub(crate) mod assess;
pub(crate) mod assessment;
pub(crate) mod budget;
pub(crate) mod class_sample;
pub(crate) mod diagnostics;
pub(crate) mod evaluate;
pub(crate) mod held_out;
pub(crate) mod out_of_fold;
mod periods;
pub(crate) mod permutation;
pub(crate) mod stratified_sample;
