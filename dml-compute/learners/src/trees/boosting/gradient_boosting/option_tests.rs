//! Tests of sample weights, objectives, monotone constraints and the other optional hyperparameters.

use dml_core::Value;
use ndarray::{Array1, Array2};
use proptest::prelude::*;

use super::*;
use crate::{
    Block, Predict, Registry, Scores,
    testing::{TestTable, WeightedTable, block, noise, rings, round_trip, split_in_half, values, xor},
    trees::boosting::boost::max_leaf_magnitude,
};

/// A function that returns the features and the target of a row.
type RowSource = fn(u64) -> (Vec<f64>, f64);

/// Parses hyperparameters of the form `a=1,b=x`.
fn parse(text: &str) -> Params {
    let pair = |(name, value): (&str, &str)| {
        (name.to_string(), serde_json::from_str(value).unwrap_or_else(|_| Value::Text(value.into())))
    };
    Params(text.split(',').filter_map(|part| part.split_once('=')).map(pair).collect())
}

fn task(classes: usize) -> Task {
    if classes == 0 { Task::Regression } else { Task::Classification }
}

/// Fits a model with the learner's own plan.
fn try_fit(
    table: &Block,
    classes: usize,
    weights: Option<&[f64]>,
    given: &str,
) -> Result<TreeEnsemble, WorkError> {
    let rows = WeightedTable(TestTable::new(table, 5, classes), weights);
    let params = &Registry::default().check(NAME, task(classes), &parse(given)).unwrap();
    let plan = GradientBoosting.plan(params, &rows.0.shape());
    let fit = Fit { task: task(classes), classes, params, seed: 7, plan, rows: &rows };
    let mut state = GradientBoosting.start(&fit)?;
    for round in 0..plan.rounds {
        let unit =
            |index| GradientBoosting.unit(&fit, round, index, &state).map(|partial| round_trip(&partial));
        let partials = (0..plan.units).map(unit).collect::<Result<_, _>>()?;
        match GradientBoosting.fold(&fit, round, state, partials)? {
            Reduced::Next(next) => state = next,
            Reduced::Done(model) => return Ok(round_trip(&model)),
        }
    }
    panic!("the plan has too few rounds")
}

fn fit(table: &Block, classes: usize, given: &str) -> TreeEnsemble {
    try_fit(table, classes, None, given).unwrap()
}

/// Returns the predicted values, or the probabilities of the last class.
fn predict(model: &TreeEnsemble, x: &Array2<f64>) -> Array1<f64> {
    match model.predict(x) {
        Scores::Values(values) => values,
        Scores::Probabilities(p) => p.column(p.ncols() - 1).to_owned(),
    }
}

fn mean_distance(a: &Array1<f64>, b: &Array1<f64>) -> f64 {
    (a - b).abs().mean().unwrap()
}

/// Returns nine features, of which the first has missing values, and a noisy positive target.
fn positive(row: u64) -> (Vec<f64>, f64) {
    let mut x: Vec<f64> = (0..9).map(|column| noise(row, column)).collect();
    let y = libm::exp(libm::sin(3.0 * x[0]) + x[1] * x[2]) * (1.0 + 0.8 * noise(row, 20));
    x[0] = if row.is_multiple_of(9) { f64::NAN } else { x[0] };
    (x, y)
}

fn binary(row: u64) -> (Vec<f64>, f64) {
    let (x, y) = positive(row);
    (x, f64::from(y > 1.0))
}

