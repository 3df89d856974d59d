//! Announces the memory of the chunks that pass through a table reader.

use dml_memory_limit::meter::{Purpose, require};

use crate::error::TableError;

/// The size from which a table counts as large. Up to that, it is only buffered until its end.
pub(crate) const SMALL_TABLE_BYTES: u64 = 2 << 20;

/// The memory per byte of a small table, in which a cell of two bytes becomes several copies of eight.
const SMALL_TABLE_FACTOR: u64 = 16;

/// The memory for the chunks of a large table that are being parsed, summarized, encoded and sent.
const LARGE_TABLE_MEMORY: u64 = 64 << 20;

/// Announces the buffers for a table that has `bytes` so far. A large one takes all at once, because readers that grow
/// step by step would exhaust the memory together.
pub(crate) fn require_buffers(bytes: u64) -> Result<(), TableError> {
    let memory = if bytes > SMALL_TABLE_BYTES { LARGE_TABLE_MEMORY } else { SMALL_TABLE_FACTOR * bytes };
    Ok(require(Purpose::Buffers, memory)?)
}

#[cfg(test)]
mod tests {
    use std::io;

    use dml_memory_limit::meter::{Demand, Meter};

    use crate::{OutputFormat, ReadOptions, TableReader};

    #[test]
    fn every_format_stops_when_its_memory_is_refused() {
        let reader = TableReader::new(ReadOptions::default());
        let csv = (0..5000).fold("x,y\n".to_owned(), |csv, row| csv + &format!("{row},{row}.5\n"));
        let (rows, _) = reader.read_batch(csv.as_bytes(), 1 << 20).unwrap();
        for format in [OutputFormat::Csv, OutputFormat::NdJson, OutputFormat::Arrow, OutputFormat::Parquet] {
            let file = format.encode(&rows).unwrap();
            let read_within = |limit: u64| {
                let reserve = move |demand: Demand| match demand.buffers + demand.data <= limit {
                    true => Ok(()),
                    false => Err(io::Error::other("refused")),
                };
                Meter::run(Box::new(reserve), || reader.read(&file[..], &mut Vec::new()))
            };
            assert_eq!(read_within(4 << 20).unwrap().rows, 5000);
            assert!(read_within(80_000).unwrap_err().to_string().contains("refused"), "{format:?}");
        }
    }
}
