//! The ONNX graph writer. A model adds its operators to a [`Graph`] in [`Predict::onnx`](crate::Predict::onnx), and
//! [`Model::to_onnx`](crate::Model::to_onnx) exports them together with the preprocessing pipeline.
//!
//! # Exported files
//!
//! | input, `[N, 1]` | for a column of type | blank |
//! |---|---|---|
//! | double | integer, float; date (days since 1970-01-01); datetime (milliseconds since then); boolean (1 true, 0 false) | NaN |
//! | string | text | "" |
//!
//! Inputs are named as the columns are. Outputs: `prediction`, double `[N, 1]`, of a regression; `label`, string `[N]`,
//! and `probabilities`, double `[N, K]`, of a classification. An output whose name is that of a column has an underscore
//! behind it. Everything is computed in double precision. The same model gives the same bytes.
//!
//! Facts beside the graph (`metadata_props`): `dml.version`, `dml.model` (its id), `dml.digest` (of its native bytes),
//! `dml.kind`, `dml.params`, `dml.task`, `dml.target`, `dml.classes` in the order of `probabilities`, `dml.schema` (the
//! inputs and their columns' types), `dml.outputs`. All but the plain words are JSON.
//!
//! Leaves out single precision, and versions of `ai.onnx.ml` below 5: onnxruntime reads it since its version 1.21.

mod graph;
mod neighbors;
mod ops;
mod proto;

pub use crate::error::OnnxError;
pub use graph::{Attribute, Graph, Type, Value};
