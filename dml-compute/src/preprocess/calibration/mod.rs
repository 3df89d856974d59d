//! Steps that are fitted on a model's validation predictions: prediction intervals and calibrated probabilities.

mod amounts;
mod intervals;
mod spread;
mod temperature;
#[cfg(test)]
mod tests;

pub(crate) use amounts::AmountScale;
pub(crate) use intervals::{Intervals, ValidationRow};
pub(crate) use spread::SpreadInput;
pub(crate) use temperature::{Temperature, TemperatureLosses};
