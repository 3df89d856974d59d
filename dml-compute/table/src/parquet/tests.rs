use std::io::Cursor;

use arrow_array::{
    Array, Decimal128Array, FixedSizeBinaryArray, Float64Array, Int64Array, StringArray, StructArray,
};
use parquet::{
    basic::{Compression, Encoding, LogicalType, TimeUnit},
    data_type::{Int96, Int96Type},
    file::{
        properties::{EnabledStatistics, WriterProperties, WriterVersion},
        writer::SerializedFileWriter,
    },
    schema::parser::parse_message_type,
};

use super::*;
use crate::{
    CHUNK_CELLS,
    columnar::fixtures::{array, batch, csv, parquet, temporary},
    encode, read_table, schema_of, to_json_rows,
};

/// Returns a table with every column type and missing values in each column.
fn table(rows: usize) -> Vec<RecordBatch> {
    let mut text = String::from("i,f,b,t,d,dt\n");
    for row in 0..rows {
        let line = match row % 3 {
            0 => ",,,,,\n".into(),
            n => format!(
                "{row},{n}.5,{},w{},2026-01-{:02},2026-01-02T03:04:05\n",
                n == 1,
                row % 7,
                row % 28 + 1
            ),
        };
        text.push_str(&line);
    }
    read_table(Cursor::new(text), Limits::default()).unwrap().0
}

fn write_file(chunks: &[RecordBatch]) -> Vec<u8> {
    let mut writer = ParquetWriter::new(chunks[0].schema()).unwrap();
    let mut bytes: Vec<u8> = chunks.iter().flat_map(|chunk| writer.write(chunk).unwrap()).collect();
    bytes.extend(writer.finish().unwrap());
    bytes
}

fn open(bytes: &[u8]) -> Result<ParquetTable, TableError> {
    ParquetTable::new(temporary(bytes), Limits::default())
}

fn read(bytes: &[u8]) -> Result<Vec<RecordBatch>, TableError> {
    open(bytes)?.collect()
}

#[test]
fn tables_round_trip() {
    let chunks = table(CHUNK_CELLS / 5);
    assert!(chunks.len() > 1);
    let bytes = write_file(&chunks);
    assert!(is_parquet(&bytes));
    let mut found = open(&bytes).unwrap();
    let read: Vec<RecordBatch> = found.by_ref().collect::<Result<_, _>>().unwrap();
    assert_eq!(schema_of(found.types()), chunks[0].schema());
    let rows = |chunks: &[RecordBatch]| chunks.iter().flat_map(to_json_rows).collect::<Vec<_>>();
    assert_eq!(rows(&read), rows(&chunks));
    assert_eq!(found.columns()[0].nulls, (CHUNK_CELLS / 5).div_ceil(3) as u64);
    assert_eq!(write_file(&chunks), bytes, "the output is reproducible");
}

#[test]
fn a_corrupt_file_is_an_error() {
    let bytes = write_file(&table(1000));
    for end in (0..bytes.len()).step_by(97) {
        let error = read(&bytes[..end]).expect_err("the file is truncated");
        assert_eq!(error.code(), "bad-parquet", "{end}: {error}");
    }
    let mut errors = 0;
    for at in (0..bytes.len()).step_by(13) {
        let mut bytes = bytes.clone();
        bytes[at] ^= 0x41;
        // Corrupting a byte of a value is not detectable.
        errors += usize::from(read(&bytes).is_err());
    }
    assert!(errors > 20, "{errors}");
}

#[test]
fn corrupt_nested_and_delta_encoded_columns_never_panic() {
    let decimals =
        Decimal128Array::from(vec![Some(1), None, Some(-3)]).with_precision_and_scale(30, 0).unwrap();
    let inner = batch([
        ("t", array(StringArray::from(vec![Some("abc"), None, Some("abd")]))),
        ("d", array(decimals)),
    ]);
    let properties = WriterProperties::builder()
        .set_writer_version(WriterVersion::PARQUET_2_0)
        .set_statistics_enabled(EnabledStatistics::None)
        .set_dictionary_enabled(false);
    let good = parquet(&[batch([("s", array(StructArray::from(inner)))])], Some(properties.build()));
    assert_eq!(csv(&read(&good).unwrap()[0]), "s.t,s.d\nabc,1\n,\nabd,-3\n");
    for bit in 0..good.len() * 8 {
        let mut bytes = good.clone();
        bytes[bit / 8] ^= 1 << (bit % 8);
        let _ = read(&bytes);
    }
}

