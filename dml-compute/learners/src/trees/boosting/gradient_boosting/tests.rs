use dml_core::Value;

use super::*;
use crate::{
    Block, Predict, Scores,
    testing::{
        TestTable, accuracy, block, noise, params, probabilities, rings, round_trip, run, run_chunked,
        split_in_half, values, xor,
    },
};

const LEARNER: GradientBoosting = GradientBoosting;

fn wave(row: u64) -> (Vec<f64>, f64) {
    let a = noise(row, 0) * 3.0;
    let b = noise(row, 1);
    let a_observed = if row.is_multiple_of(7) { f64::NAN } else { a };
    (vec![a_observed, b], 10.0 + libm::sin(a) + b * b)
}

fn trees(count: i64) -> Params {
    params(&[("n_estimators", Value::Int(count))])
}

#[test]
fn learns_a_wave_xor_and_rings() {
    let smooth = block(2000, |row| (vec![noise(row, 0) * 3.0], libm::sin(noise(row, 0) * 3.0)));
    let (train, test) = split_in_half(&smooth);
    let model = run(&LEARNER, &train, &trees(100), Task::Regression, 0).unwrap();
    let errors = values(model.predict(&test.x)) - &test.y;
    assert!(errors.mapv(|e| e * e).mean().unwrap() < 1e-3);

    let (train, test) = split_in_half(&block(2000, xor));
    let model = run(&LEARNER, &train, &trees(50), Task::Classification, 2).unwrap();
    assert!(accuracy(&probabilities(model.predict(&test.x)), &test.y) > 0.97);

    let (train, test) = split_in_half(&block(3000, rings));
    let model = run(&LEARNER, &train, &trees(40), Task::Classification, 3).unwrap();
    assert_eq!(model.trees().len(), 120);
    let predicted = probabilities(model.predict(&test.x));
    assert!(accuracy(&predicted, &test.y) > 0.83, "{}", accuracy(&predicted, &test.y));
    assert!(predicted.sum_axis(ndarray::Axis(1)).iter().all(|sum| (sum - 1.0).abs() < 1e-12));
}

/// Returns the mean training loss of the first `count` trees.
fn loss(model: &TreeEnsemble, table: &Block, count: usize) -> f64 {
    let first = TreeEnsemble::new(model.link(), model.width(), model.base().to_vec());
    let first = first.with_trees(model.trees()[..count].to_vec()).unwrap();
    let losses = match first.predict(&table.x) {
        Scores::Values(v) => (v - &table.y).mapv(|e| e * e).to_vec(),
        Scores::Probabilities(p) => {
            let rows = table.y.iter().enumerate();
            rows.map(|(i, &y)| -libm::log(p[(i, y as usize)])).collect()
        }
    };
    losses.iter().sum::<f64>() / losses.len() as f64
}

#[test]
fn the_training_loss_falls_with_every_iteration() {
    for (table, task, classes, trees_per_iteration) in [
        (block(500, wave), Task::Regression, 0, 1),
        (block(500, xor), Task::Classification, 2, 1),
        (block(500, rings), Task::Classification, 3, 3),
    ] {
        let model = run(&LEARNER, &table, &trees(30), task, classes).unwrap();
        let losses = (0..=30).map(|i| loss(&model, &table, i * trees_per_iteration)).collect::<Vec<_>>();
        assert!(losses.windows(2).all(|pair| pair[1] < pair[0]), "{losses:?}");
        assert!(losses[30] < losses[0] * 0.7, "{losses:?}");
    }
}

#[test]
fn rounds_chunks_and_threads_do_not_affect_the_model() {
    let overrides = [("n_estimators", Value::Int(12)), ("subsample", Value::Float(0.7))];
    let overrides = params(&[&overrides[..], &[("max_features", Value::Float(0.5))]].concat());
    for (table, task, classes) in [
        (block(3000, wave), Task::Regression, 0),
        (block(800, xor), Task::Classification, 2),
        (block(800, rings), Task::Classification, 3),
    ] {
        let fit = |threads, chunks, rounds| {
            let pool = rayon::ThreadPoolBuilder::new().num_threads(threads).build().unwrap();
            let plan = Some(Plan::sequential(rounds));
            pool.install(|| run_chunked(&LEARNER, &table, &overrides, task, classes, chunks, plan).unwrap())
        };
        let whole = fit(1, 1, 1);
        assert_eq!(whole, fit(4, 1, 12));
        assert_eq!(whole, fit(2, 5, 7));
        assert_eq!(whole, fit(1, 3, 50));
    }
}

#[test]
fn shards_has_no_effect() {
    let shape = Shape { rows: 1_000_000, columns: 28, chunks: 16, classes: 2 };
    let plan = |shards| {
        LEARNER.plan(&LEARNER.kind().check(&params(&[("shards", Value::Int(shards))])).unwrap(), &shape)
    };
    assert_eq!(plan(4), plan(1));
}

