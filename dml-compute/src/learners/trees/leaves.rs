//! Trees of few leaves, asked about many rows side by side.
//!
//! Every question of a tree is put to every row, whether it lies on the row's way or not, as in Lucchese et al. 2015,
//! "QuickScorer: a fast algorithm to rank documents with additive ensembles of regression trees". Here a row remembers only the
//! leftmost leaf that it may still reach. Nodes come in preorder, so one is on the row's way just if that is its leftmost leaf,
//! too; who answers "right" then passes over the leaves on its left. Nothing is guessed, and nothing waits.
//!
//! Values are replaced by their rank among the thresholds of their feature beforehand, which gives the same answers. So all is
//! done in bytes, and a wide register serves 32 rows.

use std::collections::BTreeMap;

use multiversion::multiversion;

use super::tree::{Node, Tree};

/// With more leaves there are too many questions beside the way: such trees are for [`Walk`](super::walk::Walk).
const MAX_LEAVES: usize = 128;

/// One more than there may be thresholds of a feature: training cuts it into at most 255 bins.
const THRESHOLDS: usize = 256;

/// How many rows are asked side by side, and how many values are ranked.
const LANES: usize = 128;
const RANKED: usize = 8;

/// The trees of a model.
#[derive(Debug)]
pub(super) struct Leaves {
    columns: Vec<Column>,
    questions: Vec<Question>,
    trees: Vec<Root>,
    /// The numbers of the leaves from left to right, tree after tree; and as many more as a byte can name.
    values: Vec<f64>,
    outputs: usize,
}

/// Thresholds of one feature, of those questions where blanks go the same way.
#[derive(Debug)]
struct Column {
    feature: usize,
    /// The rank of a blank.
    blank: i8,
    /// Ascending and different; infinite behind the last.
    thresholds: [f64; THRESHOLDS],
}

/// A node of a tree: ranks up to this one go left.
#[derive(Debug, Clone, Copy)]
struct Question {
    column: u32,
    rank: i8,
    /// Its leftmost leaf, and how many leaves its left child has.
    first: u8,
    left: u8,
}

/// A tree: where its questions end, where its values begin.
#[derive(Debug)]
struct Root {
    end: usize,
    values: usize,
    /// How many numbers a leaf says, and which output the first adds to.
    width: usize,
    output: usize,
}

impl Leaves {
    /// None if a tree has too many leaves, or a feature too many thresholds or one that is no number. `outputs` is how many
    /// sums there are a row, which trees with fewer values serve in turn.
    pub(super) fn new(trees: &[Tree], outputs: usize) -> Option<Self> {
        let leaves =
            |tree: &Tree| tree.nodes().iter().filter(|node| matches!(node, Node::Leaf { .. })).count();
        // Leaves that share their numbers, as none do that were trained, would each get a copy here.
        if trees.iter().any(|tree| leaves(tree) > MAX_LEAVES.min(tree.values().len() / tree.outputs())) {
            return None;
        }
        let mut thresholds = BTreeMap::<(u32, bool), Vec<f64>>::new();
        for node in trees.iter().flat_map(Tree::nodes) {
            if let Node::Split { feature, threshold, missing_left, .. } = *node {
                thresholds.entry((feature, missing_left)).or_default().push(threshold);
            }
        }
        for thresholds in thresholds.values_mut() {
            thresholds.sort_by(f64::total_cmp);
            thresholds.dedup();
        }
        if thresholds.values().any(|all| all.len() >= THRESHOLDS || all.iter().any(|one| one.is_nan())) {
            return None;
        }
        let places: BTreeMap<(u32, bool), u32> = thresholds.keys().copied().zip(0..).collect();
        let rank = |key, threshold: f64| signed(thresholds[&key].partition_point(|other| *other < threshold));
        let (mut questions, mut roots, mut values) = (Vec::new(), Vec::new(), Vec::new());
        for (i, tree) in trees.iter().enumerate() {
            let (width, first) = (tree.outputs(), values.len());
            // How many leaves stand before each node.
            let mut before = Vec::with_capacity(tree.nodes().len());
            for node in tree.nodes() {
                before.push((values.len() - first) / width);
                if let Node::Leaf { at } = *node {
                    values.extend(&tree.values()[at as usize..][..width]);
                }
            }
            for (node, before_node) in tree.nodes().iter().zip(&before) {
                if let Node::Split { feature, threshold, missing_left, right } = *node {
                    let key = (feature, missing_left);
                    questions.push(Question {
                        column: places[&key],
                        rank: rank(key, threshold),
                        first: *before_node as u8,
                        left: (before[right as usize] - before_node) as u8,
                    });
                }
            }
            roots.push(Root { end: questions.len(), values: first, width, output: i * width % outputs });
        }
        let columns = thresholds.into_iter().map(|((feature, missing_left), there)| {
            let mut thresholds = [f64::INFINITY; THRESHOLDS];
            thresholds[..there.len()].copy_from_slice(&there);
            let blank = if missing_left { i8::MIN } else { i8::MAX };
            Column { feature: feature as usize, blank, thresholds }
        });
        values.extend([0.0; 256]);
        Some(Self { columns: columns.collect(), questions, trees: roots, values, outputs })
    }

    /// Adds what the trees say, in their order, to the sums of some rows of so many values.
    pub(super) fn add(&self, values: &[f64], width: usize, sums: &mut [f64]) {
        let mut ranks = vec![[0; LANES]; self.columns.len()];
        for (block, sums) in sums.chunks_mut(LANES * self.outputs).enumerate() {
            let values = &values[block * LANES * width..][..sums.len() / self.outputs * width];
            self.columns.iter().zip(&mut ranks).for_each(|(column, ranks)| column.rank(values, width, ranks));
            let mut start = 0;
            for tree in &self.trees {
                self.say(tree, &ask(&self.questions[start..tree.end], &ranks), sums);
                start = tree.end;
            }
        }
    }

