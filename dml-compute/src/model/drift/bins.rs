//! The division of a column's values into bins.
//!
//! Numbers have bins for the deciles, the outer percentiles, values outside the training range, and fractions among small
//! integers. Categories have one for each of the most frequent, one for other known ones, and one for unseen ones. Times
//! are tested only for missing values and for times before the training data.

use std::{borrow::Cow, cmp::Reverse, collections::BTreeMap};

use dml_core::{ColumnType, rng};
use serde::{Deserialize, Serialize};

use crate::{
    preprocess::prepare::{ColumnValues, is_number},
    table::{Cell, is_missing},
};

/// The maximum number of categories that have bins of their own, and their maximum length.
const MAX_CATEGORIES: usize = 12;
const MAX_CATEGORY_BYTES: usize = 64;

/// The least number of rows in a bin among many categories, or of a mostly constant column. A value that occurs by chance
/// would otherwise count as drift when it does not recur.
const MIN_BIN_ROWS: usize = 5;

/// The number of rows from which the outermost percentiles have bins of their own.
const MIN_TAIL_ROWS: usize = 1000;

/// The widest range of integers in which a fraction counts as a new kind of value.
const MAX_INTEGER_RANGE: f64 = 100.0;

/// The maximum number of 32-bit words in a [`BloomFilter`].
const MAX_FILTER_WORDS: usize = 256;

/// The values of one column in a sample of rows.
pub(super) enum Values<'a> {
    Numbers(Vec<Option<f64>>),
    Strings(Vec<Option<Cow<'a, str>>>),
}

impl<'a> Values<'a> {
    pub(super) fn of_column(column: &ColumnValues<'a>, r#type: ColumnType, rows: usize) -> Self {
        match is_number(r#type) {
            true => Self::Numbers((0..rows).map(|row| column.number(row)).collect()),
            false => Self::Strings((0..rows).map(|row| column.text(row)).collect()),
        }
    }

    pub(super) fn numbers(&self) -> &[Option<f64>] {
        if let Self::Numbers(numbers) = self { numbers } else { &[] }
    }

    pub(super) fn strings(&self) -> &[Option<Cow<'a, str>>] {
        if let Self::Strings(strings) = self { strings } else { &[] }
    }
}

/// A set of strings with false positives and one hash function (Bloom 1970).
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct BloomFilter(Vec<u32>);

impl BloomFilter {
    fn bit(&self, text: &str) -> usize {
        let hash = text.bytes().fold(0, |hash, byte| rng::draw(hash, byte.into()));
        rng::below(hash, 0, 32 * self.0.len() as u64) as usize
    }

    fn insert(&mut self, text: &str) {
        let bit = self.bit(text);
        self.0[bit / 32] |= 1 << (bit % 32);
    }

    fn contains(&self, text: &str) -> bool {
        let bit = self.bit(text);
        self.0.get(bit / 32).is_some_and(|word| word & (1 << (bit % 32)) != 0)
    }
}

/// The bins of a column. One for missing values follows those that a variant describes.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Bins {
    /// The inclusive upper bounds of all bins but the last, in ascending order.
    Ranges(Vec<f64>),
    /// A bin below `minimum`, bins as in `Ranges`, and one for the fractions in a column of small `integers`.
    Bounded { minimum: f64, bounds: Vec<f64>, integers: bool },
    /// The categories, which a bin for all others follows.
    Categories(Vec<String>),
    /// The `frequent` categories, a bin for the `rare` ones, and one for all others.
    ManyCategories { frequent: Vec<String>, rare: BloomFilter },
}

impl Bins {
    /// Chooses the bins for samples of one column. Times are only divided at the earliest, since later ones are expected.
    pub(super) fn fit(samples: &[&Values], is_time: bool) -> Self {
        if let [Values::Strings(_), ..] = samples {
            let strings = samples.iter().flat_map(|values| values.strings()).flatten();
            return Self::fit_strings(strings.map(|text| &**text));
        }
        let mut sorted: Vec<f64> =
            samples.iter().flat_map(|values| values.numbers()).flatten().copied().collect();
        sorted.retain(|number| number.is_finite());
        sorted.sort_by(f64::total_cmp);
        match sorted.first() {
            None => Self::Ranges(Vec::new()),
            Some(&minimum) if is_time => Self::Bounded { minimum, bounds: Vec::new(), integers: false },
            Some(_) => Self::fit_numbers(&sorted),
        }
    }