/// The files were written by polars with its defaults, and by pyarrow with version 2 data pages.
#[test]
fn reads_third_party_files_with_any_compression() {
    let mut rows: Vec<_> = Vec::new();
    for bytes in [
        &include_bytes!("files/polars.parquet")[..],
        include_bytes!("files/pyarrow-v2-zstd.parquet"),
        include_bytes!("files/pyarrow-v2-gzip.parquet"),
    ] {
        rows.push(read(bytes).unwrap().iter().flat_map(to_json_rows).collect::<Vec<_>>());
    }
    let [first, second, ..] = &rows[0][..] else { panic!("{rows:?}") };
    assert_eq!((first["n"].as_i64(), first["t"].as_str(), &rows[0].len()), (Some(1), Some("a"), &20));
    assert!(second["f"].is_null() && second["b"].is_null(), "{second:?}");
    assert!(rows.iter().all(|each| *each == rows[0]));
}

#[test]
fn page_headers_are_not_trusted() {
    // The dictionary has 100 entries. Patch its page header to declare 8191.
    let column = Int64Array::from_iter_values((0..1000).map(|n| n % 100));
    let rows = batch([("n", array(column))]);
    let mut bytes = write_file(&[rows]);
    let original = [0x4c, 0x15, 0xc8, 0x01];
    let patched = [0x4c, 0x15, 0xfe, 0x7f];
    let at = bytes.windows(4).position(|window| window == original).expect("the dictionary page header");
    bytes[at..at + 4].copy_from_slice(&patched);
    let error = read(&bytes).unwrap_err();
    assert!(error.to_string().contains("dictionary is shorter"), "{error}");
}

#[test]
fn every_encoding_and_codec_gives_the_same_chunk() {
    let rows = 0..700_i64;
    let text = |row: i64| (row % 5 != 0).then(|| format!("a common prefix {}", row * row));
    let codes = FixedSizeBinaryArray::try_from_iter(rows.clone().map(|row| format!("c{row:03}"))).unwrap();
    let table = [batch([
        ("n", array(Int64Array::from_iter(rows.clone().map(|row| (row % 3 != 0).then_some(row * 7))))),
        ("f", array(Float64Array::from_iter_values(rows.clone().map(|row| row as f64 / 8.0)))),
        ("t", array(StringArray::from_iter(rows.map(text)))),
        ("c", array(codes)),
    ])];
    let expected = read(&parquet(&table, None)).unwrap();
    assert_eq!(csv(&expected[0].slice(699, 1)), "n,f,t,c\n,87.375,a common prefix 488601,c699\n");
    let codecs = [
        Compression::UNCOMPRESSED,
        Compression::SNAPPY,
        Compression::GZIP(Default::default()),
        Compression::LZ4,
        Compression::LZ4_RAW,
    ];
    for codec in codecs {
        for version in [WriterVersion::PARQUET_1_0, WriterVersion::PARQUET_2_0] {
            for strings in [Encoding::PLAIN, Encoding::DELTA_BYTE_ARRAY, Encoding::DELTA_LENGTH_BYTE_ARRAY] {
                let properties = WriterProperties::builder()
                    .set_compression(codec)
                    .set_writer_version(version)
                    .set_dictionary_enabled(false)
                    .set_max_row_group_row_count(Some(450))
                    .set_data_page_row_count_limit(200)
                    .set_write_batch_size(200)
                    .set_column_encoding("n".into(), Encoding::DELTA_BINARY_PACKED)
                    .set_column_encoding("f".into(), Encoding::BYTE_STREAM_SPLIT)
                    .set_column_encoding("t".into(), strings);
                let found = read(&parquet(&table, Some(properties.build()))).unwrap();
                assert!(encode(&found[0]) == encode(&expected[0]), "{codec} {version:?} {strings}");
            }
        }
    }
    // The crate `parquet` is built without Brotli, so pyarrow wrote this table with both versions of data pages.
    for bytes in [
        &include_bytes!("files/pyarrow-v1-brotli.parquet")[..],
        include_bytes!("files/pyarrow-v2-brotli.parquet"),
    ] {
        assert!(encode(&read(bytes).unwrap()[0]) == encode(&expected[0]));
    }
}

#[test]
fn int96_timestamps_cover_all_years() {
    let schema = parse_message_type("message m { required int96 t; }").unwrap();
    let mut writer = SerializedFileWriter::new(Vec::new(), schema.into(), Default::default()).unwrap();
    let mut group = writer.next_row_group().unwrap();
    let mut column = group.next_column().unwrap().unwrap();
    // The nanoseconds of the day, and the Julian day.
    let values = [Int96::from(vec![2_000_000, 0, 2_440_588]), Int96::from(vec![0, 0, 5_373_484])];
    column.typed::<Int96Type>().write_batch(&values, None, None).unwrap();
    column.close().unwrap();
    group.close().unwrap();
    let chunks = read(&writer.into_inner().unwrap()).unwrap();
    assert_eq!(csv(&chunks[0]), "t\n1970-01-01T00:00:00.002\n9999-12-31T00:00:00\n");
}

