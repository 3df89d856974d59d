//! Conversion between tensors and JSON arrays.

use std::borrow::Cow;

use dml_core::ErrorCode;
use dml_net_protocol::{
    problem::Problem,
    tensor::{ElementType, Tensor},
};

use super::{
    images,
    json::{Datum, quote},
};

/// Maximum number of dimensions of a tensor.
const MAX_RANK: usize = 32;

/// The meaning of the strings in a JSON tensor.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Strings {
    Text,
    Base64,
}

/// Returns the error for a tensor whose name, type, shape or data is wrong.
pub(crate) fn bad_tensor(detail: impl Into<String>) -> Problem {
    Problem::of(ErrorCode::BadTensor, detail)
}

/// Returns the number of elements of the tensor `name`.
pub(crate) fn element_count(name: &str, shape: &[usize]) -> Result<usize, Problem> {
    if shape.len() > MAX_RANK {
        return Err(bad_tensor(format!("tensor {} has more than {MAX_RANK} dimensions", quote(name))));
    }
    let count = shape.iter().try_fold(1_usize, |count, size| count.checked_mul(*size));
    count.ok_or_else(|| bad_tensor(format!("the shape {shape:?} of tensor {} is too large", quote(name))))
}

/// Builds a tensor from an array that is flat, or nested as `shape` says. In a float tensor, null is NaN.
pub(crate) fn from_json(
    name: &str,
    datatype: ElementType,
    shape: Vec<usize>,
    data: &Datum<'_>,
    strings: Strings,
) -> Result<Tensor, Problem> {
    let count = element_count(name, &shape)?;
    let mut elements = Vec::new();
    let expected = if data.shape().len() == 1 { &[count][..] } else { &shape };
    if !flatten(data, expected, &mut elements) {
        return Err(bad_tensor(format!(
            "the data of tensor {} does not have the shape {shape:?}: send {count} elements, in a flat array or \
             in nested arrays of those lengths",
            quote(name)
        )));
    }
    let mut bytes = Vec::with_capacity(count * datatype.size().unwrap_or(0));
    for (index, element) in elements.into_iter().enumerate() {
        if datatype == ElementType::Bytes && strings == Strings::Base64 {
            push_string(&mut bytes, &images::decode(element, index)?);
        } else if push_element(&mut bytes, datatype, element).is_none() {
            return Err(bad_tensor(format!(
                "element {index} of tensor {} is {}, which is not a value of type {}",
                quote(name),
                element.describe(),
                datatype.name()
            )));
        }
    }
    Ok(Tensor::new(name, datatype, shape, bytes.into())?)
}

/// Appends the elements of `data` in row-major order. Returns `false` if its arrays do not have the lengths `shape`.
fn flatten<'d, 'a>(data: &'d Datum<'a>, shape: &[usize], elements: &mut Vec<&'d Datum<'a>>) -> bool {
    let Some((len, inner)) = shape.split_first() else {
        elements.push(data);
        return true;
    };
    let Datum::Array(items) = data else { return false };
    items.len() == *len && items.iter().all(|item| flatten(item, inner, elements))
}

