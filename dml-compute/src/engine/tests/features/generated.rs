//! Generated features and weighted preprocessing, from a table to a model.

use super::*;
use crate::preprocess::pipeline::FeatureEncoding;

const BOOSTING: &str = "gradient_boosting";

const ALL: [(&str, Value); 6] = [
    ("n_estimators", Value::Int(4)),
    ("arithmetic_features", Value::Int(2)),
    ("category_crosses", Value::Int(2)),
    ("group_statistics", Value::Int(2)),
    ("integer_categories", Value::Int(2)),
    ("one_hot_max_size", Value::Int(4)),
];

fn boost(trainer: &mut Trainer, given: &[(&str, Value)], split: Split) -> Model {
    let job = trainer.fit_job(BOOSTING, given, split);
    Model::from_bytes(&trainer.fixture.engine.run(&job, &trainer.fixture.inputs).unwrap()).unwrap()
}

fn assess(trainer: &mut Trainer, model: &Model) -> Evaluation {
    let models = vec![(trainer.fixture.inputs.put(model.to_bytes()), HOLDOUT)];
    let work = Work::Evaluate { problem: trainer.fixture.problem.clone(), models };
    let report = trainer.run(&job("evaluate", Plan { rounds: 1, units: 1, fold: true }, work));
    Assessment::from_json(&trainer.fixture.inputs.blob(report).unwrap()).unwrap().evaluation
}

/// Returns the inputs of each generated column of this kind, sorted.
fn inputs_of(model: &Model, kind: &str) -> Vec<String> {
    let inputs = |name: &String| {
        let inputs = name.strip_prefix(kind)?.strip_prefix('(')?.strip_suffix(')')?;
        let mut inputs: Vec<&str> = inputs.split(", ").collect();
        inputs.sort_unstable();
        Some(inputs.join(" "))
    };
    model.pipeline.names().iter().filter_map(inputs).collect()
}

fn level(stream: u64, row: u64, levels: u32) -> u64 {
    (noise(stream, row) * f64::from(levels)) as u64
}

/// Returns a table whose target is the small difference between two large numbers.
fn margins() -> Vec<u8> {
    csv("revenue,cost,other,y", 600, |row| {
        let cost = 1000.0 * noise(0, row);
        format!("{},{cost},{},{}", cost + noise(1, row), noise(2, row), noise(1, row))
    })
}

/// Returns a table with one effect for each kind of feature. `format_target` gets the row and the sum of the effects.
fn interactions(format_target: impl Fn(u64, f64) -> String) -> Vec<u8> {
    csv("a,b,region,price,code,y", 1500, |row| {
        let [a, b, region, code] =
            [level(0, row, 4), level(1, row, 4), level(2, row, 30), level(3, row, 150)];
        let price = 1000.0 * region as f64 + noise(4, row);
        let y = ((a + b) % 2) as f64 + 2.0 * noise(4, row) + 2.0 * noise(5, code);
        format!("a{a},b{b},{region},{price},{code},{}", format_target(row, y))
    })
}

#[test]
fn a_difference_is_found_and_credited_to_its_columns() {
    let mut trainer = Trainer::new(Task::Regression, &margins());
    let plain = boost(&mut trainer, &[], HOLDOUT);
    assert!(metric(&assess(&mut trainer, &plain), "r2") < 0.3);
    let model = boost(&mut trainer, &[("arithmetic_features", Value::Int(1))], HOLDOUT);
    assert_eq!(inputs_of(&model, "difference"), ["cost revenue"]);
    let evaluation = assess(&mut trainer, &model);
    assert!(metric(&evaluation, "r2") > 0.98);
    let importance = evaluation.importance.unwrap();
    let permuted = evaluation.permutation.unwrap().worse;
    for name in ["revenue", "cost"] {
        assert!((importance[name] - 0.5).abs() < 0.02, "{importance:?}");
        assert!(permuted[name] > 0.1, "{permuted:?}");
    }

    let predictor = model.predictor(&Registry::default()).unwrap();
    let batch = trainer.batch.slice(0, 10);
    let explanation = predictor.explain(&batch).unwrap();
    assert_eq!(explanation.features, ["revenue", "cost", "other"]);
    let Scores::Values(predicted) = predictor.scores(&batch).unwrap() else { panic!("not a regression") };
    for (row, parts) in explanation.contributions.rows().into_iter().enumerate() {
        assert!((explanation.base[row] + parts.sum() - predicted[row]).abs() < 1e-6);
        assert!((parts[0] - (predicted[row] - 0.5) / 2.0).abs() < 0.05, "{parts}");
    }
}