#[test]
fn options_and_weights_give_the_same_trees_on_any_threads() {
    let weights: Vec<f64> = (0..1500).map(|row| libm::exp(5.0 * noise(row, 30))).collect();
    let shared = [
        "",
        "random_splits=true,max_delta_step=0.5",
        "colsample_bytree=0.6,subsample=0.8",
        "l1_regularization=2,min_child_weight=15,min_split_gain=0.5",
        "colsample_bytree=0.7,max_features=0.4",
        "early_stopping=true,keep_best=true,learning_rate=1,min_samples_leaf=2",
    ];
    let monotone = ["monotone.x0=1,monotone.x1=-1", "monotone.x0=-1,random_splits=true"];
    let objectives =
        ["objective=huber", "objective=poisson", "objective=tweedie,early_stopping=true", "objective=l1"];
    let cases = [
        (block(1500, positive), 0, [&shared[..], &monotone, &objectives].concat()),
        (block(1500, binary), 2, [&shared[..], &monotone, &["class_weight=balanced"]].concat()),
        (block(1500, rings), 3, shared.to_vec()),
    ];
    for (table, classes, configs) in &cases {
        for (config, weights) in
            configs.iter().flat_map(|config| [(config, None), (config, Some(&weights[..]))])
        {
            let given = format!("{config},n_estimators=6,max_leaves=8");
            let [parallel, serial] = [3, 1].map(|threads| {
                let pool = rayon::ThreadPoolBuilder::new().num_threads(threads).build().unwrap();
                pool.install(|| try_fit(table, *classes, weights, &given).unwrap())
            });
            assert!(parallel.trees().iter().any(|tree| tree.leaves() > 2), "{config}");
            assert!(parallel == serial, "{classes} classes, {config}, weighted: {}", weights.is_some());
        }
    }
}

#[test]
fn keep_best_cuts_the_model_back_to_its_lowest_validation_loss() {
    let table = block(600, positive);
    let with = |more: &str| {
        fit(&table, 0, &format!("early_stopping=true,learning_rate=0.4,validation_fraction=0.3,{more}"))
    };
    let all = with("");
    let best = with("keep_best=true");
    let iterations = best.iterations().unwrap();
    assert_eq!(all.iterations(), Some(iterations + 10));
    assert_eq!(best, all.truncated(iterations as usize));
    for limit in [iterations, iterations + 3] {
        assert_eq!(with(&format!("keep_best=true,n_estimators={limit}")), best);
    }
    assert_eq!(fit(&block(300, rings), 3, "n_estimators=4,keep_best=true").iterations(), Some(4));
}

#[test]
fn random_splits_overfit_less_on_a_small_noisy_table() {
    let signal = |row| noise(row, 0) + noise(row, 1);
    let features = |row| (0..6).map(|column| noise(row, column)).collect();
    let train = block(300, |row| (features(row), signal(row) + 1.5 * noise(row, 9)));
    let test = block(2000, |row| (features(row + 300), signal(row + 300)));
    let error = |given| mean_distance(&predict(&fit(&train, 0, given), &test.x), &test.y);
    assert!(error("random_splits=true") < 0.9 * error(""));
}

#[test]
fn each_tree_uses_its_own_sample_of_features() {
    let model = fit(&block(2000, positive), 0, "n_estimators=20,colsample_bytree=0.5");
    assert_eq!(model.trees().iter().map(|tree| tree.gains().len()).max(), Some(5));
    assert!(model.importance().unwrap().iter().all(|&gain| gain > 0.0));
}

#[test]
fn max_delta_step_caps_the_leaves_of_a_rare_class() {
    let table = block(2000, |row| (vec![noise(row, 0)], f64::from(noise(row, 0) > 0.97)));
    let largest = |given| max_leaf_magnitude(fit(&table, 2, given).trees());
    assert!(largest("n_estimators=3,max_delta_step=1000") > 1.0);
    assert_eq!(largest("n_estimators=3"), 0.5);
    assert_eq!(largest("n_estimators=3,max_delta_step=2"), 0.2);
}

#[test]
fn a_weight_of_two_acts_like_a_repeated_row() {
    let rounded = |table: RowSource, row| {
        let (x, y) = table(row);
        (x.iter().take(3).map(|value| (value * 4.0).round()).collect(), y)
    };
    let weights: Vec<f64> = (0..900).map(|row| if row < 300 { 2.0 } else { 1.0 }).collect();
    let cases: [(RowSource, usize, &str); 6] = [
        (positive, 0, ""),
        (positive, 0, "objective=quantile,alpha=0.7123"),
        (positive, 0, "objective=huber,alpha=1"),
        (positive, 0, "objective=poisson"),
        (xor, 2, ""),
        (rings, 3, ""),
    ];
    for (source, classes, config) in cases {
        // The penalty and the leaf size count rows, so they are switched off.
        let given = format!("{config},n_estimators=8,max_leaves=4,l2_regularization=0,min_samples_leaf=1");
        let table = block(900, |row| rounded(source, row));
        let repeated =
            predict(&fit(&block(1200, |row| rounded(source, row % 900)), classes, &given), &table.x);
        let [weighted, unweighted] = [Some(&weights[..]), None]
            .map(|weights| predict(&try_fit(&table, classes, weights, &given).unwrap(), &table.x));
        let distances = [&weighted, &unweighted].map(|predicted| mean_distance(predicted, &repeated));
        assert!(distances[0] < 1e-4 && distances[1] > 1e-3, "{classes} {config}: {distances:?}");
    }
}

