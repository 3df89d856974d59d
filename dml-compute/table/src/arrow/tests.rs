use std::{
    io::{self, Cursor},
    sync::Arc,
};

use arrow_array::{
    ArrayRef, BooleanArray, Date32Array, Date64Array, DictionaryArray, Float32Array, Float64Array, Int8Array,
    Int16Array, Int32Array, Int64Array, LargeStringArray, ListArray, NullArray, RunArray, StringArray,
    StringViewArray, StructArray, TimestampNanosecondArray, TimestampSecondArray, UInt8Array, UInt32Array,
    UInt64Array,
    types::{Int8Type, Int32Type},
};
use arrow_ipc::{
    MetadataVersion,
    writer::{DictionaryHandling, FileWriter, IpcWriteOptions, StreamWriter},
};
use proptest::prelude::*;

use super::*;
use crate::{
    columnar::fixtures::{array, batch, csv, stream},
    encode, read_rows, read_table,
};

fn stream_with(batches: &[RecordBatch], options: IpcWriteOptions) -> Vec<u8> {
    let mut writer = StreamWriter::try_new_with_options(Vec::new(), &batches[0].schema(), options).unwrap();
    batches.iter().for_each(|batch| writer.write(batch).unwrap());
    writer.into_inner().unwrap()
}

fn file(batch: &RecordBatch) -> Vec<u8> {
    let mut writer = FileWriter::try_new(Vec::new(), &batch.schema()).unwrap();
    writer.write(batch).unwrap();
    writer.into_inner().unwrap()
}

fn column(values: ArrayRef) -> RecordBatch {
    RecordBatch::try_from_iter_with_nullable([("c", values, true)]).unwrap()
}

fn read(bytes: &[u8]) -> Result<RecordBatch, TableError> {
    read_arrow(bytes, &Limits::default())
}

/// Reads all chunks, as an upload does.
fn chunks(bytes: &[u8]) -> Result<Vec<Vec<u8>>, TableError> {
    let mut table = ArrowTable::new(bytes, Limits::default())?;
    let mut chunks =
        table.by_ref().map(|chunk| Ok(encode(&chunk?))).collect::<Result<Vec<_>, TableError>>()?;
    chunks.push(format!("{:?}", table.columns()).into_bytes());
    Ok(chunks)
}

/// Returns a batch with one column of each supported type.
fn all_types() -> RecordBatch {
    let words: DictionaryArray<Int8Type> =
        [Some("low"), None, Some("high"), Some("low")].into_iter().collect();
    RecordBatch::try_from_iter_with_nullable(
        [
            ("i8", array(Int8Array::from(vec![Some(-8), None, Some(3), Some(127)]))),
            ("i16", array(Int16Array::from(vec![-300, 0, 1, 2]))),
            ("u8", array(UInt8Array::from(vec![200, 0, 1, 2]))),
            ("u32", array(UInt32Array::from(vec![4_000_000_000, 0, 1, 2]))),
            ("u64", array(UInt64Array::from(vec![1 << 62, 0, 1, 2]))),
            ("f32", array(Float32Array::from(vec![0.5, f32::NAN, -2.0, 1.0]))),
            ("f64", array(Float64Array::from(vec![Some(0.1), Some(f64::NAN), None, Some(-0.0)]))),
            ("b", array(BooleanArray::from(vec![Some(true), Some(false), None, Some(true)]))),
            ("t", array(StringArray::from(vec![Some("NA"), Some(""), None, Some("é, \"x\"")]))),
            ("l", array(LargeStringArray::from(vec!["007", "b", "c", "d"]))),
            ("v", array(StringViewArray::from(vec![Some("v"), None, Some("longer than twelve"), Some("")]))),
            ("w", array(words)),
            ("d", array(Date32Array::from(vec![Some(0), None, Some(-1), Some(20_000)]))),
            ("m", array(Date64Array::from(vec![0, 86_400_000, -86_400_000, 0]))),
            ("s", array(TimestampSecondArray::from(vec![0, 1, -1, 60]))),
            (
                "n",
                array(
                    TimestampNanosecondArray::from(vec![1_999_999, -1, 0, 3_600_000_000_000])
                        .with_timezone("+02:00"),
                ),
            ),
        ]
        .map(|(name, values)| (name, values, true)),
    )
    .unwrap()
}

