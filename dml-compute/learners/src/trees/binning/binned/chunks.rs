//! Binned chunks that are not part of a table yet, or no longer.

use std::collections::BTreeMap;

use rayon::prelude::*;
use serde::{Deserialize, Serialize};

use super::{BinnedTable, FEATURE_GROUP};
use crate::{Block, Rows, WorkError, trees::binning::bins::FeatureBinner};

/// The binned rows of one chunk.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct BinnedChunk {
    pub(super) groups: Vec<[u8; FEATURE_GROUP]>,
    /// Empty if only the row-major layout was made.
    #[serde(skip)]
    pub(super) columns: Vec<Vec<u8>>,
    pub(super) y: Vec<f64>,
    pub(super) row_ids: Vec<u64>,
    pub(super) group_keys: Vec<u64>,
}

/// Binned chunks by index.
#[derive(Default)]
pub(crate) struct BinnedChunks(BTreeMap<usize, BinnedChunk>);

impl BinnedChunks {
    /// Copies those chunks out of a table that are among `wanted`, which must be in ascending order.
    pub(crate) fn of_table(table: &BinnedTable, wanted: &[usize]) -> Self {
        let groups_per_row = table.groups_per_row();
        let mut chunks = BTreeMap::new();
        let mut end = 0;
        for &(index, len) in &table.chunk_rows {
            let rows = end..end + len;
            end = rows.end;
            if wanted.binary_search(&index).is_ok() {
                let chunk = BinnedChunk {
                    groups: table.groups[rows.start * groups_per_row..rows.end * groups_per_row].to_vec(),
                    columns: Vec::new(),
                    y: table.y[rows.clone()].to_vec(),
                    row_ids: table.row_ids[rows.clone()].to_vec(),
                    group_keys: table.group_keys.get(rows).unwrap_or_default().to_vec(),
                };
                chunks.insert(index, chunk);
            }
        }
        Self(chunks)
    }

    /// Reads and bins, in parallel, those of `chunks` that are missing.
    pub(crate) fn bin(
        &mut self,
        rows: &dyn Rows,
        binners: &[FeatureBinner],
        chunks: &[usize],
        with_columns: bool,
    ) -> Result<(), WorkError> {
        rows.check_interrupt()?;
        let bin_chunk = |&chunk: &usize| {
            let columns = vec![Vec::new(); if with_columns { binners.len() } else { 0 }];
            let mut binned = BinnedChunk { columns, ..BinnedChunk::default() };
            rows.columnar_parts(chunk, &mut |part| {
                binned.push(binners, part);
                rows.check_interrupt()
            })?;
            Ok((chunk, binned))
        };
        let missing = chunks.par_iter().filter(|chunk| !self.0.contains_key(chunk));
        for result in missing.map(bin_chunk).collect::<Vec<Result<_, WorkError>>>() {
            let (chunk, binned) = result?;
            self.0.insert(chunk, binned);
        }
        Ok(())
    }

    /// Returns the indices of the chunks, in ascending order.
    pub(crate) fn indices(&self) -> Vec<usize> {
        self.0.keys().copied().collect()
    }

    pub(crate) fn contains(&self, chunk: usize) -> bool {
        self.0.contains_key(&chunk)
    }

    pub(crate) fn insert(&mut self, chunk: usize, binned: BinnedChunk) {
        self.0.insert(chunk, binned);
    }

    pub(crate) fn take(&mut self, chunk: usize) -> BinnedChunk {
        self.0.remove(&chunk).expect("the chunk was binned")
    }
}

impl BinnedChunk {
    /// Returns true if every row is complete, and has `width` features.
    pub(crate) fn has_width(&self, width: usize) -> bool {
        let rows = self.y.len();
        self.groups.len() == rows * width.div_ceil(FEATURE_GROUP)
            && self.row_ids.len() == rows
            && [0, rows].contains(&self.group_keys.len())
    }

    /// Appends a block of rows in row-major layout and, if the chunk has columns, in column-major layout.
    pub(super) fn push(&mut self, binners: &[FeatureBinner], block: &Block) {
        let groups = binners.len().div_ceil(FEATURE_GROUP);
        let first = self.groups.len();
        self.groups.resize(first + block.y.len() * groups, [0; FEATURE_GROUP]);
        for (feature, binner) in binners.iter().enumerate() {
            let bins = binner.bins(block.x.column(feature));
            let slots = self.groups[first..].iter_mut().skip(feature / FEATURE_GROUP).step_by(groups);
            slots.zip(&bins).for_each(|(slot, &bin)| slot[feature % FEATURE_GROUP] = bin);
            if let Some(column) = self.columns.get_mut(feature) {
                column.extend(bins);
            }
        }
        self.y.extend(&block.y);
        self.row_ids.extend(&block.rows);
        self.group_keys.extend(&block.together);
    }
}
