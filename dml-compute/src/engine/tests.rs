use std::{collections::BTreeMap, io::Cursor, sync::Arc};

use arrow_array::{Array, Float64Array, RecordBatch, StringArray};
use dml_core::{
    Digest, ModelSpec, Recipe, Split, Task, TrainingSpec, Validation, Value, job::LearningProblem,
    recipe::Stage, rng,
};

use super::*;
use crate::{Fit, Reduced, Scores, learners};

mod admission;
mod assessment;
mod costly;
mod exchange;
mod features;
mod forecasts;
mod interrupt;
mod large_tables;
mod predictions;
mod recipe;
mod search;
mod trees;

const PENGUINS: &[u8] = include_bytes!("../../../data/penguins.csv");
const HOUSES: &[u8] = include_bytes!("../../../data/houses.csv");

/// Adds a CSV file as a dataset with at most `chunk_rows` rows per chunk.
fn put_csv(inputs: &mut MemoryInputs, csv: &[u8], chunk_rows: usize) -> Arc<Dataset> {
    let (chunks, columns) = table::read_table(Cursor::new(csv), table::Limits::default()).unwrap();
    let cut = |chunk: &RecordBatch| {
        let starts = (0..chunk.num_rows()).step_by(chunk_rows);
        let part = |start| chunk.slice(start, chunk_rows.min(chunk.num_rows() - start));
        starts.map(part).collect::<Vec<_>>()
    };
    inputs.put_table(&chunks.iter().flat_map(cut).collect::<Vec<_>>(), columns)
}

fn job(role: &str, plan: Plan, work: Work) -> JobSpec {
    JobSpec { parent: Some(Digest::of(b"training")), role: role.into(), work, plan }
}

/// Returns a CSV file with the given number of feature columns and a target `y`. `cell` gets the row and column.
fn generate_csv(rows: u64, columns: u64, cell: impl Fn(u64, u64) -> String) -> Vec<u8> {
    let header = (0..columns).map(|column| format!("x{column},")).collect::<String>() + "y\n";
    let line = |row| (0..=columns).map(|column| cell(row, column)).collect::<Vec<_>>().join(",") + "\n";
    (header + &(0..rows).map(line).collect::<String>()).into_bytes()
}

fn random_cell(row: u64, column: u64) -> String {
    format!("{:.4}", rng::uniform(rng::draw(1, column), row))
}

/// An engine with a dataset and a learning problem.
struct Fixture {
    engine: Engine,
    inputs: MemoryInputs,
    dataset: Arc<Dataset>,
    problem: LearningProblem,
}

impl Fixture {
    fn new(csv: &[u8], task: Task, target: &str) -> Self {
        let mut inputs = MemoryInputs::default();
        let dataset = put_csv(&mut inputs, csv, 50);
        assert!(dataset.chunks.len() >= 6);
        let problem = check_problem(&dataset, task, target, None).unwrap();
        Self { engine: Engine::new(Registry::default()), inputs, dataset, problem }
    }

    /// Forces three units, so that the reduce step has partial results to merge.
    fn with_three_units(&self, plan: Plan) -> Plan {
        Plan { units: 3, ..plan }
    }

    /// Returns a training of one algorithm.
    fn training(&self, kind: &str, given: &[(&str, Value)], validation: Validation) -> TrainingSpec {
        let params =
            self.engine.registry().check(kind, self.problem.task, &crate::testing::params(given)).unwrap();
        let params = Recipe::default().apply(&params);
        let plan = self.engine.plan_fit(kind, &params, &shape(&self.dataset, &self.problem)).unwrap();
        TrainingSpec {
            problem: self.problem.clone(),
            models: vec![ModelSpec { kind: kind.into(), params, plan }],
            validation,
            seed: 5,
            prepare: self.engine.plan_prepare(&self.dataset),
            evaluate: self.engine.plan_evaluate(&self.dataset),
            ensemble: None,
            metric: None,
        }
    }

    /// Runs a job, and adds its result to the inputs.
    fn run(&mut self, job: &JobSpec) -> Digest {
        let bytes = self.engine.run(job, &self.inputs).unwrap();
        self.inputs.put(bytes)
    }

    fn stage(&self, recipe: &Recipe, stage: &Stage, split: Split) -> JobSpec {
        let plan = self.with_three_units(self.engine.plan_prepare(&self.dataset));
        job("prepare", plan, Work::stage(&self.problem, recipe, stage, split, 1))
    }