#[test]
fn every_supported_type_is_converted() {
    let expected = "i8,i16,u8,u32,u64,f32,f64,b,t,l,v,w,d,m,s,n\n\
        -8,-300,200,4000000000,4611686018427387904,0.5,0.1,true,\"NA\",007,v,low,1970-01-01,1970-01-01,\
        1970-01-01T00:00:00,1970-01-01T00:00:00.001\n\
        ,0,0,0,0,,,false,,b,,,,1970-01-02,1970-01-01T00:00:01,1969-12-31T23:59:59.999\n\
        3,1,1,1,1,-2.0,,,,c,longer than twelve,high,1969-12-31,1969-12-31,1969-12-31T23:59:59,1970-01-01T00:00:00\n\
        127,2,2,2,2,1.0,-0.0,true,\"é, \"\"x\"\"\",d,,low,2024-10-04,1970-01-01,1970-01-01T00:01:00,1970-01-01T01:00:00\n";
    let table = all_types();
    for bytes in
        [file(&table), stream(std::slice::from_ref(&table)), stream(&[table.slice(0, 1), table.slice(1, 3)])]
    {
        assert_eq!(csv(&read(&bytes).unwrap()), expected);
    }
    assert_eq!(read(&stream(std::slice::from_ref(&table))[..]).unwrap().num_rows(), 4);
    let no_end = stream(std::slice::from_ref(&table));
    assert_eq!(
        csv(&read(&no_end[..no_end.len() - 8]).unwrap()),
        expected,
        "the end-of-stream marker is optional"
    );
}

/// The files were written by pyarrow 26 and polars 2.
#[test]
fn files_of_other_programs_are_read() {
    macro_rules! fixture {
        ($name:literal) => {
            include_bytes!(concat!("../../../../fuzz/corpus/arrow/", $name)).as_slice()
        };
    }
    let expected = "i,u,f,t,l,c,b,d,n\n\
        1,1,0.5,a,x,lo,true,2026-01-31,2026-01-31T10:00:00\n\
        ,2,,,y,hi,false,,\n\
        3,3,,,z,,,1969-12-31,1969-12-31T00:00:00\n";
    let lz4 = fixture!("pyarrow-lz4.feather");
    let zstd = fixture!("pyarrow-zstd.feather");
    for file in [fixture!("pyarrow.arrow"), fixture!("pyarrow-stream.arrow"), lz4, zstd] {
        assert_eq!(csv(&read(file).unwrap()), expected);
        let [chunk, _columns] = &chunks(file).expect("the footer is not read as a message")[..] else {
            panic!("one chunk")
        };
        assert_eq!(csv(&crate::decode(chunk).unwrap()), expected);
    }
    let texts = "v,n\nshort,1\na text of more than twelve bytes,2\n,3\nanother that is rather long,4\n";
    assert_eq!(csv(&read(fixture!("pyarrow-view.arrow")).unwrap()), texts);
    let long = "a text of more than twelve bytes";
    let polars = format!("a,s,f,c\n1,x,1.5,x\n2,{long},,{long}\n,,,\n");
    assert_eq!(csv(&read(fixture!("polars-stream.arrow")).unwrap()), polars);
    assert_eq!(csv(&read(fixture!("polars.arrow")).unwrap()), polars);
    let large = read(fixture!("pyarrow-lz4-large.feather")).unwrap();
    assert_eq!((large.num_rows(), csv(&large.slice(2999, 1))), (3000, "z,w\n0,word\n".to_owned()));

    let good = [
        fixture!("pyarrow-lz4-large.feather"),
        lz4,
        zstd,
        fixture!("pyarrow-view.arrow"),
        fixture!("polars.arrow"),
    ];
    for bytes in good {
        for at in 0..bytes.len() {
            for bits in [1, 0x80, 0xFF] {
                let mut bytes = bytes.to_vec();
                bytes[at] ^= bits;
                let _ = read(&bytes).map_err(|error| error.to_string());
            }
        }
    }
}

#[test]
fn a_table_has_the_same_chunks_as_csv_and_as_arrow() {
    let rows = 300_000;
    let mut text = "i,f,b,t,d,m\n".to_owned();
    for row in 0..rows {
        // Only some runs contain missing values.
        let missing = row % 11 == 3 && row / 50_000 % 2 == 0;
        let float = if missing { String::new() } else { format!("{:?}", row as f64 / 8.0 - 9.5) };
        let day = row % 28 + 1;
        text += &format!(
            "{row},{float},{},w{},2026-01-{day:02},2026-01-{day:02}T10:00:00\n",
            row % 3 == 0,
            row % 9
        );
    }
    let (batches, columns) = read_table(Cursor::new(&text), Limits::default()).unwrap();
    let mut expected: Vec<_> = batches.iter().map(encode).collect();
    expected.push(format!("{columns:?}").into_bytes());
    assert_eq!(expected.len(), 3, "two chunks and the statistics");

    assert!(chunks(&stream(&batches)).unwrap() == expected);
    let small_batches: Vec<_> = batches
        .iter()
        .flat_map(|batch| {
            (0..batch.num_rows())
                .step_by(9_999)
                .map(|from| batch.slice(from, 9_999.min(batch.num_rows() - from)))
        })
        .collect();
    assert!(
        chunks(&stream(&small_batches)).unwrap() == expected,
        "batch boundaries do not affect the chunks"
    );
}

