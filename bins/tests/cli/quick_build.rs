//! The note with which a build without `--release` reacts to a large table.

use super::{HOUSES, Server, dml};

#[test]
fn only_a_quick_build_that_works_on_a_large_table_recommends_a_release_build() {
    let directory = tempfile::tempdir().unwrap();
    let here = directory.path();
    let (header, rows) = include_str!("../../../data/houses.csv").split_once('\n').unwrap();
    std::fs::write(here.join("large.csv"), format!("{header}\n{}", rows.repeat(250))).unwrap();
    let notes = |arguments: &[&str]| {
        let output = dml(here, arguments);
        let count = output.err.matches("cargo run --release").count();
        output.done();
        count
    };
    let expected = usize::from(cfg!(debug_assertions));

    assert_eq!(notes(&["train", HOUSES, "--target", "price", "--model", "ridge"]), 0);
    assert_eq!(notes(&["model", "download", "houses-price", "-o", "ridge.dml"]), 0);
    assert_eq!(notes(&["dataset", "add", "large.csv"]), expected);
    assert_eq!(notes(&["predict", "houses-price", "large", "-o", "stored.csv"]), expected);
    assert_eq!(notes(&["predict", "ridge.dml", "large.csv", "-o", "offline.csv"]), expected);

    // Another process does the work.
    let server = Server::start(env!("CARGO_BIN_EXE_dml"), here, &["up", "--listen", "127.0.0.1:0"]);
    assert_eq!(notes(&["--cluster", &server.url, "dataset", "add", "large.csv"]), 0);
}