    /// Runs the survey, and returns the job that profiles a split.
    fn prepare_with(&mut self, recipe: &Recipe, split: Split) -> JobSpec {
        let survey = self.run(&self.stage(recipe, &Stage::Survey, Split::All));
        self.stage(recipe, &Stage::Profile { survey }, split)
    }

    fn prepare(&mut self, split: Split) -> JobSpec {
        self.prepare_with(&Recipe::default(), split)
    }

    /// Runs the jobs that precede a fit, and returns that.
    fn fit_with(&mut self, recipe: &Recipe, kind: &str, given: &[(&str, Value)], split: Split) -> JobSpec {
        let prepare = self.prepare_with(recipe, split);
        let prepared = self.run(&prepare);
        let ModelSpec { kind, params, plan } =
            self.training(kind, given, Validation::Holdout(0.2)).models.remove(0);
        let problem = self.problem.clone();
        let params = recipe.apply(&params);
        job("fit", plan, Work::Fit { problem, split, prepared, kind, params, seed: 5, bag: None })
    }

    fn fit(&mut self, kind: &str, split: Split) -> JobSpec {
        self.fit_with(&Recipe::default(), kind, &[], split)
    }

    fn model(&mut self, kind: &str, split: Split) -> Digest {
        let fit = self.fit(kind, split);
        self.run(&fit)
    }

    fn evaluate(&mut self, models: Vec<(Digest, Split)>) -> Evaluation {
        let work = Work::Evaluate { problem: self.problem.clone(), models };
        let job = job("evaluate", self.with_three_units(self.engine.plan_evaluate(&self.dataset)), work);
        Evaluation::from_json(&self.engine.run(&job, &self.inputs).unwrap()).unwrap()
    }

    fn folds(&mut self, kind: &str, folds: u32) -> Evaluation {
        let splits = (0..folds).map(|fold| Split::Fold { seed: 3, folds, fold });
        let models = splits.map(|split| (self.model(kind, split), split)).collect();
        self.evaluate(models)
    }

    /// Returns the metric of each default algorithm on the holdout of a training with seed 0.
    fn leaderboard(&mut self, metric: &str) -> Vec<(&'static str, f64)> {
        let split = Split::Holdout { seed: rng::draw(0, 0), fraction: 0.2 };
        let kinds = self.engine.registry().defaults(self.problem.task);
        let score = |kind: crate::Algorithm| {
            let model = self.model(kind.name, split);
            let evaluation = self.evaluate(vec![(model, split)]);
            if let Some(importance) = &evaluation.importance {
                let sum: f64 = importance.values().sum();
                assert!((sum - 1.0).abs() < 1e-9, "{}: {importance:?}", kind.name);
                assert_eq!(importance.len(), self.problem.features.len());
            }
            (kind.name, evaluation.report.get(metric).unwrap())
        };
        let board: Vec<_> = kinds.into_iter().map(score).collect();
        println!("{metric}: {board:?}");
        board
    }
}

fn best(board: &[(&str, f64)]) -> f64 {
    board.iter().map(|(_, score)| *score).fold(f64::NEG_INFINITY, f64::max)
}

#[test]
fn penguin_species_are_classified() {
    let mut fixture = Fixture::new(PENGUINS, Task::Classification, "species");
    let board = fixture.leaderboard("accuracy");
    assert!(board.len() >= 4 && best(&board) >= 0.97, "{board:?}");
    assert!(board.iter().all(|(_, accuracy)| *accuracy > 0.85), "{board:?}");
}

#[test]
fn house_prices_are_predicted() {
    let mut fixture = Fixture::new(HOUSES, Task::Regression, "price");
    let board = fixture.leaderboard("r2");
    assert!(board.len() >= 4 && best(&board) >= 0.55, "{board:?}");
}

#[test]
fn five_folds_of_houses_agree_with_other_libraries() {
    let mut fixture = Fixture::new(HOUSES, Task::Regression, "price");
    let evaluation = fixture.folds("linear", 5);
    assert_eq!(evaluation.report.rows, fixture.dataset.rows, "each row is evaluated once");
    let r2 = evaluation.report.get("r2").unwrap();
    println!("r2 of linear over five folds: {r2}");
    assert!((0.62..0.70).contains(&r2), "{r2}");
}

