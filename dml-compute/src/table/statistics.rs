//! Statistics of a table's columns, gathered chunk by chunk in the order of its rows.
//!
//! Mean and deviation by Welford's recurrence ("Note on a method for calculating corrected sums of squares and
//! products", Technometrics 4, 1962), so that they neither cancel nor depend on how rows are cut into chunks.

use std::{borrow::Cow, collections::BTreeMap};

use arrow_array::{Array, ArrowPrimitiveType, PrimitiveArray, RecordBatch, StringArray};
use dml_core::{
    Column, ColumnType, Summary,
    dataset::{Count, MAX_COUNTS, MAX_DISTINCT, MAX_STRAY, Strays},
};
use multiversion::multiversion;
use rayon::prelude::*;

use super::{
    column::ColumnView,
    value::{self, ValueType},
};

/// How many bytes the distinct texts of a whole table may take while they are counted, shared evenly by its columns.
const COUNTED_BYTES: usize = 64 << 20;

/// What counting a text costs beside its bytes.
const COUNT_BYTES: usize = 64;

/// How many columns are added up side by side: each value waits for the one before it in its column, and not for those
/// beside it.
const LANES: usize = 4;

/// How many texts are looked at before a column with more than one in ten of them is no column of numbers.
const FEW: u64 = 10;

/// The statistics of the rows seen so far.
///
/// A column of text is counted until it has more than [`MAX_DISTINCT`] values, or its values take more than their share
/// of 64 MiB; after that neither their number nor the most frequent are known.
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
    /// Counts of numbers by their ordered bits, ascending; none if there are too many.
    numbers: Option<Vec<(i64, u64)>>,
    /// Counts of texts; none if there are too many.
    texts: Option<BTreeMap<String, u64>>,
    /// How many bytes further texts may take.
    room: usize,
    /// Texts among numbers; none if there are too many.
    strays: Option<Strays>,
}

impl Statistics {
    /// No rows yet, of a table with these columns.
    pub fn new(columns: &[(String, ColumnType)]) -> Self {
        let room = COUNTED_BYTES / columns.len().max(1);
        let tally = || ColumnAccumulator {
            min: f64::INFINITY,
            max: f64::NEG_INFINITY,
            numbers: Some(Vec::new()),
            texts: Some(BTreeMap::new()),
            room,
            strays: Some(Strays::default()),
            ..ColumnAccumulator::default()
        };
        Self { columns: columns.iter().map(|(name, column)| (name.clone(), *column, tally())).collect() }
    }

    /// The next rows: a batch with these very columns.
    pub fn update(&mut self, batch: &RecordBatch) {
        let columns = self.columns.par_chunks_mut(LANES).zip(batch.columns().par_chunks(LANES));
        columns.for_each(|(columns, arrays)| {
            let tallies = columns.iter_mut().map(|(.., tally)| tally);
            let numbers: Vec<_> = tallies.zip(arrays).map(|(tally, array)| tally.count(array)).collect();
            let tallies = columns.iter_mut().map(|(.., tally)| tally);
            let mut left: Vec<_> = tallies.zip(numbers.iter().map(|numbers| &**numbers)).collect();
            loop {
                left.retain(|(_, numbers)| !numbers.is_empty());
                if left.is_empty() {
                    return;
                }
                add_moments(&mut left);
            }
        });
    }

    /// The columns with the statistics of the rows so far.
    pub fn columns(&self) -> Vec<Column> {
        let column = |(name, column, tally): &(String, ColumnType, ColumnAccumulator)| Column {
            name: name.clone(),
            r#type: *column,
            nulls: tally.nulls,
            summary: tally.summary(*column),
        };
        self.columns.iter().map(column).collect()
    }
}

