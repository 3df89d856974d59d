//! Reduces every kind of split to a comparison of bytes.
//!
//! A *plane* holds one byte for each row of a block. For numeric splits, it is the value's rank among up to 255
//! thresholds. For categorical splits, each of its bits is the outcome of one split.

use std::collections::{BTreeMap, BTreeSet};

use dml_compute_base::kernels::quickscorer::{THRESHOLDS, rank_column, signed};

use super::Precision;
use crate::tree::{Node, Test, ZERO};

/// The maximum total size of the lookup tables.
const MAX_TABLE_BYTES: usize = 64 << 20;

/// The number of categorical splits per plane. The sign bit stays clear.
const SETS_PER_PLANE: usize = 7;

/// A split that sends a row right if its byte of the plane, masked, exceeds `rank`.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct ByteTest {
    pub(super) plane: u32,
    pub(super) rank: i8,
    pub(super) mask: i8,
}

/// Computes the planes of rows: two per numeric column, and then those of the categorical ones.
#[derive(Debug)]
pub(super) struct PlaneEncoder {
    numeric: Vec<NumericColumn>,
    categorical: Vec<CategoricalColumn>,
    pub(super) planes: usize,
    precision: Precision,
}

#[derive(Debug)]
struct NumericColumn {
    feature: usize,
    zero_is_missing: bool,
    /// In ascending order, padded with infinity.
    thresholds: [f64; THRESHOLDS],
}

#[derive(Debug)]
struct CategoricalColumn {
    feature: usize,
    /// The codes that any split names, in ascending order.
    codes: Vec<u32>,
    /// For each plane, the byte of each of `codes`, of any other code, and of a missing value.
    tables: Vec<i8>,
}

/// The indices of a feature's splits, by the codes that go left and by whether missing values do.
type SplitsBySet<'a> = BTreeMap<(&'a [u32], bool), Vec<usize>>;

impl PlaneEncoder {
    /// Returns an encoder and each node's test, or `None` if the tables would be too large. The test of a leaf
    /// sends no row right.
    pub(super) fn new<'a>(
        nodes: impl Iterator<Item = &'a Node>,
        precision: Precision,
    ) -> Option<(Self, Vec<ByteTest>)> {
        let mut numeric = BTreeMap::<_, Vec<_>>::new();
        let mut categorical = BTreeMap::<_, SplitsBySet>::new();
        let mut tests = Vec::new();
        for (index, node) in nodes.enumerate() {
            tests.push(ByteTest::default());
            let Node::Split { feature, ref test, missing_left, .. } = *node else { continue };
            match test {
                Test::AtMost(threshold) | Test::NonzeroAtMost(threshold) => {
                    let column = (feature, matches!(test, Test::NonzeroAtMost(_)));
                    numeric.entry(column).or_default().push((*threshold, missing_left, index));
                }
                Test::OneOf(codes) => {
                    categorical
                        .entry(feature)
                        .or_default()
                        .entry((codes, missing_left))
                        .or_default()
                        .push(index);
                }
            }
        }
        let mut encoder = Self { numeric: Vec::new(), categorical: Vec::new(), planes: 0, precision };
        let mut budget = MAX_TABLE_BYTES;
        for ((feature, zero_is_missing), mut splits) in numeric {
            splits.sort_unstable_by(|a, b| a.0.total_cmp(&b.0));
            let distinct: Vec<_> = splits.chunk_by(|a, b| a.0 == b.0).collect();
            for column in distinct.chunks(THRESHOLDS - 1) {
                budget = budget.checked_sub(size_of::<NumericColumn>())?;
                let mut thresholds = [f64::INFINITY; THRESHOLDS];
                for (rank, equal) in column.iter().enumerate() {
                    for &(threshold, missing_left, index) in *equal {
                        thresholds[rank] = threshold;
                        let plane = encoder.planes as u32 + u32::from(missing_left);
                        tests[index] = ByteTest { plane, rank: signed(rank), mask: !0 };
                    }
                }
                encoder.numeric.push(NumericColumn { feature, zero_is_missing, thresholds });
                encoder.planes += 2;
            }
        }
        for (feature, sets) in categorical {
            encoder.add_categorical(feature, sets, &mut tests, &mut budget)?;
        }
        Some((encoder, tests))
    }

    fn add_categorical(
        &mut self,
        feature: usize,
        sets: SplitsBySet,
        tests: &mut [ByteTest],
        budget: &mut usize,
    ) -> Option<()> {
        let codes: BTreeSet<u32> = sets.keys().flat_map(|(codes, _)| *codes).copied().collect();
        let codes = Vec::from_iter(codes);
        let planes = sets.len().div_ceil(SETS_PER_PLANE);
        let entries = codes.len() + 2;
        *budget = budget.checked_sub(planes.checked_mul(entries)?)?;
        let mut tables = vec![i8::MAX; planes * entries];
        for (position, ((left, missing_left), splits)) in sets.into_iter().enumerate() {
            let plane = position / SETS_PER_PLANE;
            let mask = 1 << (position % SETS_PER_PLANE);
            let left = left.iter().map(|code| codes.partition_point(|other| other < code));
            for entry in left.chain(missing_left.then_some(entries - 1)) {
                tables[plane * entries + entry] &= !mask;
            }
            for index in splits {
                tests[index] = ByteTest { plane: (self.planes + plane) as u32, rank: 0, mask };
            }
        }
        self.categorical.push(CategoricalColumn { feature, codes, tables });
        self.planes += planes;
        Some(())
    }

    /// Writes the planes of up to `N` rows.
    pub(super) fn encode<const N: usize>(&self, rows: &[f64], width: usize, planes: &mut [[i8; N]]) {
        let values = |feature: usize| rows.chunks_exact(width).map(move |row| row[feature]);
        let (numeric, categorical) = planes.split_at_mut(2 * self.numeric.len());
        for (column, planes) in self.numeric.iter().zip(numeric.as_chunks_mut().0) {
            let values = values(column.feature);
            if column.zero_is_missing {
                let values = values.map(|value| if value.abs() <= ZERO { f64::NAN } else { value });
                rank_column(&column.thresholds, values, planes);
            } else {
                rank_column(&column.thresholds, values, planes);
            }
        }
        let mut planes = categorical.iter_mut();
        for CategoricalColumn { feature, codes, tables } in &self.categorical {
            let mut entries = [0; N];
            for (entry, value) in entries.iter_mut().zip(values(*feature)) {
                let found = self.precision.code(value).and_then(|code| codes.binary_search(&code).ok());
                *entry = found.unwrap_or(codes.len() + usize::from(value.is_nan()));
            }
            for (table, plane) in tables.chunks_exact(codes.len() + 2).zip(&mut planes) {
                plane.iter_mut().zip(&entries).for_each(|(byte, entry)| *byte = table[*entry]);
            }
        }
    }
}