/// Units run in any order without a cache produce the same bytes as the sequential run.
#[test]
fn results_do_not_depend_on_unit_order_or_cache() {
    for (csv, task, target) in
        [(PENGUINS, Task::Classification, "species"), (HOUSES, Task::Regression, "price")]
    {
        let mut fixture = Fixture::new(csv, task, target);
        let split = Split::Holdout { seed: 11, fraction: 0.25 };
        let mut jobs = vec![fixture.prepare(split)];
        for kind in fixture.engine.registry().defaults(task) {
            jobs.push(fixture.fit(kind.name, split));
        }
        for job in jobs {
            assert_eq!(
                run_shuffled(&job, &fixture.inputs),
                fixture.engine.run(&job, &fixture.inputs).unwrap(),
                "{job:?}"
            );
        }
    }
}

fn run_shuffled(job: &JobSpec, inputs: &MemoryInputs) -> Vec<u8> {
    let uncached = Engine::new(Registry::default()).with_cache_bytes(0);
    exchanged_bytes(job, inputs, &uncached).pop().expect("the result")
}

/// Returns every partial result and state that workers exchange during a job, ending with its result.
fn exchanged_bytes(job: &JobSpec, inputs: &MemoryInputs, engine: &Engine) -> Vec<Vec<u8>> {
    let mut all = Vec::new();
    let mut state: Option<Vec<u8>> = None;
    for round in 0..job.plan.rounds {
        let mut order: Vec<u32> = (0..job.plan.units).collect();
        order.sort_by_key(|unit| rng::draw(u64::from(round), u64::from(*unit)));
        let unit = |index: &u32| (*index, engine.unit(job, round, *index, state.as_deref(), inputs).unwrap());
        let partials: BTreeMap<u32, Vec<u8>> = order.iter().map(unit).collect();
        let partials: Vec<Vec<u8>> = partials.into_values().collect();
        let outcome = engine.reduce(job, round, state.as_deref(), &partials, inputs).unwrap();
        all.extend(partials);
        all.push(outcome.state.clone());
        if outcome.finished {
            return all;
        }
        state = Some(outcome.state);
    }
    panic!("{} rounds produced no result", job.plan.rounds)
}

fn numbers(batch: &RecordBatch, name: &str) -> Vec<f64> {
    let column = batch.column_by_name(name).unwrap();
    column.as_any().downcast_ref::<Float64Array>().unwrap().values().to_vec()
}

#[test]
fn a_class_without_training_rows_counts_as_wrong() {
    let class = |row: u64| match row {
        295.. => "rare",
        row if row.is_multiple_of(2) => "even",
        _ => "odd",
    };
    let lines: String =
        (0..300).map(|row| format!("{row},{},{}\n", row % 2 * 10 + row % 3, class(row))).collect();
    let mut fixture = Fixture::new(format!("t,x,y\n{lines}").as_bytes(), Task::Classification, "y");
    fixture.problem.features = vec!["x".into()];
    let split = Split::Holdout { seed: 1, fraction: 0.3 };
    let fit = fixture.fit_with(
        &Recipe { time: Some("t".into()), ..Recipe::default() },
        "decision_tree",
        &[],
        split,
    );
    let model = fixture.run(&fit);
    let report = fixture.evaluate(vec![(model, split)]).report;
    assert_eq!(report.rows, 90);
    assert!((report.get("accuracy").unwrap() - 85.0 / 90.0).abs() < 1e-12);
    assert_eq!(report.confusion.unwrap().labels, ["even", "odd", "rare"]);
}

#[test]
fn preparing_on_one_machine_gives_the_result_of_the_profile_job() {
    let mut fixture = Fixture::new(PENGUINS, Task::Classification, "species");
    let recipe = Recipe::default();
    let split = Split::Holdout { seed: 11, fraction: 0.25 };
    let plan = fixture.engine.plan_prepare(&fixture.dataset);
    let mut run = |stage, split| {
        let work = Work::stage(&fixture.problem, &recipe, &stage, split, 0);
        fixture.run(&job("prepare", plan, work))
    };
    let survey = run(Stage::Survey, Split::All);
    let expected = run(Stage::Profile { survey }, split);
    let profile = fixture.engine.prepare(&fixture.problem, &recipe, split, &fixture.inputs).unwrap();
    assert_eq!(Digest::of(&profile), expected);
}

