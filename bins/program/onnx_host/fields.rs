//! The field numbers and element types of `onnx.proto`.

pub(super) const MODEL_GRAPH: u8 = 7;
pub(super) const MODEL_METADATA: u8 = 14;
pub(super) const ENTRY_KEY: u8 = 1;
pub(super) const ENTRY_VALUE: u8 = 2;
pub(super) const GRAPH_NODE: u8 = 1;
pub(super) const GRAPH_INITIALIZER: u8 = 5;
pub(super) const GRAPH_OUTPUT: u8 = 12;
pub(super) const GRAPH_VALUE_INFO: u8 = 13;
pub(super) const NODE_INPUT: u8 = 1;
pub(super) const NODE_OUTPUT: u8 = 2;
pub(super) const NODE_OPERATOR: u8 = 4;
pub(super) const NODE_ATTRIBUTE: u8 = 5;
pub(super) const ATTRIBUTE_NAME: u8 = 1;
pub(super) const ATTRIBUTE_FLOAT: u8 = 2;
pub(super) const ATTRIBUTE_INTEGER: u8 = 3;
pub(super) const ATTRIBUTE_STRING: u8 = 4;
pub(super) const ATTRIBUTE_TENSOR: u8 = 5;
pub(super) const ATTRIBUTE_FLOATS: u8 = 7;
pub(super) const ATTRIBUTE_INTEGERS: u8 = 8;
pub(super) const ATTRIBUTE_STRINGS: u8 = 9;
pub(super) const TENSOR_TYPE: u8 = 2;
pub(super) const TENSOR_FLOATS: u8 = 4;
pub(super) const TENSOR_INTEGERS: u8 = 7;
pub(super) const TENSOR_NAME: u8 = 8;
pub(super) const TENSOR_RAW_DATA: u8 = 9;
pub(super) const TENSOR_DOUBLES: u8 = 10;
pub(super) const TENSOR_EXTERNAL_DATA: u8 = 13;
pub(super) const VALUE_NAME: u8 = 1;

pub(super) const FLOAT: u64 = 1;
pub(super) const INT64: u64 = 7;
pub(super) const DOUBLE: u64 = 11;
