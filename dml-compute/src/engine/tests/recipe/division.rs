//! A race on a table of many work units, against its jobs without the sample and the division.

use super::*;

#[test]
fn the_sample_of_the_trials_and_divided_selections_change_no_result() {
    let classes = |row, column| match column {
        3 => {
            ["a", "b", "c"][(2.0 * rng::uniform(rng::draw(1, 0), row) + rng::uniform(7, row)) as usize].into()
        }
        2 => format!("k{}", row % 7),
        _ => random_cell(row, column),
    };
    for (csv, task, validation) in [
        (line_and_step_csv(2000), Task::Regression, Validation::Holdout(0.2)),
        (generate_csv(2000, 3, classes), Task::Classification, Validation::Folds(2)),
    ] {
        let linear = if task == Task::Regression { "ridge" } else { "logistic" };
        let fixture = || Fixture::new(&csv, task, "y");
        let models = [linear, "decision_tree", "gradient_boosting"];
        let spec = Finished::run(fixture(), &race(2, 200), validation, &models).spec;
        let training =
            Finished::of(fixture(), TrainingSpec { prepare: Plan { units: 3, ..spec.prepare }, ..spec });
        assert!(!training.result(training.spec.id().child("sample/0")).is_empty());

        // Both get the same profile, whose sums depend on the number of its units.
        let mut compared = 0;
        for (id, job) in &training.jobs {
            let mut plain = job.spec.clone();
            match (Stage::of(&job.spec.work), &mut plain.work) {
                (Some(Stage::SampledTrial { .. }), Work::Fit { params, .. }) => {
                    params.0.insert(
                        "dml.stage".into(),
                        Value::Text(serde_json::to_string(&Stage::Trial).unwrap()),
                    );
                }
                (Some(Stage::Shortlist { .. } | Stage::Select { .. }), _) => {
                    assert_eq!(plain.plan.units, 9, "{}", plain.role);
                    plain.plan.units = 3;
                }
                _ => continue,
            }
            let expected = training.fixture.engine.run(&plain, &training.fixture.inputs).unwrap();
            assert!(training.result(*id) == expected, "{}", plain.role);
            compared += 1;
        }
        assert_eq!(compared, 2 + models.len() * training.spec.validation_splits().len());
    }
}
