//! Forecasts from tables with one row per series and one column per period.

use std::{fs, ops::Range};

use dml_compute::{ForecastOptions, Table, Trainer, TrainingRequest};

use super::deployments::{assert_contains, run};

const OPTIONS: &str = "--target units --time month --series item --horizon 3";
const MONTHS: [&str; 12] =
    ["Jan", "Feb", "Mar", "Apr", "May", "Jun", "Jul", "Aug", "Sep", "Oct", "Nov", "Dec"];
const ITEMS: [&str; 3] = ["007", "12", "300"];

fn units(item: usize, month: usize) -> usize {
    100 * (item + 1) + 7 * (month % 12) + (month * month + item) % 5
}

/// Returns a planner's sheet from January 2022: twelve months and a total for each of four years, and a row of totals.
fn wide(months: usize) -> String {
    let year = |year: usize| {
        String::from_iter(MONTHS.map(|month| format!(",{month}-{year}"))) + &format!(",20{year}")
    };
    let line = |label: &str, value: &dyn Fn(usize) -> usize| {
        let cells = |range: Range<usize>| {
            let cell = |month| if month < months { format!(",{}", value(month)) } else { ",".into() };
            let total: usize = range.clone().filter(|month| *month < months).map(value).sum();
            String::from_iter(range.map(cell)) + &format!(",{total}")
        };
        format!("{label}{}\n", String::from_iter((0..4).map(|year| cells(12 * year..12 * year + 12))))
    };
    let rows = ITEMS.iter().enumerate().map(|(item, name)| line(name, &|month| units(item, month)));
    let total = line("Total", &|month| (0..3).map(|item| units(item, month)).sum());
    format!("item{}\n{}{total}", String::from_iter((22..26).map(year)), String::from_iter(rows))
}

fn long(months: usize) -> String {
    let row = |item: usize, month: usize| {
        format!("{},{}-{:02}-01,{}\n", ITEMS[item], 2022 + month / 12, month % 12 + 1, units(item, month))
    };
    let rows = (0..3).flat_map(|item| (0..months).map(move |month| row(item, month)));
    format!("item,month,units\n{}", String::from_iter(rows))
}

#[test]
fn a_wide_table_stands_for_its_long_form() {
    let directory = tempfile::tempdir().unwrap();
    let at = directory.path();
    for (name, text) in
        [("wide", wide(38)), ("long", long(38)), ("newer", wide(41)), ("newer-long", long(41))]
    {
        fs::write(at.join(format!("{name}.csv")), text).unwrap();
    }
    let forecast = run(at, &format!("forecast wide.csv {OPTIONS}"));
    assert_contains(
        &forecast.err,
        &["38 columns from 'Jan-22' to 'Feb-25'", "totals in the columns '2022'", "wide-units"],
    );
    let forecast = forecast.done();
    assert!(forecast.starts_with("item,month,forecast\n007,2025-03-01,"), "{forecast}");
    assert_eq!(forecast, run(at, &format!("forecast long.csv {OPTIONS}")).done());

    let request =
        TrainingRequest::for_target("units").time("month").forecast(ForecastOptions::new(3).series(["item"]));
    let local = Trainer::new(&request).train(Table::from_path(at.join("wide.csv"))).unwrap();
    run(at, "model download wide-units -o wide.dml").done();
    assert!(
        local.model().to_bytes() == fs::read(at.join("wide.dml")).unwrap(),
        "a cluster gives the same model"
    );
    assert!(local.notes().iter().any(|note| note.code == "periods-as-columns"));

    // A newer sheet retrains and scores the model, as a file and as a dataset.
    let expected = run(at, "--json train newer-long.csv --like wide-units").json();
    run(at, "dataset add newer.csv --name stored").done();
    run(at, "file put newer.csv newer.csv").done();
    let compare =
        |table: &str| run(at, &format!("--json model compare wide-units long-units --on {table}")).json();
    let expected_scores = compare("newer-long.csv");
    assert_eq!(expected_scores["rows"], 9);
    for table in ["newer.csv", "stored", "file:newer.csv"] {
        let retrained = run(at, &format!("--json train {table} --like wide-units")).json();
        assert_eq!(retrained["forecast"], expected["forecast"], "{table}");
        assert_eq!(compare(table)["metrics"], expected_scores["metrics"], "{table}");
    }
    run(at, "deploy wide-units --name sales").done();
    assert_eq!(run(at, "--json deployment outcomes sales newer.csv").json()["outcomes"], 9);
}
