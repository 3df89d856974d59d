//! Tensors, with the data types and the binary layout of the Open Inference Protocol.

use axum::body::Bytes;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The type of a tensor's elements.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "UPPERCASE")]
#[allow(missing_docs, reason = "the variants are the protocol's names")]
#[non_exhaustive]
pub enum ElementType {
    Bool,
    Uint8,
    Uint16,
    Uint32,
    Uint64,
    Int8,
    Int16,
    Int32,
    Int64,
    Fp32,
    Fp64,
    /// Strings of bytes, such as UTF-8 text or the content of an image file.
    Bytes,
}

impl ElementType {
    /// Returns the protocol's name for the type.
    pub fn name(self) -> &'static str {
        match self {
            Self::Bool => "BOOL",
            Self::Uint8 => "UINT8",
            Self::Uint16 => "UINT16",
            Self::Uint32 => "UINT32",
            Self::Uint64 => "UINT64",
            Self::Int8 => "INT8",
            Self::Int16 => "INT16",
            Self::Int32 => "INT32",
            Self::Int64 => "INT64",
            Self::Fp32 => "FP32",
            Self::Fp64 => "FP64",
            Self::Bytes => "BYTES",
        }
    }

    /// Returns the size of an element in bytes, or `None` for [`Self::Bytes`].
    pub fn size(self) -> Option<usize> {
        match self {
            Self::Bool | Self::Uint8 | Self::Int8 => Some(1),
            Self::Uint16 | Self::Int16 => Some(2),
            Self::Uint32 | Self::Int32 | Self::Fp32 => Some(4),
            Self::Uint64 | Self::Int64 | Self::Fp64 => Some(8),
            Self::Bytes => None,
        }
    }
}

/// An input or an output of a model.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct TensorSpec {
    /// The name.
    pub name: String,
    /// The type of the elements.
    pub datatype: ElementType,
    /// The size of each dimension, or -1 if it varies.
    pub shape: Vec<i64>,
}

impl TensorSpec {
    /// Creates a specification.
    pub fn new(name: impl Into<String>, datatype: ElementType, shape: Vec<i64>) -> Self {
        Self { name: name.into(), datatype, shape }
    }
}

impl std::fmt::Display for TensorSpec {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} {} {:?}", self.name, self.datatype.name(), self.shape)
    }
}

/// The reason why bytes are not the data of a tensor.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("tensor '{name}' has {bytes} bytes of data, which are not {datatype} values of shape {shape:?}")]
pub struct TensorError {
    name: String,
    bytes: usize,
    datatype: &'static str,
    shape: Vec<usize>,
}

/// A named tensor whose data matches its shape.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Tensor {
    name: String,
    datatype: ElementType,
    shape: Vec<usize>,
    data: Bytes,
}

impl Tensor {
    /// Creates a tensor from little-endian elements in row-major order. An element of [`ElementType::Bytes`] is
    /// preceded by its length in four bytes.
    pub fn new(
        name: impl Into<String>,
        datatype: ElementType,
        shape: Vec<usize>,
        data: Bytes,
    ) -> Result<Self, TensorError> {
        let count = shape.iter().try_fold(1_usize, |count, size| count.checked_mul(*size));
        let is_valid = count.is_some_and(|count| match datatype.size() {
            Some(size) => count.checked_mul(size) == Some(data.len()),
            None => {
                let mut strings = Strings(&data);
                strings.by_ref().count() == count && strings.0.is_empty()
            }
        });
        if !is_valid {
            return Err(TensorError {
                name: name.into(),
                bytes: data.len(),
                datatype: datatype.name(),
                shape,
            });
        }
        Ok(Self { name: name.into(), datatype, shape, data })
    }

    /// Creates a tensor of [`ElementType::Bytes`].
    pub fn from_strings(
        name: impl Into<String>,
        shape: Vec<usize>,
        strings: impl IntoIterator<Item = impl AsRef<[u8]>>,
    ) -> Result<Self, TensorError> {
        let mut data = Vec::new();
        for string in strings {
            data.extend((string.as_ref().len() as u32).to_le_bytes());
            data.extend(string.as_ref());
        }
        Self::new(name, ElementType::Bytes, shape, data.into())
    }

    /// Returns the name.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Returns the type of the elements.
    pub fn datatype(&self) -> ElementType {
        self.datatype
    }

    /// Returns the size of each dimension.
    pub fn shape(&self) -> &[usize] {
        &self.shape
    }

    /// Returns the elements in the layout that [`Self::new`] describes.
    pub fn data(&self) -> &Bytes {
        &self.data
    }

    /// Returns the elements of a tensor of [`ElementType::Bytes`], and nothing for other types.
    pub fn strings(&self) -> impl Iterator<Item = &[u8]> {
        Strings(if self.datatype == ElementType::Bytes { &self.data } else { &[] })
    }
}

/// An iterator over length-prefixed strings. It stops before one that is truncated.
struct Strings<'a>(&'a [u8]);

impl<'a> Iterator for Strings<'a> {
    type Item = &'a [u8];

    fn next(&mut self) -> Option<&'a [u8]> {
        let (length, rest) = self.0.split_first_chunk()?;
        let (string, rest) = rest.split_at_checked(u32::from_le_bytes(*length) as usize)?;
        self.0 = rest;
        Some(string)
    }
}
