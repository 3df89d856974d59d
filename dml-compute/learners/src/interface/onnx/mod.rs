//! The ONNX graph writer. A model adds its operators to a [`Graph`] in [`Predict::onnx`](crate::Predict::onnx), and
//! `Model::to_onnx` exports them together with the preprocessing pipeline.
//!
//! # Exported files
//!
//! | input, `[N, 1]` | column type | missing value |
//! |---|---|---|
//! | double | integer, float; date (days since 1970-01-01); datetime (milliseconds since then); boolean (1 true, 0 false) | NaN |
//! | string | text | "" |
//!
//! Inputs are named after their columns. A regression outputs `prediction` (double `[N, 1]`). A classification
//! outputs `label` (string `[N]`) and `probabilities` (double `[N, K]`). If an output has the same name as a
//! column, an underscore is appended. All computation is in double precision, and exports are reproducible.
//!
//! Metadata (`metadata_props`): `dml.version`, `dml.model` (its ID), `dml.digest` (of its native bytes),
//! `dml.kind`, `dml.params`, `dml.task`, `dml.target`, `dml.classes` in the order of `probabilities`, `dml.schema` (the
//! inputs and their columns' types), `dml.outputs`. Structured values are JSON. A model with a decision threshold also has
//! `dml.threshold` and `dml.positive`: `label` is that class if its probability is at least the threshold.
//! With `dml.decision_weights`, `label` is the class with the highest product of probability and weight.
//!
//! Single precision and `ai.onnx.ml` versions below 5 are not supported. Version 5 needs onnxruntime 1.21.
//! The default domain has version 17, or 20 if the model has word features or n-grams.

mod error;
mod graph;
mod neighbors;
mod ops;
mod proto;

pub use error::OnnxError;
pub use graph::{Attribute, Graph, Type, Value};