    fn fit_numbers(sorted: &[f64]) -> Self {
        let last = sorted.len() - 1;
        let mut bounds: Vec<f64> = (1..10).map(|n| sorted[n * sorted.len() / 10]).collect();
        // A frequent value, such as the zero of a sparse amount, takes up deciles that the others then lack.
        let tied: Vec<f64> =
            bounds.windows(2).filter(|pair| pair[0] == pair[1]).map(|pair| pair[0]).collect();
        let others: Vec<f64> = sorted.iter().copied().filter(|number| !tied.contains(number)).collect();
        if !tied.is_empty() && others.len() >= 4 * MIN_BIN_ROWS {
            bounds.extend((1..4).map(|n| others[n * others.len() / 4]));
        }
        if sorted.len() >= MIN_TAIL_ROWS {
            bounds.extend([sorted[last / 100], sorted[last - last / 100]]);
        }
        bounds.push(sorted[last]);
        // A value that arrives in single precision must stay in its bin.
        let single =
            |number: f64| Some(f64::from(number as f32)).filter(|n| n.is_finite() && number.fract() != 0.0);
        for bound in &mut bounds {
            *bound = bound.max(single(*bound).unwrap_or(*bound));
        }
        bounds.sort_by(f64::total_cmp);
        bounds.dedup();
        let minimum = sorted[0].min(single(sorted[0]).unwrap_or(sorted[0]));
        let integers =
            sorted[last] - minimum <= MAX_INTEGER_RANGE && sorted.iter().all(|number| number.fract() == 0.0);
        Self::Bounded { minimum, bounds, integers }
    }

