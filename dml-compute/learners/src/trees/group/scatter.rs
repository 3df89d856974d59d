//! The reduce-scatter of one round's histograms: each member gets the sums for the features that it owns.
//!
//! A message is a sequence of records. A member has so few rows of most nodes that passes over a whole histogram would take
//! longer than the rows, so a record has the cheapest of three forms. All give the same sums.

use std::ops::Range;

use multiversion::multiversion;
use serde::{Deserialize, Serialize, de::DeserializeOwned};

use super::exchange::{Group, unexpected};
use crate::{
    WorkError,
    trees::{
        Bins,
        binning::{binned::BinnedTable, sparse_rows::SparseRows},
        boosting::boosting_stats::BoostingStats,
        histograms::{
            accumulate::{panels, sum_panel},
            histogram::Histogram,
            stats::add_all,
        },
        interrupt::Interrupt,
    },
};

/// The most rows of a node that are sent as they are.
const MAX_PLAIN_ROWS: usize = 256;

/// The most rows of a node, times the threads, whose sums are sent as words. More would be worth several threads.
const MAX_WORD_ROWS: usize = 1 << 16;

/// The features that each member owns.
pub(super) struct Ownership {
    rank: usize,
    /// The first feature of each rank, and then the number of features.
    starts: Vec<usize>,
    /// The features of this member that the tree may use.
    used: Vec<usize>,
    /// The layout of a histogram of all features, and of this member's.
    pub(super) all: BinnedTable,
    pub(super) own: BinnedTable,
}

impl Ownership {
    /// Divides the features that a tree may use into ranges with about equal numbers of bins.
    pub(super) fn new(bins: &Bins, stats: &impl BoostingStats, group: &Group) -> Self {
        let all = BinnedTable::empty(bins);
        let mut used = stats.rules().features.clone().unwrap_or_else(|| (0..bins.width()).collect());
        let total: usize = used.iter().map(|&feature| all.bin_count(feature)).sum();
        let mut starts = vec![0];
        let mut before = 0;
        for &feature in &used {
            let middle = before + all.bin_count(feature) / 2;
            starts.resize(starts.len().max(middle * group.size() / total + 1), feature);
            before += all.bin_count(feature);
        }
        starts.resize(group.size() + 1, bins.width());
        let owned = starts[group.rank]..starts[group.rank + 1];
        used.retain(|feature| owned.contains(feature));
        Self { rank: group.rank, starts, used, all, own: BinnedTable::empty_within(bins, owned) }
    }

    pub(super) fn owned(&self) -> Range<usize> {
        self.features(self.rank)
    }

    fn features(&self, rank: usize) -> Range<usize> {
        self.starts[rank]..self.starts[rank + 1]
    }

    /// Returns the cells of a rank's features in a histogram of all features.
    fn cells<S: BoostingStats>(&self, rank: usize) -> Range<usize> {
        let offset = |rank: usize| self.all.bin_offsets[self.starts[rank]] as usize * S::CHANNELS;
        offset(rank)..offset(rank + 1)
    }
}

/// What precedes the data of a record. `node` is a position among the round's nodes.
#[derive(Serialize, Deserialize)]
enum Record {
    /// For each row, its word and its bins of the receiver's features.
    Rows { node: usize, count: usize },
    /// A sum of words for each bin of one feature.
    Words { node: usize, feature: usize },
    /// The receiver's part of a histogram, in the encoding of [`BoostingStats::pack`].
    Cells { node: usize },
    /// The end of the histograms. The rest of the message is the same for all members.
    End,
}

/// One member's part in a round.
pub(super) struct Scatter<'a> {
    ownership: &'a Ownership,
    /// The message for each rank. This member reads its own like any other.
    messages: Vec<Vec<u8>>,
    /// For each node, the histogram of the rows that are in no message yet.
    histograms: Vec<Option<Histogram>>,
}

impl<'a> Scatter<'a> {
    pub(super) fn new(ownership: &'a Ownership, nodes: usize) -> Self {
        Self {
            ownership,
            messages: vec![Vec::new(); ownership.starts.len() - 1],
            histograms: vec![None; nodes],
        }
    }

    /// Adds rows to a node. `is_all` says that this member has no others in it.
    pub(super) fn add<S: BoostingStats>(
        &mut self,
        node: usize,
        (table, stats): (&BinnedTable, &S),
        rows: &[u32],
        is_all: bool,
        interrupt: &Interrupt,
    ) {
        let is_direct = is_all && self.messages.len() > 1 && SparseRows::for_tree(table, stats).is_none();
        if is_direct && rows.len() <= MAX_PLAIN_ROWS {
            return self.add_rows(node, table, stats.words(), rows);
        }
        if is_direct && S::PACKED && rows.len() * rayon::current_num_threads() <= MAX_WORD_ROWS {
            return self.add_words(node, table, stats, rows);
        }
        let histogram = Histogram::build(table, stats, rows, true, interrupt);
        match &mut self.histograms[node] {
            Some(sum) => add_all(sum.cells_mut(), histogram.cells(), 1),
            empty => *empty = Some(histogram),
        }
    }

