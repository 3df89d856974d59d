//! Conversions between DML's tensors and ONNX Runtime's values.

use std::fmt::Debug;

use dml_net::{
    protocol::tensor::{ElementType, Tensor, TensorSpec},
    serving::onnx::{batch::outputs_too_large, wire::Failure},
};
use ort::value::{DynValue, Outlet, PrimitiveTensorElementType, TensorElementType, ValueType};

const ELEMENT_TYPES: [(TensorElementType, ElementType); 12] = [
    (TensorElementType::Bool, ElementType::Bool),
    (TensorElementType::Uint8, ElementType::Uint8),
    (TensorElementType::Uint16, ElementType::Uint16),
    (TensorElementType::Uint32, ElementType::Uint32),
    (TensorElementType::Uint64, ElementType::Uint64),
    (TensorElementType::Int8, ElementType::Int8),
    (TensorElementType::Int16, ElementType::Int16),
    (TensorElementType::Int32, ElementType::Int32),
    (TensorElementType::Int64, ElementType::Int64),
    (TensorElementType::Float32, ElementType::Fp32),
    (TensorElementType::Float64, ElementType::Fp64),
    (TensorElementType::String, ElementType::Bytes),
];

/// Returns the element type and the shape of a tensor, or `None` for a value that DML cannot exchange.
fn tensor_type(value_type: &ValueType) -> Option<(ElementType, &[i64])> {
    let ValueType::Tensor { ty, shape, .. } = value_type else { return None };
    let (_, datatype) = ELEMENT_TYPES.iter().find(|(known, _)| known == ty)?;
    Some((*datatype, shape))
}

/// Describes an input or an output.
pub(super) fn spec(outlet: &Outlet) -> Result<TensorSpec, Failure> {
    let (datatype, shape) = tensor_type(outlet.dtype()).ok_or_else(|| {
        Failure::Rejected(format!(
            "{:?} has the type {}: export a model whose inputs and outputs are tensors of booleans, integers, strings, or 32- or 64-bit floats",
            outlet.name(),
            outlet.dtype()
        ))
    })?;
    Ok(TensorSpec::new(outlet.name(), datatype, shape.into()))
}

pub(super) fn to_value(tensor: &Tensor) -> ort::Result<DynValue> {
    match tensor.datatype() {
        ElementType::Bool => decode(tensor, |[byte]| byte != 0),
        ElementType::Uint8 => decode(tensor, u8::from_le_bytes),
        ElementType::Uint16 => decode(tensor, u16::from_le_bytes),
        ElementType::Uint32 => decode(tensor, u32::from_le_bytes),
        ElementType::Uint64 => decode(tensor, u64::from_le_bytes),
        ElementType::Int8 => decode(tensor, i8::from_le_bytes),
        ElementType::Int16 => decode(tensor, i16::from_le_bytes),
        ElementType::Int32 => decode(tensor, i32::from_le_bytes),
        ElementType::Int64 => decode(tensor, i64::from_le_bytes),
        ElementType::Fp32 => decode(tensor, f32::from_le_bytes),
        ElementType::Fp64 => decode(tensor, f64::from_le_bytes),
        ElementType::Bytes => {
            let strings = tensor.strings().map(|string| str::from_utf8(string).map(String::from));
            let strings: Vec<String> = strings.collect::<Result<_, _>>()?;
            Ok(ort::value::Tensor::from_string_array((tensor.shape(), strings.as_slice()))?.into_dyn())
        }
        unknown => Err(unsupported(unknown.name())),
    }
}

/// Fails if the tensor would have more than `max_bytes`.
pub(super) fn to_tensor(name: &str, value: &DynValue, max_bytes: usize) -> ort::Result<Tensor> {
    let (datatype, shape) = tensor_type(value.dtype()).ok_or_else(|| unsupported(value.dtype()))?;
    let shape: Vec<usize> = shape.iter().map(|size| *size as usize).collect();
    let check_size = |bytes: usize| match bytes <= max_bytes {
        true => Ok(()),
        false => Err(ort::Error::new(outputs_too_large())),
    };
    check_size(shape.iter().product::<usize>() * datatype.size().unwrap_or(size_of::<u32>()))?;
    let data = match datatype {
        ElementType::Bool => encode(value, |value: bool| [u8::from(value)]),
        ElementType::Uint8 => encode(value, u8::to_le_bytes),
        ElementType::Uint16 => encode(value, u16::to_le_bytes),
        ElementType::Uint32 => encode(value, u32::to_le_bytes),
        ElementType::Uint64 => encode(value, u64::to_le_bytes),
        ElementType::Int8 => encode(value, i8::to_le_bytes),
        ElementType::Int16 => encode(value, i16::to_le_bytes),
        ElementType::Int32 => encode(value, i32::to_le_bytes),
        ElementType::Int64 => encode(value, i64::to_le_bytes),
        ElementType::Fp32 => encode(value, f32::to_le_bytes),
        ElementType::Fp64 => encode(value, f64::to_le_bytes),
        ElementType::Bytes => {
            let (_, strings) = value.try_extract_strings()?;
            let tensor = Tensor::from_strings(name, shape, strings).map_err(ort::Error::wrap)?;
            return check_size(tensor.data().len()).map(|()| tensor);
        }
        unknown => Err(unsupported(unknown.name())),
    };
    Tensor::new(name, datatype, shape, data?.into()).map_err(ort::Error::wrap)
}

fn decode<T: PrimitiveTensorElementType + Debug + Clone + 'static, const N: usize>(
    tensor: &Tensor,
    from_bytes: impl Fn([u8; N]) -> T,
) -> ort::Result<DynValue> {
    let elements: Vec<T> = tensor.data().as_chunks().0.iter().map(|bytes| from_bytes(*bytes)).collect();
    Ok(ort::value::Tensor::from_array((tensor.shape(), elements))?.into_dyn())
}

fn encode<T: PrimitiveTensorElementType + Copy, const N: usize>(
    value: &DynValue,
    to_bytes: impl Fn(T) -> [u8; N],
) -> ort::Result<Vec<u8>> {
    let (_, elements) = value.try_extract_tensor::<T>()?;
    Ok(elements.iter().map(|element| to_bytes(*element)).collect::<Vec<_>>().into_flattened())
}

fn unsupported(name: impl std::fmt::Display) -> ort::Error {
    ort::Error::new(format!("the type {name} is not supported"))
}
