//! The inputs of an imported model, and the encoding of their values as numbers.

use std::collections::HashMap;

use crate::ImportError;

/// The maximum number of categories that a model lists.
pub(crate) const MAX_CATEGORIES: usize = 1 << 22;

const ONLY_CODES: &str =
    "the model file has only integer codes for its categories; pass the codes used in training";

/// A column that a model reads.
#[derive(Debug, Clone)]
pub struct Input {
    /// The name in the file, or a generated one.
    pub name: String,
    /// How values are encoded.
    pub kind: InputKind,
}

/// The type of an [`Input`].
#[derive(Debug, Clone)]
pub enum InputKind {
    /// Numbers.
    Numeric,
    /// Categories that the file lists.
    Categories(Categories),
    /// Categories of which the file has only the integer codes.
    Codes,
    /// Categories that the model identifies by this hash of their text.
    Hashed(fn(Option<&str>) -> f64),
}

/// The categories of an input. A category's code is its position. An unseen one is a missing value, as in pandas.
#[derive(Debug, Clone)]
pub struct Categories {
    values: Vec<String>,
    codes: HashMap<String, usize>,
    /// The codes by [`number_key`], since a table may hold `"01"` as 1, or `True` as `true`. `None` if ambiguous.
    codes_by_number: HashMap<u64, Option<usize>>,
    are_strings: bool,
}

impl Categories {
    /// Lists categories, which were strings in training or else numbers or booleans.
    pub(crate) fn new(values: Vec<String>, are_strings: bool) -> Self {
        let mut codes_by_number = HashMap::new();
        for (code, value) in values.iter().enumerate() {
            if let Some(number) = parse_number(value) {
                codes_by_number
                    .entry(number_key(number))
                    .and_modify(|code| *code = None)
                    .or_insert(Some(code));
            }
        }
        Self { codes: values.iter().cloned().zip(0..).collect(), values, codes_by_number, are_strings }
    }

    /// Returns the categories in the order of their codes.
    pub fn values(&self) -> &[String] {
        &self.values
    }
}

impl Input {
    /// Returns the number that represents a string, or a missing value, in a row.
    pub fn encode(&self, value: Option<&str>) -> Result<f64, ImportError> {
        match (&self.kind, value) {
            (InputKind::Hashed(hash), _) => Ok(hash(value)),
            (_, None) => Ok(f64::NAN),
            (InputKind::Numeric, Some(text)) => {
                parse_number(text).ok_or_else(|| self.invalid(text, "the model expects numbers"))
            }
            (InputKind::Codes, Some(text)) => {
                parse_number(text).ok_or_else(|| self.invalid(text, ONLY_CODES))
            }
            (InputKind::Categories(categories), Some(text)) => match categories.codes.get(text) {
                Some(code) => Ok(*code as f64),
                None if categories.are_strings => Ok(f64::NAN),
                None => match parse_number(text) {
                    // Integers of this size differ even if they round to the same float.
                    Some(number) if number.abs() >= 2_f64.powi(53) && text.parse::<i128>().is_ok() => {
                        Ok(f64::NAN)
                    }
                    Some(number) => self.encode_number(number),
                    None => Ok(f64::NAN),
                },
            },
        }
    }

    /// Does the same as [`Input::encode`] for a value of a numeric column. NaN is a missing value.
    pub fn encode_number(&self, value: f64) -> Result<f64, ImportError> {
        match &self.kind {
            _ if value.is_nan() => self.encode(None),
            InputKind::Numeric | InputKind::Codes => Ok(value),
            InputKind::Hashed(hash) => Ok(hash(Some(&value.to_string()))),
            InputKind::Categories(categories) => match categories.codes_by_number.get(&number_key(value)) {
                Some(Some(code)) => Ok(*code as f64),
                Some(None) => Err(self.invalid(value, "several categories equal that number; pass strings")),
                None if categories.codes_by_number.is_empty() && !categories.values.is_empty() => {
                    Err(self
                        .invalid(value, "the model's categories are strings; pass those, not their codes"))
                }
                None => Ok(f64::NAN),
            },
        }
    }

    fn invalid(&self, value: impl ToString, why: &'static str) -> ImportError {
        ImportError::Value { input: self.name.clone(), value: value.to_string(), why }
    }
}

/// Parses a number or a boolean.
fn parse_number(text: &str) -> Option<f64> {
    let boolean = ["false", "true"].iter().position(|word| text.eq_ignore_ascii_case(word));
    boolean.map(|value| value as f64).or_else(|| text.trim().parse().ok())
}

/// Returns a number's bits, which are the same for both zeros.
fn number_key(number: f64) -> u64 {
    (number + 0.0).to_bits()
}
