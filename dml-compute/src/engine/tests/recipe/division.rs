//! A race on a table of many work units, against the same race in one.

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
        let whole = Finished::run(
            fixture(),
            &race(2, 200),
            validation,
            &[linear, "decision_tree", "gradient_boosting"],
        );
        assert_eq!(whole.spec.prepare.units, 1);
        let divided = Finished::of(
            fixture(),
            TrainingSpec { prepare: Plan { units: 3, ..whole.spec.prepare }, ..whole.spec.clone() },
        );

        let result = |training: &Finished, role: &str| training.result(training.spec.id().child(role));
        assert!(!result(&divided, "sample/0").is_empty());
        assert_eq!(divided.jobs[&divided.spec.id().child("select/finalists")].spec.plan.units, 9);
        for job in whole.jobs.values() {
            assert!(result(&whole, &job.spec.role) == result(&divided, &job.spec.role), "{}", job.spec.role);
        }
    }
}