impl ColumnAccumulator {
    /// Counts the next values, and gives the numbers among them for [`add_moments`].
    fn count<'a>(&mut self, array: &'a dyn Array) -> Cow<'a, [f64]> {
        match ColumnView::new(array) {
            Some(ColumnView::Float(array)) => return self.count_numbers(array, ordered),
            Some(ColumnView::Integer(array)) => return self.count_whole(array),
            Some(ColumnView::Date(array)) => return self.count_whole(array),
            Some(ColumnView::DateTime(array)) => return self.count_whole(array),
            Some(ColumnView::Boolean(array)) => {
                self.nulls += array.null_count() as u64;
                self.values += (array.len() - array.null_count()) as u64;
                self.count_text("true", array.true_count() as u64);
                self.count_text("false", array.false_count() as u64);
            }
            Some(ColumnView::Text(array)) => self.count_texts(array),
            None => {}
        }
        Cow::default()
    }

    fn count_whole<T>(&mut self, array: &PrimitiveArray<T>) -> Cow<'static, [f64]>
    where
        T: ArrowPrimitiveType<Native: Into<i64>>,
    {
        self.count_numbers(array, Into::into).iter().map(|number| (*number).into() as f64).collect()
    }

    /// Gives those that are not blank.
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
        for key in numbers.iter().map(|number| key(*number)) {
            let Some(counts) = &mut self.numbers else { break };
            match counts.binary_search_by_key(&key, |count| count.0) {
                Ok(at) => counts[at].1 += 1,
                Err(_) if counts.len() == MAX_COUNTS => self.numbers = None,
                Err(at) => counts.insert(at, (key, 1)),
            }
        }
        numbers
    }

    /// A text is counted in a slot of its own until another needs that: most columns have few, and few are looked up.
    fn count_texts(&mut self, array: &StringArray) {
        let mut recent = [("", 0); 256];
        for text in array {
            let Some(text) = text else {
                self.nulls += 1;
                continue;
            };
            self.look_for_numbers(text);
            self.values += 1;
            let slot = &mut recent[usize::from(slot(text.as_bytes()))];
            if slot.0 != text {
                let (other, rows) = std::mem::replace(slot, (text, 0));
                self.count_text(other, rows);
            }
            slot.1 += 1;
        }
        recent.into_iter().for_each(|(text, rows)| self.count_text(text, rows));
    }

    /// Keeps the first text that is no number, as long as there are few of them. Codes such as `00501` are no numbers by
    /// intention.
    fn look_for_numbers(&mut self, text: &str) {
        let Some(strays) = &mut self.strays else { return };
        let text = value::trim(text);
        if matches!(value::classify(text), ValueType::Integer | ValueType::Float | ValueType::Infinite) {
            return;
        }
        if strays.rows == 0 {
            strays.first = self.values + self.nulls + 1;
            strays.value = text.chars().take(MAX_STRAY).collect();
        }
        strays.rows += 1;
        let is_code = !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
        if is_code || strays.rows > FEW.max(self.values / 10) {
            self.strays = None;
        }
    }

    fn count_text(&mut self, text: &str, rows: u64) {
        let Some(counts) = self.texts.as_mut().filter(|_| rows > 0) else { return };
        if let Some(count) = counts.get_mut(text) {
            *count += rows;
            return;
        }
        match self.room.checked_sub(text.len() + COUNT_BYTES) {
            Some(room) if counts.len() < MAX_DISTINCT => {
                self.room = room;
                counts.insert(text.to_owned(), rows);
            }
            Some(_) | None => self.texts = None,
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

    /// Sums of numbers near the end of the range overflow; what is told stays finite.
    fn numeric(&self, column: ColumnType) -> Summary {
        let std = (self.squares / self.values as f64).max(0.0).sqrt();
        let count = |(key, rows): &(i64, u64)| Count { value: written(*key, column), rows: *rows };
        Summary::Numeric {
            min: self.min,
            max: self.max,
            mean: if self.mean.is_finite() { self.mean } else { self.min / 2.0 + self.max / 2.0 },
            std: if self.squares.is_finite() { std } else { f64::MAX },
            counts: self.numbers.iter().flatten().map(count).collect(),
        }
    }

    fn categories(&self) -> Summary {
        let few = |strays: &&Strays| strays.rows > 0 && strays.rows * 10 <= self.values;
        let strays = self.strays.as_ref().filter(few).cloned();
        let Some(counts) = &self.texts else {
            return Summary::Categories { distinct: None, top: Vec::new(), strays };
        };
        let mut top: Vec<_> = counts.iter().collect();
        top.sort_by_key(|(_, rows)| std::cmp::Reverse(**rows));
        top.truncate(MAX_COUNTS);
        let top = top.into_iter().map(|(value, rows)| Count { value: value.clone(), rows: *rows }).collect();
        Summary::Categories { distinct: Some(counts.len() as u64), top, strays }
    }
}

/// Tells most texts of a column apart by their length and three of their bytes.
fn slot(text: &[u8]) -> u8 {
    let [first, .., last] = *text else { return text.first().copied().unwrap_or(0) };
    let bytes = u32::from_le_bytes([first, text[text.len() / 2], last, text.len() as u8]);
    (bytes.wrapping_mul(0x9E37_79B9) >> 24) as u8
}

/// Adds as many numbers of one to [`LANES`] columns as all of them have, and takes those off. In each column one comes after
/// the other, since what the mean is rounded to depends on their order.
fn add_moments(columns: &mut [(&mut ColumnAccumulator, &[f64])]) {
    let rows = columns.iter().map(|(_, values)| values.len()).min().unwrap_or(0);
    // Lanes that are left over do the same as others.
    let lanes: [_; LANES] = std::array::from_fn(|lane| &columns[lane % columns.len()]);
    let values = lanes.map(|(_, values)| &values[..rows]);
    let of = |part: fn(&ColumnAccumulator) -> f64| lanes.map(|(tally, _)| part(tally));
    let mut moments = LaneMoments {
        count: of(|tally| tally.values as f64),
        min: of(|tally| tally.min),
        max: of(|tally| tally.max),
        mean: of(|tally| tally.mean),
        squares: of(|tally| tally.squares),
    };
    welford(&mut moments, values);
    for (lane, (tally, values)) in columns.iter_mut().enumerate() {
        tally.values += rows as u64;
        (tally.min, tally.max) = (moments.min[lane], moments.max[lane]);
        (tally.mean, tally.squares) = (moments.mean[lane], moments.squares[lane]);
        *values = &values[rows..];
    }
}

/// Of columns side by side.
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

/// The bits of a number as an integer of the same order. The two zeros are one, here and in all that is told.
fn ordered(value: f64) -> i64 {
    flip((value + 0.0).to_bits() as i64)
}

/// Makes bits of floats ascend with their values, and is its own inverse.
fn flip(bits: i64) -> i64 {
    if bits < 0 { bits ^ i64::MAX } else { bits }
}

fn written(key: i64, column: ColumnType) -> String {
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

    fn of(column: ColumnType, arrays: Vec<ArrayRef>) -> Column {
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
        let column = of(ColumnType::Float, vec![floats(&[f64::MAX, -f64::MAX, f64::MAX])]);
        let Summary::Numeric { min, max, mean, std, counts } = column.summary else { panic!("{column:?}") };
        assert_eq!((min, max, std), (-f64::MAX, f64::MAX, f64::MAX));
        assert!(mean.is_finite());
        assert_eq!(counts[0], Count { value: "-1.7976931348623157e308".into(), rows: 1 });
        assert_eq!(counts[1].rows, 2);
    }

    #[test]
    fn stops_counting_where_it_says() {
        let texts =
            |n: usize| Arc::new(StringArray::from_iter_values((0..n).map(|i| format!("{i:05}")))) as ArrayRef;
        let all = of(ColumnType::Text, vec![texts(MAX_DISTINCT)]).summary;
        let Summary::Categories { distinct: Some(10_000), top, strays: None } = all else {
            panic!("{all:?}")
        };
        assert_eq!((top.len(), top[63].value.as_str()), (MAX_COUNTS, "00063"));
        let beyond = of(ColumnType::Text, vec![texts(MAX_DISTINCT), texts(MAX_DISTINCT + 1)]).summary;
        assert_eq!(beyond, Summary::Categories { distinct: None, top: vec![], strays: None });
        let long =
            Arc::new(StringArray::from_iter_values((0..70).map(|i| format!("{i}{}", "x".repeat(1 << 20)))));
        assert_eq!(
            of(ColumnType::Text, vec![long]).summary,
            Summary::Categories { distinct: None, top: vec![], strays: None }
        );
        let numbers: Vec<_> = (0..=MAX_COUNTS).map(|i| i as f64).collect();
        let counts = |values: &[f64]| match of(ColumnType::Float, vec![floats(values)]).summary {
            Summary::Numeric { counts, .. } => counts.len(),
            Summary::Blank | Summary::Categories { .. } => panic!("a number"),
        };
        assert_eq!((counts(&numbers[1..]), counts(&numbers)), (MAX_COUNTS, 0));
    }

    #[test]
    fn the_most_frequent_come_first_and_ties_in_the_order_of_texts() {
        let array = Arc::new(StringArray::from(vec![Some("b"), Some("a"), None, Some("c"), Some("c")]));
        let column = of(ColumnType::Text, vec![array]);
        let count = |value: &str, rows| Count { value: value.into(), rows };
        let top = vec![count("c", 2), count("a", 1), count("b", 1)];
        assert_eq!(
            (column.nulls, column.summary),
            (1, Summary::Categories { distinct: Some(3), top, strays: None })
        );
        assert_eq!(of(ColumnType::Text, vec![]).summary, Summary::Blank);
    }

    #[test]
    fn few_texts_among_numbers_are_told() {
        let strays = |texts: Vec<Option<String>>| {
            let arrays = texts.chunks(7).map(|part| Arc::new(StringArray::from(part.to_vec())) as ArrayRef);
            match of(ColumnType::Text, arrays.collect()).summary {
                Summary::Categories { strays, .. } => strays,
                Summary::Numeric { .. } | Summary::Blank => panic!("a text"),
            }
        };
        let texts = |odd: &[(usize, &str)]| -> Vec<Option<String>> {
            let mut texts: Vec<_> = (0..40).map(|n| (n != 3).then(|| format!("{n}.5"))).collect();
            odd.iter().for_each(|(row, text)| texts[row - 1] = Some((*text).into()));
            texts
        };
        let told = strays(texts(&[(30, "n. a."), (12, "1,5")])).expect("two of 39 are few");
        assert_eq!(told.to_string(), "\"1,5\" in row 12 and one more");
        assert_eq!(strays(texts(&[(1, &"x".repeat(99))])).expect("one").value.len(), MAX_STRAY);
        assert_eq!(strays(texts(&[])), None);
        assert_eq!(strays(texts(&[(9, "00501")])), None, "codes");
        assert_eq!(strays(texts(&[(1, "a"), (2, "b"), (5, "c"), (6, "d")])), None, "more than a tenth");
        assert_eq!(strays((0..99).map(|n| Some(format!("word {n}"))).collect()), None);
    }

    proptest! {
        #[test]
        fn columns_side_by_side_have_the_bits_of_a_plain_loop(
            rows in prop::collection::vec(prop::array::uniform7(prop::option::of(-1e6..1e6)), 1..99),
        ) {
            let types: Vec<_> = (0..7).map(|at| (at.to_string(), ColumnType::Float)).collect();
            let values = |at: usize| rows.iter().map(move |row| row[at]);
            let array = |at: usize| (at.to_string(), Arc::new(Float64Array::from_iter(values(at))) as ArrayRef);
            let mut statistics = Statistics::new(&types);
            statistics.update(&RecordBatch::try_from_iter((0..7).map(array)).unwrap());
            for (at, (.., tally)) in statistics.columns.iter().enumerate() {
                let (mut mean, mut squares) = (0.0, 0.0);
                for (count, value) in (1..).zip(values(at).flatten()) {
                    let delta = value - mean;
                    mean += delta * (1.0 / f64::from(count));
                    squares += delta * (value - mean);
                }
                prop_assert_eq!((tally.mean, tally.squares), (mean, squares));
            }
        }

        #[test]
        fn agrees_with_sums_however_rows_are_cut(
            values in prop::collection::vec(-1000_i32..1000, 1..200),
            cut in 0_usize..200,
        ) {
            let values: Vec<f64> = values.into_iter().map(|v| f64::from(v) / 8.0).collect();
            let (a, b) = values.split_at(cut.min(values.len()));
            let whole = of(ColumnType::Float, vec![floats(&values)]);
            prop_assert_eq!(&whole, &of(ColumnType::Float, vec![floats(a), floats(b)]));
            let Summary::Numeric { min, max, mean, std, counts } = whole.summary else { panic!("a number") };
            // Eighths of small integers add without rounding.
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
