//! A compressed form, for caches, of a serialized chunk whose values are mostly zero.
//!
//! It keeps the 8-byte words that are not zero, and a bitmap of their positions. Expanding it is several times faster than
//! reading and verifying the chunk again.

use multiversion::multiversion;

type Word = [u8; 8];

/// The number of words that share one bitmask.
const GROUP_WORDS: usize = u64::BITS as usize;

/// At most one in this many words may be other than zero.
const MIN_WORDS_PER_VALUE: usize = 4;

/// The distance between the words that are examined first, so that a dense chunk is rejected cheaply.
const SAMPLE_STRIDE: usize = 509;

/// Bytes without their words of zeros.
#[derive(Debug)]
#[doc(hidden)]
pub struct SparseBlob {
    /// For each group, a bit per word that is set unless the word is zero.
    masks: Vec<u64>,
    values: Vec<Word>,
    /// The bytes after the last whole group.
    rest: Vec<u8>,
}

impl SparseBlob {
    /// Compresses `bytes`, or returns `None` unless about three quarters of the words are zero.
    pub fn new(bytes: &[u8]) -> Option<Self> {
        let (words, _) = bytes.as_chunks::<8>();
        let sample = words.iter().step_by(SAMPLE_STRIDE);
        if sample.clone().filter(|word| **word != [0; 8]).count() > sample.len() / MIN_WORDS_PER_VALUE {
            return None;
        }
        let (groups, _) = words.as_chunks::<GROUP_WORDS>();
        let masks = nonzero_masks(groups);
        let count = masks.iter().map(|mask| mask.count_ones() as usize).sum();
        if count > words.len() / MIN_WORDS_PER_VALUE {
            return None;
        }
        let mut values = Vec::with_capacity(count);
        for (group, mask) in groups.iter().zip(&masks) {
            values.extend(set_bits(*mask).map(|at| group[at]));
        }
        Some(Self { masks, values, rest: bytes[size_of_val(groups)..].to_vec() })
    }

    /// Returns the memory usage.
    pub fn bytes(&self) -> usize {
        size_of_val(&self.masks[..]) + size_of_val(&self.values[..]) + self.rest.len()
    }

    /// Serializes it for a temporary file.
    pub fn to_bytes(&self) -> Vec<u8> {
        let masks = std::iter::once(self.masks.len() as u64).chain(self.masks.iter().copied());
        let mut bytes = Vec::from_iter(masks.flat_map(u64::to_ne_bytes));
        bytes.extend_from_slice(self.values.as_flattened());
        bytes.extend_from_slice(&self.rest);
        bytes
    }

    /// Reverses [`Self::to_bytes`], or returns `None` if `bytes` are cut off.
    pub fn from_bytes(bytes: &[u8]) -> Option<Self> {
        let (groups, words) = bytes.as_chunks::<8>().0.split_first()?;
        let (masks, words) = words.split_at_checked(u64::from_ne_bytes(*groups) as usize)?;
        let masks = Vec::from_iter(masks.iter().copied().map(u64::from_ne_bytes));
        let values = words.get(..masks.iter().map(|mask| mask.count_ones() as usize).sum())?.to_vec();
        let rest = bytes[8 * (1 + masks.len() + values.len())..].to_vec();
        Some(Self { masks, values, rest })
    }

    /// Returns the original bytes.
    pub fn expand(&self) -> Vec<u8> {
        let grouped_bytes = self.masks.len() * size_of::<[Word; GROUP_WORDS]>();
        let mut bytes = vec![0; grouped_bytes + self.rest.len()];
        let (groups, _) = bytes.as_chunks_mut::<8>().0.as_chunks_mut::<GROUP_WORDS>();
        let mut values = self.values.iter();
        for (group, mask) in groups.iter_mut().zip(&self.masks) {
            for (at, value) in set_bits(*mask).zip(&mut values) {
                group[at] = *value;
            }
        }
        bytes[grouped_bytes..].copy_from_slice(&self.rest);
        bytes
    }
}

#[multiversion(targets("x86_64+avx2"))]
fn nonzero_masks(groups: &[[Word; GROUP_WORDS]]) -> Vec<u64> {
    let mut masks = vec![0; groups.len()];
    for (mask, group) in masks.iter_mut().zip(groups) {
        for (at, word) in group.iter().enumerate() {
            *mask |= u64::from(u64::from_ne_bytes(*word) != 0) << at;
        }
    }
    masks
}

/// Returns the positions of the ones, in ascending order.
fn set_bits(mut mask: u64) -> impl Iterator<Item = usize> {
    (0..mask.count_ones()).map(move |_| {
        let at = mask.trailing_zeros() as usize;
        mask &= mask - 1;
        at
    })
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn sparse_bytes_of_any_length_are_restored(
            length in 1024..4000_usize,
            edits in prop::collection::vec((any::<prop::sample::Index>(), any::<u8>()), 0..30),
        ) {
            let mut bytes = vec![0; length];
            for (at, byte) in edits {
                // The first word is the whole sample.
                *at.get_mut(&mut bytes[8..]) = byte;
            }
            let sparse = SparseBlob::new(&bytes).unwrap();
            prop_assert_eq!(&sparse.expand(), &bytes);
            prop_assert_eq!(SparseBlob::from_bytes(&sparse.to_bytes()).unwrap().expand(), bytes);
        }
    }

    #[test]
    fn dense_bytes_are_rejected_even_if_the_sample_is_zero() {
        let mut words = vec![[1; 8]; 8 * SAMPLE_STRIDE];
        assert!(SparseBlob::new(words.as_flattened()).is_none());
        words.iter_mut().step_by(SAMPLE_STRIDE).for_each(|word| *word = [0; 8]);
        assert!(SparseBlob::new(words.as_flattened()).is_none());
    }
}