#[test]
fn states_and_partial_results_have_the_format_of_release_0_5_0() {
    let table = block(300, wave);
    let rows = TestTable::new(&table, 2, 0);
    let params = LEARNER.kind().check(&trees(4)).unwrap();
    let plan = Plan::sequential(2);
    let fit = Fit { task: Task::Regression, classes: 0, params: &params, seed: 1, plan, rows: &rows };
    let state = LEARNER.start(&fit).unwrap();
    let stored = |iteration: Option<u8>| {
        postcard::to_allocvec(&(&state.ensemble, &state.losses, &state.bounds, iteration)).unwrap()
    };
    assert_eq!(postcard::to_allocvec(&state).unwrap(), stored(None));
    assert!(postcard::from_bytes::<BoostingState>(&stored(Some(0))).is_err(), "the state of a sharded fit");

    let partial = LEARNER.unit(&fit, 0, 0, &state).unwrap();
    let BoostingPartial::Growth(boosted) = &partial;
    assert_eq!(postcard::to_allocvec(&partial).unwrap(), postcard::to_allocvec(&(0_u8, boosted)).unwrap());
    assert!(matches!(LEARNER.fold(&fit, 0, state, vec![partial; 2]), Err(WorkError::Corrupt { .. })));
}

#[test]
fn a_repeated_unit_is_bit_identical_and_a_foreign_state_is_rejected() {
    let table = block(300, wave);
    let rows = TestTable::new(&table, 2, 0);
    let params = LEARNER.kind().check(&trees(10)).unwrap();
    let plan = Plan::sequential(5);
    let fit = Fit { task: Task::Regression, classes: 0, params: &params, seed: 1, plan, rows: &rows };
    let state = LEARNER.start(&fit).unwrap();
    let first = LEARNER.unit(&fit, 0, 0, &state).unwrap();
    let Reduced::Next(state) = LEARNER.fold(&fit, 0, state, vec![first]).unwrap() else {
        panic!("the fit finished too early")
    };
    let again = || postcard::to_allocvec(&LEARNER.unit(&fit, 1, 0, &round_trip(&state)).unwrap()).unwrap();
    assert_eq!(again(), again());
    let other = Fit { task: Task::Classification, classes: 3, ..fit };
    assert!(matches!(LEARNER.unit(&other, 1, 0, &state), Err(WorkError::Corrupt { .. })));
}

#[test]
fn a_balanced_fit_learns_from_the_common_class_however_rare_the_other_is() {
    // The rare class has one row in 40,000, and that row has x = 3.
    let table = block(40_000, |row| (vec![(row % 4) as f64], f64::from(u8::from(row == 7))));
    let overrides =
        params(&[("n_estimators", Value::Int(20)), ("class_weight", Value::Text("balanced".into()))]);
    let model = run(&GradientBoosting, &table, &overrides, Task::Classification, 2).unwrap();
    let rare = probabilities(model.predict(&table.x)).column(1).to_vec();
    assert!(rare[0] < 0.1 && rare[7] > rare[0], "{} {}", rare[0], rare[7]);
}

#[test]
fn a_balanced_fit_finds_a_rare_class() {
    let rare = |row: u64| {
        let a = noise(row, 0);
        (vec![a, noise(row, 1)], f64::from(u32::from(a > 0.9 && noise(row, 2) > 0.0)))
    };
    let (train, test) = split_in_half(&block(6000, rare));
    let recall = |class_weight: &str| {
        let overrides =
            [("n_estimators", Value::Int(20)), ("class_weight", Value::Text(class_weight.into()))];
        let model = run(&LEARNER, &train, &params(&overrides), Task::Classification, 2).unwrap();
        let predicted = probabilities(model.predict(&test.x));
        let rows =
            test.y.iter().enumerate().filter(|(_, y)| **y == 1.0).map(|(i, _)| predicted[(i, 1)] > 0.5);
        rows.clone().filter(|hit| *hit).count() as f64 / rows.count() as f64
    };
    assert!(recall("balanced") > 0.95, "{}", recall("balanced"));
    assert!(recall("balanced") > recall("none") + 0.2, "{}", recall("none"));
}

#[test]
fn early_stopping_stops_when_there_is_nothing_left_to_learn() {
    for (table, task, classes, trees_per_iteration) in [
        (block(2000, |row| (vec![noise(row, 0)], noise(row, 1))), Task::Regression, 0, 1),
        (block(2000, xor), Task::Classification, 2, 1),
        (block(2000, rings), Task::Classification, 3, 3),
    ] {
        let overrides = [
            ("n_estimators", Value::Int(1000)),
            ("early_stopping", Value::Bool(true)),
            ("learning_rate", Value::Float(0.3)),
            ("n_iter_no_change", Value::Int(5)),
            ("tol", Value::Float(1e-4)),
        ];
        let fit = |threads, chunks, rounds| {
            let pool = rayon::ThreadPoolBuilder::new().num_threads(threads).build().unwrap();
            let plan = Some(Plan::sequential(rounds));
            pool.install(|| {
                run_chunked(&LEARNER, &table, &params(&overrides), task, classes, chunks, plan).unwrap()
            })
        };
        let whole = fit(1, 1, 1);
        let iterations = whole.trees().len() / trees_per_iteration;
        assert!((5..300).contains(&iterations), "{iterations}");
        assert_eq!(whole, fit(3, 4, 200));
    }
}