    /// Adds the numbers of these leaves of a tree to the sums of as many rows.
    fn say(&self, tree: &Root, leaves: &[u8], sums: &mut [f64]) {
        let values = &self.values[tree.values..];
        let rows = sums.chunks_exact_mut(self.outputs).zip(leaves.iter().map(|leaf| usize::from(*leaf)));
        // No byte is out of these bounds, so none is checked.
        if let (1, Some(values)) = (tree.width, values.first_chunk::<256>()) {
            return rows.for_each(|(sums, leaf)| sums[tree.output] += values[leaf]);
        }
        for (sums, leaf) in rows {
            let values = &values[leaf * tree.width..][..tree.width];
            sums[tree.output..].iter_mut().zip(values).for_each(|(sum, value)| *sum += value);
        }
    }
}

/// In which leaves of a tree the rows end that have these ranks, column by column.
#[multiversion(targets("x86_64+avx2"))]
fn ask(questions: &[Question], ranks: &[[i8; LANES]]) -> [u8; LANES] {
    let mut leaves = [0_u8; LANES];
    for &Question { column, rank: last, first, left } in questions {
        for (leaf, rank) in leaves.iter_mut().zip(&ranks[column as usize]) {
            let goes_right = (*leaf == first) & (*rank > last);
            *leaf = leaf.wrapping_add(left & u8::from(goes_right).wrapping_neg());
        }
    }
    leaves
}

impl Column {
    /// How many thresholds are less than the value of each row: a search in eight steps, for some values side by side.
    fn rank(&self, rows: &[f64], width: usize, ranks: &mut [i8; LANES]) {
        let (mut values, rows) = ([f64::NAN; LANES], rows.chunks_exact(width));
        let count = rows.len().next_multiple_of(RANKED);
        values.iter_mut().zip(rows).for_each(|(value, row)| *value = row[self.feature]);
        for (values, ranks) in
            values[..count].as_chunks::<RANKED>().0.iter().zip(ranks.as_chunks_mut::<RANKED>().0)
        {
            let mut at = [0; RANKED];
            for step in [128, 64, 32, 16, 8, 4, 2, 1] {
                for (at, value) in at.iter_mut().zip(values) {
                    // A choice here becomes a branch, and half of the guesses are wrong.
                    let below = self.thresholds[(*at + step - 1) % THRESHOLDS] < *value;
                    *at += usize::from(below) * step;
                }
            }
            for ((rank, value), at) in ranks.iter_mut().zip(values).zip(at) {
                *rank = if value.is_nan() { self.blank } else { signed(at) };
            }
        }
    }
}

/// A rank as a signed byte of the same order: wide registers compare no others.
fn signed(rank: usize) -> i8 {
    i8::MIN.wrapping_add_unsigned(rank as u8)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::{
        super::{tree::Writer, walk::tests},
        *,
    };

    proptest! {
        #[test]
        fn rows_end_where_the_trees_lead(seed: u64, trees in 0..9u64, rows in 1..300usize, blanks: bool, outputs in 1..3usize) {
            let trees = tests::trees(seed, trees, outputs, 7);
            let values = tests::values(seed, rows, blanks);
            let mut sums = vec![0.5; rows * outputs];
            Leaves::new(&trees, outputs).unwrap().add(&values, tests::WIDTH, &mut sums);
            prop_assert_eq!(sums, tests::slowly(&trees, &values, outputs));
        }
    }

    #[test]
    fn a_leaf_alone_says_its_number() {
        let tree = |value| {
            let mut writer = Writer::new(1);
            writer.leaf(&[value]);
            writer.finish()
        };
        let mut sums = [0.0; 40];
        Leaves::new(&[tree(2.0), tree(3.0)], 1).unwrap().add(&[], 0, &mut sums);
        assert_eq!(sums, [5.0; 40]);
    }

    #[test]
    fn blanks_stay_apart_from_the_first_and_the_last_of_all_ranks() {
        let stump = |threshold: f64, missing_left| {
            let mut writer = Writer::new(1);
            let split = writer.split(0, threshold, missing_left, 1.0);
            writer.leaf(&[0.0]);
            writer.right(split);
            writer.leaf(&[1.0]);
            writer.finish()
        };
        for (missing_left, of_blank) in [(true, 0.0), (false, 255.0)] {
            let trees: Vec<_> = (0..256).map(|at| stump(f64::from(at), missing_left)).collect();
            assert!(Leaves::new(&trees, 1).is_none());
            let mut sums = [0.0; 5];
            Leaves::new(&trees[..255], 1).unwrap().add(&[0.0, 0.5, 254.0, 254.5, f64::NAN], 1, &mut sums);
            assert_eq!(sums, [0.0, 1.0, 254.0, 255.0, of_blank]);
        }
    }

    #[test]
    fn deep_trees_are_for_others() {
        let deep = (0..20).flat_map(|seed| tests::trees(seed, 1, 1, 9)).collect::<Vec<_>>();
        let leaves = |tree: &Tree| tree.nodes().len().div_ceil(2);
        assert!(deep.iter().any(|tree| leaves(tree) > MAX_LEAVES));
        for tree in deep {
            let fits = leaves(&tree) <= MAX_LEAVES;
            assert_eq!(Leaves::new(&[tree], 1).is_some(), fits);
        }
    }
}