#[test]
fn files_and_streams_without_continuation_markers_are_read() {
    let table =
        batch([("n", array(Int8Array::from(vec![1, 2]))), ("t", array(StringArray::from(vec!["a", "b"])))]);
    let options = || IpcWriteOptions::try_new(8, true, MetadataVersion::V4).unwrap();
    let mut writer = FileWriter::try_new_with_options(Vec::new(), &table.schema(), options()).unwrap();
    writer.write(&table).unwrap();
    for bytes in [writer.into_inner().unwrap(), stream_with(&[table], options())] {
        assert!(is_arrow(&bytes[..8]));
        assert_eq!(csv(&read(&bytes).unwrap()), "n,t\n1,a\n2,b\n");
    }
    assert!(!is_arrow(b"d\0,\0e\0\n\0"), "UTF-16 is not mistaken for such a stream");
}

#[test]
fn dictionaries_can_be_extended_and_replaced() {
    let words = |key: i8, values: Vec<Option<&str>>| {
        column(array(DictionaryArray::new(Int8Array::from(vec![0, key]), array(StringArray::from(values)))))
    };
    let batches = [
        words(0, vec![Some("a")]),
        words(2, vec![Some("a"), None, Some("b")]),
        words(1, vec![Some("a"), None, Some("b"), Some("c")]),
        words(1, vec![Some("d"), Some("e")]),
    ];
    let expected = [Some("a"), Some("a"), Some("a"), Some("b"), Some("a"), None, Some("d"), Some("e")];
    for handling in [DictionaryHandling::Delta, DictionaryHandling::Resend] {
        let bytes = stream_with(&batches, IpcWriteOptions::default().with_dictionary_handling(handling));
        assert_eq!(read(&bytes).unwrap(), column(array(StringArray::from(expected.to_vec()))));
    }
}

/// Returns a batch with nested and encoded columns.
fn nested_types() -> RecordBatch {
    let ends = Int32Array::from(vec![2, 3, 4]);
    let runs = RunArray::try_new(&ends, &StringArray::from(vec![Some("a"), None, Some("b")])).unwrap();
    let list = ListArray::from_iter_primitive::<Int32Type, _, _>(vec![Some([Some(1)]); 4]);
    let inner = batch([("l", array(list)), ("z", array(NullArray::new(4))), ("r", array(runs))]);
    batch([("s", array(StructArray::from(inner))), ("n", array(Int8Array::from(vec![1, 2, 3, 4])))])
}

#[test]
fn runs_are_expanded() {
    assert_eq!(csv(&read(&stream(&[nested_types()])).unwrap()), "s.z,s.r,n\n,a,1\n,a,2\n,,3\n,b,4\n");
    let ends = Int32Array::from(vec![600_000, 600_001, 700_000]);
    let runs = RunArray::try_new(&ends, &Int64Array::from(vec![1, 2, 3])).unwrap();
    let table = read(&stream(&[column(array(runs))])).unwrap();
    assert_eq!((table.num_rows(), csv(&table.slice(599_999, 3)).as_str()), (700_000, "c\n1\n2\n3\n"));
}

#[test]
fn a_batch_that_is_too_large_for_memory_gives_the_same_chunks() {
    let rows = 1001;
    let text = |row: usize| {
        (!row.is_multiple_of(7)).then(|| row.to_string().repeat(body::MAX_RESIDENT_BYTES / 2400))
    };
    let table = batch([
        ("t", array(StringArray::from_iter((0..rows).map(text)))),
        ("b", array(BooleanArray::from_iter((0..rows).map(|row| (row % 5 != 0).then_some(row % 3 == 0))))),
        ("n", array(Int16Array::from_iter_values(0..rows as i16))),
        ("v", array(StringViewArray::from_iter_values((0..rows).map(|row| format!("{row:20}"))))),
    ]);
    let whole = stream(std::slice::from_ref(&table));
    assert!(whole.len() > body::MAX_RESIDENT_BYTES);
    assert!(
        chunks(&whole).unwrap() == chunks(&stream(&[table.slice(0, 500), table.slice(500, 501)])).unwrap()
    );
}

#[test]
fn errors_from_the_source_are_returned_unchanged() {
    struct Failing;
    impl Read for Failing {
        fn read(&mut self, _: &mut [u8]) -> io::Result<usize> {
            Err(io::Error::new(io::ErrorKind::UnexpectedEof, "the upload stopped"))
        }
    }
    for bytes in [stream(&[all_types()]), stream(&[nested_types()])] {
        for end in (0..bytes.len() - 8).step_by(51) {
            let table = ArrowTable::new(bytes[..end].chain(Failing), Limits::default());
            let error = table.and_then(Iterator::collect::<Result<Vec<_>, _>>).unwrap_err();
            assert!(
                matches!(&error, TableError::Io(io) if io.to_string() == "the upload stopped"),
                "{error}"
            );
        }
    }
}