#[test]
fn a_monotone_column_is_never_combined() {
    let given = [("arithmetic_features", Value::Int(8)), ("monotone.cost", Value::Int(1))];
    let names = boost(&mut Trainer::new(Task::Regression, &margins()), &given, Split::All).pipeline.names();
    assert_eq!(names.iter().filter(|name| name.contains("cost")).count(), 1, "{names:?}");
}

#[test]
fn crosses_deviations_and_codes_are_found() {
    let model =
        boost(&mut Trainer::new(Task::Regression, &interactions(|_, y| y.to_string())), &ALL, Split::All);
    let targets = inputs_of(&model, "target");
    assert_eq!((targets[0].as_str(), targets[targets.len() - 1].as_str()), ("a b", "code"));
    assert_eq!(inputs_of(&model, "deviation")[0], "price region");
    assert_eq!(inputs_of(&model, "code_3").len(), 2);
    let json = serde_json::to_string(&model.pipeline).unwrap();
    assert_eq!(serde_json::from_str::<Pipeline>(&json).unwrap().names(), model.pipeline.names());
}

#[test]
fn the_targets_of_test_rows_affect_only_prediction_intervals() {
    let mut models = [1.0, -50.0].map(|factor: f64| {
        let table = interactions(|row, y| (y * if row >= 1400 { factor } else { 1.0 }).to_string());
        let text = String::from_utf8(table).unwrap();
        let lines: Vec<&str> = text.lines().collect();
        let table =
            csv(&format!("time,{}", lines[0]), 1500, |row| format!("{row},{}", lines[row as usize + 1]));
        let mut trainer = Trainer::new(Task::Regression, &table);
        trainer.recipe.time = Some("time".into());
        boost(&mut trainer, &ALL, HOLDOUT)
    });
    assert!(!inputs_of(&models[0], "target").is_empty());
    let intervals = models.each_mut().map(|model| model.pipeline.sections.intervals.take().unwrap());
    assert_ne!(intervals[0], intervals[1], "intervals are calibrated on the test rows");
    models.iter_mut().for_each(|model| model.pipeline.sections.amount_scale = None);
    assert_eq!(models[0].pipeline, models[1].pipeline);
    assert_eq!(models[0].learner, models[1].learner);
}

#[test]
fn the_targets_of_early_stopping_rows_do_not_affect_generated_features() {
    let pipeline = |factor: f64, stops_early: bool| {
        let table = csv("time,store_id,y", 600, |row| {
            format!("{row},{},{}", row % 100, noise(0, row % 100) * if row >= 580 { factor } else { 1.0 })
        });
        let mut trainer = Trainer::new(Task::Regression, &table);
        trainer.recipe.time = Some("time".into());
        let given = [("n_estimators", Value::Int(1)), ("early_stopping", Value::Bool(stops_early))];
        boost(&mut trainer, &given, Split::All).pipeline
    };
    let original = pipeline(1.0, true);
    assert_eq!(original.generated().len(), 1);
    assert_eq!(original, pipeline(2.0, true));
    assert_ne!(pipeline(1.0, false), pipeline(2.0, false));
}

#[test]
fn neither_threads_nor_the_cache_change_a_model() {
    let table = interactions(|_, y| format!("c{}", (y as u64).clamp(1, 3)));
    let models = [(1, 0), (3, 1 << 26)].map(|(threads, cache)| {
        let mut trainer = Trainer::new(Task::Classification, &table);
        trainer.fixture.engine = Engine::new(Registry::default()).with_cache_bytes(cache);
        let pool = rayon::ThreadPoolBuilder::new().num_threads(threads).build().unwrap();
        pool.install(|| boost(&mut trainer, &ALL, Split::All))
    });
    assert!(models[0].pipeline.names().iter().any(|name| name.starts_with("target_")));
    assert_eq!(models[0].to_bytes(), models[1].to_bytes());
}

