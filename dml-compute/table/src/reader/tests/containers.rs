//! Formats, archives and directories.

use std::fs;

use zip::{ZipWriter, write::SimpleFileOptions};

use super::*;

fn zip(files: &[(&str, &[u8])]) -> Vec<u8> {
    let mut writer = ZipWriter::new(io::Cursor::new(Vec::new()));
    for (name, bytes) in files {
        writer.start_file(*name, SimpleFileOptions::default()).unwrap();
        writer.write_all(bytes).unwrap();
    }
    writer.finish().unwrap().into_inner()
}

fn convert(csv: &str, format: OutputFormat) -> Vec<u8> {
    format.encode(&read(csv).chunks[0]).unwrap()
}

#[test]
fn every_format_gives_the_same_dataset_in_every_wrapper() {
    for format in OutputFormat::ALL {
        let file = convert(CLEAN, format);
        let codes: &[&str] = if format == OutputFormat::Tsv { &["delimiter"] } else { &[] };
        assert_same(&file, CLEAN, codes);
        assert_same(gzip(&file), CLEAN, codes);
        assert_same(zip(&[("any name", &gzip(&file)), ("__MACOSX/._any name", b"junk")]), CLEAN, codes);
    }
}

#[test]
fn json_from_python_is_read() {
    assert_same("{\"x\": NaN, \"n\": 1}\n{\"x\": 1.5, \"n\": 2}\n", "x,n\n,1\n1.5,2\n", &[]);
    let pretty = "\u{feff}[\n  {\n    \"x\": Infinity,\n    \"n\": 1\n  },\n  {\"x\": 1.5, \"n\": 2}\n]\n";
    assert_same(pretty, "x,n\n,1\n1.5,2\n", &["infinite"]);
    assert_same("{\"x\": 3.751, \"y\": \"1,5\"}\n", "x,y\n3.751,1.5\n", &["number-format"]);
}

#[test]
fn parts_are_joined_in_natural_order_with_common_types() {
    let first = "n,day,x\n1,01/02/2004,7\n";
    let second = "Report\nx;n;day\n0.5;2;18/05/2004";
    let archive = zip(&[
        ("t/part-10.csv.gz", &gzip(second.as_bytes())),
        ("t/part-2.csv.gz", &gzip(first.as_bytes())),
        ("t/part-3.csv.gz", b""),
        ("t/_SUCCESS", b""),
    ]);
    let clean = "n,day,x\n1,2004-02-01,7\n2,2004-05-18,0.5\n";
    assert_same(archive, clean, &["skipped-lines", "parts", "delimiter", "date-format"]);

    for format in [OutputFormat::Parquet, OutputFormat::NdJson] {
        let parts = ["x,t\n7,\n", "t,x\n2004-05-18,0.5\n"].map(|csv| convert(csv, format));
        assert_same(
            zip(&[("part-0", &parts[0]), ("part-1", &parts[1])]),
            "x,t\n7,\n0.5,2004-05-18\n",
            &["parts"],
        );
    }
}

#[test]
fn a_part_without_rows_fits_those_with_an_index_of_dates() {
    let parts = zip(&[("part-1.csv", b",x,y\n2025-01-30,1,2\n2025-01-31,3,4\n"), ("part-2.csv", b",x,y\n")]);
    assert_eq!(read(parts).csv(), "__index__,x,y\n2025-01-30,1,2\n2025-01-31,3,4\n");
}

#[test]
fn partition_directories_become_columns() {
    for format in [OutputFormat::Csv, OutputFormat::NdJson, OutputFormat::Parquet] {
        let part = convert("x,n\n1.5,2\n", format);
        let archive = zip(&[
            ("year=2025/city=New%20York/0", &part),
            ("year=2026/city=__HIVE_DEFAULT_PARTITION__/0", &part),
        ]);
        assert_same(archive, "x,n,year,city\n1.5,2,2025,New York\n1.5,2,2026,\n", &["parts"]);
    }
}

#[test]
fn an_archive_with_several_tables_needs_a_choice() {
    let archive = zip(&[
        ("train.csv", CLEAN.as_bytes()),
        ("test.csv", b"city,size\nLima,1.5\n"),
        ("README.txt", b"Data"),
    ]);
    let error = try_read(&archive, &[]).unwrap_err();
    assert!(
        error.to_string().starts_with("in 'train.csv': its columns are")
            && error.to_string().ends_with("--member"),
        "{error}"
    );
    assert_eq!(read_with(&archive, &[("member", "tr*.csv")]).csv(), CLEAN);
    assert!(try_read(&archive, &[("member", "other")]).unwrap_err().to_string().contains("'README.txt'"));

    let alike = read(zip(&[
        ("train.csv", CLEAN.as_bytes()),
        ("test.csv", CLEAN.as_bytes()),
        ("README.txt", b"Data"),
    ]));
    assert!(alike.summary.notes[0].warning && alike.note("parts").contains("--member"));
    assert!(alike.note("skipped-files").contains("README.txt"));
}

