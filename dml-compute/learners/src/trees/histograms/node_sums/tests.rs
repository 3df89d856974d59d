use dml_core::rng;
use ndarray::Array2;

use super::*;
use crate::trees::{
    binning::{binned::BinnedTable, bins::Bins},
    growth::{
        grow::{SplitSampling, TreeLimits},
        split_rules::{NO_RULES, SplitRules},
    },
    histograms::{
        histogram::tests::table,
        stats::{GradientStats, PackedClassCounts, Quantizer, WideClassCounts},
    },
    interrupt::Interrupt,
};

const ROWS: usize = 5000;
const WIDTH: usize = 53;

/// Returns a table with one dense feature, one constant one, and default bins that are first, in the middle and
/// missing. It has no sparse copy yet.
fn mostly_defaults() -> (Bins, BinnedTable) {
    let value = |(row, feature): (usize, usize)| {
        let draw = rng::below(feature as u64, row as u64, 200) as f64;
        match feature {
            7 => draw,
            8 => 1.0,
            _ if draw < 10.0 => draw,
            _ => [0.0, 4.5, f64::NAN][feature % 3],
        }
    };
    let x = Array2::from_shape_fn((ROWS, WIDTH), value);
    let bins = Bins::of(&x, 255);
    let table = BinnedTable::from_matrix(&bins, &x, (0..ROWS).map(target).collect());
    (bins, table)
}

fn target(row: usize) -> f64 {
    rng::uniform(99, row as u64)
}

fn compress(table: &mut BinnedTable) {
    table.sparse = SparseRows::new(table, &Interrupt::default()).unwrap();
}

fn gradients() -> GradientStats<3> {
    GradientStats::derivatives(ROWS, (1.0, 0.25), |row| (target(row) - 0.5, 0.1 + target(row + 1) / 8.0))
}

fn grower<'a, S: SplitStats>(
    (bins, table): &'a (Bins, BinnedTable),
    stats: &'a S,
    interrupt: &'a Interrupt<'a>,
) -> TreeGrower<'a, S> {
    let limits = TreeLimits { max_leaves: 80, max_depth: 0, min_leaf: 3, min_split: 2, max_bytes: 0 };
    let sampling = SplitSampling { features: table.width, random_cuts: false, seed: 0 };
    TreeGrower { bins, table, stats, limits, sampling, parallel: true, interrupt }
}

/// Splits off ever smaller nodes, and compares the sums of each with those of its rows, added one at a time.
fn check_sums<S: SplitStats>(data: &(Bins, BinnedTable), stats: &S) {
    let interrupt = Interrupt::default();
    let grower = grower(data, stats, &interrupt);
    let check = |sums: &NodeSums, rows: &[u32]| {
        let mut actual = Histogram::empty(grower.table, stats.zero().as_ref().len());
        let mut expected = actual.clone();
        expected.add_rows(grower.table, stats, rows, 1);
        match sums {
            NodeSums::None => return assert!(rows.len() < MIN_HISTOGRAM_ROWS),
            NodeSums::Packed(packed) => unpack_into::<S, 1>(stats, packed.words(), actual.cells_mut()),
            NodeSums::Unpacked(histogram) => actual.clone_from(histogram),
        }
        assert!(actual == expected, "{} rows", rows.len());
    };
    let mut rows = Vec::from_iter(0..ROWS as u32);
    let mut sums = grower.sums(&rows, 0);
    for (seed, divisor) in (0..).zip([2, 30, 2, 30, 400, 2, 2, 2, 2]) {
        let is_small = |row: &u32| rng::below(seed, u64::from(*row), divisor) == 0;
        let (small, large): (Vec<_>, Vec<_>) = rows.into_iter().partition(is_small);
        let [small_sums, large_sums] = grower.child_sums(sums, [&small, &large], 0);
        check(&small_sums, &small);
        check(&large_sums, &large);
        rows = large;
        sums = large_sums;
    }
}

#[test]
fn dense_and_sparse_sums_equal_those_of_single_rows() {
    let mut data = mostly_defaults();
    let features = Some((1..WIDTH).step_by(2).collect());
    let sampled = gradients().with_rules(SplitRules { features, ..NO_RULES.clone() });
    let wide = Quantizer::<3, true>::new(1.0, 1.0);
    let classes = || (0..ROWS).map(|row| ((target(row) * 3.0) as u32, 2));
    for is_compressed in [false, true] {
        assert_eq!(SparseRows::for_tree(&data.1, &sampled).is_some(), is_compressed);
        check_sums(&data, &gradients());
        check_sums(&data, &sampled);
        check_sums(&data, &GradientStats::squared_error(&Vec::from_iter((0..ROWS).map(target)), |_| 31));
        check_sums(&data, &wide.stats((0..ROWS).map(|row| wide.word(target(row) - 0.5, 0.3)).collect()));
        check_sums(&data, &PackedClassCounts::new([1.0; 3], classes()));
        check_sums(&data, &WideClassCounts::new(vec![1.0; 5], classes()));
        compress(&mut data.1);
    }
}

/// Compares the sums of the largest packed node with those of its rows, added one at a time.
fn check_full_words<S: SplitStats>(table: &BinnedTable, stats: &S) {
    let rows = Vec::from_iter(0..WORD_CAPACITY);
    let mut actual = Histogram::empty(table, stats.zero().as_ref().len());
    let mut expected = actual.clone();
    expected.add_rows(table, stats, &rows, 1);
    let packed = PackedHistogram::build(table, stats, &rows, false);
    unpack_into::<S, 1>(stats, packed.words(), actual.cells_mut());
    assert!(actual == expected);
}

#[test]
fn packed_sums_hold_the_largest_gradients_and_weights() {
    let (_, mut table) = mostly_defaults();
    let quantizer = Quantizer::<2>::new(1.0);
    for is_compressed in [false, true] {
        assert_eq!(table.sparse.is_some(), is_compressed);
        for gradient in [f64::MIN, f64::MAX] {
            check_full_words(&table, &quantizer.stats(vec![quantizer.word(gradient, u32::MAX); ROWS]));
            check_full_words(&table, &GradientStats::derivatives(ROWS, (1.0, 1.0), |_| (gradient, f64::MAX)));
        }
        compress(&mut table);
    }
}

#[test]
fn a_sparse_copy_and_speculation_do_not_affect_the_tree() {
    let mut data = mostly_defaults();
    let stats = gradients();
    let interrupt = Interrupt::default();
    let rows = || Vec::from_iter(0..ROWS as u32);
    let serial = TreeGrower { parallel: false, ..grower(&data, &stats, &interrupt) };
    let dense = serial.grow(rows(), false).unwrap().tree;
    compress(&mut data.1);
    let pool = rayon::ThreadPoolBuilder::new().num_threads(3).build().unwrap();
    let sparse = pool.install(|| grower(&data, &stats, &interrupt).grow(rows(), false)).unwrap().tree;
    assert_eq!(dense.leaves(), 80);
    assert_eq!(dense, sparse);
}

#[test]
fn only_a_sparse_table_is_copied_and_within_its_estimate() {
    let (_, mut sparse) = mostly_defaults();
    compress(&mut sparse);
    assert!(sparse.sparse.unwrap().bytes() as f64 <= SparseRows::max_bytes(ROWS as f64, WIDTH));
    let (bins, dense) = table(100, WIDTH);
    for mut table in [dense, BinnedTable::empty(&bins)] {
        compress(&mut table);
        assert!(table.sparse.is_none());
    }
}
