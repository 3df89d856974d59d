//! Column statistics, accumulated chunk by chunk in row order.
//!
//! The mean and standard deviation use Welford's recurrence ("Note on a method for calculating corrected sums
//! of squares and products", Technometrics 4, 1962). It avoids cancellation, and the result does not depend
//! on chunk boundaries.

use std::{borrow::Cow, collections::BTreeMap};

use arrow_array::{Array, ArrowPrimitiveType, PrimitiveArray, RecordBatch, StringArray};
use dml_core::{
    Column, ColumnType, Summary,
    dataset::{Count, MAX_COUNTS, MAX_DISTINCT, MAX_NON_NUMERIC_CHARS, NonNumericValues},
};
use multiversion::multiversion;
use rayon::prelude::*;

use super::{
    column::ColumnView,
    value::{self, ValueType},
};
use crate::lookup::CellMap;

/// Memory budget for counting distinct strings, divided evenly among a table's columns.
const STRING_BUDGET_BYTES: usize = 64 << 20;

/// Memory charged for each counted string in addition to its length.
const ENTRY_OVERHEAD_BYTES: usize = 64;

/// Number of columns accumulated together. The recurrence is serial within a column, but independent across
/// columns.
const LANES: usize = 4;

/// Number of non-numeric values that are always tolerated. Beyond it, a column in which more than one value
/// in ten is non-numeric no longer counts as mostly numeric.
const NON_NUMERIC_ALLOWANCE: u64 = 10;

/// Number of keys, from zero, that are counted in an array.
const SMALL_KEYS: usize = 64;

/// Running statistics of a table's columns.
///
/// The values of a text column are counted until there are more than [`MAX_DISTINCT`] distinct ones, or they
/// exceed the column's share of 64 MiB. After that, the distinct count and the most frequent values are
/// unknown.
#[derive(Debug)]
pub struct Statistics {
    columns: Vec<(String, ColumnType, ColumnAccumulator)>,
}

#[derive(Debug, Default)]
struct ColumnAccumulator {
    values: u64,
    nulls: u64,
    min: f64,
    max: f64,
    mean: f64,
    squares: f64,
    /// Counts of numbers, sorted by their order-preserving key, or `None` if there are too many distinct
    /// ones.
    numbers: Option<Vec<(i64, u64)>>,
    /// Counts of strings, or `None` if there are too many distinct ones.
    strings: Option<BTreeMap<String, u64>>,
    /// The remaining memory budget for strings, in bytes.
    budget: usize,
    /// Non-numeric values in a mostly numeric column, or `None` if there are too many.
    non_numeric: Option<NonNumericValues>,
}

impl Statistics {
    /// Creates empty statistics for these columns.
    pub fn new(columns: &[(String, ColumnType)]) -> Self {
        let budget = STRING_BUDGET_BYTES / columns.len().max(1);
        let accumulator = || ColumnAccumulator {
            min: f64::INFINITY,
            max: f64::NEG_INFINITY,
            numbers: Some(Vec::new()),
            strings: Some(BTreeMap::new()),
            budget,
            non_numeric: Some(NonNumericValues::default()),
            ..ColumnAccumulator::default()
        };
        Self {
            columns: columns.iter().map(|(name, column)| (name.clone(), *column, accumulator())).collect(),
        }
    }

    /// Adds a batch of rows, which must have the same columns.
    pub fn update(&mut self, batch: &RecordBatch) {
        let columns = self.columns.par_chunks_mut(LANES).zip(batch.columns().par_chunks(LANES));
        columns.for_each(|(columns, arrays)| {
            let accumulators = columns.iter_mut().map(|(.., accumulator)| accumulator);
            let numbers: Vec<_> =
                accumulators.zip(arrays).map(|(accumulator, array)| accumulator.count(array)).collect();
            let accumulators = columns.iter_mut().map(|(.., accumulator)| accumulator);
            let mut remaining: Vec<_> = accumulators.zip(numbers.iter().map(|numbers| &**numbers)).collect();
            loop {
                remaining.retain(|(_, numbers)| !numbers.is_empty());
                if remaining.is_empty() {
                    return;
                }
                add_moments(&mut remaining);
            }
        });
    }

    /// Returns the columns with the statistics of the rows added so far.
    pub fn columns(&self) -> Vec<Column> {
        let column = |(name, column, accumulator): &(String, ColumnType, ColumnAccumulator)| Column {
            name: name.clone(),
            r#type: *column,
            nulls: accumulator.nulls,
            summary: accumulator.summary(*column),
        };
        self.columns.iter().map(column).collect()
    }

