//! Writes and reads benchmark tables: raw little-endian doubles for other libraries, and encoded chunks for DML.

use std::{
    collections::BTreeMap,
    fs::{self, File},
    io::{self, BufWriter, Write},
    path::{Path, PathBuf},
    sync::Arc,
};

use arrow_array::{ArrayRef, Float64Array, Int64Array, RecordBatch};
use arrow_schema::{DataType, Field, Schema};
use bytes::Bytes;
use dml::{
    Digest,
    compute::{
        Inputs, WorkError,
        table::{CHUNK_CELLS, Statistics, encode},
    },
    core::{
        Dataset, Task,
        dataset::{Chunk, ColumnType},
    },
};

/// Name of the target column.
pub(crate) const TARGET: &str = "y";

/// Features in row-major order, and the target of each row.
pub(crate) struct Rows {
    pub(crate) x: Vec<f64>,
    pub(crate) y: Vec<f64>,
}

impl Rows {
    /// Converts the rows to a record batch, with the target as the last column.
    pub(crate) fn batch(&self, task: Task) -> RecordBatch {
        let width = self.x.len() / self.y.len().max(1);
        let column = |column: usize| {
            let values = self.x.iter().skip(column).step_by(width).copied();
            Arc::new(Float64Array::from_iter_values(values)) as ArrayRef
        };
        let (target, y): (_, ArrayRef) = match task {
            Task::Regression => (DataType::Float64, Arc::new(Float64Array::from(self.y.clone()))),
            Task::Classification => {
                let classes = self.y.iter().map(|y| *y as i64);
                (DataType::Int64, Arc::new(Int64Array::from_iter_values(classes)))
            }
        };
        let fields = names(width).into_iter().map(|name| Field::new(name, DataType::Float64, true));
        let fields = fields.chain([Field::new(TARGET, target, true)]).collect::<Vec<_>>();
        let columns = (0..width).map(column).chain([y]).collect();
        RecordBatch::try_new(Arc::new(Schema::new(fields)), columns).expect("columns are of equal length")
    }

    /// Reads the files that [`RawWriter`] wrote.
    pub(crate) fn read(directory: &Path, part: &str) -> io::Result<Self> {
        let numbers = |name: String| -> io::Result<Vec<f64>> {
            let bytes = fs::read(directory.join(name))?;
            Ok(bytes.as_chunks().0.iter().map(|bytes| f64::from_le_bytes(*bytes)).collect())
        };
        Ok(Self { x: numbers(format!("{part}_x.f64"))?, y: numbers(format!("{part}_y.f64"))? })
    }
}

/// Returns the names of the feature columns.
pub(crate) fn names(width: usize) -> Vec<String> {
    (0..width).map(|column| format!("x{column}")).collect()
}

/// A writer of two files of raw doubles: the features in row-major order, and the targets.
struct RawWriter {
    x: BufWriter<File>,
    y: BufWriter<File>,
}

impl RawWriter {
    fn create(directory: &Path, part: &str) -> io::Result<Self> {
        let file = |name| File::create(directory.join(name)).map(BufWriter::new);
        Ok(Self { x: file(format!("{part}_x.f64"))?, y: file(format!("{part}_y.f64"))? })
    }

    fn push(&mut self, rows: &Rows) -> io::Result<()> {
        rows.x.iter().try_for_each(|value| self.x.write_all(&value.to_le_bytes()))?;
        rows.y.iter().try_for_each(|value| self.y.write_all(&value.to_le_bytes()))
    }

    fn finish(mut self) -> io::Result<()> {
        self.x.flush()?;
        self.y.flush()
    }
}