#[test]
fn light_rows_are_learned_beside_rows_a_million_times_heavier() {
    let table = block(2000, |row| {
        (
            vec![(row % 2) as f64, noise(row, 0).signum()],
            f64::from(row.is_multiple_of(2) == (noise(row, 0) > 0.0)),
        )
    });
    let weights: Vec<f64> = (0..2000).map(|row| if row % 2 == 0 { 1e9 } else { 1e3 }).collect();
    for classes in [0, 2] {
        let model = try_fit(&table, classes, Some(&weights), "l2_regularization=0").unwrap();
        let errors = (predict(&model, &table.x) - &table.y).abs();
        assert!(errors.iter().all(|&error| error < 0.01), "{classes}: {errors}");
    }
}

#[test]
fn weights_multiply_class_weights_and_decide_early_stopping() {
    let constant = block(400, |row| (vec![0.0], f64::from(row.is_multiple_of(4))));
    let weights: Vec<f64> = constant.y.iter().map(|y| 1.0 + 8.0 * y).collect();
    for (given, expected) in [("", 0.75), ("class_weight=balanced", 0.9)] {
        let model = try_fit(&constant, 2, Some(&weights), given).unwrap();
        assert!((predict(&model, &constant.x)[0] - expected).abs() < 1e-6, "{given}");
    }
    // Most rows contradict the heavy ones, so the unweighted validation loss rises with every iteration.
    let sign = |row: u64| if row.is_multiple_of(4) { 1.0 } else { -1.0 };
    let table = block(2000, |row| (vec![noise(row, 0)], sign(row) * noise(row, 0)));
    let weights: Vec<f64> = (0..2000).map(|row| 500.0 + 499.0 * sign(row)).collect();
    let model = try_fit(&table, 0, Some(&weights), "early_stopping=true,keep_best=true").unwrap();
    assert!(model.iterations().unwrap() > 20);
}

#[test]
fn quantile_models_cover_their_share_of_new_rows() {
    let (train, test) = split_in_half(&block(6000, positive));
    for (given, level) in
        [("objective=quantile,alpha=0.2", 0.2), ("objective=mae", 0.5), ("objective=quantile", 0.9)]
    {
        let model = fit(&train, 0, &format!("{given},max_leaves=6,early_stopping=true"));
        let predicted = predict(&model, &test.x);
        let covered =
            test.y.iter().zip(&predicted).filter(|(y, predicted)| y <= predicted).count() as f64 / 3000.0;
        assert!((covered - level).abs() < 0.04, "{given}: {covered}");
        let pinball =
            |residuals: Array1<f64>| residuals.mapv(|r| f64::max(level * r, (level - 1.0) * r)).sum();
        assert!(pinball(&test.y - &predicted) < 0.92 * pinball(&test.y - model.base()[0]), "{given}");
    }
}

#[test]
fn robust_objectives_ignore_outliers() {
    let clean = block(2000, |row| (vec![noise(row, 0)], 3.0 * noise(row, 0)));
    let outliers = Array1::from_shape_fn(2000, |row: usize| if row.is_multiple_of(30) { 1e6 } else { 0.0 });
    let table = Block { y: &clean.y + &outliers, ..clean.clone() };
    let error = |given| mean_distance(&predict(&fit(&table, 0, given), &clean.x), &clean.y);
    assert!(error("") > 1000.0);
    for given in ["objective=absolute_error", "objective=huber", "objective=huber,alpha=0.001"] {
        assert!(error(given) < 0.2, "{given}: {}", error(given));
    }
}

#[test]
fn objectives_do_not_depend_on_the_unit_of_the_target() {
    let table = block(500, positive);
    for objective in ["absolute_error", "quantile", "huber", "poisson", "tweedie"] {
        let given = format!(
            "objective={objective},n_estimators=10,max_leaves=4,early_stopping=true,n_iter_no_change=2"
        );
        let expected = predict(&fit(&table, 0, &given), &table.x);
        for unit in [libm::ldexp(1.0, -100), libm::ldexp(1.0, 100)] {
            let scaled = fit(&Block { y: &table.y * unit, ..table.clone() }, 0, &given);
            assert!(
                mean_distance(&(predict(&scaled, &table.x) / unit), &expected) < 1e-6,
                "{objective} {unit}"
            );
        }
    }
}