/// Returns 200 stores of 6 rows each, with `shift` added to the first target.
fn stores(shift: f64) -> Vec<u8> {
    csv("store_id,y", 1200, |row| {
        format!("{},{}", row % 200, noise(0, row % 200) + 0.01 * noise(1, row) + shift * f64::from(row == 0))
    })
}

#[test]
fn named_codes_are_tried_by_default() {
    let mut trainer = Trainer::new(Task::Regression, &stores(0.0));
    assert_eq!(boost(&mut trainer, &ALL[..1], Split::All).pipeline.names(), ["store_id", "target(store_id)"]);
    assert_eq!(boost(&mut trainer, &[("integer_categories", Value::Int(0))], Split::All).pipeline.width(), 1);
}

#[test]
fn a_rare_code_is_not_encoded_with_the_rows_own_target() {
    let [before, after] = [0.0, 1.0].map(|shift| {
        let mut trainer = Trainer::new(Task::Regression, &stores(shift));
        let job = trainer.fit_job(BOOSTING, &[], Split::All);
        let read = |_: &dyn crate::registry::AnyLearner, fit: &Fit, _: &Preprocessing| {
            let x = fit.all_rows()?.x;
            assert_eq!(fit.rows.sample()?.x, x);
            Ok(x[[0, 1]])
        };
        let training = trainer.fixture.engine.with_fit(&job, &trainer.fixture.inputs, read).unwrap();
        let stored = boost(&mut trainer, &ALL[..1], Split::All).pipeline.encode(&trainer.batch).unwrap();
        (training, stored[[0, 1]])
    });
    // The shift is 3.5 standard deviations, spread over 6 rows and a prior of 10.
    assert!((after.1 - before.1 - 3.5 / 16.0).abs() < 0.04, "{before:?} {after:?}");
    assert!((after.0 - before.0).abs() < 0.02, "{before:?} {after:?}");
}

const CROSSES: [(&str, Value); 2] = [("n_estimators", Value::Int(4)), ("category_crosses", Value::Int(2))];

/// Returns 300 pairs of codes that each have their own effect, with `shift` added to the first target.
fn code_pairs(shift: f64) -> Vec<u8> {
    csv("user,item,y", 1500, |row| {
        let pair = level(0, row, 300);
        let y = noise(1, pair) + 0.01 * noise(2, row) + shift * f64::from(row == 0);
        format!("u{},i{},{y}", level(3, pair, 70), level(4, pair, 70))
    })
}

#[test]
fn a_sparse_cross_is_not_encoded_with_the_rows_own_target() {
    let [before, after] = [0.0, 2.0].map(|shift| {
        let mut trainer = Trainer::new(Task::Regression, &code_pairs(shift));
        let pipeline = boost(&mut trainer, &CROSSES, Split::All).pipeline;
        let column = pipeline.names().iter().position(|name| name.starts_with("effect(")).unwrap();
        let job = trainer.fit_job(BOOSTING, &CROSSES, Split::All);
        let read = |_: &dyn crate::registry::AnyLearner, fit: &Fit, _: &Preprocessing| Ok(fit.all_rows()?.x);
        let training = trainer.fixture.engine.with_fit(&job, &trainer.fixture.inputs, read).unwrap();
        (training[[0, column]], pipeline.encode(&trainer.batch).unwrap()[[0, column]])
    });
    // The shift is 7 standard deviations of 32 steps, spread over about 5 rows and a prior of 5.
    assert!(after.1 - before.1 > 10.0, "{before:?} {after:?}");
    assert!((after.0 - before.0).abs() <= 2.0, "{before:?} {after:?}");
}

