//! `dml forecast`, and the life of its model. Each command starts the cluster anew.

use std::{fs, path::Path};

use dml_compute::{ForecastOptions, Table, Trainer, TrainingRequest};
use serde_json::json;

use super::deployments::{assert_contains, run};

const HISTORY: &str = include_str!("../../../data/casualties.csv");
const FORECAST: &str =
    "forecast early.csv --target casualties --time month --series seat --horizon 12 --name road";

/// Writes the history without its last year, that year, and both.
fn write_tables(at: &Path) {
    let (header, rows) = HISTORY.split_once('\n').unwrap();
    let (late, early): (Vec<_>, Vec<_>) = rows.lines().partition(|line| line.starts_with("1984"));
    for (name, lines) in [("early.csv", early), ("late.csv", late)] {
        fs::write(at.join(name), format!("{header}\n{}\n", lines.join("\n"))).unwrap();
    }
    fs::write(at.join("all.csv"), HISTORY).unwrap();
}

fn column(csv: &str, index: usize) -> Vec<f64> {
    csv.lines().skip(1).map(|line| line.split(',').nth(index).unwrap().parse().unwrap()).collect()
}

#[test]
fn a_forecaster_is_stored_deployed_and_restored_like_any_model() {
    let directory = tempfile::tempdir().unwrap();
    let at = directory.path();
    write_tables(at);
    let printed = run(at, &format!("{FORECAST} --future late.csv --interval 0.8 -o out.csv")).done();
    assert_contains(
        &printed,
        &["monthly", "1984-01-01 to 1984-12-01", "known      belt_law", "seasonal naive"],
    );
    let written = fs::read_to_string(at.join("out.csv")).unwrap();
    assert!(written.starts_with("seat,month,forecast,lower,upper\ndriver,1984-01-01,"), "{written}");
    let expected = column(&written, 2);

    assert_eq!(column(&run(at, "predict road late.csv --interval 0.8").done(), 2), column(&written, 4));
    run(at, "model download road -o road.dml").done();
    let options = ForecastOptions::new(12).series(["seat"]).known(["belt_law"]);
    let request = TrainingRequest::for_target("casualties").time("month").forecast(options);
    let local = Trainer::new(&request).train(Table::from_path(at.join("early.csv"))).unwrap();
    assert!(
        local.model().to_bytes() == fs::read(at.join("road.dml")).unwrap(),
        "a cluster gives the same model"
    );
    assert_eq!(column(&run(at, "predict road.dml late.csv").done(), 0), expected);
    assert_contains(&run(at, "predict road all.csv").failed(4), &["part of the history"]);
    for table in ["all.csv", "all"] {
        let marked = run(at, &format!("predict road {table} --max-failed 1")).done();
        assert_eq!(marked.matches("part of the history").count(), 540);
    }

    let deployed = run(at, "deploy road --name road --log-predictions");
    assert!(!deployed.err.contains("drift"), "{}", deployed.err);
    deployed.done();
    assert_eq!(column(&run(at, "deployment query road late.csv").done(), 0), expected);
    let workflow = run(at, "deployment retrain road --print").done();
    assert!(workflow.contains("file:road-history") && !workflow.contains("predict"), "{workflow}");
    assert_contains(&run(at, "deployment outcomes road all.csv").done(), &["added 36 outcomes"]);
    run(at, "snapshot backup").done();
    let restored = tempfile::tempdir().unwrap();
    write_tables(restored.path());
    run(restored.path(), &format!("restore {}", at.join("backup").display())).done();
    assert_eq!(column(&run(restored.path(), "predict road@1 late.csv").done(), 0), expected);
    // The forecasts are those for the covariates that occurred.
    let quality = run(restored.path(), "--json deployment quality road").json();
    let actuals = column(&fs::read_to_string(at.join("late.csv")).unwrap(), 2);
    let bias = (expected.iter().sum::<f64>() - actuals.iter().sum::<f64>()) / 36.0;
    assert!((quality["versions"][0]["metrics"]["bias"].as_f64().unwrap() - bias).abs() < 1e-6, "{quality}");
    let printed = run(at, "deployment quality road --history").done();
    assert_contains(&printed, &["MASE", "bias", "1984-01-01 to 1984-12-01", "step 12"]);

    let retrained = run(at, "--json train all.csv --like road@1 --name again").json();
    assert_eq!(
        [&retrained["forecast"]["from"], &retrained["forecast"]["known"]],
        [&json!("1985-01-01"), &json!(["belt_law"])]
    );
}

