//! Predicting with fitted trees, explaining them and exporting them.

pub mod ensemble;
pub(crate) mod flat_node;
pub(crate) mod leaf_masks;
pub(crate) mod onnx;
pub(crate) mod quickscorer;
pub(crate) mod shap;
pub(crate) mod traversal;
