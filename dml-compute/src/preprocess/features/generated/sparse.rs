//! The target and frequency encoding of a combination of codes. Only combinations that occur in training are stored.
//!
//! A combination is stored as a 31-bit hash, so at most about one new combination in 4,000 is taken for a known one.

use serde::{Deserialize, Serialize};

use super::MAX_KEYS;

/// A column with more values than this has too many for a table of all combinations.
pub(crate) const MANY_VALUES: usize = 32;

/// A cross of columns whose values are integer codes. A combination is identified by a polynomial hash, which ONNX can
/// compute too.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct SparseCross {
    pub(crate) keys: Vec<usize>,
    /// The class of each target encoding, or `None` for a numeric target. The frequency encoding follows them.
    pub(super) classes: Vec<Option<u32>>,
    /// The hash of each stored combination, ascending.
    pub(crate) hashes: Vec<u32>,
    /// A row for each hash. Any other combination has zeros. Training rows have one such matrix per inner fold.
    pub(crate) values: Vec<i8>,
}

impl SparseCross {
    /// A prime, and a multiplier whose products with residues fit in 63 bits.
    pub(crate) const MODULUS: i64 = (1 << 31) - 1;
    pub(crate) const MULTIPLIER: i64 = 1_583_458_089;
    /// The magnitude to which a code is clamped.
    pub(crate) const MAX_CODE: f64 = (1_u64 << 62) as f64;

    /// Returns a code modulo [`Self::MODULUS`], or `None` if it is missing.
    pub(super) fn residue(code: f64) -> Option<u32> {
        let integer = code.clamp(-Self::MAX_CODE, Self::MAX_CODE) as i64;
        (!code.is_nan()).then_some(integer.rem_euclid(Self::MODULUS) as u32)
    }

    /// Returns the hash of a combination, or `None` if one of its codes is missing.
    pub(super) fn hash(mut residues: impl Iterator<Item = Option<u32>>) -> Option<u32> {
        residues.try_fold(0, |hash: u32, residue| {
            Some(((i64::from(hash) * Self::MULTIPLIER + i64::from(residue?)) % Self::MODULUS) as u32)
        })
    }

    pub(crate) fn width(&self) -> usize {
        self.classes.len() + 1
    }

    /// Writes the columns of an encoded row. They are NaN if one of its codes is missing.
    pub(super) fn write(&self, row: &[f64], fold: u8, outputs: &mut [f64]) {
        let hash = Self::hash(self.keys.iter().map(|key| Self::residue(row[*key])));
        match hash.map(|hash| self.hashes.binary_search(&hash)) {
            None => outputs.fill(f64::NAN),
            Some(Err(_)) => outputs.fill(0.0),
            Some(Ok(at)) => {
                let values = &self.values[(usize::from(fold) * self.hashes.len() + at) * self.width()..];
                outputs.iter_mut().zip(values).for_each(|(cell, value)| *cell = f64::from(*value));
            }
        }
    }

    /// Returns the name of each column, given those of the keys.
    pub(super) fn names(&self, keys: &str) -> Vec<String> {
        let effect = |class: &Option<u32>| match class {
            None => format!("effect({keys})"),
            Some(class) => format!("effect_{class}({keys})"),
        };
        self.classes.iter().map(effect).chain([format!("count({keys})")]).collect()
    }

    pub(super) fn is_valid(&self) -> bool {
        (1..=MAX_KEYS).contains(&self.keys.len())
            && !self.hashes.is_empty()
            && self.hashes.is_sorted_by(|a, b| a < b)
            && self.hashes.len().checked_mul(self.width()) == Some(self.values.len())
    }
}
