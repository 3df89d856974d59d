//! The decisions before a forecaster serves: the checks of its table, and its comparison with another.

use std::{fs, path::Path};

use dml_core::rng;
use serde_json::Value;

use super::{
    RunOutput,
    deployments::{assert_contains, run},
};

const ITEMS: u64 = 12;
const OPTIONS: &str = "--target units --time day --series item --horizon 6";

/// Returns the first day of a month since January 2021, without the day.
fn month_text(month: u64) -> String {
    format!("{}-{:02}", 2021 + month / 12, month % 12 + 1)
}

/// Returns the units that an item sells on each of the 1st to the 28th. The first item sells nothing from March 2025 on.
fn daily_units(item: u64, month: u64) -> u64 {
    if item == 0 && month >= 50 { 0 } else { 20 + item + 12 * (month % 2) + rng::below(item, month, 3) }
}

/// Returns the orders before the 10th of a month. The last item is new in February 2025.
fn orders(until: u64) -> String {
    let mut csv = "item,day,units\n".to_string();
    for (month, item) in (0..=until).flat_map(|month| (0..=ITEMS).map(move |item| (month, item))) {
        let units = daily_units(item, month);
        for day in
            (1..=if month == until { 9 } else { 28 }).filter(|_| units > 0 && (item < ITEMS || month >= 49))
        {
            csv += &format!("i{item:02},{}-{day:02},{units}\n", month_text(month));
        }
    }
    csv
}

/// Trains `seasonal` and `flat` on the orders until 2024, and returns their forecasts by item and month.
fn train(at: &Path) -> [Vec<f64>; 2] {
    fs::write(at.join("orders.csv"), orders(48)).unwrap();
    // One model gets each item's mean in every month, and so misses the season.
    let flat = (0..48 * ITEMS)
        .map(|at| format!("i{:02},{}-01,{}\n", at % ITEMS, month_text(at / ITEMS), 28 * (27 + at % ITEMS)));
    fs::write(at.join("flat.csv"), format!("item,day,units\n{}", String::from_iter(flat))).unwrap();
    [("orders", "seasonal"), ("flat", "flat")].map(|(table, name)| {
        let rows = run(
            at,
            &format!("forecast {table}.csv {OPTIONS} --frequency monthly --aggregate sum --name {name}"),
        )
        .done();
        rows.lines().skip(1).map(|line| line.rsplit(',').next().unwrap().parse().unwrap()).collect()
    })
}

/// Returns the MAE of forecasts over their first months.
fn mae(forecasts: &[f64], months: u64) -> f64 {
    let error = |at: u64| {
        let (item, step) = (at / months, at % months);
        (forecasts[(6 * item + step) as usize] - (28 * daily_units(item, 48 + step)) as f64).abs()
    };
    (0..ITEMS * months).map(error).sum::<f64>() / (ITEMS * months) as f64
}

fn assert_near(found: &Value, expected: f64) {
    assert!((found.as_f64().unwrap() - expected).abs() < 1e-6, "{found} is not {expected}");
}

fn codes(result: &Value) -> Vec<&str> {
    result["notes"].as_array().unwrap().iter().map(|note| note["code"].as_str().unwrap()).collect()
}

fn start(at: &Path, steps: &str) -> RunOutput {
    fs::write(at.join("w.toml"), format!("name = 'w'\n{steps}")).unwrap();
    run(at, "run start w.toml")
}

