//! Converts Universal Binary JSON (draft 12) to JSON, so that one schema reads both.

use std::fmt::{self, Write};

use super::json::MAX_NESTING;
use crate::{ImportError, MAX_FILE_BYTES, error::check_limit};

/// Returns the JSON text of a document. Non-finite numbers become strings.
pub(super) fn to_json(bytes: &[u8]) -> Result<String, ImportError> {
    let mut reader = Reader { bytes, position: 0, json: String::new() };
    let [marker] = reader.take()?;
    reader.value(marker, 1)?;
    if reader.position < bytes.len() {
        return Err(reader.error("continues after the model"));
    }
    Ok(reader.json)
}

struct Reader<'a> {
    bytes: &'a [u8],
    position: usize,
    json: String,
}

impl Reader<'_> {
    fn value(&mut self, marker: u8, depth: usize) -> Result<(), ImportError> {
        match marker {
            b'{' => self.container(*b"{}", depth),
            b'[' => self.container(*b"[]", depth),
            b'S' => self.string(),
            b'Z' => self.write("null"),
            b'T' | b'F' => self.write(marker == b'T'),
            b'd' => self.take().and_then(|bytes| self.float(f32::from_be_bytes(bytes))),
            b'D' => self.take().and_then(|bytes| self.float(f64::from_be_bytes(bytes))),
            _ => self.integer(marker).and_then(|integer| self.write(integer)),
        }
    }

    fn container(&mut self, [open, close]: [u8; 2], depth: usize) -> Result<(), ImportError> {
        check_limit(depth, MAX_NESTING, "levels of nesting")?;
        let shared_marker = if self.skip(b'$') { Some(self.take()?) } else { None };
        if let Some([b'Z' | b'T' | b'F']) = shared_marker {
            // Such elements take no bytes, so the file's size would not bound their number.
            return Err(self.error("has an array of constants"));
        }
        let count = if self.skip(b'#') { Some(self.length()?) } else { None };
        self.json.push(open.into());
        let mut index = 0;
        while count.map_or_else(|| !self.skip(close), |count| index < count) {
            if index > 0 {
                self.json.push(',');
            }
            if open == b'{' {
                self.string()?;
                self.json.push(':');
            }
            let [marker] = shared_marker.map_or_else(|| self.take(), Ok)?;
            self.value(marker, depth + 1)?;
            index += 1;
        }
        self.write(char::from(close))
    }

    fn string(&mut self) -> Result<(), ImportError> {
        let length = self.length()?;
        let bytes = self.bytes[self.position..].get(..length).ok_or_else(|| self.error("ends early"))?;
        let text = str::from_utf8(bytes).map_err(|_| self.error("has invalid UTF-8"))?;
        self.position += length;
        self.write(serde_json::Value::from(text))
    }

    fn float(&mut self, value: impl Into<f64> + fmt::LowerExp + Copy) -> Result<(), ImportError> {
        let quote = if value.into().is_finite() { "" } else { "\"" };
        self.write(format_args!("{quote}{value:e}{quote}"))
    }

    fn length(&mut self) -> Result<usize, ImportError> {
        let [marker] = self.take()?;
        self.integer(marker)?.try_into().map_err(|_| self.error("has a negative length"))
    }

    fn integer(&mut self, marker: u8) -> Result<i64, ImportError> {
        Ok(match marker {
            b'i' => i8::from_be_bytes(self.take()?).into(),
            b'U' | b'C' => u8::from_be_bytes(self.take()?).into(),
            b'I' => i16::from_be_bytes(self.take()?).into(),
            b'l' => i32::from_be_bytes(self.take()?).into(),
            b'L' => i64::from_be_bytes(self.take()?),
            _ => return Err(self.error("has an unexpected type marker")),
        })
    }

    fn take<const N: usize>(&mut self) -> Result<[u8; N], ImportError> {
        let bytes = *self.bytes[self.position..].first_chunk().ok_or_else(|| self.error("ends early"))?;
        self.position += N;
        Ok(bytes)
    }

    /// Consumes the next byte if it is `byte`.
    fn skip(&mut self, byte: u8) -> bool {
        let is_next = self.bytes.get(self.position) == Some(&byte);
        self.position += usize::from(is_next);
        is_next
    }

    fn write(&mut self, value: impl fmt::Display) -> Result<(), ImportError> {
        write!(self.json, "{value}").map_err(ImportError::corrupt)?;
        check_limit(self.json.len(), 2 * MAX_FILE_BYTES, "bytes as JSON")
    }

    fn error(&self, what: &str) -> ImportError {
        ImportError::corrupt(format!("the UBJSON {what} at byte {}", self.position))
    }
}