    fn fit_strings<'a>(strings: impl Iterator<Item = &'a str>) -> Self {
        let mut counts: BTreeMap<&str, usize> = BTreeMap::new();
        for text in strings {
            *counts.entry(text).or_default() += 1;
        }
        let min_rows = if counts.len() > MAX_CATEGORIES { MIN_BIN_ROWS } else { 1 };
        let mut ranked = Vec::from_iter(counts.clone());
        ranked.retain(|(text, rows)| *rows >= min_rows && text.len() <= MAX_CATEGORY_BYTES);
        ranked.sort_by_key(|(_, rows)| Reverse(*rows));
        let frequent: Vec<String> =
            ranked.iter().take(MAX_CATEGORIES).map(|(text, _)| (*text).to_owned()).collect();
        for text in &frequent {
            counts.remove(text.as_str());
        }
        // In free text and identifiers, new values are the rule.
        let singletons = counts.values().filter(|rows| **rows == 1).count();
        if 10 * singletons >= 9 * counts.values().sum::<usize>() {
            return Self::Categories(frequent);
        }
        let mut rare = BloomFilter(vec![0; counts.len().clamp(8, MAX_FILTER_WORDS)]);
        counts.keys().for_each(|text| rare.insert(text));
        Self::ManyCategories { frequent, rare }
    }

    /// Returns the index of the last bin, which is for missing values.
    fn missing(&self) -> usize {
        match self {
            Self::Ranges(bounds) => bounds.len() + 1,
            Self::Bounded { bounds, .. } => bounds.len() + 3,
            Self::Categories(categories) => categories.len() + 1,
            Self::ManyCategories { frequent, .. } => frequent.len() + 2,
        }
    }

    fn of_number(&self, number: f64) -> usize {
        match self {
            Self::Ranges(bounds) => bounds.partition_point(|bound| *bound < number),
            Self::Bounded { minimum, .. } if number < *minimum => 0,
            Self::Bounded { bounds, integers: true, .. } if number.fract() != 0.0 => bounds.len() + 2,
            Self::Bounded { bounds, .. } => 1 + bounds.partition_point(|bound| *bound < number),
            Self::Categories(_) | Self::ManyCategories { .. } => self.missing(),
        }
    }

    fn of_string(&self, text: &str) -> usize {
        let (frequent, rare) = match self {
            Self::Categories(categories) => (categories, None),
            Self::ManyCategories { frequent, rare } => (frequent, Some(rare)),
            Self::Ranges(_) | Self::Bounded { .. } => return self.missing(),
        };
        match frequent.iter().position(|known| known == text) {
            Some(bin) => bin,
            None if is_missing(text) => self.missing(),
            None => frequent.len() + usize::from(rare.is_some_and(|rare| !rare.contains(text))),
        }
    }

    /// Returns the bin of each value.
    pub(super) fn assign(&self, values: &Values) -> impl Iterator<Item = usize> {
        let missing = self.missing();
        let numbers =
            values.numbers().iter().map(move |number| number.map_or(missing, |n| self.of_number(n)));
        let strings = values.strings().iter().map(Option::as_deref);
        numbers.chain(strings.map(move |text| text.map_or(missing, |text| self.of_string(text))))
    }

    pub(super) fn count(&self, values: &Values) -> Vec<u64> {
        let mut counts = vec![0; self.missing() + 1];
        self.assign(values).for_each(|bin| counts[bin] += 1);
        counts
    }

    /// Counts the values that many categories were fitted on, each as if it had been left out. This estimates the share
    /// of unseen categories in new rows (Good 1953, "The population frequencies of species").
    pub(super) fn count_left_out(&self, values: &Values) -> Option<Vec<u64>> {
        let Self::ManyCategories { frequent, rare } = self else { return None };
        let mut rows_by_bit: BTreeMap<usize, u64> = BTreeMap::new();
        for text in values.strings().iter().flatten().filter(|text| self.of_string(text) == frequent.len()) {
            *rows_by_bit.entry(rare.bit(text)).or_default() += 1;
        }
        let unseen = rows_by_bit.values().filter(|rows| **rows == 1).count() as u64;
        let mut counts = self.count(values);
        counts[frequent.len()] -= unseen;
        counts[frequent.len() + 1] += unseen;
        Some(counts)
    }

    /// Moves the share of unseen categories that the filter takes for rare ones into their own bin.
    pub(super) fn correct_false_positives(&self, shares: &mut [f64]) {
        if let Self::ManyCategories { frequent, rare } = self
            && let Some([known, unseen, _]) = shares.get_mut(frequent.len()..)
        {
            let ones: u32 = rare.0.iter().map(|word| word.count_ones()).sum();
            let zeros: u32 = rare.0.iter().map(|word| word.count_zeros()).sum();
            let mistaken = f64::min(*known, *unseen * f64::from(ones) / f64::from(zeros.max(1)));
            *known -= mistaken;
            *unseen += mistaken;
        }
    }

    pub(super) fn labels(&self, r#type: ColumnType) -> Vec<String> {
        let show = |bound: &f64| format_bound(*bound, r#type);
        let ranges = |bounds: &[f64], only: String| -> Vec<String> {
            let first = bounds.first().map(|upper| format!("≤ {}", show(upper)));
            let middle = bounds.windows(2).map(|pair| format!("{} to {}", show(&pair[0]), show(&pair[1])));
            let last = bounds.last().map_or(only, |lower| format!("> {}", show(lower)));
            first.into_iter().chain(middle).chain([last]).collect()
        };
        let mut labels: Vec<String> = match self {
            Self::Ranges(bounds) => ranges(bounds, "(any)".into()),
            Self::Bounded { minimum, bounds, .. } => {
                let minimum = show(minimum);
                [
                    vec![format!("< {minimum}")],
                    ranges(bounds, format!("≥ {minimum}")),
                    vec!["(fraction)".into()],
                ]
                .concat()
            }
            Self::Categories(categories) => categories.iter().cloned().chain(["(other)".into()]).collect(),
            Self::ManyCategories { frequent, .. } => {
                frequent.iter().cloned().chain(["(other)".into(), "(unseen)".into()]).collect()
            }
        };
        labels.push("(missing)".into());
        labels
    }
}

fn format_bound(bound: f64, r#type: ColumnType) -> String {
    let cell = match r#type {
        ColumnType::Date => Cell::Date(bound as i32),
        ColumnType::DateTime => Cell::DateTime(bound as i64),
        ColumnType::Integer | ColumnType::Boolean | ColumnType::Text => return bound.to_string(),
        // Six significant digits are enough to tell deciles apart.
        ColumnType::Float => return format!("{bound:.5e}").parse().unwrap_or(bound).to_string(),
    };
    let mut text = String::new();
    cell.write(&mut text);
    text
}