#[test]
fn forecasters_are_compared_and_evaluated_on_a_raw_export() {
    let directory = tempfile::tempdir().unwrap();
    let at = directory.path();
    let [seasonal, flat] = train(at);
    fs::write(at.join("later.csv"), orders(53)).unwrap();
    let compared = run(at, "--json model compare flat seasonal --on later.csv --by item").json();
    assert_eq!(compared["rows"], ITEMS * 5, "{compared}");
    assert_near(&compared["metrics"]["mae"]["champion"], mae(&flat, 5));
    assert_near(&compared["metrics"]["mae"]["challenger"], mae(&seasonal, 5));
    assert_eq!(compared["metrics"]["mae"]["verdict"], "better", "{compared}");
    assert_eq!(codes(&compared), ["period-dropped", "series-unknown", "compared-steps"]);
    let segments = compared["segments"][0]["segments"].as_array().unwrap();
    assert!(segments.iter().all(|segment| segment["rows"] == 5) && segments.len() == 12, "{compared}");
    let reversed = run(at, "--json model compare seasonal flat --on later.csv --by day").json();
    assert_eq!(reversed["metrics"]["mae"]["verdict"], "worse");
    assert_contains(
        &run(at, "model compare flat seasonal --on later.csv --by units").failed(4),
        &["are combined"],
    );

    // A single month is no evidence, however many items there are.
    fs::write(at.join("thin.csv"), orders(49)).unwrap();
    let thin = run(at, "model compare flat seasonal --on thin.csv");
    assert_contains(&thin.err, &["no clear difference"]);
    assert!(!thin.done().contains("better"));
    assert_contains(
        &run(at, "model compare flat seasonal --on orders.csv").failed(4),
        &["completes no step"],
    );

    run(at, "dataset add later.csv --name export").done();
    let expected = mae(&seasonal, 5);
    let steps = format!(
        r#"steps.score.evaluate = {{ model = "seasonal", dataset = "export" }}
        steps.pick.compare = {{ champion = "flat", challenger = "seasonal", dataset = "export", metric = "mae", significant = true }}
        [steps.release]
        when = "pick.challenger_wins and score.rows == 60 and score.metrics.mae > {low} and score.metrics.mae < {high}"
        deploy = {{ name = "picked", model = "${{pick.model}}" }}"#,
        low = expected - 1e-6,
        high = expected + 1e-6
    );
    start(at, &steps).done();
    assert_eq!(run(at, "--json deployment show picked").json()["serving"], "picked@1");
}

#[test]
fn single_orders_are_not_scored_against_a_period() {
    let directory = tempfile::tempdir().unwrap();
    let at = directory.path();
    fs::write(at.join("sold.csv"), "day,units\n1,3\n2,3\n").unwrap();
    fs::write(at.join("later.csv"), "day,units\n3,1\n3,2\n").unwrap();
    let forecast = "forecast sold.csv --target units --time day --horizon 2";
    run(at, &format!("{forecast} --name plain")).done();
    run(at, &format!("{forecast} --aggregate sum --name summed")).done();
    assert_contains(&run(at, "predict summed later.csv").err, &["MAE 0", "cover 1 step"]);
    assert_contains(&run(at, "predict summed later.csv --by day").failed(4), &["a single row has no error"]);
    assert_contains(
        &run(at, "model compare plain summed --on later.csv").failed(4),
        &["row 2 is a second row"],
    );
}

#[test]
fn a_shadow_is_promoted_on_actual_values() {
    let directory = tempfile::tempdir().unwrap();
    let at = directory.path();
    let [seasonal, _] = train(at);
    run(at, "deploy flat --name sales").done();
    run(at, "deploy seasonal --name sales --shadow").done();
    let promote = "steps.review.promote = { deployment = 'sales', metric = 'mae', min_outcomes = 1 }";
    assert_eq!(codes(&run(at, "--json deployment compare sales").json()), ["not-compared"]);
    for (month, serving) in [(49, "sales@1"), (53, "sales@2")] {
        fs::write(at.join("later.csv"), orders(month)).unwrap();
        run(at, "deployment outcomes sales later.csv").done();
        let compared = run(at, "--json deployment compare sales").json();
        assert_near(&compared["metrics"]["mae"]["challenger"], mae(&seasonal, month - 48));
        start(at, promote).done();
        assert_eq!(run(at, "--json deployment show sales").json()["serving"], serving);
    }
}

