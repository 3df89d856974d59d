//! The rows that all trials of a race train on, copied out of the table once.
//!
//! A trial uses a few percent of a large table, and would otherwise read all of it. The copy never changes a result: a
//! trial reads any chunk that it lacks from the table.

use std::{collections::BTreeMap, ops::Range};

use arrow_array::UInt64Array;
use arrow_select::take::take_record_batch;
use bytes::Bytes;
use dml_core::{Dataset, Digest, JobSpec, Recipe, Work};
use serde::{Deserialize, Serialize};

use super::{Engine, Inputs, rows::TrainingChunk, stage::unknown_stage};
use crate::{algorithm::Encoding, error::WorkError, table};

/// The maximum size of a copy. Trials on more rows take so long that reading the table hardly matters.
const MAX_BYTES: f64 = (24 << 20) as f64;

/// The bytes that a row has besides its values.
const ROW_BYTES: f64 = 24.0;

/// What precedes the encoded rows of a chunk.
#[derive(Serialize, Deserialize)]
struct Header {
    chunk: usize,
    rows: Vec<u64>,
    y: Vec<f64>,
    together: Vec<u64>,
    bytes: usize,
}

/// The result of a [`Stage::Sample`](dml_core::recipe::Stage::Sample).
pub(super) struct TrialSample {
    blob: Bytes,
    /// The header of each chunk, and the place of its rows in `blob`.
    chunks: BTreeMap<usize, (Header, Range<usize>)>,
}

impl TrialSample {
    pub(super) fn parse(blob: Bytes) -> Result<Self, WorkError> {
        let corrupt = |why: String| WorkError::Corrupt { what: "the sample of the trials", why };
        let mut chunks = BTreeMap::new();
        let mut rest = &blob[..];
        while !rest.is_empty() {
            let (header, after) =
                postcard::take_from_bytes::<Header>(rest).map_err(|error| corrupt(error.to_string()))?;
            let start = blob.len() - after.len();
            rest = after.get(header.bytes..).ok_or_else(|| corrupt("it is cut off".into()))?;
            let place = start..start + header.bytes;
            chunks.insert(header.chunk, (header, place));
        }
        Ok(Self { blob, chunks })
    }

    /// Returns the trials' rows of a chunk, if the sample has them.
    pub(super) fn chunk(&self, chunk: usize) -> Option<Result<TrainingChunk, WorkError>> {
        let (Header { rows, y, together, .. }, place) = self.chunks.get(&chunk)?;
        Some(table::decode(&self.blob[place.clone()]).map(|batch| TrainingChunk {
            indices: (0..batch.num_rows()).collect(),
            batch,
            rows: rows.clone(),
            y: y.clone(),
            together: together.clone(),
        }))
    }

    /// Returns the expected size of the copy for a recipe's trials, or `None` if none is made.
    pub(super) fn expected_bytes(dataset: &Dataset, recipe: &Recipe) -> Option<f64> {
        let share = recipe.race?.trial_share()?;
        let table_bytes: u64 = dataset.chunks.iter().map(|chunk| chunk.bytes).sum();
        Some(share * (table_bytes as f64 + ROW_BYTES * dataset.rows as f64))
            .filter(|bytes| *bytes <= MAX_BYTES)
    }
}

impl Engine {
    /// Copies the trials' rows of a unit's chunks. The sample is the concatenation of all units' results.
    pub(super) fn sample_unit(
        &self,
        job: &JobSpec,
        (recipe, profile): (&Recipe, Digest),
        index: u32,
        inputs: &dyn Inputs,
    ) -> Result<Vec<u8>, WorkError> {
        let dataset = inputs.dataset(job.work.dataset())?;
        let mut sample = Vec::new();
        if TrialSample::expected_bytes(&dataset, recipe).is_none() {
            return Ok(sample);
        }
        let mut trial = job.clone();
        let Work::Fit { prepared, params, .. } = &mut trial.work else { return Err(unknown_stage()) };
        *prepared = profile;
        *params = recipe.apply(params);
        params.mark_trial();

        let mut copy = || {
            let (training_rows, _) = self.training_rows(&trial, Encoding::Codes, inputs)?;
            for chunk in job.plan.unit_range(index, dataset.chunks.len()) {
                let TrainingChunk { batch, indices, rows, y, together } = training_rows.open(chunk)?;
                let indices = UInt64Array::from_iter_values(indices.into_iter().map(|index| index as u64));
                let bytes =
                    table::encode(&take_record_batch(&batch, &indices).expect("the rows are in the chunk"));
                // A chunk of categories keeps its whole dictionary.
                if bytes.len() as f64 <= 2.0 * MAX_BYTES / dataset.chunks.len() as f64 {
                    let header = Header { chunk, rows, y, together, bytes: bytes.len() };
                    sample.extend(postcard::to_allocvec(&header).expect("a header is plain data"));
                    sample.extend(bytes);
                }
            }
            Ok(())
        };
        match copy() {
            // Each trial will report this, as the failure of its own model.
            Ok(()) | Err(WorkError::Input(_)) => Ok(sample),
            Err(error) => Err(error),
        }
    }
}