    /// Returns the name and value counts of each text column whose distinct values were all counted.
    pub(crate) fn string_counts(&self) -> impl Iterator<Item = (&str, &BTreeMap<String, u64>)> {
        let text_columns = self.columns.iter().filter(|(_, r#type, _)| *r#type == ColumnType::Text);
        text_columns.filter_map(|(name, _, accumulator)| Some((name.as_str(), accumulator.strings.as_ref()?)))
    }
}

impl ColumnAccumulator {
    /// Counts the values of an array, and returns its numeric values for [`add_moments`].
    fn count<'a>(&mut self, array: &'a dyn Array) -> Cow<'a, [f64]> {
        match ColumnView::new(array) {
            Some(ColumnView::Float(array)) => return self.count_numbers(array, order_key),
            Some(ColumnView::Integer(array)) => return self.count_integers(array),
            Some(ColumnView::Date(array)) => return self.count_integers(array),
            Some(ColumnView::DateTime(array)) => return self.count_integers(array),
            Some(ColumnView::Boolean(array)) => {
                self.nulls += array.null_count() as u64;
                self.values += (array.len() - array.null_count()) as u64;
                self.count_string("true", array.true_count() as u64);
                self.count_string("false", array.false_count() as u64);
            }
            Some(ColumnView::Text(array)) => self.count_strings(array),
            None => {}
        }
        Cow::default()
    }

    fn count_integers<T>(&mut self, array: &PrimitiveArray<T>) -> Cow<'static, [f64]>
    where
        T: ArrowPrimitiveType<Native: Into<i64>>,
    {
        self.count_numbers(array, Into::into).iter().map(|number| (*number).into() as f64).collect()
    }

    /// Counts the numbers of an array, and returns those that are not missing.
    fn count_numbers<'a, T: ArrowPrimitiveType>(
        &mut self,
        array: &'a PrimitiveArray<T>,
        key: impl Fn(T::Native) -> i64,
    ) -> Cow<'a, [T::Native]> {
        self.nulls += array.null_count() as u64;
        let numbers: Cow<[_]> = match array.nulls() {
            Some(nulls) => nulls.valid_indices().map(|row| array.value(row)).collect(),
            None => Cow::Borrowed(array.values()),
        };
        if self.numbers.is_none() {
            return numbers;
        }
        // Rows alternate between four counters, so that a run of equal values does not wait for a single one.
        let mut small = [[0_u64; 4]; SMALL_KEYS];
        for (row, key) in numbers.iter().map(|number| key(*number)).enumerate() {
            match usize::try_from(key).ok().and_then(|at| small.get_mut(at)) {
                Some(counters) => counters[row % 4] += 1,
                None if self.numbers.is_none() => break,
                None => self.count_number(key, 1),
            }
        }
        for (key, counters) in (0..).zip(small) {
            self.count_number(key, counters.iter().sum());
        }
        numbers
    }

    #[inline]
    fn count_number(&mut self, key: i64, rows: u64) {
        let Some(counts) = self.numbers.as_mut().filter(|_| rows > 0) else { return };
        match counts.binary_search_by_key(&key, |count| count.0) {
            Ok(at) => counts[at].1 += rows,
            Err(_) if counts.len() == MAX_COUNTS => self.numbers = None,
            Err(at) => counts.insert(at, (key, rows)),
        }
    }

    /// Counts strings in a hash map first, so that each distinct one takes a single search in the ordered map.
    fn count_strings(&mut self, array: &StringArray) {
        let mut counts = CellMap::<&str, u64>::default();
        for text in array {
            let Some(text) = text else {
                self.nulls += 1;
                continue;
            };
            self.track_non_numeric(text);
            self.values += 1;
            if self.strings.is_some() && counts.len() <= MAX_DISTINCT {
                *counts.entry(text).or_default() += 1;
            }
        }
        // The order is irrelevant: either all strings fit the limits, or the counts are dropped.
        counts.into_iter().for_each(|(text, rows)| self.count_string(text, rows));
    }

    /// Counts non-numeric values and records the first, as long as they are rare. A code such as `00501`
    /// shows that the column is text on purpose, and ends the tracking.
    fn track_non_numeric(&mut self, text: &str) {
        let Some(non_numeric) = &mut self.non_numeric else { return };
        let text = value::trim(text);
        let value_type = value::classify(text);
        let is_number = matches!(
            value_type,
            ValueType::Integer | ValueType::LongInteger | ValueType::Float | ValueType::Infinite
        );
        // The summary is part of the dataset ID, in which `007.1` counts as a number.
        if is_number || value_type == ValueType::Code && text.contains('.') {
            return;
        }
        if non_numeric.rows == 0 {
            non_numeric.first = self.values + self.nulls + 1;
            non_numeric.value = text.chars().take(MAX_NON_NUMERIC_CHARS).collect();
        }
        non_numeric.rows += 1;
        let is_code = !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
        if is_code || non_numeric.rows > NON_NUMERIC_ALLOWANCE.max(self.values / 10) {
            self.non_numeric = None;
        }
    }

    fn count_string(&mut self, text: &str, rows: u64) {
        let Some(counts) = self.strings.as_mut().filter(|_| rows > 0) else { return };
        if let Some(count) = counts.get_mut(text) {
            *count += rows;
            return;
        }
        match self.budget.checked_sub(text.len() + ENTRY_OVERHEAD_BYTES) {
            Some(budget) if counts.len() < MAX_DISTINCT => {
                self.budget = budget;
                counts.insert(text.to_owned(), rows);
            }
            Some(_) | None => self.strings = None,
        }
    }

    fn summary(&self, column: ColumnType) -> Summary {
        if self.values == 0 {
            return Summary::Blank;
        }
        match column {
            ColumnType::Boolean | ColumnType::Text => self.categories(),
            ColumnType::Integer | ColumnType::Float | ColumnType::Date | ColumnType::DateTime => {
                self.numeric(column)
            }
        }
    }

    /// Returns a numeric summary. Its values are finite even if the running sums overflowed.
    fn numeric(&self, column: ColumnType) -> Summary {
        let std = (self.squares / self.values as f64).max(0.0).sqrt();
        let count = |(key, rows): &(i64, u64)| Count { value: format_key(*key, column), rows: *rows };
        Summary::Numeric {
            min: self.min,
            max: self.max,
            mean: if self.mean.is_finite() { self.mean } else { self.min / 2.0 + self.max / 2.0 },
            std: if self.squares.is_finite() { std } else { f64::MAX },
            counts: self.numbers.iter().flatten().map(count).collect(),
        }
    }

    fn categories(&self) -> Summary {
        let is_rare = |values: &&NonNumericValues| values.rows > 0 && values.rows * 10 <= self.values;
        let strays = self.non_numeric.as_ref().filter(is_rare).cloned();
        let Some(counts) = &self.strings else {
            return Summary::Categories { distinct: None, top: Vec::new(), strays };
        };
        let mut top: Vec<_> = counts.iter().collect();
        top.sort_by_key(|(_, rows)| std::cmp::Reverse(**rows));
        top.truncate(MAX_COUNTS);
        let top = top.into_iter().map(|(value, rows)| Count { value: value.clone(), rows: *rows }).collect();
        Summary::Categories { distinct: Some(counts.len() as u64), top, strays }
    }
}