#[test]
fn a_workflow_scores_the_last_forecaster_and_trains_the_next() {
    let directory = tempfile::tempdir().unwrap();
    let at = directory.path();
    write_tables(at);
    let forecasts = column(&run(at, FORECAST).done(), 2);
    let actuals = column(&fs::read_to_string(at.join("late.csv")).unwrap(), 2);
    let mae = forecasts.iter().zip(actuals).map(|(a, b)| (a - b).abs()).sum::<f64>() / 36.0;
    run(at, "dataset add all.csv").done();
    let definition = format!(
        r#"name = "yearly"
        steps.score.evaluate = {{ model = "road", dataset = "all" }}
        [steps.fit]
        when = "score.rows == 36 and score.metrics.mae > {low} and score.metrics.mae < {high} and score.metrics.mase < 2 * score.metrics.seasonal_naive_mase"
        train = {{ dataset = "all", target = "casualties", time = "month", series = ["seat"], horizon = 6 }}
        [steps.ahead]
        predict = {{ model = "${{fit.model}}", name = "ahead" }}"#,
        low = mae - 1e-6,
        high = mae + 1e-6
    );
    fs::write(at.join("yearly.toml"), definition).unwrap();
    run(at, "run start yearly.toml").done();
    assert_eq!(run(at, "--json dataset show ahead").json()["rows"], 18);
}

#[test]
fn a_comparison_of_forecasters_has_intervals() {
    let directory = tempfile::tempdir().unwrap();
    let at = directory.path();
    write_tables(at);
    run(at, FORECAST).done();
    run(at, &format!("{FORECAST}-yearless --season 1")).done();
    let compared = run(at, "--json model compare road road-yearless --on late.csv").json();
    let mae = &compared["metrics"]["mae"];
    assert!(mae["difference"].as_f64().unwrap() != 0.0 && mae["interval"].is_array(), "{compared}");
}

#[test]
fn future_values_without_a_covariate_are_refused_before_training() {
    let directory = tempfile::tempdir().unwrap();
    let at = directory.path();
    write_tables(at);
    fs::write(at.join("plan.csv"), "month,seat\n1984-01-01,driver\n").unwrap();
    let refused = run(at, &format!("{FORECAST} --future plan.csv -o out.csv")).failed(4);
    assert_contains(&refused, &["share no covariate", "remove --future"]);
    assert!(!at.join("out.csv").exists());
    run(at, "predict road late.csv").failed(3);
}

#[test]
fn a_prediction_says_that_its_scores_include_gaps() {
    let directory = tempfile::tempdir().unwrap();
    let at = directory.path();
    fs::write(at.join("sold.csv"), "day,units\n1,3\n2,3\n").unwrap();
    fs::write(at.join("later.csv"), "day,units\n3,3\n5,3\n").unwrap();
    run(at, "forecast sold.csv --target units --time day --horizon 3 --gaps zero --name sales").done();
    assert_contains(&run(at, "predict sales later.csv").err, &["MAE 1", "cover 3 steps"]);
}

#[test]
fn inputs_that_a_forecast_would_ignore_are_reported() {
    let directory = tempfile::tempdir().unwrap();
    let at = directory.path();
    fs::write(at.join("sold.csv"), "day,units,price\n1,3,5\n2,4,6\n").unwrap();
    fs::write(at.join("plan.csv"), "day,price,offer\n3,5,1\n").unwrap();
    let warned = run(at, "forecast sold.csv --target units --time day --horizon 1 --future plan.csv");
    assert_contains(&warned.err, &["'offer'", "only the future values have it"]);
    warned.done();

    let definition = "name = 'w'\nsteps.ahead.predict = { model = 'm', requires = { memory = 1000000 } }";
    fs::write(at.join("w.toml"), definition).unwrap();
    assert_contains(&run(at, "run start w.toml").failed(4), &["remove requires"]);
}

#[test]
fn a_file_and_a_cluster_score_gaps_as_zeros_but_not_failed_rows() {
    let directory = tempfile::tempdir().unwrap();
    let at = directory.path();
    let history = (1..=20).map(|day| format!("a,{day},3\nb,{day},5\n")).collect::<String>();
    fs::write(at.join("history.csv"), format!("store,day,units\n{history}")).unwrap();
    let forecast = "forecast history.csv --target units --time day --series store --horizon 3";
    run(at, &format!("{forecast} --gaps zero --name units")).done();
    run(at, "model download units -o units.dml").done();
    // The store a has a gap on day 22. The store b has only a past row, which fails, and so three gaps.
    fs::write(at.join("later.csv"), "store,day,units\na,21,3\na,23,3\nb,20,5\n").unwrap();
    for model in ["units", "units.dml"] {
        let predicted = run(at, &format!("predict {model} later.csv --max-failed 1"));
        assert_contains(&predicted.err, &["the scores cover 6 steps", "MAE 3"]);
    }

    // A comparison scores only the rows, on which the higher forecast has an advantage.
    run(at, &format!("{forecast} --name plain")).done();
    for (rows, has_gaps) in [("a,21,3\na,23,4\n", true), ("a,21,3\na,22,0\na,23,4\n", false)] {
        fs::write(at.join("later.csv"), format!("store,day,units\n{rows}")).unwrap();
        let compared = run(at, "--json model compare plain units --on later.csv").json();
        let has_note = |code| compared["notes"].as_array().unwrap().iter().any(|note| note["code"] == code);
        assert_eq!([has_note("unusable-labels"), has_note("correlated-errors")], [has_gaps, true]);
    }
}