#[test]
fn unusable_archives_are_refused() {
    let whole = zip(&[("t.csv", CLEAN.repeat(50).as_bytes())]);
    let mut corrupt = whole.clone();
    corrupt[60] ^= 0x55;
    let text = convert("x,n\na,1\n", OutputFormat::Parquet);
    let numbers = convert("x,n\n1,1\n", OutputFormat::Parquet);
    for (archive, message) in [
        (whole[..whole.len() - 30].to_vec(), "cannot be read"),
        (corrupt, "in 't.csv': the zip archive cannot be read"),
        (zip(&[]), "has no files"),
        (zip(&[("inner.zip", &whole)]), "inside another"),
        (zip(&[("0.parquet", &text), ("_delta_log/0.json", b"{}")]), "Delta Lake"),
        (zip(&[("0.parquet", &text), ("1.parquet", &numbers)]), "'x' is integer here, but text"),
        (zip(&[("0.parquet", &text), ("1.csv", b"x,n\na,1\n")]), "its format differs"),
    ] {
        let error = try_read(archive, &[]).unwrap_err();
        assert_eq!(error.code(), "bad-archive", "{error}");
        assert!(error.to_string().contains(message), "{error}");
    }
    let error = try_read(zip(&[("0.csv", b"a,b\n1,2\n"), ("1.csv", b"a,b\n1,2\n3\n")]), &[]).unwrap_err();
    assert!(error.to_string().starts_with("in '1.csv': row 2 (line 3)"), "{error}");
}

#[test]
fn archives_share_one_expansion_limit() {
    let part = CLEAN.to_owned() + &"Lima,1.5,1\n".repeat(60_000);
    let reader = TableReader::new(ReadOptions::default()).with_max_expanded_bytes(1 << 20);
    let compressed = gzip(part.as_bytes());
    assert!(reader.read(&zip(&[("0.csv.gz", &compressed)])[..], &mut Vec::new()).is_ok());
    for content in [part.as_bytes(), &compressed] {
        let error =
            reader.read(&zip(&[("0.csv", content), ("1.csv", content)])[..], &mut Vec::new()).unwrap_err();
        assert_eq!(error.code(), "body-too-large", "{error}");
    }
}

#[test]
fn a_directory_is_packed_without_the_files_that_are_not_read() {
    let directory = tempfile::tempdir().unwrap();
    fs::create_dir(directory.path().join("k=1")).unwrap();
    fs::write(directory.path().join("k=1/part-0.csv"), "x,n\n1.5,2\n").unwrap();
    fs::write(directory.path().join("photo.png"), vec![7; 100_000]).unwrap();
    let mut archive = Vec::new();
    let mut size = 0;
    pack_directory(directory.path(), &ReadOptions::default(), &mut archive, |bytes| size = bytes).unwrap();
    assert!(size == 10 && archive.len() < 1_000, "{size} {}", archive.len());
    assert_same(archive, "x,n,k\n1.5,2,1\n", &["skipped-files", "parts"]);
}

#[test]
fn a_member_of_a_table_with_a_log_is_refused() {
    let choose = |paths: [&str; 3], member: &str| {
        let mut options = ReadOptions::default();
        options.set("member", member).unwrap();
        crate::choose_files(&paths.map(String::from), &options)
    };
    for log in ["t/_delta_log/0.json", "t/_delta_log", "t/.hoodie/0.commit", "t/metadata/v1.metadata.json"] {
        let paths = [log, "t/day=1/0.parquet", "t2/0.csv"];
        assert!(choose(paths, "*day=1*").unwrap_err().to_string().contains("Delta Lake"), "{log}");
        assert_eq!(choose(paths, "t2/*").unwrap(), [2]);
    }
    assert!(choose(["_delta_log/0.json", "day=1/0.parquet", "day=1/1.parquet"], "day=1*").is_err());
    assert_eq!(choose(["a.csv", "a.metadata.json", "b.csv"], "a.csv").unwrap(), [0]);
}

#[test]
fn uncommitted_files_get_a_warning() {
    let directory = tempfile::tempdir().unwrap();
    let warns = || {
        let mut archive = Vec::new();
        pack_directory(directory.path(), &ReadOptions::default(), &mut archive, |_| ()).unwrap();
        read(archive).summary.notes.iter().any(|note| note.code == "unfinished-write" && note.warning)
    };
    fs::write(directory.path().join("part-0.csv"), CLEAN).unwrap();
    fs::create_dir_all(directory.path().join("_temporary/0")).unwrap();
    assert!(!warns());
    fs::write(directory.path().join("_temporary/0/part-1.csv"), CLEAN).unwrap();
    assert!(warns());
}

#[test]
fn a_partition_of_a_table_with_a_log_is_refused() {
    for (log, partition) in [
        ("_delta_log/0.json", "year=1/day=2"),
        (".hoodie/0.commit", "1/2"),
        ("metadata/v1.metadata.json", "data/day=2"),
    ] {
        let table = tempfile::tempdir().unwrap();
        let partition = table.path().join(partition);
        fs::create_dir_all(&partition).unwrap();
        fs::write(partition.join("0.csv"), CLEAN).unwrap();
        let pack = || pack_directory(&partition, &ReadOptions::default(), io::sink(), |_| ());
        pack().unwrap();
        let log = table.path().join(log);
        fs::create_dir(log.parent().unwrap()).unwrap();
        fs::write(log, "{}").unwrap();
        assert!(pack().unwrap_err().to_string().contains("deleted rows"));
    }
}