#[test]
fn a_monotone_code_is_never_crossed_or_counted() {
    let table = String::from_utf8(code_pairs(0.0)).unwrap().replace(['u', 'i'], "");
    let table = format!("user_id,item_id,y\n{}", table.split_once('\n').unwrap().1);
    let mut trainer = Trainer::new(Task::Regression, table.as_bytes());
    let free = boost(&mut trainer, &CROSSES, Split::All);
    assert!(inputs_of(&free, "count").contains(&"item_id user_id".into()));
    let given = [&CROSSES[..], &[("monotone.user_id", Value::Int(1))]].concat();
    let names = boost(&mut trainer, &given, Split::All).pipeline.names();
    assert_eq!(names.iter().filter(|name| name.contains("user_id")).count(), 1, "{names:?}");
}

#[test]
fn a_sparse_cross_is_stored_explained_and_independent_of_the_cache() {
    let mut trainer = Trainer::new(Task::Regression, &code_pairs(0.0));
    let model = boost(&mut trainer, &CROSSES, Split::All);
    assert_eq!(inputs_of(&model, "count"), ["item:code user:code"]);
    let json = serde_json::to_string(&model.pipeline).unwrap();
    assert_eq!(serde_json::from_str::<Pipeline>(&json).unwrap(), model.pipeline);
    trainer.fixture.engine = Engine::new(Registry::default()).with_cache_bytes(0);
    assert_eq!(boost(&mut trainer, &CROSSES, Split::All).to_bytes(), model.to_bytes());

    let predictor = model.predictor(&Registry::default()).unwrap();
    let batch = trainer.batch.slice(0, 10);
    let explanation = predictor.explain(&batch).unwrap();
    assert_eq!(explanation.features, ["user", "item"]);
    let Scores::Values(predicted) = predictor.scores(&batch).unwrap() else { panic!("not a regression") };
    for (row, parts) in explanation.contributions.rows().into_iter().enumerate() {
        assert!((explanation.base[row] + parts.sum() - predicted[row]).abs() < 1e-6);
    }
}

#[test]
fn categories_with_the_same_classes_get_adjacent_codes() {
    // Every kind has the same mean class index.
    let table = csv("kind,y", 400, |row| {
        let kind = row % 4;
        format!("k{kind},c{}", if kind % 2 == 0 { 1 } else { 2 * (row / 4 % 2) })
    });
    let pipeline = boost(&mut Trainer::new(Task::Classification, &table), &ALL[..1], Split::All).pipeline;
    let FeatureEncoding::Places { places, .. } = &pipeline.columns()[0].code else { panic!("not ordinal") };
    assert_eq!([places[0].abs_diff(places[2]), places[1].abs_diff(places[3])], [1, 1], "{places:?}");
}

#[test]
fn preprocessing_follows_sample_weights() {
    // A quarter of the rows has three quarters of the weight, and the opposite effect.
    let table = csv("x,side,shop,w,y", 400, |row| {
        let is_heavy = row < 100;
        let y = f64::from(is_heavy == (row % 2 == 0)) + 1e-6 * noise(0, row);
        format!(
            "{},s{},shop{},{},{y}",
            2 + 4 * u8::from(is_heavy),
            row % 2,
            row % 20,
            1 + 8 * u8::from(is_heavy)
        )
    });
    for (weight, expected_mean, sign) in [(Some("w"), 5.0_f64, 1.0_f64), (None, 3.0, -1.0)] {
        let mut trainer = Trainer::new(Task::Regression, &table);
        trainer.recipe.weight = weight.map(Into::into);
        trainer.fixture.problem.features.retain(|name| name != "w");
        let linear = trainer.model("ridge", Split::All);
        let FeatureEncoding::Standard { mean, std } = linear.pipeline.columns()[0].code else {
            panic!("not scaled")
        };
        assert!((mean - expected_mean).abs() < 1e-9 && (std - 3.0_f64.sqrt()).abs() < 0.01, "{mean} {std}");
        let pipeline = boost(&mut trainer, &ALL[..1], Split::All).pipeline;
        assert_eq!(pipeline.names()[3], "shop:target");
        let x = pipeline.encode(&trainer.batch).unwrap();
        assert_eq!(x[[0, 1]] - x[[1, 1]], sign, "the order of the sides");
        // A shop's mean is half a standard deviation from the overall mean, and is shrunk by 20 / 30.
        assert!((x[[0, 3]] - sign / 3.0).abs() < 0.01, "{}", x[[0, 3]]);
    }
}
