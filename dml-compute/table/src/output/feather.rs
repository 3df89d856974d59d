//! Export to the Arrow IPC file format, also known as Feather: a stream followed by a footer that indexes its
//! batches. See "Arrow Columnar Format", version 1.5, "IPC File Format".

use arrow_array::RecordBatch;
use arrow_ipc::{Block, FooterBuilder, MetadataVersion, convert::IpcSchemaEncoder};
use arrow_schema::SchemaRef;
use flatbuffers::FlatBufferBuilder;

use crate::storage::codec::{self, STREAM_END};

/// The magic bytes at the start and end of a file.
const MAGIC: &[u8; 6] = b"ARROW1";

/// An incremental writer of Arrow IPC files. Date-times are marked as UTC.
pub struct FeatherWriter {
    schema: SchemaRef,
    batches: Vec<Block>,
    /// The number of bytes written so far.
    length: usize,
}

impl FeatherWriter {
    /// Creates a writer for batches with this schema.
    pub fn new(schema: SchemaRef) -> Self {
        Self { schema, batches: Vec::new(), length: 0 }
    }

    /// Encodes a batch and returns the next bytes of the file.
    pub fn write(&mut self, rows: &RecordBatch) -> Vec<u8> {
        let mut out = self.preamble();
        let start = out.len();
        let metadata = codec::write_batch(rows, &mut out);
        let body = out.len() - start - metadata;
        self.batches.push(Block::new((self.length + start) as i64, metadata as i32, body as i64));
        self.length += out.len();
        out
    }

    /// Returns the final bytes of the file.
    pub fn finish(mut self) -> Vec<u8> {
        let mut out = self.preamble();
        out.extend(STREAM_END);
        let mut builder = FlatBufferBuilder::new();
        let schema = codec::exported_schema(&self.schema);
        let schema = IpcSchemaEncoder::new().schema_to_fb_offset(&mut builder, &schema);
        let dictionaries = builder.create_vector::<Block>(&[]);
        let batches = builder.create_vector(&self.batches);
        let mut footer = FooterBuilder::new(&mut builder);
        footer.add_version(MetadataVersion::V5);
        footer.add_schema(schema);
        footer.add_dictionaries(dictionaries);
        footer.add_recordBatches(batches);
        let footer = footer.finish();
        builder.finish(footer, None);
        let footer = builder.finished_data();
        out.extend_from_slice(footer);
        out.extend((footer.len() as i32).to_le_bytes());
        out.extend(MAGIC);
        out
    }

    /// Returns the magic bytes and schema if nothing has been written yet, and otherwise an empty buffer.
    fn preamble(&mut self) -> Vec<u8> {
        let mut out = Vec::new();
        if self.length == 0 {
            out.extend(MAGIC);
            out.extend([0; 2]);
            out.extend(codec::stream_header(&self.schema));
        }
        out
    }
}

#[cfg(test)]
mod tests {
    use std::io::Cursor;

    use super::*;
    use crate::{Limits, read_arrow, read_rows};

    #[test]
    fn date_times_are_marked_as_utc() {
        let table = read_rows(b"m\n2026-01-31T10:00\n", &Limits::default()).unwrap();
        let mut writer = FeatherWriter::new(table.schema());
        let file = [writer.write(&table), writer.finish()].concat();
        let reader = arrow_ipc::reader::FileReader::try_new(Cursor::new(&file), None).unwrap();
        let zoned =
            arrow_schema::DataType::Timestamp(arrow_schema::TimeUnit::Millisecond, Some("UTC".into()));
        assert_eq!(*reader.schema().field(0).data_type(), zoned);
        assert_eq!(read_arrow(&file, &Limits::default()).unwrap(), table);
    }

    #[test]
    fn output_is_readable_as_a_file_and_as_a_stream() {
        let text = "i,b,t,d\n1,true,a,2026-01-31\n,,,\n-7,false,été,1970-01-01\n";
        let table = read_rows(text.as_bytes(), &Limits::default()).unwrap();
        for slices in [vec![(0, 3)], vec![(0, 1), (1, 2)], vec![]] {
            let mut writer = FeatherWriter::new(table.schema());
            let mut file: Vec<u8> =
                slices.iter().flat_map(|(at, rows)| writer.write(&table.slice(*at, *rows))).collect();
            file.extend(writer.finish());
            let reader = arrow_ipc::reader::FileReader::try_new(Cursor::new(&file), None).unwrap();
            assert_eq!(reader.schema(), table.schema());
            let batches: Vec<RecordBatch> = reader.map(Result::unwrap).collect();
            let expected: Vec<RecordBatch> =
                slices.iter().map(|(at, rows)| table.slice(*at, *rows)).collect();
            assert_eq!(batches, expected);
            if !slices.is_empty() {
                assert_eq!(read_arrow(&file, &Limits::default()).unwrap(), table);
            }
        }
    }
}
