//! Reads the model files of LightGBM, XGBoost and CatBoost, and predicts as those libraries do. A model that cannot
//! be reproduced exactly is refused.
//!
//! This crate is internal to DML and has no stable API.

mod catboost;
mod detect;
mod error;
mod forest;
mod input;
mod lightgbm;
mod model;
mod parse;
#[cfg(test)]
mod tests;
mod tree;
mod xgboost;

pub use detect::{DETECT_BYTES, detect, refusal};
pub use error::ImportError;
pub use input::{Categories, Input, InputKind};
pub use model::{INPUT_BYTES, Library, Link, MAX_FILE_BYTES, TreeModel};
