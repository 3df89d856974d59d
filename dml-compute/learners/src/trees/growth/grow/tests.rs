use super::*;
use crate::trees::{
    boosting::binned_tree::BinnedTree,
    histograms::{histogram::tests::table, stats::GradientStats},
    stored::tree::TreeNode,
};

fn grow(limits: TreeLimits, features: usize, rows: usize) -> (Tree, usize) {
    let (bins, table) = table(rows, 6);
    let mean = table.y.iter().sum::<f64>() / rows as f64;
    let residuals = table.y.iter().map(|y| y - mean).collect::<Vec<_>>();
    let stats = GradientStats::squared_error(&residuals, |_| 1);
    let sampling = SplitSampling { features, random_cuts: false, seed: 5 };
    let grower = TreeGrower {
        bins: &bins,
        table: &table,
        stats: &stats,
        limits,
        sampling,
        parallel: true,
        interrupt: &Interrupt::default(),
    };
    (grower.grow((0..rows as u32).collect(), false).unwrap().tree, rows)
}

fn leaves(tree: &Tree) -> usize {
    tree.nodes().iter().filter(|node| matches!(node, TreeNode::Leaf { .. })).count()
}

const UNLIMITED: TreeLimits =
    TreeLimits { max_leaves: 0, max_depth: 0, min_leaf: 1, min_split: 2, max_bytes: 0 };

#[test]
fn limits_hold() {
    assert_eq!(leaves(&grow(TreeLimits { max_leaves: 31, ..UNLIMITED }, 6, 3000).0), 31);
    assert_eq!(leaves(&grow(TreeLimits { max_depth: 3, ..UNLIMITED }, 6, 3000).0), 8);
    assert_eq!(leaves(&grow(TreeLimits { min_leaf: 1501, ..UNLIMITED }, 6, 3000).0), 1);
    assert!(leaves(&grow(TreeLimits { min_leaf: 100, ..UNLIMITED }, 6, 3000).0) <= 30);
}

#[test]
fn growth_order_does_not_affect_an_unlimited_tree() {
    let (by_size, rows) = grow(UNLIMITED, 6, 4000);
    let (by_gain, _) = grow(TreeLimits { max_leaves: rows, ..UNLIMITED }, 6, 4000);
    assert_eq!(by_size, by_gain);
    assert!(leaves(&by_size) > 1000);
}

#[test]
fn a_byte_limit_keeps_the_splits_with_the_highest_gain() {
    let limited = |leaves| grow(TreeLimits { max_bytes: leaves * leaf_bytes(1), ..UNLIMITED }, 6, 4000).0;
    assert_eq!(limited(200), grow(TreeLimits { max_leaves: 200, ..UNLIMITED }, 6, 4000).0);
    assert_eq!(limited(4000), grow(UNLIMITED, 6, 4000).0);
}

#[test]
fn few_features_still_find_the_one_that_matters() {
    let (bins, mut table) = table(100, 6);
    table.columns[..5].iter_mut().for_each(|column| column.fill(0));
    let stats = GradientStats::squared_error(&table.y, |_| 1);
    let sampling = SplitSampling { features: 1, random_cuts: false, seed: 1 };
    let grower = TreeGrower {
        bins: &bins,
        table: &table,
        stats: &stats,
        limits: UNLIMITED,
        sampling,
        parallel: true,
        interrupt: &Interrupt::default(),
    };
    assert!(leaves(&grower.grow((0..100).collect(), false).unwrap().tree) > 10);
}

#[test]
fn a_table_without_columns_gives_the_same_trees() {
    let (bins, mut table) = table(50_000, 6);
    let mut grow = |features, is_large: bool| {
        if is_large {
            table.columns.clear();
        }
        let stats = GradientStats::squared_error(&table.y, |_| 1);
        let sampling = SplitSampling { features, random_cuts: false, seed: 3 };
        let grower = TreeGrower {
            bins: &bins,
            table: &table,
            stats: &stats,
            limits: UNLIMITED,
            sampling,
            parallel: true,
            interrupt: &Interrupt::default(),
        };
        grower.grow((0..50_000).collect(), false).unwrap().tree
    };
    let both_layouts = [grow(6, false), grow(2, false)];
    assert_eq!([grow(6, true), grow(2, true)], both_layouts);
}

#[test]
fn the_thread_count_does_not_affect_the_tree() {
    for limits in [
        UNLIMITED,
        TreeLimits { max_bytes: 9000, ..UNLIMITED },
        TreeLimits { max_leaves: 31, ..UNLIMITED },
        TreeLimits { max_leaves: 6, ..UNLIMITED },
    ] {
        let grow = |threads| {
            let pool = rayon::ThreadPoolBuilder::new().num_threads(threads).build().unwrap();
            pool.install(|| grow(limits, 6, 20_000).0)
        };
        let single_threaded = grow(1);
        assert!([2, 2, 3, 8, 8].into_iter().all(|threads| grow(threads) == single_threaded), "{limits:?}");
    }
}

#[test]
fn rows_end_in_the_leaf_that_the_tree_leads_to() {
    for threads in [true, false] {
        let (bins, table) = table(50_000, 6);
        let stats = GradientStats::squared_error(&table.y, |_| 1);
        let sampling = SplitSampling { features: 6, random_cuts: false, seed: 0 };
        let limits = TreeLimits { max_leaves: 20, ..UNLIMITED };
        let grown = TreeGrower {
            bins: &bins,
            table: &table,
            stats: &stats,
            limits,
            sampling,
            parallel: threads,
            interrupt: &Interrupt::default(),
        }
        .grow((0..50_000).collect(), false)
        .unwrap();
        let binned_tree = BinnedTree::new(&grown.tree, &bins);
        assert_eq!((grown.leaves.len(), grown.rows.len()), (20, 50_000));
        for (leaf, rows) in grown.leaves.iter().enumerate() {
            let rows = &grown.rows[rows.clone()];
            assert!(
                rows.iter().all(|&row| binned_tree.leaf(table.row(row)) == &grown.tree.values()[leaf..=leaf])
            );
        }
    }
}
