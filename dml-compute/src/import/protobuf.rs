//! The parts of the Protocol Buffers wire format that are needed to inspect and extend an ONNX file. Not a stable
//! API.

/// The error for bytes that are not a message.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the ONNX file is truncated or corrupt")]
pub struct Malformed;

/// A field of a message.
#[derive(Debug, Clone, Copy)]
pub struct Field<'a> {
    /// The field's number in the schema.
    pub number: u64,
    /// The value, without the length of a length-delimited one.
    pub value: &'a [u8],
    /// The whole field as it is encoded.
    pub encoded: &'a [u8],
}

/// Encodes a length-delimited field whose number is below 16.
pub fn field(number: u8, value: &[u8]) -> Vec<u8> {
    [&[number << 3 | 2], &varint(value.len() as u64)[..], value].concat()
}

/// Encodes an integer field whose number is below 16.
pub fn integer_field(number: u8, value: u64) -> Vec<u8> {
    [&[number << 3], &varint(value)[..]].concat()
}

fn varint(mut value: u64) -> Vec<u8> {
    let mut bytes = Vec::new();
    while value >= 0x80 {
        bytes.push(value as u8 | 0x80);
        value >>= 7;
    }
    bytes.push(value as u8);
    bytes
}

/// Removes a variable-length integer from the start of `bytes`.
pub fn read_varint(bytes: &mut &[u8]) -> Result<u64, Malformed> {
    let last = bytes.iter().take(10).position(|byte| *byte < 0x80).ok_or(Malformed)?;
    let (digits, rest) = bytes.split_at(last + 1);
    *bytes = rest;
    Ok(digits.iter().rev().fold(0, |value, digit| value << 7 | u64::from(digit & 0x7f)))
}

/// Returns the fields of a message. The iterator ends after an error.
pub fn fields(mut message: &[u8]) -> impl Iterator<Item = Result<Field<'_>, Malformed>> {
    std::iter::from_fn(move || {
        let field = (!message.is_empty()).then(|| first_field(message))?;
        message = field.map_or(&[], |field| &message[field.encoded.len()..]);
        Some(field)
    })
}

/// Returns the values of the fields with this number.
pub fn values(message: &[u8], number: u8) -> Result<Vec<&[u8]>, Malformed> {
    let selected =
        fields(message).filter(|field| !field.is_ok_and(|field| field.number != u64::from(number)));
    selected.map(|field| Ok(field?.value)).collect()
}

/// Returns the value of a field that is not repeated, which is empty by default.
pub fn value(message: &[u8], number: u8) -> Result<&[u8], Malformed> {
    Ok(values(message, number)?.pop().unwrap_or_default())
}

fn first_field(message: &[u8]) -> Result<Field<'_>, Malformed> {
    let mut rest = message;
    let tag = read_varint(&mut rest)?;
    let length = match tag & 7 {
        0 => {
            let mut after = rest;
            read_varint(&mut after)?;
            rest.len() - after.len()
        }
        1 => 8,
        2 => usize::try_from(read_varint(&mut rest)?).map_err(|_| Malformed)?,
        5 => 4,
        _ => return Err(Malformed),
    };
    let (value, rest) = rest.split_at_checked(length).ok_or(Malformed)?;
    Ok(Field { number: tag >> 3, value, encoded: &message[..message.len() - rest.len()] })
}