#[test]
fn a_file_without_a_table_is_an_error() {
    let empty = column(array(Int64Array::from(Vec::<i64>::new())));
    assert_eq!(read(&stream(std::slice::from_ref(&empty))).unwrap_err().code(), "header-only");
    assert_eq!(chunks(&stream(&[empty])).unwrap_err().code(), "header-only");
    for bytes in [&b"a,b\n1,2\n"[..], b"ARROW1\0\0", b"\xFF\xFF\xFF\xFF\0\0\0\0", b""] {
        assert_eq!(read(bytes).unwrap_err().code(), "bad-arrow");
    }
}

#[test]
fn error_rows_are_relative_to_the_whole_table() {
    let batches = [
        column(array(StringArray::new_null((1 << 20) + 5))),
        column(array(StringArray::from(vec![String::new(), "x".repeat(2 << 20)]))),
    ];
    let bytes = stream(&batches);
    let mut table = ArrowTable::new(bytes.as_slice(), Limits::default()).unwrap();
    assert_eq!(table.next().unwrap().unwrap().num_rows(), 1 << 20);
    let error = table.next().unwrap().unwrap_err();
    assert_eq!(
        (error.code(), error.row(), error.column()),
        ("field-too-long", Some((1 << 20) + 7), Some("c"))
    );
    assert!(table.next().is_none(), "iteration ends after an error");
}

#[test]
fn a_short_file_does_not_become_a_huge_table() {
    let long = StringArray::from(vec!["x".repeat(1 << 20)]);
    let words = DictionaryArray::<Int8Type>::new(Int8Array::from(vec![0; 1 << 14]), Arc::new(long));
    let runs = RunArray::try_new(&Int32Array::from(vec![i32::MAX]), &Int64Array::from(vec![1])).unwrap();
    for values in [array(words), array(runs)] {
        let bytes = stream(&[column(values)]);
        let error =
            ArrowTable::new(bytes.as_slice(), Limits::default()).unwrap().next().unwrap().unwrap_err();
        assert!(error.to_string().contains("2000 times its size"), "{error}");
    }
}

#[test]
fn huge_declared_sizes_are_not_allocated() {
    let good = stream(&[all_types()]);
    let mut huge = good.clone();
    huge[4..8].copy_from_slice(&u32::MAX.to_le_bytes());
    assert!(read(&huge).unwrap_err().to_string().contains("64 MiB"));
    let mut cut = good;
    cut[4..8].copy_from_slice(&(60_u32 << 20).to_le_bytes());
    assert!(read(&cut).unwrap_err().to_string().contains("ends too early"));
}

#[test]
fn truncations_and_bit_flips_never_panic() {
    let table = all_types();
    let good = stream(std::slice::from_ref(&table));
    let expected = csv(&read(&good).unwrap());
    for end in 0..good.len() - 8 {
        match read(&good[..end]) {
            Err(error) => assert!(matches!(error.code(), "bad-arrow" | "header-only"), "{end}: {error}"),
            Ok(_) => panic!("a stream truncated at {end} was accepted"),
        }
    }
    for bytes in [good, file(&table)] {
        let mut changed = 0;
        for bit in 0..bytes.len() * 8 {
            let mut bytes = bytes.clone();
            bytes[bit / 8] ^= 1 << (bit % 8);
            changed += usize::from(read(&bytes).is_ok_and(|table| csv(&table) != expected));
        }
        assert!(changed > 100, "many bit flips should change a value: {changed}");
    }
    let nested = stream(&[nested_types()]);
    for bit in 0..nested.len() * 8 {
        let mut bytes = nested.clone();
        bytes[bit / 8] ^= 1 << (bit % 8);
        let _ = read(&bytes);
    }
}

proptest! {
    #[test]
    fn arbitrary_bytes_never_panic(
        cut in 0_usize..3000,
        changes in prop::collection::vec((0_usize..4000, any::<u8>()), 0..6),
        tail in prop::collection::vec(any::<u8>(), 0..100),
    ) {
        let mut bytes = stream(&[all_types()]);
        for (at, byte) in changes {
            let at = at % bytes.len();
            bytes[at] = byte;
        }
        bytes.truncate(cut.max(8));
        bytes.extend(tail);
        if let Ok(table) = read(&bytes) {
            prop_assert!(table.num_columns() <= 16);
        }
    }

    #[test]
    fn csv_tables_round_trip_through_arrow(text in "([-0-9.]{1,4},(true|a|),(2026-01-0[1-9]|)\n){1,20}") {
        let table = read_rows(format!("x,y,z\n{text}").as_bytes(), &Limits::default()).unwrap();
        prop_assert_eq!(read(&encode(&table)).unwrap(), table);
    }
}