/// Appends an element in binary form, or returns `None` if `datatype` cannot represent it.
fn push_element(bytes: &mut Vec<u8>, datatype: ElementType, element: &Datum<'_>) -> Option<()> {
    match datatype {
        ElementType::Bool => {
            let Datum::Bool(value) = element else { return None };
            bytes.push(u8::from(*value));
        }
        ElementType::Uint8 => bytes.extend(integer::<u8>(element)?.to_le_bytes()),
        ElementType::Uint16 => bytes.extend(integer::<u16>(element)?.to_le_bytes()),
        ElementType::Uint32 => bytes.extend(integer::<u32>(element)?.to_le_bytes()),
        ElementType::Uint64 => bytes.extend(integer::<u64>(element)?.to_le_bytes()),
        ElementType::Int8 => bytes.extend(integer::<i8>(element)?.to_le_bytes()),
        ElementType::Int16 => bytes.extend(integer::<i16>(element)?.to_le_bytes()),
        ElementType::Int32 => bytes.extend(integer::<i32>(element)?.to_le_bytes()),
        ElementType::Int64 => bytes.extend(integer::<i64>(element)?.to_le_bytes()),
        ElementType::Fp32 => {
            let value = float(element)?;
            if value.is_finite() && (value as f32).is_infinite() {
                return None;
            }
            bytes.extend((value as f32).to_le_bytes());
        }
        ElementType::Fp64 => bytes.extend(float(element)?.to_le_bytes()),
        ElementType::Bytes => match element {
            Datum::Text(text) => push_string(bytes, text.as_bytes()),
            Datum::Null => push_string(bytes, b""),
            Datum::Bool(_) | Datum::Integer(_) | Datum::Unsigned(_) | Datum::Float(_) => {
                push_string(bytes, element.describe().as_bytes());
            }
            Datum::Array(_) | Datum::Object(_) => return None,
        },
        _ => unreachable!("every element type is listed"),
    }
    Some(())
}

fn push_string(bytes: &mut Vec<u8>, string: &[u8]) {
    bytes.extend((string.len() as u32).to_le_bytes());
    bytes.extend(string);
}

fn integer<T: TryFrom<i128>>(element: &Datum<'_>) -> Option<T> {
    let value = match element {
        Datum::Integer(value) => i128::from(*value),
        Datum::Unsigned(value) => i128::from(*value),
        Datum::Float(value) if value.fract() == 0.0 => *value as i128,
        Datum::Null
        | Datum::Bool(_)
        | Datum::Float(_)
        | Datum::Text(_)
        | Datum::Array(_)
        | Datum::Object(_) => {
            return None;
        }
    };
    T::try_from(value).ok()
}

fn float(element: &Datum<'_>) -> Option<f64> {
    if let Datum::Text(text) = element {
        // Standard JSON can write non-finite numbers only as strings.
        return matches!(&**text, "NaN" | "Infinity" | "-Infinity").then(|| text.parse().ok()).flatten();
    }
    if *element == Datum::Null { Some(f64::NAN) } else { element.as_f64() }
}

/// Returns the elements of a tensor in row-major order. Fails on a string that is not UTF-8.
pub(crate) fn elements(tensor: &Tensor) -> Result<Vec<Datum<'_>>, Problem> {
    fn decode<'a, const N: usize>(data: &[u8], element: impl Fn([u8; N]) -> Datum<'a>) -> Vec<Datum<'a>> {
        data.as_chunks().0.iter().copied().map(element).collect()
    }
    let data = tensor.data();
    Ok(match tensor.datatype() {
        ElementType::Bool => decode(data, |[byte]| Datum::Bool(byte != 0)),
        ElementType::Uint8 => decode(data, |bytes| Datum::Integer(u8::from_le_bytes(bytes).into())),
        ElementType::Uint16 => decode(data, |bytes| Datum::Integer(u16::from_le_bytes(bytes).into())),
        ElementType::Uint32 => decode(data, |bytes| Datum::Integer(u32::from_le_bytes(bytes).into())),
        ElementType::Uint64 => decode(data, |bytes| u64::from_le_bytes(bytes).into()),
        ElementType::Int8 => decode(data, |bytes| Datum::Integer(i8::from_le_bytes(bytes).into())),
        ElementType::Int16 => decode(data, |bytes| Datum::Integer(i16::from_le_bytes(bytes).into())),
        ElementType::Int32 => decode(data, |bytes| Datum::Integer(i32::from_le_bytes(bytes).into())),
        ElementType::Int64 => decode(data, |bytes| Datum::Integer(i64::from_le_bytes(bytes))),
        ElementType::Fp32 => decode(data, |bytes| Datum::Float(f32::from_le_bytes(bytes).into())),
        ElementType::Fp64 => decode(data, |bytes| Datum::Float(f64::from_le_bytes(bytes))),
        ElementType::Bytes => {
            let text = |(index, string)| match str::from_utf8(string) {
                Ok(text) => Ok(Datum::Text(Cow::Borrowed(text))),
                Err(_) => Err(bad_tensor(format!(
                    "element {index} of tensor {} is not UTF-8 text",
                    quote(tensor.name())
                ))),
            };
            tensor.strings().enumerate().map(text).collect::<Result<_, _>>()?
        }
        _ => unreachable!("every element type is listed"),
    })
}