/// Accumulates up to [`LANES`] columns in lockstep until the shortest is exhausted, and advances their
/// slices. Each column is processed in row order, because rounding depends on the order.
fn add_moments(columns: &mut [(&mut ColumnAccumulator, &[f64])]) {
    let rows = columns.iter().map(|(_, values)| values.len()).min().unwrap_or(0);
    // Unused lanes duplicate other lanes.
    let lanes: [_; LANES] = std::array::from_fn(|lane| &columns[lane % columns.len()]);
    let values = lanes.map(|(_, values)| &values[..rows]);
    let gather = |part: fn(&ColumnAccumulator) -> f64| lanes.map(|(accumulator, _)| part(accumulator));
    let mut moments = LaneMoments {
        count: gather(|accumulator| accumulator.values as f64),
        min: gather(|accumulator| accumulator.min),
        max: gather(|accumulator| accumulator.max),
        mean: gather(|accumulator| accumulator.mean),
        squares: gather(|accumulator| accumulator.squares),
    };
    welford(&mut moments, values);
    for (lane, (accumulator, values)) in columns.iter_mut().enumerate() {
        accumulator.values += rows as u64;
        accumulator.min = moments.min[lane];
        accumulator.max = moments.max[lane];
        accumulator.mean = moments.mean[lane];
        accumulator.squares = moments.squares[lane];
        *values = &values[rows..];
    }
}

/// Running moments, with one column per lane.
#[derive(Clone, Copy)]
struct LaneMoments {
    count: [f64; LANES],
    min: [f64; LANES],
    max: [f64; LANES],
    mean: [f64; LANES],
    squares: [f64; LANES],
}