#[test]
fn log_link_models_predict_the_mean_in_every_form() {
    // Three in four targets are zero.
    let mean = |row| libm::exp(2.0 * noise(row, 0).signum());
    let table = block(4000, |row| {
        (vec![noise(row, 0).signum()], if noise(row, 1) > 0.5 { 4.0 * mean(row) } else { 0.0 })
    });
    for given in ["objective=poisson", "objective=tweedie,tweedie_variance_power=1.8"] {
        let model = fit(&table, 0, given);
        let predicted = predict(&model, &table.x);
        assert!(
            (0..).zip(&predicted).all(|(row, predicted)| (predicted / mean(row) - 1.0).abs() < 0.15),
            "{given}"
        );
        assert_eq!(predicted, model.raw_scores(&table.x).column(0).mapv(libm::exp));
        let mut last_stage = None;
        model.staged(&table.x, &mut |_, scores| last_stage = Some(values(scores)));
        assert_eq!(last_stage, Some(predicted));
        let json = serde_json::to_value(&model).unwrap();
        assert_eq!(json["link"], "Log");
        assert!(serde_json::from_value::<TreeEnsemble>(json).unwrap().has_log_link());
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(24))]

    #[test]
    fn constrained_predictions_are_exactly_monotone(
        offset in 0..1_000_000u64,
        directions in [-1..=1i32, -1..=1, -1..=1],
        (classes, objective) in prop::sample::select(vec![(0, ""), (0, "objective=huber"), (0, "objective=tweedie"), (2, "")]),
        more in prop::sample::select(vec!["", "l1_regularization=1", "random_splits=true", "max_delta_step=0.2", "l2_regularization=0,subsample=0.5"]),
        is_weighted in any::<bool>(),
    ) {
        let table = block(700, |row| if classes == 0 { positive(row + offset) } else { binary(row + offset) });
        let weights: Vec<f64> = (0..700).map(|row| libm::exp(3.0 * noise(row, offset))).collect();
        let [a, b, c] = directions;
        let given = format!("{objective},{more},monotone.x0={a},monotone.x1={b},monotone.x2={c},n_estimators=8,min_samples_leaf=3");
        let model = try_fit(&table, classes, is_weighted.then_some(&weights[..]), &given).unwrap();
        for (feature, direction) in directions.into_iter().enumerate() {
            for row in 0..20 {
                let value = |(step, column): (usize, usize)| if column == feature { step as f64 / 100.0 - 1.1 } else { table.x[(row, column)] };
                let predicted = predict(&model, &Array2::from_shape_fn((221, 9), value)).to_vec();
                prop_assert!(predicted.windows(2).all(|pair| f64::from(direction) * (pair[1] - pair[0]) >= 0.0));
            }
        }
    }
}

#[test]
fn a_true_constraint_helps_and_a_false_one_is_obeyed() {
    let signal = |row| noise(row, 0) - noise(row, 1);
    let features = |row| vec![noise(row, 0), noise(row, 1)];
    let train = block(600, |row| (features(row), signal(row) + noise(row, 9)));
    let test = block(1000, |row| (features(row + 600), signal(row + 600)));
    let error = |given| mean_distance(&predict(&fit(&train, 0, given), &test.x), &test.y);
    assert!(error("monotone.x0=1,monotone.x1=-1") < 0.85 * error(""));
    assert!(error("monotone.x0=-1") > 0.45);
}

