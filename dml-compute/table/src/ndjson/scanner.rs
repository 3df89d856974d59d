//! A pull parser for JSON (RFC 8259) that builds no tree.
//!
//! Unlike `serde_json`, it accepts Python's `NaN`, `Infinity` and `-Infinity`, and keeps the digits of numbers.

use std::{borrow::Cow, iter, mem};

/// Maximum nesting of arrays and objects within a skipped value, which bounds the recursion.
const MAX_NESTING: usize = 128;

/// Invalid JSON at a byte offset.
#[derive(Debug, Clone, Copy)]
pub(super) struct SyntaxError {
    pub(super) at: usize,
    pub(super) expected: &'static str,
}

/// The type of a value, which its first character determines.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum JsonType {
    Null,
    Boolean,
    Number,
    String,
    Array,
    Object,
}

/// A value other than an array or an object.
#[derive(Debug)]
pub(super) enum JsonScalar<'a> {
    /// `null` or `NaN`.
    Missing,
    /// A boolean, an infinity or an integer, spelled as in CSV.
    Literal(&'a str),
    /// The source text of a number with a fraction or an exponent.
    Float(&'a str),
    String(Cow<'a, str>),
}

/// A position in JSON text. Copy it to look ahead.
#[derive(Debug, Clone, Copy)]
pub(super) struct JsonScanner<'a> {
    text: &'a str,
    at: usize,
    /// True directly after an opening bracket, where no comma is expected.
    just_entered: bool,
}

impl<'a> JsonScanner<'a> {
    pub(super) fn new(text: &'a str) -> Self {
        Self { text, at: 0, just_entered: false }
    }

    /// Skips whitespace and returns the next byte.
    pub(super) fn peek(&mut self) -> Option<u8> {
        while let Some(b' ' | b'\t' | b'\r' | b'\n') = self.byte() {
            self.at += 1;
        }
        self.byte()
    }

    /// Returns the type of the next value.
    pub(super) fn next_type(mut self) -> JsonType {
        match self.peek() {
            Some(b'{') => JsonType::Object,
            Some(b'[') => JsonType::Array,
            Some(b'"') => JsonType::String,
            Some(b't' | b'f') => JsonType::Boolean,
            Some(b'n' | b'N') => JsonType::Null,
            _ => JsonType::Number,
        }
    }

    /// Consumes the opening bracket of the next value, which must be an array or an object.
    pub(super) fn enter(&mut self) {
        if matches!(self.peek(), Some(b'{' | b'[')) {
            self.at += 1;
            self.just_entered = true;
        }
    }

    /// Returns the next key of the current object and moves to its value, or leaves the object at its end.
    pub(super) fn next_key(&mut self) -> Result<Option<Cow<'a, str>>, SyntaxError> {
        if !self.next_item(b'}', "',' or '}'")? {
            return Ok(None);
        }
        if self.peek() != Some(b'"') {
            return Err(self.error("a key in double quotes"));
        }
        let key = self.string()?;
        if self.peek() != Some(b':') {
            return Err(self.error("':'"));
        }
        self.at += 1;
        Ok(Some(key))
    }

    /// Moves to the next element of the current array. At its end, leaves the array and returns false.
    pub(super) fn next_element(&mut self) -> Result<bool, SyntaxError> {
        self.next_item(b']', "',' or ']'")
    }

    /// Consumes the next value, which must not be an array or an object.
    pub(super) fn scalar(&mut self) -> Result<JsonScalar<'a>, SyntaxError> {
        let (word, value) = match self.peek() {
            Some(b'"') => return self.string().map(JsonScalar::String),
            Some(b'n') => ("null", JsonScalar::Missing),
            Some(b'N') => ("NaN", JsonScalar::Missing),
            Some(b't') => ("true", JsonScalar::Literal("true")),
            Some(b'f') => ("false", JsonScalar::Literal("false")),
            Some(b'I') => ("Infinity", JsonScalar::Literal("inf")),
            Some(b'-') if self.rest().starts_with(b"-I") => ("-Infinity", JsonScalar::Literal("-inf")),
            Some(b'-' | b'0'..=b'9') => return self.number(),
            _ => return Err(self.error("a value")),
        };
        if !self.rest().starts_with(word.as_bytes()) {
            return Err(self.error("a value"));
        }
        self.at += word.len();
        Ok(value)
    }

    /// Validates and consumes the next value.
    pub(super) fn skip_value(&mut self) -> Result<(), SyntaxError> {
        self.skip_nested(0)
    }

    /// Consumes the next value, and returns it as it is written.
    pub(super) fn raw_value(&mut self) -> Result<&'a str, SyntaxError> {
        let start = self.at;
        self.skip_value()?;
        Ok(self.text[start..self.at].trim())
    }

    /// Iterates over the keys and values of the next value, which must have been validated. Yields nothing
    /// unless it is an object.
    pub(super) fn members(mut self) -> impl Iterator<Item = (Cow<'a, str>, Self)> {
        let is_object = self.next_type() == JsonType::Object;
        self.enter();
        let mut started = false;
        let next = move || {
            // Skipping late keeps it cheap to look at the first member only.
            if mem::replace(&mut started, true) {
                self.skip_value().ok()?;
            }
            let key = self.next_key().ok()??;
            Some((key, self))
        };
        iter::from_fn(next).take(if is_object { usize::MAX } else { 0 }).fuse()
    }

    /// Iterates over the elements of the next value, which must have been validated. Yields nothing unless it
    /// is an array.
    pub(super) fn elements(mut self) -> impl Iterator<Item = Self> {
        let is_array = self.next_type() == JsonType::Array;
        self.enter();
        let mut started = false;
        let next = move || {
            if mem::replace(&mut started, true) {
                self.skip_value().ok()?;
            }
            self.next_element().ok()?.then_some(self)
        };
        iter::from_fn(next).take(if is_array { usize::MAX } else { 0 }).fuse()
    }

    /// Returns the value of `key` in the next value, which must have been validated.
    pub(super) fn member(self, key: &str) -> Option<Self> {
        self.members().find(|(name, _)| name == key).map(|(_, value)| value)
    }

    pub(super) fn error(&self, expected: &'static str) -> SyntaxError {
        SyntaxError { at: self.at, expected }
    }

    fn byte(&self) -> Option<u8> {
        self.text.as_bytes().get(self.at).copied()
    }

    fn rest(&self) -> &'a [u8] {
        &self.text.as_bytes()[self.at..]
    }

    fn next_item(&mut self, closing: u8, expected: &'static str) -> Result<bool, SyntaxError> {
        let is_first = mem::take(&mut self.just_entered);
        match self.peek() {
            Some(byte) if byte == closing => {
                self.at += 1;
                Ok(false)
            }
            _ if is_first => Ok(true),
            Some(b',') => {
                self.at += 1;
                Ok(true)
            }
            _ => Err(self.error(expected)),
        }
    }

    fn skip_nested(&mut self, depth: usize) -> Result<(), SyntaxError> {
        match self.peek() {
            Some(b'{' | b'[') if depth == MAX_NESTING => return Err(self.error("fewer levels of nesting")),
            Some(b'{') => {
                self.enter();
                while self.next_key()?.is_some() {
                    self.skip_nested(depth + 1)?;
                }
            }
            Some(b'[') => {
                self.enter();
                while self.next_element()? {
                    self.skip_nested(depth + 1)?;
                }
            }
            _ => drop(self.scalar()?),
        }
        Ok(())
    }

    fn number(&mut self) -> Result<JsonScalar<'a>, SyntaxError> {
        let start = self.at;
        self.at += usize::from(self.byte() == Some(b'-'));
        if self.byte() == Some(b'0') {
            self.at += 1;
        } else {
            self.digits()?;
        }
        let integer_end = self.at;
        if self.byte() == Some(b'.') {
            self.at += 1;
            self.digits()?;
        }
        if let Some(b'e' | b'E') = self.byte() {
            self.at += 1;
            self.at += usize::from(matches!(self.byte(), Some(b'+' | b'-')));
            self.digits()?;
        }
        let text = &self.text[start..self.at];
        // Only a float can hold a negative zero.
        let is_integer = self.at == integer_end && text != "-0";
        Ok(if is_integer { JsonScalar::Literal(text) } else { JsonScalar::Float(text) })
    }

    fn digits(&mut self) -> Result<(), SyntaxError> {
        let start = self.at;
        while let Some(b'0'..=b'9') = self.byte() {
            self.at += 1;
        }
        if self.at == start { Err(self.error("a digit")) } else { Ok(()) }
    }

    /// Consumes a string, starting at its opening quote.
    fn string(&mut self) -> Result<Cow<'a, str>, SyntaxError> {
        self.at += 1;
        let mut unescaped = String::new();
        loop {
            let start = self.at;
            self.at += plain_length(self.rest());
            let run = &self.text[start..self.at];
            match self.byte() {
                Some(b'"') => {
                    self.at += 1;
                    return Ok(if unescaped.is_empty() { run.into() } else { (unescaped + run).into() });
                }
                Some(b'\\') => {
                    unescaped.push_str(run);
                    unescaped.push(self.escape()?);
                }
                _ => return Err(self.error("a closing double quote")),
            }
        }
    }

    /// Consumes an escape sequence, starting at its backslash.
    fn escape(&mut self) -> Result<char, SyntaxError> {
        let character = match self.rest().get(1) {
            Some(byte @ (b'"' | b'\\' | b'/')) => char::from(*byte),
            Some(b'b') => '\u{8}',
            Some(b'f') => '\u{c}',
            Some(b'n') => '\n',
            Some(b'r') => '\r',
            Some(b't') => '\t',
            _ => {
                let invalid = self.error("a valid escape sequence");
                let units = iter::from_fn(|| self.code_unit());
                return char::decode_utf16(units).next().and_then(Result::ok).ok_or(invalid);
            }
        };
        self.at += 2;
        Ok(character)
    }

    /// Consumes `\uXXXX`.
    fn code_unit(&mut self) -> Option<u16> {
        let digits = self.rest().strip_prefix(b"\\u")?.get(..4)?;
        let unit =
            digits.iter().try_fold(0, |unit, digit| Some(unit * 16 + char::from(*digit).to_digit(16)?))?;
        self.at += 6;
        u16::try_from(unit).ok()
    }
}

/// Returns the number of bytes before the first quote, backslash or control character.
fn plain_length(bytes: &[u8]) -> usize {
    let run = &bytes[..memchr::memchr2(b'"', b'\\', bytes).unwrap_or(bytes.len())];
    // Unlike a search, a minimum is vectorized.
    if run.iter().copied().fold(u8::MAX, u8::min) >= b' ' {
        return run.len();
    }
    run.iter().take_while(|byte| **byte >= b' ').count()
}
