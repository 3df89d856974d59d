//! Prediction intervals and calibrated probabilities of whole trainings.

use dml_core::IntervalCoverage;

use super::*;

/// Returns the half-width of a row's uniform noise, which depends on its category.
fn noise(row: u64) -> f64 {
    if row.is_multiple_of(2) { 1.0 } else { 8.0 }
}

fn signal(row: u64) -> f64 {
    (row * 37 % 101) as f64
}

fn uneven_noise() -> Fixture {
    let cell = |row: u64, column: u64| match column {
        0 => signal(row).to_string(),
        1 => format!("sensor {}", noise(row)),
        _ => format!("{:.4}", signal(row) + noise(row) * (2.0 * rng::uniform(3, row) - 1.0)),
    };
    Fixture::new(&generate_csv(3000, 2, cell), Task::Regression, "y")
}

#[test]
fn every_final_model_has_intervals_that_follow_the_noise() {
    for (recipe, validation) in [
        (Recipe::new(Effort::Fast), Validation::Holdout(0.5)),
        (Recipe::new(Effort::Fast), Validation::Folds(2)),
        (Recipe::new(Effort::Best), Validation::Folds(2)),
        (race(1, 1000), Validation::Holdout(0.5)),
    ] {
        let training = Finished::run(uneven_noise(), &recipe, validation, &["linear", "ridge"]);
        let Fixture { engine, inputs, dataset, .. } = &training.fixture;
        for index in 0..training.spec.models.len() {
            let model = training.jobs[&training.spec.model_id(training.spec.id(), index)].result().unwrap();
            let job = JobSpec::prediction(
                model,
                dataset.id(),
                IntervalCoverage::new(0.9),
                engine.plan_predict(dataset),
            );
            let output = table::decode_shared(engine.unit(&job, 0, 0, None, inputs).unwrap().into()).unwrap();
            let [lower, upper] =
                ["lower", "upper"].map(|name| output[name].as_any().downcast_ref::<Float64Array>().unwrap());
            // The probability that a new row with the same features is covered.
            let coverage = |row: u64| {
                let position = |bounds: &Float64Array| {
                    ((bounds.value(row as usize) - signal(row)) / noise(row)).clamp(-1.0, 1.0)
                };
                (position(upper) - position(lower)) / 2.0
            };
            let mean = (0..3000).map(coverage).sum::<f64>() / 3000.0;
            assert!((0.88..=0.93).contains(&mean), "{recipe:?}, model {index}: {mean}");
            let [quiet, noisy] = [0, 1].map(|row| upper.value(row) - lower.value(row));
            assert!(noisy > 5.0 * quiet, "{recipe:?}, model {index}: {quiet}, {noisy}");
        }

        let id = training.spec.model_id(training.spec.id(), 0);
        let job = &training.jobs[&id].spec;
        let mut session = FitSession::new(engine, job, 0, None, inputs).unwrap();
        let model = std::iter::repeat_with(|| {
            let partials = session.units(&Vec::from_iter(0..job.plan.units)).unwrap();
            session.reduce(&Vec::from_iter(partials.iter().map(Vec::as_slice))).unwrap()
        });
        assert_eq!(model.flatten().next().unwrap(), training.result(id));
    }
}

#[test]
fn an_underconfident_ensemble_is_calibrated_and_explained() {
    // The classes are separable, so the penalty makes a logistic model too cautious.
    let cell = |row: u64, column: u64| match column {
        0 => random_cell(row, 0),
        _ => (rng::uniform(rng::draw(1, 0), row) > 0.5).to_string(),
    };
    let fixture = Fixture::new(&generate_csv(600, 1, cell), Task::Classification, "y");
    let training = Finished::run(fixture, &Recipe::new(Effort::Best), Validation::Folds(2), &["logistic"]);
    let loss = |index| training.assessment(index).report().get("log_loss").unwrap();
    assert!(loss(1) < 0.7 * loss(0), "{:?}", [0, 1].map(loss));

    let Fixture { engine, inputs, dataset, .. } = &training.fixture;
    let batch = read_chunk(dataset, 0, inputs).unwrap();
    let [plain, calibrated] = [0, 1].map(|index| {
        let output = training.model(index).predict(engine.registry(), &batch).unwrap();
        output["probability_true"].as_any().downcast_ref::<Float64Array>().unwrap().values().to_vec()
    });
    let explanation = training.model(1).predictor(engine.registry()).unwrap().explain(&batch).unwrap();
    for (row, (p, q)) in plain.into_iter().zip(calibrated).enumerate() {
        assert!((q - p * p / (p * p + (1.0 - p) * (1.0 - p))).abs() < 1e-9, "{p}, {q}");
        assert!((explanation.base[row] + explanation.contributions.row(row).sum() - q).abs() < 1e-9);
    }
}
