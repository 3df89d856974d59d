//! Class counts as split statistics, scored by Gini impurity.

use super::{MAX_WEIGHT, SplitStats};

/// Class counts for two or three classes, with one bit field per class.
pub(crate) struct PackedClassCounts<const C: usize> {
    words: Vec<i64>,
    weights: [f64; C],
}

/// Class counts for any number of classes. A word holds the row's class index and weight.
pub(crate) struct WideClassCounts {
    words: Vec<i64>,
    weights: Vec<f64>,
}

impl<const C: usize> PackedClassCounts<C> {
    const BITS: u32 = 64 / C as u32;

    /// Creates the statistics from the class weights and each row's `(class, weight)`.
    pub(crate) fn new(weights: [f64; C], rows: impl Iterator<Item = (u32, u32)>) -> Self {
        let word = |(class, weight): (u32, u32)| i64::from(weight.min(MAX_WEIGHT)) << (class * Self::BITS);
        Self { words: rows.map(word).collect(), weights }
    }
}

impl WideClassCounts {
    /// Creates the statistics from the class weights and each row's `(class, weight)`.
    pub(crate) fn new(weights: Vec<f64>, rows: impl Iterator<Item = (u32, u32)>) -> Self {
        let word = |(class, weight): (u32, u32)| i64::from(class) << 32 | i64::from(weight.min(MAX_WEIGHT));
        Self { words: rows.map(word).collect(), weights }
    }
}

impl<const C: usize> SplitStats for PackedClassCounts<C> {
    type Total = [i64; C];

    const PACKED: bool = true;

    fn zero(&self) -> [i64; C] {
        [0; C]
    }

    fn words(&self) -> &[i64] {
        &self.words
    }

    #[inline]
    fn add(word: i64, sign: i64, cell: &mut [i64]) {
        let cell: &mut [i64; C] = cell.try_into().expect("a cell has one value per channel");
        let field = (1 << Self::BITS) - 1;
        (0..C).for_each(|c| cell[c] += sign * ((word >> (c as u32 * Self::BITS)) & field));
    }

    #[inline]
    fn count(cell: &[i64]) -> i64 {
        cell.iter().sum()
    }

    fn is_pure(total: &[i64; C], _: impl Iterator<Item = i64>) -> bool {
        is_one_class(total)
    }

    #[inline]
    fn score(&self, total: &[i64; C]) -> f64 {
        gini_score(total, &self.weights)
    }

    fn gain_unit(&self) -> f64 {
        1.0
    }

    fn leaf_values(&self, total: &[i64; C]) -> Vec<f64> {
        class_probabilities(total, &self.weights)
    }

    fn leaf_len(total: &[i64; C]) -> usize {
        present_classes(total)
    }
}

impl SplitStats for WideClassCounts {
    type Total = Vec<i64>;

    const PACKED: bool = false;

    fn zero(&self) -> Vec<i64> {
        vec![0; self.weights.len()]
    }

    fn words(&self) -> &[i64] {
        &self.words
    }

    #[inline]
    fn add(word: i64, sign: i64, cell: &mut [i64]) {
        cell[(word >> 32) as usize] += sign * (word & 0xffff_ffff);
    }

    #[inline]
    fn count(cell: &[i64]) -> i64 {
        cell.iter().sum()
    }

    fn is_pure(total: &Vec<i64>, _: impl Iterator<Item = i64>) -> bool {
        is_one_class(total)
    }

    #[inline]
    fn score(&self, total: &Vec<i64>) -> f64 {
        gini_score(total, &self.weights)
    }

    fn gain_unit(&self) -> f64 {
        1.0
    }

    fn leaf_values(&self, total: &Vec<i64>) -> Vec<f64> {
        class_probabilities(total, &self.weights)
    }

    fn leaf_len(total: &Vec<i64>) -> usize {
        present_classes(total)
    }

    fn release(total: &mut Vec<i64>) {
        *total = Vec::new();
    }

    /// Keeps the classes that occur in the node, in order. The others add zero to every sum.
    fn narrow(&self, total: &Vec<i64>, words: &mut [i64]) -> Option<(Self, Vec<i64>)> {
        if total.len() < MIN_NARROWED_CLASSES || present_classes(total) * 4 > total.len() * 3 {
            return None;
        }
        let mut new_index = vec![0; total.len()];
        let mut weights = Vec::new();
        let mut counts = Vec::new();
        for (class, &count) in total.iter().enumerate().filter(|(_, count)| **count > 0) {
            new_index[class] = counts.len() as i64;
            weights.push(self.weights[class]);
            counts.push(count);
        }
        words
            .iter_mut()
            .for_each(|word| *word = new_index[(*word >> 32) as usize] << 32 | *word & 0xffff_ffff);
        Some((Self { words: Vec::new(), weights }, counts))
    }
}

/// The number of classes from which it pays to search a node on only the classes that it contains.
const MIN_NARROWED_CLASSES: usize = 8;

fn present_classes(counts: &[i64]) -> usize {
    counts.iter().filter(|&&count| count > 0).count()
}

pub(super) fn is_one_class(counts: &[i64]) -> bool {
    present_classes(counts) < 2
}

/// Returns each class's row count multiplied by its class weight.
#[inline]
fn weighted_counts<'a>(counts: &'a [i64], weights: &'a [f64]) -> impl Iterator<Item = f64> + 'a {
    counts.iter().zip(weights).map(|(&rows, weight)| rows as f64 * weight)
}

#[inline]
fn gini_score(counts: &[i64], weights: &[f64]) -> f64 {
    let mut total = 0.0;
    let mut squares = 0.0;
    for class in weighted_counts(counts, weights) {
        total += class;
        squares += class * class;
    }
    if total > 0.0 { squares / total } else { 0.0 }
}

fn class_probabilities(counts: &[i64], weights: &[f64]) -> Vec<f64> {
    let total = weighted_counts(counts, weights).sum::<f64>();
    let share = |class: f64| if total > 0.0 { class / total } else { 1.0 / counts.len() as f64 };
    weighted_counts(counts, weights).map(share).collect()
}
