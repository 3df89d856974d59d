//! Preprocessing, which turns table columns into a feature matrix.
//!
//! [`prepare`] and [`features`] collect statistics of the training rows, from which a [`pipeline`] is fitted. The pipeline also
//! carries the [`calibration`] of the learner's output.

pub(crate) mod calibration;
pub(crate) mod class_rates;
pub(crate) mod features;
pub mod pipeline;
pub mod prepare;
