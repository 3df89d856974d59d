//! How models are compared with the constant prediction.

use dml_core::Training;
use serde_json::json;

use super::*;
use crate::plan::internal::{Leaderboard, StoredReport, result_notes};

#[test]
fn a_model_and_its_baseline_have_intervals_even_on_a_single_time() {
    for rows_per_time in [1, 150] {
        let cell = |row: u64, column| match column {
            0 => (row / rows_per_time).to_string(),
            _ => random_cell(row, column),
        };
        let fixture = Fixture::new(&generate_csv(600, 2, cell), Task::Regression, "y");
        let mut recipe = Recipe::new(Effort::Fast);
        recipe.time = Some("x0".into());
        let assessment = Finished::run(fixture, &recipe, Validation::Holdout(0.2), &["ridge"]).assessment(0);
        assert!(!assessment.report().interval.is_empty());
        assert!(!assessment.baseline.unwrap().interval.is_empty());
    }
}

#[test]
fn a_sampled_ensemble_is_not_compared_with_the_baseline_of_all_rows() {
    let Finished { spec, jobs, .. } =
        Finished::run(line_and_step(), &Recipe::new(Effort::Best), Validation::Folds(2), &["ridge"]);
    let training = Training { spec: spec.clone(), priority: 0, stops: 0 };
    let warns = |member_rmse: f64, ensemble: serde_json::Value| {
        let member = json!({"rows": 600, "rmse": member_rmse, "baseline": {"rows": 600, "rmse": 1.0}});
        let reports = [member, ensemble]
            .map(|report| Some(Arc::new(StoredReport::parse(report.to_string().as_bytes()).unwrap())));
        let statuses = [0, 1].map(|index| training.model_status(spec.id(), index, |job| jobs.get(job)));
        let notes = result_notes(&spec, &Leaderboard::new(&spec, statuses.into(), reports.into()));
        notes.iter().any(|note| note.code == "no-better-than-baseline")
    };
    assert!(!warns(0.98, json!({"rows": 300, "rmse": 1.02, "sample_fraction": 0.5})));
    assert!(warns(1.02, json!({"rows": 300, "rmse": 0.98, "sample_fraction": 0.5})));
    assert!(warns(0.98, json!({"rows": 600, "rmse": 1.02})));
}