/// In a table sorted by class, the first rows contain only one class.
#[test]
fn held_out_rows_are_sampled_from_the_whole_table() {
    let rows: String =
        (0..1000).map(|row| format!("{row},{}\n", if row < 500 { "a" } else { "b" })).collect();
    let mut inputs = MemoryInputs::default();
    for chunk_rows in [1000, 100] {
        let dataset = put_csv(&mut inputs, format!("x,y\n{rows}").as_bytes(), chunk_rows);
        let problem = check_problem(&dataset, Task::Classification, "y", None).unwrap();
        let split = Split::Holdout { seed: 1, fraction: 0.5 };
        let learned = ["a", "b"].map(String::from);
        let held_out = HeldOut::read(dataset, problem, &split, &learned, 80, &inputs).unwrap();
        let always_a =
            ndarray::Array2::from_shape_fn((80, 2), |(_, class)| if class == 0 { 1.0 } else { 0.0 });
        let evaluation =
            held_out.evaluate(dml_core::Method::Averaging, &[&Scores::Probabilities(always_a)]).unwrap();
        let accuracy = evaluation.report.get("accuracy").unwrap();
        assert!((0.2..0.8).contains(&accuracy), "{accuracy}");
    }
}

#[test]
fn invalid_jobs_fail_without_panicking() {
    let mut fixture = Fixture::new(HOUSES, Task::Regression, "price");
    let prepare = fixture.prepare(Split::All);
    let fit = fixture.fit("linear", Split::All);
    let reduce_error = |job: &JobSpec, partials: &[Vec<u8>]| {
        fixture.engine.reduce(job, 0, None, partials, &fixture.inputs).unwrap_err().to_string()
    };
    let garbage = |job: &JobSpec| vec![vec![0xff; 40]; job.plan.units as usize];
    assert_eq!(reduce_error(&prepare, &[]), "a round cannot be read: it has 0 partial results instead of 3");
    assert!(reduce_error(&prepare, &garbage(&prepare)).starts_with("a training data profile cannot be read"));
    assert!(reduce_error(&fit, &garbage(&fit)).starts_with("a partial result cannot be read"));
    let empty = MemoryInputs::default();
    assert!(matches!(fixture.engine.unit(&fit, 0, 0, None, &empty), Err(WorkError::Unavailable(_))));
    let mut lost = fit.clone();
    if let Work::Fit { kind, .. } = &mut lost.work {
        *kind = "no_such_algorithm".into();
    }
    assert!(matches!(
        fixture.engine.unit(&lost, 0, 0, None, &fixture.inputs),
        Err(WorkError::Unavailable(_))
    ));
}

#[test]
fn training_works_with_a_custom_registry() {
    let mut registry = Registry::empty();
    registry.add(learners::ridge::Ridge).unwrap();
    let mut fixture = Fixture::new(HOUSES, Task::Regression, "price");
    fixture.engine = Engine::new(registry);
    let model = fixture.model("ridge", Split::All);
    let model = Model::from_bytes(&fixture.inputs.blob(model).unwrap()).unwrap();
    assert_eq!((model.kind.as_str(), model.rows, model.target.as_str()), ("ridge", 546, "price"));
}

#[test]
fn algorithms_export_their_declared_formats() {
    let tables = [(PENGUINS, Task::Classification, "species"), (HOUSES, Task::Regression, "price")];
    for (csv, task, target) in tables {
        let mut fixture = Fixture::new(csv, task, target);
        for kind in
            fixture.engine.registry().algorithms().into_iter().filter(|kind| kind.tasks.contains(&task))
        {
            let model = fixture.model(kind.name, Split::All);
            let model = Model::from_bytes(&fixture.inputs.blob(model).unwrap()).unwrap();
            let registry = fixture.engine.registry();
            for (format, succeeds) in [
                ("native", true),
                ("json", model.to_json(registry).is_ok()),
                ("onnx", model.to_onnx(registry, "").is_ok()),
            ] {
                assert_eq!(kind.exportable.contains(&format), succeeds, "{} as {format}", kind.name);
            }
        }
    }
}

