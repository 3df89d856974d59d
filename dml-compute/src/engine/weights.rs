//! Reads the sample weights or the times of training rows.

use std::{
    collections::VecDeque,
    sync::{Arc, Mutex, PoisonError},
};

use dml_core::{Dataset, Digest, Summary};

use super::{Inputs, read_chunk, splits::row_split::column_values};
use crate::{error::WorkError, learner::Rows, preprocess::prepare::Moments};

/// The weights of the chunks that were read last, one for each thread. Learners ask for a few rows at a time, and the
/// engine's cache may have no room.
#[derive(Default)]
pub(super) struct RecentWeights(Mutex<VecDeque<(usize, Arc<Vec<f64>>)>>);

impl RecentWeights {
    fn get_or_read(
        &self,
        chunk: usize,
        read: impl FnOnce() -> Result<Arc<Vec<f64>>, WorkError>,
    ) -> Result<Arc<Vec<f64>>, WorkError> {
        let lock = || self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some((_, weights)) = lock().iter().find(|(index, _)| *index == chunk) {
            return Ok(weights.clone());
        }
        // Reading may block, so it runs without the lock.
        let weights = read()?;
        let mut recent = lock();
        recent.push_front((chunk, weights.clone()));
        recent.truncate(rayon::current_num_threads());
        Ok(weights)
    }
}

/// The column of sample weights or of times of a fit.
pub(super) struct NumberColumn<'a> {
    pub(super) name: &'a str,
    /// The substitute for a missing value.
    pub(super) missing: f64,
    pub(super) dataset: &'a Dataset,
    pub(super) inputs: &'a dyn Inputs,
    pub(super) recent: &'a RecentWeights,
    /// Provides the cache.
    pub(super) rows: &'a dyn Rows,
}

impl NumberColumn<'_> {
    /// Returns the values of rows, given by their index in the dataset. It is fastest if they are ascending.
    pub(super) fn of_rows(&self, rows: &[u64]) -> Result<Vec<f64>, WorkError> {
        let mut weights = Vec::with_capacity(rows.len());
        while let Some(next) = rows.get(weights.len()) {
            let (chunk, first) = self.locate(*next)?;
            let column = self.recent.get_or_read(chunk, || self.of_chunk(chunk))?;
            let in_chunk = |row: &u64| column.get(usize::try_from(row.checked_sub(first)?).ok()?);
            weights.extend(rows[weights.len()..].iter().map_while(in_chunk));
        }
        Ok(weights)
    }

    pub(super) fn moments(&self) -> Option<Moments> {
        let column = self.dataset.column(self.name)?;
        let Summary::Numeric { min, max, mean, std, .. } = column.summary else { return None };
        let count = self.dataset.rows.saturating_sub(column.nulls);
        Some(Moments { count, mean, m2: std * std * count as f64, min, max })
    }

    /// Returns the chunk that contains a row, and the index of its first row.
    fn locate(&self, row: u64) -> Result<(usize, u64), WorkError> {
        let mut first = 0;
        for (index, chunk) in self.dataset.chunks.iter().enumerate() {
            if row < first + chunk.rows {
                return Ok((index, first));
            }
            first += chunk.rows;
        }
        Err(WorkError::Input(format!("the dataset has no row {row}")))
    }

    fn of_chunk(&self, chunk: usize) -> Result<Arc<Vec<f64>>, WorkError> {
        let key = Digest::of_value(&("weights", self.name, self.missing.to_bits(), chunk));
        if let Some(weights) = self.rows.recall(key).and_then(|cached| cached.downcast().ok()) {
            return Ok(weights);
        }
        let batch = read_chunk(self.dataset, chunk, self.inputs)?;
        let values = column_values(self.dataset, &batch, self.name)?;
        let weights = Arc::new(Vec::from_iter(
            (0..batch.num_rows()).map(|row| values.number(row).unwrap_or(self.missing)),
        ));
        self.rows.keep(key, size_of_val(&weights[..]), weights.clone());
        Ok(weights)
    }
}