#[test]
fn hyperparameters_are_normalized_and_conflicts_are_rejected() {
    let check = |classes, given| Registry::default().check(NAME, task(classes), &parse(given));
    assert_eq!(check(0, "").unwrap().0.len(), 15, "the hyperparameters of the first release");
    for (given, same) in [
        ("objective=l1", "objective=absolute_error"),
        ("objective=quantile", "objective=quantile,alpha=0.9"),
        ("objective=tweedie", "objective=tweedie,tweedie_variance_power=1.5"),
    ] {
        assert_eq!(check(0, given).unwrap(), check(0, same).unwrap());
    }
    for (classes, given, message) in [
        (2, "objective=poisson", "objective=poisson is for regression"),
        (2, "objective=squared_error", "objective=squared_error is for regression"),
        (0, "objective=quantile,alpha=1", "must be between 0 and 1"),
        (0, "objective=l1,monotone.x0=1", "monotone.x0 cannot be combined"),
        (0, "monotone.x0=2", "an integer from -1 to 1"),
    ] {
        let error = check(classes, given).unwrap_err();
        assert!(error.code() == "param-value" && error.to_string().contains(message), "{error}");
    }
    for (table, classes, given, message) in [
        (block(50, rings), 3, "monotone.x0=1", "needs regression or two classes"),
        (block(50, |row| (vec![0.0], row as f64 - 2.0)), 0, "objective=poisson", "its minimum is -2"),
        (block(50, |_| (vec![0.0], 0.0)), 0, "objective=tweedie", "needs a positive target"),
    ] {
        let error = try_fit(&table, classes, None, given).unwrap_err().to_string();
        assert!(error.contains(message), "{error}");
    }
}

#[test]
fn a_linear_trend_extrapolates_and_is_explained() {
    let row = |row: u64| {
        let effect = 25.0 * f64::from(noise(row, 0).abs() > 0.5);
        (vec![noise(row, 0), row as f64], 100.0 + 0.3 * row as f64 + effect + noise(row, 1))
    };
    let train = block(600, row);
    let later = block(100, |index| row(600 + index));
    let error = |model: &TreeEnsemble| mean_distance(&predict(model, &later.x), &later.y);
    assert!(error(&fit(&train, 0, "max_leaves=4")) > 12.0);
    for objective in ["squared_error", "absolute_error", "huber"] {
        let model = fit(&train, 0, &format!("max_leaves=4,linear_trend=true,objective={objective}"));
        assert!(error(&model) < 4.0, "{objective}: {}", error(&model));
        assert!(model.importance().unwrap()[1] > 0.9);
        let background = model.background(&TestTable::new(&train, 1, 0)).unwrap();
        let explainer = model.explainer(background.as_deref()).unwrap();
        for day in [900.0, f64::NAN] {
            let total =
                explainer.base()[0] + explainer.contributions(&[0.9, day], &[1.0]).iter().sum::<f64>();
            assert!((total - predict(&model, &ndarray::array![[0.9, day]])[0]).abs() < 1e-6);
        }
    }
}

#[test]
fn relative_objectives_reach_the_best_value_of_each_group() {
    let targets = [[3.0, 5.0, 7.0, 26.0], [299.0, 599.0, 799.0, 899.0]];
    let table = block(160, |row| (vec![(row % 2) as f64], targets[row as usize % 2][row as usize / 2 % 4]));
    let geometric = targets.map(|group| group.iter().map(|y| y + 1.0).product::<f64>().sqrt().sqrt() - 1.0);
    for (objective, expected) in
        [("absolute_percentage_error", [5.0, 599.0]), ("squared_log_error", geometric)]
    {
        let predicted =
            predict(&fit(&table, 0, &format!("objective={objective},n_estimators=200")), &table.x);
        for (found, expected) in predicted.iter().zip(expected) {
            assert!((found / expected - 1.0).abs() < 1e-3, "{objective}: {found} is not {expected}");
        }
    }
}

#[test]
fn split_noise_is_reproducible_and_overfits_less() {
    let table = block(700, |row| (positive(row).0, noise(row, 30)));
    let noisy = |threads| {
        let pool = rayon::ThreadPoolBuilder::new().num_threads(threads).build().unwrap();
        pool.install(|| fit(&table, 0, "n_estimators=20,random_strength=3"))
    };
    let model = noisy(1);
    assert_eq!(model, noisy(3));
    let error = |model: &TreeEnsemble| mean_distance(&predict(model, &table.x), &table.y);
    assert!(error(&model) > 1.02 * error(&fit(&table, 0, "n_estimators=20")));
    let step = block(700, |row| (positive(row).0, f64::from(noise(row, 1) > 0.0)));
    let predicted = predict(&fit(&step, 2, "n_estimators=40,max_leaves=4,random_strength=3"), &step.x);
    assert!(mean_distance(&predicted, &step.y) < 0.1, "a strong effect is still found");
}