/// Writes `count` generated training rows (`train`) as raw doubles and as chunks, then as many test rows (`judge`), up
/// to 100,000. With fewer test rows, sampling noise in the AUC exceeds the differences between libraries.
pub(crate) fn write(
    directory: &Path,
    task: Task,
    count: usize,
    rows: impl Fn(u64, usize) -> Rows,
) -> io::Result<()> {
    fs::create_dir_all(directory)?;
    let width = rows(0, 1).x.len();
    let target = if task == Task::Regression { ColumnType::Float } else { ColumnType::Integer };
    let columns = names(width).into_iter().map(|name| (name, ColumnType::Float));
    let mut writer =
        DatasetWriter::create(directory, columns.chain([(TARGET.to_string(), target)]).collect())?;
    let mut train = RawWriter::create(directory, "train")?;
    let rows_per_chunk = CHUNK_CELLS / (width + 1);
    for first in (0..count).step_by(rows_per_chunk) {
        let rows = rows(first as u64, rows_per_chunk.min(count - first));
        train.push(&rows)?;
        writer.push(&rows.batch(task))?;
    }
    train.finish()?;
    let mut test = RawWriter::create(directory, "judge")?;
    test.push(&rows(count as u64, count.min(100_000)))?;
    test.finish()?;
    writer.finish()
}

/// A writer of a dataset: one file per chunk, named by its digest, and a JSON description.
pub(crate) struct DatasetWriter<'a> {
    directory: &'a Path,
    statistics: Statistics,
    chunks: Vec<Chunk>,
}

impl<'a> DatasetWriter<'a> {
    pub(crate) fn create(directory: &'a Path, columns: Vec<(String, ColumnType)>) -> io::Result<Self> {
        fs::create_dir_all(directory.join("chunks"))?;
        Ok(Self { directory, statistics: Statistics::new(&columns), chunks: Vec::new() })
    }

    pub(crate) fn push(&mut self, batch: &RecordBatch) -> io::Result<()> {
        self.statistics.update(batch);
        let bytes = encode(batch);
        let digest = Digest::of(&bytes);
        self.chunks.push(Chunk { digest, rows: batch.num_rows() as u64, bytes: bytes.len() as u64 });
        fs::write(self.directory.join("chunks").join(digest.to_string()), &bytes)
    }

    pub(crate) fn finish(self) -> io::Result<()> {
        let rows = self.chunks.iter().map(|chunk| chunk.rows).sum();
        let dataset = Dataset { rows, columns: self.statistics.columns(), chunks: self.chunks };
        fs::write(self.directory.join("dataset.json"), serde_json::to_vec(&dataset)?)
    }
}

/// A dataset on disk, whose chunks are either read on each access or preloaded into memory.
pub(crate) struct StoredTable {
    pub(crate) dataset: Arc<Dataset>,
    directory: PathBuf,
    blobs: BTreeMap<Digest, Bytes>,
}

impl StoredTable {
    pub(crate) fn open(directory: &Path, in_memory: bool) -> Result<Self, Box<dyn std::error::Error>> {
        let dataset: Dataset = serde_json::from_slice(&fs::read(directory.join("dataset.json"))?)?;
        let digests: Vec<Digest> = dataset.chunks.iter().map(|chunk| chunk.digest).collect();
        let mut stored =
            Self { dataset: Arc::new(dataset), directory: directory.join("chunks"), blobs: BTreeMap::new() };
        for digest in digests.into_iter().filter(|_| in_memory) {
            let chunk = stored.blob(digest)?;
            stored.blobs.insert(digest, chunk);
        }
        Ok(stored)
    }

    /// Stores a job's result in memory for later jobs, and returns its digest.
    pub(crate) fn put(&mut self, bytes: Vec<u8>) -> Digest {
        let digest = Digest::of(&bytes);
        self.blobs.insert(digest, bytes.into());
        digest
    }
}

impl Inputs for StoredTable {
    fn dataset(&self, _: Digest) -> Result<Arc<Dataset>, WorkError> {
        Ok(self.dataset.clone())
    }

    fn blob(&self, digest: Digest) -> Result<Bytes, WorkError> {
        if let Some(bytes) = self.blobs.get(&digest) {
            return Ok(bytes.clone());
        }
        let read = fs::read(self.directory.join(digest.to_string()));
        let bytes = read.map_err(|error| WorkError::Unavailable(error.to_string()))?;
        if Digest::of(&bytes) != digest {
            return Err(WorkError::Unavailable(format!(
                "the file of chunk {digest} does not match its digest"
            )));
        }
        Ok(bytes.into())
    }
}
