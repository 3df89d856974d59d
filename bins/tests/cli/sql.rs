//! `dml dataset sql` and `dml features` on an embedded cluster.

use std::{fs, path::Path};

use super::{HOUSES, PENGUINS, RunOutput, dml};

fn run(directory: &Path, line: &str) -> RunOutput {
    dml(directory, &line.split(' ').collect::<Vec<_>>())
}

#[test]
fn a_query_reads_datasets_and_files() {
    let directory = tempfile::tempdir().unwrap();
    let at = directory.path();
    dml(at, &["dataset", "add", PENGUINS]).done();
    fs::write(at.join("codes.csv"), "species,code\nAdelie,007\nGentoo,010\n").unwrap();
    let query =
        "select code, count(*) as n from penguins join c using (species) where species != :skip group by 1";
    let options = ["--table", "c=codes.csv", "--param", "skip=Gentoo", "--name", "counts", "-o", "out.csv"];
    assert!(dml(at, &[&["dataset", "sql", query], &options[..]].concat()).done().contains("007"));
    assert_eq!(fs::read_to_string(at.join("out.csv")).unwrap(), "code,n\n007,152\n");
    assert_eq!(run(at, "--json dataset show counts").json()["columns"][0]["type"], "text");

    let sql = |query| dml(at, &["dataset", "sql", query]);
    assert!(sql("select * from absent").failed(3).contains("--table absent="));
    assert!(sql("select * form penguins").failed(4).contains("line 1, column 10"));
    assert!(sql("select nope from penguins").failed(1).contains("no such column: nope"));
    assert!(sql("select * from penguins where false").failed(1).contains("no rows"));

    fs::write(at.join("marked.csv"), "x,y,dml.error\n5,2,\n3,4,\n,7,invalid\n").unwrap();
    run(at, "dataset add marked.csv").done();
    assert!(sql("select x from marked").failed(1).contains("1 row of table 'marked' could not be read"));
    assert!(!sql(r#"select x, "dml.error" from marked"#).err.contains("could not be read"));
    sql("select *, x + 1 as z from marked").done();
    sql(r#"select x from marked where "DML.ERROR" is null"#).done();

    fs::write(at.join("gaps.csv"), "x,y\n5,2\n-999,7\n3,4\n").unwrap();
    run(at, "dataset add gaps.csv --missing=-999").done();
    let warned = sql("select x, -999 as z from gaps");
    assert!(warned.err.contains("warning: '-999' means missing"), "{}", warned.err);
}

#[test]
fn months_and_times_of_day_match_their_strings() {
    let directory = tempfile::tempdir().unwrap();
    let at = directory.path();
    let table = "id,month,clock\n1,2019-01,09:00\n2,2019-02,08:15\n3,2019-02,08:30\n4,2019-02,22:45\n";
    fs::write(at.join("t.csv"), table).unwrap();
    run(at, "dataset add t.csv").done();
    // The expected values are those of SQLite for the same file as text.
    for (query, expected) in [
        ("select id from t where month = '2019-02' and clock between '08:30' and '12:00'", "id\n3\n"),
        ("select month, clock from t where id = 3", "month,clock\n2019-02,08:30\n"),
        ("select substr(clock, 1, 2) a, date(month || '-01') b from t where id = 3", "a,b\n08,2019-02-01\n"),
        ("select count(*) n from t where month like '%-01' or cast(clock as integer) = 22", "n\n2\n"),
        (
            "select min(clock) c, max(month) = '2019-02' m, length(min(month)) n from t",
            "c,m,n\n08:15,true,7\n",
        ),
        (
            "with a as (select nullif(month, '2019-01') m from t) select coalesce(m, 'none') x from a limit 2",
            "x\nnone\n2019-02\n",
        ),
        (
            "select iif(id = 1, 'all', month) a, case id when 1 then clock else 'x' end b from t limit 2",
            "a,b\nall,09:00\n2019-02,x\n",
        ),
        ("select strftime('%m', month) a, 60 / substr(clock, 1, 2) b from t where id = 2", "a,b\n02,7.5\n"),
    ] {
        let output = dml(at, &["dataset", "sql", query, "-o", "out.csv"]);
        assert!(
            output.code == 0 && !output.err.contains("date-as-text") && !output.err.contains("months or"),
            "{query}: {}",
            output.err
        );
        assert_eq!(fs::read_to_string(at.join("out.csv")).unwrap(), expected, "{query}");
    }
}

#[test]
fn a_query_that_mixes_spellings_or_expects_a_full_date_warns() {
    let directory = tempfile::tempdir().unwrap();
    let at = directory.path();
    fs::write(at.join("t.csv"), "a,b,named,clock\n2019-01,2019-02,Mar 2019,09:00\n").unwrap();
    run(at, "dataset add t.csv").done();
    let sql = |query| dml(at, &["dataset", "sql", query, "-o", "out.csv"]);
    for (query, expected, warns) in [
        ("select a from t union all select b from t", "a\n2019-01\n2019-02\n", false),
        ("select a from t union all select named from t", "a\n2019-01-01\n2019-03-01\n", true),
    ] {
        let output = sql(query);
        assert_eq!(output.err.contains("spelled differently"), warns, "{query}: {}", output.err);
        output.done();
        assert_eq!(fs::read_to_string(at.join("out.csv")).unwrap(), expected, "{query}");
    }
    for (query, warns) in
        [("select a, substr(clock, 12, 2) h from t", true), ("select a, substr(clock, 1, 2) h from t", false)]
    {
        let output = sql(query);
        assert_eq!(output.err.contains("without a date"), warns, "{query}: {}", output.err);
        output.done();
    }
}

/// The limit is shared by a whole process, so this test needs one of its own.
#[test]
fn a_query_that_holds_many_large_strings_runs_out_of_its_memory() {
    let directory = tempfile::tempdir().unwrap();
    let columns: Vec<_> = (0..200).map(|n| format!("printf('%.*c', 3000000 + {n}, 'x') as c{n}")).collect();
    let output = dml(directory.path(), &["dataset", "sql", &format!("select {}", columns.join(", "))]);
    assert!(output.failed(1).contains("more than 512.0 MiB of memory"));
}

#[test]
fn a_long_chain_of_subqueries_does_not_overflow_the_stack() {
    let directory = tempfile::tempdir().unwrap();
    let link = |n| format!(", a{n} as (select x{} as x from a{})", "+1".repeat(400), n - 1);
    let chain: String = (1..=40).map(link).collect();
    let query = format!("with a0 as (select count(*) as x from json_each('[]')){chain} select * from a40");
    assert!(dml(directory.path(), &["dataset", "sql", &query]).done().contains("16000"));
}

#[test]
fn a_model_keeps_its_feature_set_through_new_versions_and_a_restore() {
    let directory = tempfile::tempdir().unwrap();
    let at = directory.path();
    let put = |query| dml(at, &["--json", "features", "put", "rooms", query, "--example", HOUSES]).json();
    assert_eq!(
        put("select price, ln(lotsize) as lotsize, bathrooms / bedrooms as ratio from input")["version"],
        1
    );
    dml(at, &["train", HOUSES, "-t", "price", "-m", "ridge", "--feature-set", "rooms", "--name", "m"]).done();
    assert_eq!(put("select price, lotsize, 1 as ratio from input")["version"], 2);
    assert!(run(at, "features ls").done().contains("rooms"));
    assert!(run(at, "features show rooms@1").done().contains("ln(lotsize)"));
    let shown = run(at, "model show m").done();
    assert!(shown.contains("rooms@1") && !shown.contains("feature_set:"), "{shown}");
    run(at, "features show rooms@3").failed(3);

    fs::write(at.join("new.csv"), "lotsize,bedrooms,bathrooms\n5000,3,1\n9000,4,2\n").unwrap();
    let predicted = run(at, "predict m new.csv").done();
    assert_eq!(predicted.lines().count(), 3);

    // A model file cannot fetch the feature set, so it accepts only rows that have been through it.
    run(at, "model download m -o m.dml").done();
    assert!(run(at, "predict m.dml new.csv").failed(4).contains("dml features apply rooms@1"));
    run(at, "features apply rooms@1 new.csv -o derived.csv").done();
    assert_eq!(run(at, "predict m.dml derived.csv").done(), predicted);
    assert!(run(at, "predict m derived.csv").failed(4).contains("missing 'bedrooms'"));
    assert_eq!(run(at, "predict m new.features").done(), predicted);

    run(at, "deploy m --name d").done();
    run(at, "snapshot backup").done();
    run(at, "--data other restore backup").done();
    assert_eq!(run(at, "--data other predict m new.csv").done(), predicted);
    assert_eq!(run(at, "--data other deployment query d new.csv").done(), predicted);
}

#[test]
fn line_ends_do_not_change_a_query() {
    let directory = tempfile::tempdir().unwrap();
    let at = directory.path();
    fs::write(at.join("q.sql"), "select length('a\r\nb') -- three\r* 2 as n").unwrap();
    run(at, "dataset sql -f q.sql -o out.csv").done();
    assert_eq!(fs::read_to_string(at.join("out.csv")).unwrap(), "n\n6\n");
}

#[test]
fn a_query_gets_only_the_warnings_that_concern_it() {
    let directory = tempfile::tempdir().unwrap();
    let at = directory.path();
    fs::write(at.join("days.csv"), "n,day\n5,01/02/2026\n3,03/04/2026\n").unwrap();
    run(at, "dataset add days.csv").done();
    for (query, warns) in [
        ("select DAY from t", true),
        ("select * from t", true),
        ("select count(*) * 2 as x from t", false),
        ("select n from t where n < 0", false),
    ] {
        let output = dml(at, &["dataset", "sql", query, "--table", "t=days", "--allow-empty"]);
        assert_eq!(output.err.contains("warning:"), warns, "{query}: {}", output.err);
        output.done();
    }
}