#[test]
fn int96_timestamps_report_lost_digits() {
    for (nanos, has_dictionary, losses) in [(2_000_000, true, 0), (2_000_001, true, 1), (2_999_999, false, 1)]
    {
        let schema = parse_message_type("message m { optional int96 t; }").unwrap();
        let properties = WriterProperties::builder().set_dictionary_enabled(has_dictionary).build();
        let mut writer = SerializedFileWriter::new(Vec::new(), schema.into(), properties.into()).unwrap();
        let mut group = writer.next_row_group().unwrap();
        let mut column = group.next_column().unwrap().unwrap();
        let values = [Int96::from(vec![nanos, 0, 2_440_587])];
        column.typed::<Int96Type>().write_batch(&values, Some(&[0, 1]), None).unwrap();
        column.close().unwrap();
        group.close().unwrap();
        let mut file =
            ParquetTable::new(temporary(&writer.into_inner().unwrap()), Limits::default()).unwrap();
        let chunk = file.next().unwrap().unwrap();
        assert!(chunk.column(0).is_null(0));
        assert!(csv(&chunk).ends_with("1969-12-31T00:00:00.002\n"));
        assert_eq!(file.table.losses().len(), losses, "{nanos}");
    }
}

#[test]
fn exported_date_times_are_marked_as_utc() {
    let bytes = write_file(&table(3));
    let metadata = footer::read(&temporary(&bytes), bytes.len() as u64).unwrap();
    let column = metadata.file_metadata().schema_descr().column(5);
    assert_eq!(column.logical_type_ref(), Some(&LogicalType::timestamp(true, TimeUnit::MILLIS)));
}

#[test]
fn long_strings_are_decoded_a_few_pages_at_a_time() {
    use crate::columnar::BatchSource;
    let rows = 100;
    let strings = StringArray::from_iter_values((0..rows).map(|row| "x".repeat(500_000) + &row.to_string()));
    let table = [batch([("n", array(Int64Array::from_iter_values(0..rows))), ("t", array(strings))])];
    for encoding in [Encoding::PLAIN, Encoding::DELTA_BYTE_ARRAY] {
        let properties = WriterProperties::builder()
            .set_dictionary_enabled(false)
            .set_write_batch_size(1)
            .set_max_row_group_row_count(Some(72))
            .set_column_encoding("t".into(), encoding);
        let bytes = parquet(&table, Some(properties.build()));
        let (mut decoder, _) =
            ParquetDecoder::open(temporary(&bytes), &Limits::default(), ExpansionLimit::VALUES).unwrap();
        decoder.start(&[0, 1]).unwrap();
        while let Some(arrays) = decoder.next_batch().unwrap() {
            assert!(arrays[1].values.len() <= 32, "{encoding}");
        }
        assert!(read_parquet(temporary(&bytes), u64::MAX, Limits::default()).unwrap() == table[0]);
    }
}

#[test]
fn a_table_may_expand_far_beyond_its_file() {
    let strings = StringArray::from(vec!["x".repeat(10_000); 1_000]);
    let bytes = write_file(&vec![batch([("t", array(strings))]); 8]);
    assert!(bytes.len() < 20_000, "{}", bytes.len());
    assert_eq!(open(&bytes).unwrap().map(|chunk| chunk.unwrap().num_rows()).sum::<usize>(), 8_000);

    let error = read_parquet(temporary(&bytes), 2 << 20, Limits::default()).unwrap_err();
    assert_eq!(error.to_string(), "the Parquet file expands to more than 2 MiB: split the table");
    let error = read_parquet(temporary(&bytes), 20, Limits::default()).unwrap_err();
    assert!(error.to_string().contains("more than 20 bytes"), "{error}");
}

#[test]
fn too_many_rows_are_refused_from_the_footer() {
    let bytes = write_file(&[batch([("n", array(Int64Array::from(vec![0; 200_000])))])]);
    let expansion = ExpansionLimit::VALUES.at_most(1 << 20);
    let table =
        ParquetTable::open(temporary(&bytes), Limits::default(), ColumnSelection::default(), expansion);
    assert_eq!(table.unwrap_err().code(), "body-too-large");
}
