//! Temporary storage for the chunks of a table that is read more than once.

use std::{
    fs::File,
    io::{self, Read, Seek, SeekFrom, Write},
};

use arrow_array::RecordBatch;

use crate::{ChunkSink, TableError, storage::codec};

/// The size up to which chunks stay in memory.
const MAX_MEMORY_BYTES: usize = 256 << 20;

/// The chunks of a table: the first 256 MiB in memory, and the rest in a temporary file.
#[derive(Debug, Default)]
pub struct ChunkSpool {
    in_memory: Vec<RecordBatch>,
    memory_bytes: usize,
    max_memory_bytes: Option<usize>,
    file: Option<File>,
    /// The length of each chunk in the file.
    lengths: Vec<usize>,
    rows: u64,
}

impl ChunkSpool {
    /// Creates a spool that keeps only about this many bytes in memory.
    pub fn within(max_memory_bytes: usize) -> Self {
        Self { max_memory_bytes: Some(max_memory_bytes), ..Self::default() }
    }

    /// Returns the number of rows.
    pub fn rows(&self) -> u64 {
        self.rows
    }

    /// Returns the chunks in order.
    pub fn chunks(&mut self) -> impl Iterator<Item = Result<RecordBatch, TableError>> {
        let mut offset = 0;
        let file = self.file.as_ref();
        let spilled = self.lengths.iter().filter_map(move |length| {
            let chunk = read_chunk(file?, offset, *length);
            offset += *length as u64;
            Some(chunk.map_err(TableError::from))
        });
        self.in_memory.iter().cloned().map(Ok).chain(spilled)
    }

    fn push_within(&mut self, chunk: RecordBatch, max_memory_bytes: usize) -> io::Result<()> {
        self.rows += chunk.num_rows() as u64;
        if self.memory_bytes < max_memory_bytes {
            self.memory_bytes += chunk.get_array_memory_size();
            self.in_memory.push(chunk);
            return Ok(());
        }
        let file = match &mut self.file {
            Some(file) => file,
            None => self.file.insert(tempfile::tempfile()?),
        };
        let bytes = codec::encode(&chunk);
        file.seek(SeekFrom::End(0))?;
        file.write_all(&bytes)?;
        self.lengths.push(bytes.len());
        Ok(())
    }
}

impl ChunkSink for ChunkSpool {
    fn push(&mut self, chunk: RecordBatch) -> io::Result<()> {
        self.push_within(chunk, self.max_memory_bytes.unwrap_or(MAX_MEMORY_BYTES)).map_err(|error| {
            let why =
                format!("cannot write a temporary file: {error}; set TMPDIR to a directory with free space");
            io::Error::new(error.kind(), why)
        })
    }

    fn restart(&mut self) {
        *self = Self { max_memory_bytes: self.max_memory_bytes, ..Self::default() };
    }
}

fn read_chunk(mut file: &File, offset: u64, length: usize) -> io::Result<RecordBatch> {
    let mut bytes = vec![0; length];
    file.seek(SeekFrom::Start(offset))?;
    file.read_exact(&mut bytes)?;
    codec::decode_shared(bytes.into()).map_err(io::Error::other)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{ReadOptions, TableReader};

    #[test]
    fn chunks_beyond_the_memory_limit_are_read_back_in_order() {
        let chunk = |row: usize| {
            let csv = format!("a,b\n{row},{}\n", "x".repeat(row + 1));
            TableReader::new(ReadOptions::default()).read_batch(csv.as_bytes(), 1 << 20).unwrap().0
        };
        let mut spool = ChunkSpool::default();
        let mut pushed = Vec::new();
        for row in 0..4 {
            pushed.push(chunk(row));
            spool.push_within(chunk(row), 1).unwrap();
            assert_eq!(spool.chunks().collect::<Result<Vec<_>, _>>().unwrap(), pushed);
        }
        assert_eq!((spool.rows(), spool.in_memory.len()), (4, 1));
        spool.restart();
        assert_eq!((spool.rows(), spool.chunks().count()), (0, 0));
    }
}
