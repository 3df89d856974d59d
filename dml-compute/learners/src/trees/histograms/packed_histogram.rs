//! The histogram of a node with at most [`WORD_CAPACITY`] rows, which needs only one packed word per bin.
//!
//! Most nodes of a deep tree are that small, and their cost is in the passes over the bins. Packed words are
//! subtracted and scored as they are, and only the best feature is unpacked.

use std::ops::Range;

use multiversion::multiversion;
use rayon::prelude::*;

use super::{
    accumulate::{PANEL_FEATURES, panels, sum_panel},
    stats::{SplitStats, WORD_CAPACITY},
};
use crate::trees::binning::{binned::BinnedTable, sparse_rows::SparseRows};

/// The number of rows below which adding them one by one takes less time than copying an accumulator's sums.
const FEW_ROWS: usize = 96;

/// Sums of words, indexed by feature and bin.
pub(crate) struct PackedHistogram(Vec<i64>);

impl PackedHistogram {
    /// Builds the histogram of `rows`, which must be in ascending order. Uses several threads if `parallel` is
    /// set and the table is wide.
    pub(crate) fn build<S: SplitStats>(table: &BinnedTable, stats: &S, rows: &[u32], parallel: bool) -> Self {
        debug_assert!(S::PACKED && rows.len() <= WORD_CAPACITY as usize);
        let offset = |feature: usize| table.bin_offsets[feature] as usize;
        let mut words = vec![0; offset(table.width)];
        if let Some(sparse) = SparseRows::for_tree(table, stats) {
            sparse.sum_words(table, stats, rows, &mut words);
            return Self(words);
        }
        if rows.len() < FEW_ROWS && table.width <= PANEL_FEATURES && stats.rules().features.is_none() {
            for &row in rows {
                let word = stats.words()[row as usize];
                for (&bin, &start) in table.row(row).iter().zip(&table.bin_offsets) {
                    words[start as usize + usize::from(bin)] += word;
                }
            }
            return Self(words);
        }
        let mut rest = &mut words[..];
        let with_words = |panel: Range<usize>| {
            let words = rest.split_off_mut(..offset(panel.end) - offset(panel.start));
            (panel, words.expect("the panels partition the histogram"))
        };
        let parts = panels(table.width).map(with_words).collect::<Vec<_>>();
        let fill_panel = |(panel, words): (Range<usize>, &mut [i64])| {
            let start = offset(panel.start);
            sum_panel(table, stats, panel, rows, &mut |feature, sums| {
                words[offset(feature) - start..][..sums.len()].copy_from_slice(sums);
            });
        };
        if parallel && parts.len() > 1 {
            parts.into_par_iter().for_each(fill_panel);
        } else {
            parts.into_iter().for_each(fill_panel);
        }
        Self(words)
    }

    /// Subtracts the histogram of some of the rows.
    pub(crate) fn subtract(&mut self, other: &Self) {
        subtract_words(&mut self.0, &other.0);
    }

    /// Returns the words of one feature, in bin order.
    pub(crate) fn feature(&self, table: &BinnedTable, feature: usize) -> &[i64] {
        &self.0[table.bin_offsets[feature] as usize..][..table.bin_count(feature)]
    }

    /// Returns the words of all features, in feature order.
    pub(crate) fn words(&self) -> &[i64] {
        &self.0
    }
}

#[multiversion(targets("x86_64+avx2"))]
fn subtract_words(all: &mut [i64], some: &[i64]) {
    all.iter_mut().zip(some).for_each(|(all, some)| *all -= some);
}

/// Adds each word to its cell, or subtracts it if `SIGN` is -1.
pub(crate) fn unpack_into<S: SplitStats, const SIGN: i64>(stats: &S, words: &[i64], cells: &mut [i64]) {
    let cells = cells.chunks_exact_mut(stats.zero().as_ref().len());
    cells.zip(words).for_each(|(cell, &word)| S::add(word, SIGN, cell));
}
