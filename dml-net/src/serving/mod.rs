//! The models that a worker serves.

pub mod onnx;
