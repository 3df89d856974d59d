//! Finds repeated keys in bounded memory, by hash partitioning them into temporary files.
//!
//! Each row takes 24 bytes in those files, and a table of any size takes about 40 MiB of memory.

use std::{
    collections::HashMap,
    fs::File,
    io::{self, BufReader, BufWriter, Read, Seek, Write},
};

use arrow_array::{Array, RecordBatch, StringArray, cast::AsArray};
use dml_compute::table::cast;
use dml_core::{ColumnType, Digest};

use super::MAX_EXAMPLES;

/// The number of keys that are in memory at once. They take about 25 MiB.
pub(super) const KEYS_IN_MEMORY: u64 = 800_000;

/// The maximum number of temporary files. A partition that is still too large is read in several passes.
const MAX_PARTITIONS: u64 = 64;

/// The first 128 bits of a key's digest, which makes a collision negligible.
type Fingerprint = [u8; 16];

/// The rows whose key an earlier row has.
#[derive(Debug, Default, PartialEq)]
pub(super) struct Duplicates {
    pub(super) count: u64,
    /// The first such rows, each with the first row that has its key. Rows count from 0.
    pub(super) examples: Vec<(u64, u64)>,
}

/// The keys of a table's rows.
pub(super) struct KeySpool {
    /// The key's columns, with the type in which they are hashed.
    columns: Vec<(String, ColumnType)>,
    /// The files of fingerprints and row numbers, each with its number of entries.
    partitions: Vec<(BufWriter<File>, u64)>,
    passes: u64,
}

impl KeySpool {
    pub(super) fn new(key: &[String], rows: u64, keys_in_memory: u64) -> io::Result<Self> {
        let needed = rows.div_ceil(keys_in_memory).max(1);
        let mut partitions = Vec::new();
        for _ in 0..needed.min(MAX_PARTITIONS) {
            partitions.push((BufWriter::new(tempfile::tempfile()?), 0));
        }
        let columns = key.iter().map(|name| (name.clone(), ColumnType::Text)).collect();
        Ok(Self { columns, partitions, passes: needed.div_ceil(MAX_PARTITIONS) })
    }

    /// Adds the keys that have no missing value.
    pub(super) fn push(&mut self, batch: &RecordBatch, rows_before: u64) -> io::Result<()> {
        let keys = cast(batch, &self.columns).map_err(io::Error::other)?;
        let columns: Vec<&StringArray> =
            keys.columns().iter().map(|array| array.as_string::<i32>()).collect();
        let mut encoded: Vec<u8> = Vec::new();
        for row in (0..keys.num_rows()).filter(|row| columns.iter().all(|column| column.is_valid(*row))) {
            encoded.clear();
            for column in &columns {
                encoded.extend_from_slice(column.value(row).as_bytes());
                // UTF-8 never contains this byte.
                encoded.push(0xFF);
            }
            let digest = *Digest::of(&encoded).as_bytes();
            let partition = usize::from(u16::from_le_bytes([digest[30], digest[31]])) % self.partitions.len();
            let (file, entries) = &mut self.partitions[partition];
            file.write_all(&digest[..size_of::<Fingerprint>()])?;
            file.write_all(&(rows_before + row as u64).to_le_bytes())?;
            *entries += 1;
        }
        Ok(())
    }

    /// Compares the keys. Fails once `is_stopped` returns `true`.
    pub(super) fn finish(self, is_stopped: impl Fn() -> bool) -> io::Result<Duplicates> {
        let mut found = Duplicates::default();
        for (file, entries) in self.partitions {
            let mut file = BufReader::new(file.into_inner().map_err(io::IntoInnerError::into_error)?);
            for pass in 0..self.passes {
                if is_stopped() {
                    return Err(io::ErrorKind::Interrupted.into());
                }
                file.rewind()?;
                let mut first_rows: HashMap<Fingerprint, u64> = HashMap::new();
                for _ in 0..entries {
                    let key: Fingerprint = read_array(&mut file)?;
                    let row = u64::from_le_bytes(read_array(&mut file)?);
                    if u128::from_le_bytes(key) % u128::from(self.passes) == u128::from(pass) {
                        found.observe(row, *first_rows.entry(key).or_insert(row));
                    }
                }
            }
        }
        Ok(found)
    }
}

impl Duplicates {
    fn observe(&mut self, row: u64, first_row: u64) {
        if row != first_row {
            self.count += 1;
            self.examples.push((row, first_row));
            self.examples.sort_unstable();
            self.examples.truncate(MAX_EXAMPLES);
        }
    }
}

fn read_array<const N: usize>(file: &mut impl Read) -> io::Result<[u8; N]> {
    let mut bytes = [0; N];
    file.read_exact(&mut bytes)?;
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use arrow_array::{ArrayRef, Int64Array};

    use super::*;

    #[test]
    fn the_result_does_not_depend_on_the_memory_limit() {
        let ids: ArrayRef = Arc::new(Int64Array::from_iter_values((0..1000_i64).map(|row| row % 700)));
        let table = RecordBatch::try_from_iter([("id", ids)]).unwrap();
        for keys_in_memory in [3, 100, KEYS_IN_MEMORY] {
            let mut keys = KeySpool::new(&["id".into()], 1000, keys_in_memory).unwrap();
            keys.push(&table.slice(0, 400), 0).unwrap();
            keys.push(&table.slice(400, 600), 400).unwrap();
            let expected = Duplicates { count: 300, examples: vec![(700, 0), (701, 1), (702, 2)] };
            assert_eq!(keys.finish(|| false).unwrap(), expected);
        }
    }
}