#[test]
fn logged_forecasts_have_a_verdict_only_across_series_and_periods() {
    let directory = tempfile::tempdir().unwrap();
    let at = directory.path();
    train(at);
    run(at, "deploy flat --name sales --log-predictions --id-column id").done();
    run(at, "deploy seasonal --name sales --shadow").done();
    for (months, verdict) in [(48..49, "undecided"), (49..53, "better")] {
        let rows = months.flat_map(|month| (0..4 * ITEMS).map(move |at| (month, at))).map(|(month, at)| {
            format!(
                "{month}-{at},i{:02},{}-01,{}\n",
                at % ITEMS,
                month_text(month),
                28 * daily_units(at % ITEMS, month)
            )
        });
        fs::write(at.join("rows.csv"), format!("id,item,day,units\n{}", String::from_iter(rows))).unwrap();
        run(at, "deployment query sales rows.csv").done();
        run(at, "deployment outcomes sales rows.csv").done();
        let compared = run(at, "--json deployment compare sales").json();
        assert_eq!(compared["metrics"]["mae"]["verdict"], verdict, "{compared}");
    }
}

#[test]
fn only_a_person_releases_a_forecaster_that_failed_a_check() {
    let directory = tempfile::tempdir().unwrap();
    let at = directory.path();
    // The last month was summed on its ninth day.
    let row = |at: u64| {
        let (item, month) = (at % ITEMS, at / ITEMS);
        format!(
            "i{item:02},{}-01,{}\n",
            month_text(month),
            if month == 48 { 9 } else { 28 } * daily_units(item, month)
        )
    };
    fs::write(at.join("cut.csv"), format!("item,day,units\n{}", String::from_iter((0..49 * ITEMS).map(row))))
        .unwrap();
    run(at, &format!("forecast cut.csv {OPTIONS} --name cut")).done();
    run(at, &format!("forecast cut.csv {OPTIONS} --name whole --until 2024-12")).done();
    let deploy = |model: &str| format!("steps.release.deploy = {{ name = 'sales', model = '{model}' }}");
    let alias = |model: &str| format!("steps.release.alias = {{ model = '{model}', alias = 'live' }}");
    let assert_refused = |steps: String| {
        let refused = start(at, &steps);
        let printed =
            format!("{}{}", refused.out, refused.err).split_whitespace().collect::<Vec<_>>().join(" ");
        assert_contains(&printed, &["failed a check", "taken for incomplete", "with `until`"]);
        assert_eq!(run(at, "--json deployment show sales").json()["serving"], "sales@1");
    };
    start(at, &deploy("whole")).done();
    start(at, &alias("sales@1")).done();
    run(at, "deploy sales@live --name sales").done();
    assert_refused(deploy("cut"));
    assert_eq!(run(at, "--json model register cut sales").json()["version"], 2);
    for steps in [deploy("sales@2"), deploy("sales@latest"), alias("sales@2")] {
        assert_refused(steps);
    }

    // Even a shadow that has proven better is not promoted.
    let table = |months: u64, units: fn(u64, u64) -> u64| {
        let row = |at: u64| {
            format!("i{:02},{}-01,{}\n", at % ITEMS, month_text(at / ITEMS), units(at % ITEMS, at / ITEMS))
        };
        format!("item,day,units\n{}", String::from_iter((0..months * ITEMS).map(row)))
    };
    fs::write(at.join("low.csv"), table(49, |_, _| 1)).unwrap();
    fs::write(at.join("later.csv"), table(55, |item, month| 28 * daily_units(item, month))).unwrap();
    run(at, &format!("forecast low.csv {OPTIONS} --name low")).done();
    run(at, "deploy low --name trial").done();
    run(at, "deploy cut --name trial --shadow").done();
    run(at, "deployment outcomes trial later.csv").done();
    assert_refused(
        "steps.review.promote = { deployment = 'trial', metric = 'mae', min_outcomes = 1 }".into(),
    );
    assert_eq!(run(at, "--json deployment show trial").json()["serving"], "trial@1");

    let deployed = run(at, "deploy sales@2 --name sales");
    assert_contains(&deployed.err, &["warning", "failed a check"]);
    deployed.done();
    start(at, &deploy("sales@2")).done();
}