/// Returns a tensor as nested arrays.
pub(crate) fn to_nested(tensor: &Tensor) -> Result<Datum<'_>, Problem> {
    fn nest<'a>(shape: &[usize], elements: &mut impl Iterator<Item = Datum<'a>>) -> Datum<'a> {
        match shape.split_first() {
            Some((len, inner)) => Datum::Array((0..*len).map(|_| nest(inner, elements)).collect()),
            None => elements.next().unwrap_or_default(),
        }
    }
    // The other dimensions of a tensor without elements are not bounded by its size.
    if tensor.shape().contains(&0) {
        return Ok(Datum::Array(Vec::new()));
    }
    Ok(nest(tensor.shape(), &mut elements(tensor)?.into_iter()))
}

#[cfg(test)]
mod tests {
    use super::{super::json::JsonText, *};

    fn round_trip(datatype: ElementType, shape: &[usize], data: &str) -> Result<String, Problem> {
        let text = JsonText::new(data.as_bytes())?;
        let tensor = from_json("x", datatype, shape.to_vec(), &text.parse("an array")?, Strings::Text)?;
        Ok(serde_json::to_string(&to_nested(&tensor)?).unwrap())
    }

    #[test]
    fn every_type_holds_exactly_its_range() {
        for (datatype, extremes, beyond) in [
            (ElementType::Bool, "[false,true]", "[2]"),
            (ElementType::Uint8, "[0,255]", "[256]"),
            (ElementType::Uint16, "[0,65535]", "[-1]"),
            (ElementType::Uint32, "[0,4294967295]", "[4294967296]"),
            (ElementType::Uint64, "[0,18446744073709551615]", "[1e20]"),
            (ElementType::Int8, "[-128,127]", "[128]"),
            (ElementType::Int16, "[-32768,32767]", "[0.5]"),
            (ElementType::Int32, "[-2147483648,2147483647]", "[null]"),
            (ElementType::Int64, "[-9223372036854775808,9223372036854775807]", "[9223372036854775808]"),
            (ElementType::Fp32, "[-0.5,null]", "[1e39]"),
            (ElementType::Fp64, "[0.1,null]", "[\"1\"]"),
            (ElementType::Bytes, "[\"\",\"é\"]", "[{}]"),
        ] {
            assert_eq!(round_trip(datatype, &[2], extremes).unwrap(), extremes);
            let problem = round_trip(datatype, &[1], beyond).unwrap_err();
            assert!(problem.detail.ends_with(datatype.name()), "{problem}");
        }
    }

    #[test]
    fn data_is_flat_or_nested_as_the_shape_says() {
        let matrix = |data| round_trip(ElementType::Int32, &[2, 3], data);
        assert_eq!(matrix("[1,2,3,4,5,6]").unwrap(), "[[1,2,3],[4,5,6]]");
        assert_eq!(matrix("[[1,2,3],[4,5,6]]").unwrap(), "[[1,2,3],[4,5,6]]");
        for wrong in ["[1,2,3,4,5]", "[[1,2],[3,4],[5,6]]", "[[1,2,3],[4,5]]", "[[1,2,3],4]", "1", "[]"] {
            assert_eq!(matrix(wrong).unwrap_err().code, "bad-tensor", "{wrong}");
        }
        assert_eq!(round_trip(ElementType::Int32, &[], "[7]").unwrap(), "7");
        assert_eq!(round_trip(ElementType::Int32, &[usize::MAX, 0], "[]").unwrap(), "[]");
        assert!(round_trip(ElementType::Int32, &[usize::MAX, 2], "[]").is_err());
    }
}