#[test]
fn early_stopping_does_not_depend_on_the_unit_of_the_target() {
    let overrides = [("early_stopping", Value::Bool(true)), ("n_estimators", Value::Int(60))];
    let trees = |unit: f64| {
        let table = block(2000, |row| (vec![noise(row, 0)], noise(row, 0) * unit));
        run(&LEARNER, &table, &params(&overrides), Task::Regression, 0).unwrap().trees().len()
    };
    // Scaling by a power of two leaves all rounding unchanged.
    assert_eq!((trees(1.0), trees(0.5f64.powi(20))), (60, 60));
}

/// Each patient has a random target and ten rows. Memorizing patients must not count as an improvement.
#[test]
fn early_stopping_holds_out_whole_groups() {
    let overrides = [
        ("n_estimators", Value::Int(200)),
        ("early_stopping", Value::Bool(true)),
        ("min_samples_leaf", Value::Int(5)),
        ("n_iter_no_change", Value::Int(5)),
        ("tol", Value::Float(1e-4)),
    ];
    let mut patients = block(2000, |row| (vec![(row / 10) as f64], noise(row / 10, 1)));
    let fit =
        |table: &Block| run(&LEARNER, table, &params(&overrides), Task::Regression, 0).unwrap().trees().len();
    let ungrouped = fit(&patients);
    patients.together = (0..2000).map(|row| row / 10).collect();
    let stopped = fit(&patients);
    assert!(stopped * 3 < ungrouped, "{stopped} iterations, and {ungrouped} without groups");
}

#[test]
fn infinite_targets_are_rejected_with_their_row() {
    let table = block(30, |row| (vec![row as f64], if row == 7 { f64::INFINITY } else { 1.0 }));
    let Err(WorkError::Input(why)) = run(&LEARNER, &table, &trees(3), Task::Regression, 0) else {
        panic!("the infinite target was accepted")
    };
    assert!(why.contains("row 7") && why.contains("inf"), "{why}");
}

#[test]
fn degenerate_tables_give_a_model() {
    let one = block(1, |_| (vec![3.0], 7.0));
    let constant = block(50, |row| (vec![1.0, f64::NAN], noise(row, 0)));
    let huge = block(50, |row| (vec![row as f64], if row % 2 == 0 { f64::MAX } else { -f64::MAX }));
    for table in [&one, &constant, &huge] {
        let model = run(&LEARNER, table, &trees(9), Task::Regression, 0).unwrap();
        let predicted = values(model.predict(&table.x));
        assert!(predicted.iter().all(|v| v.is_finite()), "{predicted}");
    }
    let single = block(20, |row| (vec![noise(row, 0)], 0.0));
    for classes in 1..4 {
        let model = run(&LEARNER, &single, &trees(9), Task::Classification, classes).unwrap();
        let predicted = probabilities(model.predict(&single.x));
        assert_eq!(predicted.ncols(), classes);
        assert!(predicted.column(0).iter().all(|&p| p > 0.9), "{predicted}");
    }
}

#[test]
fn small_tables_are_still_split() {
    let table = block(30, |row| (vec![row as f64], f64::from(u32::from(row >= 15))));
    let model = run(&LEARNER, &table, &trees(30), Task::Classification, 2).unwrap();
    assert_eq!(accuracy(&probabilities(model.predict(&table.x)), &table.y), 1.0);
}

#[test]
fn importance_is_where_the_signal_is() {
    let table = block(500, |row| (vec![noise(row, 1), noise(row, 0), f64::NAN], noise(row, 0)));
    let model = run(&LEARNER, &table, &trees(20), Task::Regression, 0).unwrap();
    let importance = model.importance().unwrap();
    assert!(importance[1] > importance[0] * 20.0 && importance[2] == 0.0, "{importance:?}");
}

#[test]
fn the_round_count_scales_with_the_work() {
    let plan = |count, rows| {
        let params = LEARNER.kind().check(&trees(count)).unwrap();
        LEARNER.plan(&params, &Shape { rows, columns: 28, chunks: 1, classes: 2 }).rounds
    };
    assert_eq!([plan(100, 300), plan(3, 300), plan(1, 1 << 40)], [8, 3, 1]);
    assert_eq!([plan(100, 1_000_000), plan(10_000, 1 << 40), plan(100, 0)], [11, 20, 8]);
}