    fn add_rows(&mut self, node: usize, table: &BinnedTable, words: &[i64], rows: &[u32]) {
        for (rank, message) in self.messages.iter_mut().enumerate() {
            let features = self.ownership.features(rank);
            append(message, &Record::Rows { node, count: rows.len() });
            message.reserve(rows.len() * (size_of::<i64>() + features.len()));
            for &row in rows {
                message.extend_from_slice(&words[row as usize].to_le_bytes());
                message.extend_from_slice(&table.row(row)[features.clone()]);
            }
        }
    }

    fn add_words(&mut self, node: usize, table: &BinnedTable, stats: &impl BoostingStats, rows: &[u32]) {
        for panel in panels(table.width) {
            sum_panel(table, stats, panel, rows, &mut |feature, sums| {
                let owner = self.ownership.starts.partition_point(|&start| start <= feature) - 1;
                append(&mut self.messages[owner], &Record::Words { node, feature });
                self.messages[owner].extend(sums.iter().copied().flat_map(i64::to_le_bytes));
            });
        }
    }

    /// Returns the sums of all members' histograms for this member's features, and the `extra` values of all members.
    pub(super) fn exchange<S: BoostingStats, T: Serialize + DeserializeOwned>(
        mut self,
        group: &mut Group,
        extra: &T,
    ) -> Result<(Vec<Histogram>, Vec<T>), WorkError> {
        let ownership = self.ownership;
        let mut sums = Vec::new();
        for (node, histogram) in self.histograms.into_iter().enumerate() {
            let mut sum = Histogram::empty(&ownership.own, S::CHANNELS);
            for (rank, message) in self.messages.iter_mut().enumerate() {
                let Some(cells) = histogram.as_ref().map(|all| &all.cells()[ownership.cells::<S>(rank)])
                else {
                    break;
                };
                if rank == ownership.rank {
                    sum.cells_mut().copy_from_slice(cells);
                } else {
                    append(message, &Record::Cells { node });
                    S::pack(cells, message);
                }
            }
            sums.push(sum);
        }
        for message in &mut self.messages {
            append(message, &(Record::End, extra));
        }

        let mut received = group.exchange(|rank| std::mem::take(&mut self.messages[rank]))?;
        received.push(self.messages.swap_remove(ownership.rank));
        let extras = received.iter().map(|message| read::<S, T>(ownership, message, &mut sums));
        let extras = extras.collect::<Option<_>>().ok_or_else(unexpected)?;
        Ok((sums, extras))
    }
}

fn append(message: &mut Vec<u8>, value: &impl Serialize) {
    *message = postcard::to_extend(value, std::mem::take(message)).expect("a record is plain data");
}

/// Adds a message's records to `sums`, and returns the value after them. Returns `None` if it is malformed.
fn read<S: BoostingStats, T: DeserializeOwned>(
    ownership: &Ownership,
    mut rest: &[u8],
    sums: &mut [Histogram],
) -> Option<T> {
    let owned = ownership.owned();
    loop {
        let record;
        (record, rest) = postcard::take_from_bytes(rest).ok()?;
        match record {
            Record::Rows { node, count } => {
                let row_bytes = size_of::<i64>() + owned.len();
                let rows = rest.split_off(..count.checked_mul(row_bytes)?)?;
                let sum = sums.get_mut(node)?;
                for &feature in &ownership.used {
                    let cells = sum.feature_mut(&ownership.own, feature);
                    for row in rows.chunks_exact(row_bytes) {
                        let (word, bins) = row.split_first_chunk()?;
                        let first = usize::from(bins[feature - owned.start]) * S::CHANNELS;
                        S::add(i64::from_le_bytes(*word), 1, cells.get_mut(first..first + S::CHANNELS)?);
                    }
                }
            }
            Record::Words { node, feature } if owned.contains(&feature) => {
                let words = rest.split_off(..ownership.own.bin_count(feature) * size_of::<i64>())?;
                add_word_sums::<S>(
                    words.as_chunks().0,
                    sums.get_mut(node)?.feature_mut(&ownership.own, feature),
                );
            }
            Record::Words { .. } => return None,
            Record::Cells { node } => rest = S::unpack(rest, sums.get_mut(node)?.cells_mut())?,
            Record::End => return postcard::from_bytes(rest).ok(),
        }
    }
}

#[multiversion(targets("x86_64+avx2"))]
fn add_word_sums<S: BoostingStats>(words: &[[u8; 8]], cells: &mut [i64]) {
    for (cell, word) in cells.chunks_exact_mut(S::CHANNELS).zip(words) {
        S::add(i64::from_le_bytes(*word), 1, cell);
    }
}