#[multiversion(targets("x86_64+avx2"))]
fn welford(moments: &mut LaneMoments, [a, b, c, d]: [&[f64]; LANES]) {
    let LaneMoments { mut count, mut min, mut max, mut mean, mut squares } = *moments;
    for (((a, b), c), d) in a.iter().zip(b).zip(c).zip(d) {
        let row = [*a, *b, *c, *d];
        for lane in 0..LANES {
            let value = row[lane] + 0.0;
            min[lane] = if value < min[lane] { value } else { min[lane] };
            max[lane] = if value > max[lane] { value } else { max[lane] };
            count[lane] += 1.0;
            let delta = value - mean[lane];
            mean[lane] += delta * (1.0 / count[lane]);
            squares[lane] += delta * (value - mean[lane]);
        }
    }
    *moments = LaneMoments { count, min, max, mean, squares };
}

/// Maps a float to an integer with the same ordering. Negative zero is treated as zero, as in all reported
/// statistics.
fn order_key(value: f64) -> i64 {
    flip((value + 0.0).to_bits() as i64)
}

/// Transforms float bits so that they sort by value. This function is its own inverse.
fn flip(bits: i64) -> i64 {
    if bits < 0 { bits ^ i64::MAX } else { bits }
}

fn format_key(key: i64, column: ColumnType) -> String {
    let mut text = String::new();
    match column {
        ColumnType::Float => value::write_float(f64::from_bits(flip(key) as u64), &mut text),
        ColumnType::Date => value::write_date(key, &mut text),
        ColumnType::DateTime => value::write_date_time(key, &mut text),
        ColumnType::Integer | ColumnType::Boolean | ColumnType::Text => text = key.to_string(),
    }
    text
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use arrow_array::{ArrayRef, Float64Array, StringArray};
    use proptest::prelude::*;

    use super::*;

    fn summarize(column: ColumnType, arrays: Vec<ArrayRef>) -> Column {
        let mut statistics = Statistics::new(&[("c".into(), column)]);
        for array in arrays {
            statistics.update(&RecordBatch::try_from_iter([("c", array)]).unwrap());
        }
        statistics.columns().remove(0)
    }

    fn floats(values: &[f64]) -> ArrayRef {
        Arc::new(Float64Array::from(values.to_vec()))
    }

    #[test]
    fn stays_finite_at_the_end_of_the_range() {
        let column = summarize(ColumnType::Float, vec![floats(&[f64::MAX, -f64::MAX, f64::MAX])]);
        let Summary::Numeric { min, max, mean, std, counts } = column.summary else { panic!("{column:?}") };
        assert_eq!((min, max, std), (-f64::MAX, f64::MAX, f64::MAX));
        assert!(mean.is_finite());
        assert_eq!(counts[0], Count { value: "-1.7976931348623157e308".into(), rows: 1 });
        assert_eq!(counts[1].rows, 2);
    }

    #[test]
    fn stops_counting_at_the_documented_limits() {
        let strings =
            |n: usize| Arc::new(StringArray::from_iter_values((0..n).map(|i| format!("{i:05}")))) as ArrayRef;
        let all = summarize(ColumnType::Text, vec![strings(MAX_DISTINCT)]).summary;
        let Summary::Categories { distinct: Some(10_000), top, strays: None } = all else {
            panic!("{all:?}")
        };
        assert_eq!((top.len(), top[63].value.as_str()), (MAX_COUNTS, "00063"));
        let beyond =
            summarize(ColumnType::Text, vec![strings(MAX_DISTINCT), strings(MAX_DISTINCT + 1)]).summary;
        assert_eq!(beyond, Summary::Categories { distinct: None, top: vec![], strays: None });
        let long =
            Arc::new(StringArray::from_iter_values((0..70).map(|i| format!("{i}{}", "x".repeat(1 << 20)))));
        assert_eq!(
            summarize(ColumnType::Text, vec![long]).summary,
            Summary::Categories { distinct: None, top: vec![], strays: None }
        );
        let numbers: Vec<_> = (0..=MAX_COUNTS).map(|i| i as f64).collect();
        let counts = |values: &[f64]| match summarize(ColumnType::Float, vec![floats(values)]).summary {
            Summary::Numeric { counts, .. } => counts.len(),
            Summary::Blank | Summary::Categories { .. } => panic!("expected a numeric summary"),
        };
        assert_eq!((counts(&numbers[1..]), counts(&numbers)), (MAX_COUNTS, 0));
    }

    #[test]
    fn top_values_are_sorted_by_count_then_value() {
        let array = Arc::new(StringArray::from(vec![Some("b"), Some("a"), None, Some("c"), Some("c")]));
        let column = summarize(ColumnType::Text, vec![array]);
        let count = |value: &str, rows| Count { value: value.into(), rows };
        let top = vec![count("c", 2), count("a", 1), count("b", 1)];
        assert_eq!(
            (column.nulls, column.summary),
            (1, Summary::Categories { distinct: Some(3), top, strays: None })
        );
        assert_eq!(summarize(ColumnType::Text, vec![]).summary, Summary::Blank);
    }

    #[test]
    fn rare_non_numeric_values_are_reported() {
        let strays = |strings: Vec<Option<String>>| {
            let arrays = strings.chunks(7).map(|part| Arc::new(StringArray::from(part.to_vec())) as ArrayRef);
            match summarize(ColumnType::Text, arrays.collect()).summary {
                Summary::Categories { strays, .. } => strays,
                Summary::Numeric { .. } | Summary::Blank => panic!("expected a categorical summary"),
            }
        };
        let strings = |odd: &[(usize, &str)]| -> Vec<Option<String>> {
            let mut strings: Vec<_> = (0..40).map(|n| (n != 3).then(|| format!("{n}.5"))).collect();
            odd.iter().for_each(|(row, text)| strings[row - 1] = Some((*text).into()));
            strings
        };
        let reported =
            strays(strings(&[(30, "n. a."), (12, "1,5")])).expect("2 of 39 is below the threshold");
        assert_eq!(reported.to_string(), "\"1,5\" in row 12 and one more");
        assert_eq!(strays(strings(&[(1, &"x".repeat(99))])).expect("one").value.len(), MAX_NON_NUMERIC_CHARS);
        assert_eq!(strays(strings(&[])), None);
        assert_eq!(strays(strings(&[(9, "00501")])), None, "codes");
        assert_eq!(strays(strings(&[(1, "a"), (2, "b"), (5, "c"), (6, "d")])), None, "more than a tenth");
        assert_eq!(strays((0..99).map(|n| Some(format!("word {n}"))).collect()), None);
    }

    proptest! {
        #[test]
        fn lanes_are_bit_identical_to_a_scalar_loop(
            rows in prop::collection::vec(prop::array::uniform7(prop::option::of(-1e6..1e6)), 1..99),
        ) {
            let types: Vec<_> = (0..7).map(|at| (at.to_string(), ColumnType::Float)).collect();
            let values = |at: usize| rows.iter().map(move |row| row[at]);
            let array = |at: usize| (at.to_string(), Arc::new(Float64Array::from_iter(values(at))) as ArrayRef);
            let mut statistics = Statistics::new(&types);
            statistics.update(&RecordBatch::try_from_iter((0..7).map(array)).unwrap());
            for (at, (.., accumulator)) in statistics.columns.iter().enumerate() {
                let mut mean = 0.0;
                let mut squares = 0.0;
                for (count, value) in (1..).zip(values(at).flatten()) {
                    let delta = value - mean;
                    mean += delta * (1.0 / f64::from(count));
                    squares += delta * (value - mean);
                }
                prop_assert_eq!((accumulator.mean, accumulator.squares), (mean, squares));
            }
        }

        #[test]
        fn matches_exact_sums_for_any_chunking(
            values in prop::collection::vec(-1000_i32..1000, 1..200),
            cut in 0_usize..200,
        ) {
            let values: Vec<f64> = values.into_iter().map(|v| f64::from(v) / 8.0).collect();
            let (a, b) = values.split_at(cut.min(values.len()));
            let whole = summarize(ColumnType::Float, vec![floats(&values)]);
            prop_assert_eq!(&whole, &summarize(ColumnType::Float, vec![floats(a), floats(b)]));
            let Summary::Numeric { min, max, mean, std, counts } = whole.summary else { panic!("expected a numeric summary") };
            // Sums of multiples of 1/8 in this range are exact.
            let n = values.len() as f64;
            let exact = values.iter().sum::<f64>() / n;
            let variance = values.iter().map(|v| v * v).sum::<f64>() / n - exact * exact;
            prop_assert!((mean - exact).abs() < 1e-9 && (std * std - variance).abs() < 1e-7);
            prop_assert_eq!(min, values.iter().copied().fold(f64::INFINITY, f64::min));
            prop_assert_eq!(max, values.iter().copied().fold(f64::NEG_INFINITY, f64::max));
            if !counts.is_empty() {
                prop_assert_eq!(counts.iter().map(|count| count.rows).sum::<u64>(), values.len() as u64);
                let read: Vec<f64> = counts.iter().map(|count| count.value.parse().unwrap()).collect();
                prop_assert!(read.windows(2).all(|pair| pair[0] < pair[1]));
            }
        }
    }
}
