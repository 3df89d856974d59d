//! The child processes, called hosts, that run ONNX and Python models, so that a model which crashes, exhausts its memory or
//! never returns cannot take the worker down.

pub(super) mod host;
pub(super) mod pool;