#[test]
fn evaluations_include_importance_and_curves() {
    let noise = |row: u64| rng::below(4, row, 1000);
    let lines: String = (0..400)
        .map(|row| format!("{},{},{}\n", row % 7, noise(row), if row % 7 < 3 { "a" } else { "b" }))
        .collect();
    let table = format!("x,noise,y\n{lines}");
    let mut fixture = Fixture::new(table.as_bytes(), Task::Classification, "y");
    let evaluation = fixture.folds("decision_tree", 3);
    let permutation = evaluation.permutation.unwrap();
    assert_eq!((permutation.metric.as_str(), permutation.rows), ("log_loss", 400));
    assert!(permutation.worse["x"] > 0.3 && permutation.worse["noise"].abs() < 0.02, "{permutation:?}");
    let curves = evaluation.curves.unwrap();
    assert_eq!((curves.roc.len(), curves.roc[0].class.as_str()), (1, "b"));
    assert!(evaluation.report.interval["accuracy"][0] > 0.98);

    let mut fixture = Fixture::new(HOUSES, Task::Regression, "price");
    let evaluation = fixture.folds("linear", 3);
    let permutation = evaluation.permutation.unwrap();
    assert_eq!((permutation.metric.as_str(), permutation.rows), ("rmse", 546));
    assert!(permutation.worse["lotsize"] > 1000.0, "{permutation:?}");
    let [low, high] = evaluation.report.interval["r2"];
    assert!(low < evaluation.report.get("r2").unwrap() && high - low < 0.4);
    let curves = evaluation.curves.unwrap();
    assert_eq!((curves.predicted.len(), curves.learning), (500, None));
}

#[test]
fn staged_models_have_a_learning_curve() {
    let mut fixture = Fixture::new(HOUSES, Task::Regression, "price");
    let split = Split::Holdout { seed: 3, fraction: 0.3 };
    for kind in ["gradient_boosting", "random_forest", "extra_trees"] {
        let model = fixture.model(kind, split);
        let evaluation = fixture.evaluate(vec![(model, split)]);
        let curve = evaluation.curves.unwrap().learning.unwrap();
        let steps = curve.points.iter().map(|point| point.steps).collect::<Vec<_>>();
        assert_eq!(steps, (1..20).chain((20..=100).step_by(5)).collect::<Vec<_>>());
        let first = curve.points[0];
        let last = *curve.points.last().unwrap();
        assert!(last.train < last.test && last.test < first.test, "{kind}: {first:?} {last:?}");
        let rmse = evaluation.report.get("rmse").unwrap();
        assert!((last.test / rmse - 1.0).abs() < 0.02, "{kind}: {last:?} {rmse}");
    }
}

/// Permutation importance and curves do not depend on how chunks are assigned to units.
#[test]
fn importance_and_curves_do_not_depend_on_partitioning() {
    let mut fixture = Fixture::new(PENGUINS, Task::Classification, "species");
    let split = Split::Holdout { seed: 2, fraction: 0.3 };
    let models = vec![(fixture.model("logistic", split), split)];
    let evaluations = [1, 2, 5].map(|units| {
        let plan = Plan { units, ..fixture.engine.plan_evaluate(&fixture.dataset) };
        let work = Work::Evaluate { problem: fixture.problem.clone(), models: models.clone() };
        Evaluation::from_json(&fixture.engine.run(&job("evaluate", plan, work), &fixture.inputs).unwrap())
            .unwrap()
    });
    for evaluation in &evaluations {
        assert_eq!(evaluation.curves, evaluations[0].curves);
        assert_same_permutation(evaluation, &evaluations[0]);
    }
}

/// Losses are floats, so the partitioning affects the rounding of their sums.
#[track_caller]
fn assert_same_permutation(a: &Evaluation, b: &Evaluation) {
    let [a, b] = [a, b].map(|evaluation| evaluation.permutation.as_ref().unwrap());
    assert!(a.rows == b.rows && a.worse.keys().eq(b.worse.keys()), "{a:?} {b:?}");
    assert!(a.worse.iter().all(|(name, worse)| (worse - b.worse[name]).abs() < 1e-12), "{a:?} {b:?}");
}

/// Each patient has a random label and ten rows, which are no exact copies.
#[test]
fn rows_of_a_group_are_on_one_side() {
    let evaluate = |patients: u64, split: Split, grouped: bool, format_id: fn(u64) -> String| {
        let ill = |patient: u64| rng::draw(5, patient) >> 63;
        let row =
            |row: u64| format!("{},{}.0{},{}\n", format_id(row / 10), row / 10, row % 10, ill(row / 10));
        let csv = format!("patient,x,ill\n{}", (0..patients * 10).map(row).collect::<String>());
        let mut fixture = Fixture::new(csv.as_bytes(), Task::Classification, "ill");
        if grouped {
            fixture.problem = with_group_column(fixture.problem, &fixture.dataset, "patient", false).unwrap();
            assert_eq!(fixture.problem.features, ["x"]);
        }
        let model = fixture.model("decision_tree", split);
        fixture.evaluate(vec![(model, split)]).report
    };
    let split = Split::Holdout { seed: 3, fraction: 0.25 };
    let number = |patient: u64| patient.to_string();
    let accuracy = |grouped| evaluate(100, split, grouped, number).get("accuracy").unwrap();
    let known = accuracy(false);
    let unknown = accuracy(true);
    assert!(known > 0.8 && unknown < 0.6, "{known} on seen patients, {unknown} on unseen ones");
    let fold = Split::Fold { seed: 3, folds: 5, fold: 1 };
    let day = |patient: u64| format!("2026-{:02}-{:02}", patient / 28 + 1, patient % 28 + 1);
    for format_id in [number, |patient| format!("{patient}.0"), day] {
        assert_eq!(evaluate(40, fold, true, format_id).rows, 80, "few groups are divided evenly");
    }
}

#[test]
fn holdout_of_few_groups_is_whole_and_not_empty() {
    for (sites, held_out) in [(2, 180), (4, 90), (9, 80)] {
        let row = |row: u64| format!("site {},{},{}\n", row % sites, row * 7 % 50, row * 3 % 11);
        let csv = format!("site,x,y\n{}", (0..360).map(row).collect::<String>());
        let mut fixture = Fixture::new(csv.as_bytes(), Task::Regression, "y");
        fixture.problem = with_group_column(fixture.problem, &fixture.dataset, "site", false).unwrap();
        for seed in 0..10 {
            let split = Split::Holdout { seed, fraction: 0.2 };
            let model = fixture.model("ridge", split);
            assert_eq!(
                fixture.evaluate(vec![(model, split)]).report.rows,
                held_out,
                "{sites} sites, seed {seed}"
            );
        }
    }
}

#[test]
fn the_jobs_of_other_recipes_are_refused() {
    let mut fixture = Fixture::new(PENGUINS, Task::Classification, "species");
    let fit = fixture.fit("logistic", Split::Fold { seed: 3, folds: 2, fold: 0 });
    let fits = [1, 2, 4, 99].map(|version| {
        let mut fit = fit.clone();
        let Work::Fit { params, .. } = &mut fit.work else { unreachable!() };
        *params = Recipe { version, ..Recipe::default() }.apply(params);
        fit
    });
    let prepare = Work::Prepare { problem: fixture.problem.clone(), split: Split::All, seed: 1 };
    for job in fits.into_iter().chain([job("prepare", Plan::sequential(1), prepare)]) {
        let error = fixture.engine.run(&job, &fixture.inputs).unwrap_err();
        assert!(error.to_string().contains("a recipe that this release cannot train with"), "{error}");
        let session = FitSession::new(&fixture.engine, &job, 0, None, &fixture.inputs);
        assert_eq!(session.err().map(|error| error.to_string()), Some(error.to_string()));
    }
}

#[test]
fn sessions_from_the_same_state_have_one_origin_and_survive_a_failed_reduce_step() {
    let mut fixture = Fixture::new(PENGUINS, Task::Classification, "species");
    let mut job = fixture.fit("logistic", Split::All);
    job.plan.units = 2;
    let session =
        |round, state| FitSession::new(&fixture.engine, &job, round, state, &fixture.inputs).unwrap();
    let mut first = session(0, None);
    let units = first.units(&[0, 1]).unwrap();
    assert!(first.reduce(&[&units[0], &units[1]]).unwrap().is_none());
    let state = first.state().unwrap();
    let mut later = session(1, Some(&state));
    assert!(later.origin() == session(1, Some(&state)).origin() && later.origin() != first.origin());

    let units = later.units(&[0, 1]).unwrap();
    assert!(later.reduce(&[&units[0]]).is_err(), "a partial result is missing");
    assert_eq!((later.round(), &later.state().unwrap()), (1, &state));
    let models = [&mut first, &mut later].map(|session| session.reduce(&[&units[0], &units[1]]).unwrap());
    assert!(models[0].is_some() && models[0] == models[1]);
}
