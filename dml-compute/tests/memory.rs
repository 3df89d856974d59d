//! Compares the memory estimates with the peaks that a counting allocator measures.
//!
//! The allocator counts for the whole process, so this file has only one test. Run it with `--nocapture` to see
//! every measurement.
#![allow(clippy::print_stdout, reason = "the measurements help to adjust the estimates")]

use std::{
    collections::BTreeMap,
    io::Cursor,
    sync::{Arc, Mutex},
};

use bytes::Bytes;
use dml_compute::{
    Algorithm, Encoding, Engine, Inputs, MemoryInputs, Model, Registry, WorkError,
    engine::{check_problem, shape},
    plan::{NewValidation, TrainingRequest},
    table::{Limits, read_table},
};
use dml_core::{
    Dataset, Digest, Dimension, JobSpec, Method, ModelSpec, Params, Plan, Recipe, Space, Split, Strategy,
    StudySpec, Task, TrainingSpec, Validation, Value, Work, recipe::Stage, rng,
};
use peak_alloc::PeakAlloc;
use serde_json::json;

#[global_allocator]
static ALLOCATOR: PeakAlloc = PeakAlloc;

/// An estimate may exceed the measured peak by this factor, plus `SLACK_BYTES`.
const MAX_RATIO: u64 = 4;
/// The factor for trees and derived features. The column summaries reveal neither how learnable the labels are nor the
/// size of a large vocabulary.
const MAX_DATA_DEPENDENT_RATIO: u64 = 8;
/// The factor for a text model on short categories, whose summaries do not reveal how few n-grams they have.
const MAX_TEXT_RATIO: u64 = 16;
const SLACK_BYTES: u64 = 8 << 20;

/// The shape of a generated table.
struct Table {
    name: &'static str,
    rows: u64,
    /// The number of rows after which they repeat.
    period: u64,
    chunk_rows: usize,
    numbers: u64,
    texts: u64,
    categories: u64,
    classes: u64,
    validation: Validation,
    /// The number of trees or iterations of each model.
    iterations: i64,
    /// The only algorithm to check, or `None` for all.
    algorithm: Option<&'static str>,
}

const TALL: Table = Table {
    name: "tall",
    rows: 60_000,
    period: u64::MAX,
    chunk_rows: 20_000,
    numbers: 8,
    texts: 0,
    categories: 0,
    classes: 2,
    validation: Validation::Holdout(0.2),
    iterations: 3,
    algorithm: None,
};

const MANY_CLASSES: Table =
    Table { name: "many classes", rows: 3000, chunk_rows: 3000, numbers: 4, classes: 300, ..TALL };

const TABLES: [Table; 6] = [
    TALL,
    Table { name: "wide", rows: 300, chunk_rows: 100, numbers: 1100, ..TALL },
    Table { name: "one-hot", rows: 1600, chunk_rows: 800, numbers: 1, texts: 4, categories: 60, ..TALL },
    // With a few repeated rows, three extra trees just fit the plain form, which is the worst case of a small forest.
    Table { period: 2650, ..MANY_CLASSES },
    // This forest takes the compact form, and is about as large as the largest plain one. An estimate must allow for that
    // in any case, because the column summaries do not reveal how few leaves the trees will have.
    Table { name: "compact forest", iterations: 200, algorithm: Some("extra_trees"), ..MANY_CLASSES },
    Table {
        name: "folds",
        rows: 3000,
        chunk_rows: 1000,
        numbers: 3,
        classes: 8,
        validation: Validation::Folds(3),
        ..TALL
    },
];

impl Table {
    /// Returns the features, a numeric target `y` and a class `label` as CSV.
    fn csv(&self) -> String {
        let names = (0..self.numbers + self.texts).map(|column| format!("x{column},"));
        let mut csv = names.collect::<String>() + "y,label\n";
        for row in 0..self.rows {
            let value = |column| rng::uniform(rng::draw(3, column), row % self.period);
            let category = |column| (value(self.numbers + column) * self.categories as f64) as u64;
            csv.extend((0..self.numbers).map(|column| format!("{:.4},", value(column))));
            csv.extend((0..self.texts).map(|column| format!("category {},", category(column))));
            let signal = (value(0) + 0.3 * value(u64::MAX)) % 1.0;
            csv += &format!("{signal:.4},class {}\n", (signal * self.classes as f64) as u64);
        }
        csv
    }
}

/// Returns a table with repeated times, up to 15,000 categories and free text.
fn derived_csv(rows: u64) -> String {
    let line = |row: u64| {
        let draw = |column, n| rng::below(rng::draw(4, column), row, n);
        let at = format!(
            "20{:02}-{:02}-{:02}T0{}:00:00",
            draw(0, 20),
            1 + draw(1, 12),
            1 + draw(2, 28),
            draw(3, 3)
        );
        let review: String = (0..12).map(|at| format!(" w{}", draw(10 + at, 9000))).collect();
        format!("{at},user-{},review{review},{},class {}\n", draw(4, 15_000), draw(5, 1000), draw(6, 4))
    };
    (0..rows).map(line).fold("at,user,review,y,label\n".into(), |csv, line| csv + &line)
}

/// Returns 5,000 pairs of codes that each have their own target. The column `x` keeps their rows from being copies.
fn pairs_csv() -> String {
    let line = |row: u64| {
        let draw = |column, n| rng::below(rng::draw(5, column), rng::below(6, row, 5000), n);
        let x = rng::uniform(7, row);
        format!("u{},i{},{x},{},class {}\n", draw(0, 300), draw(1, 300), draw(2, 1000), draw(3, 3))
    };
    (0..20_000).map(line).fold("user,item,x,y,label\n".into(), |csv, line| csv + &line)
}

/// Inputs that copy what they return, like a worker. Blobs other than chunks stay in memory.
struct Fetched<'a> {
    store: &'a MemoryInputs,
    held: Mutex<BTreeMap<Digest, Bytes>>,
}

impl Inputs for Fetched<'_> {
    fn dataset(&self, id: Digest) -> Result<Arc<Dataset>, WorkError> {
        self.store.dataset(id)
    }

    fn blob(&self, digest: Digest) -> Result<Bytes, WorkError> {
        let stored = self.store.blob(digest)?;
        let mut held = self.held.lock().expect("the mutex is not poisoned");
        Ok(held.entry(digest).or_insert_with(|| Bytes::copy_from_slice(&stored)).clone())
    }

    fn chunk(&self, digest: Digest, _: usize) -> Result<Bytes, WorkError> {
        Ok(Bytes::copy_from_slice(&self.store.blob(digest)?))
    }
}

/// Runs jobs step by step and collects the estimates that are wrong.
struct Harness {
    engine: Engine,
    store: MemoryInputs,
    requires_tight: bool,
    failures: Vec<String>,
}

impl Harness {
    /// Runs one step, including the worker's copy of its result, and raises `peak` to its peak.
    fn step(&self, peak: &mut u64, run: impl FnOnce(&dyn Inputs) -> (Vec<u8>, bool)) -> (Vec<u8>, bool) {
        let before = ALLOCATOR.current_usage();
        ALLOCATOR.reset_peak_usage();
        let inputs = Fetched { store: &self.store, held: Mutex::default() };
        let (result, is_finished) = run(&inputs);
        let copy = result.clone();
        *peak = (*peak).max(ALLOCATOR.peak_usage().saturating_sub(before) as u64);
        (copy, is_finished)
    }

    /// Runs a job, compares its peak with `estimate`, and stores its result.
    fn check(&mut self, what: &str, estimate: u64, plan: Plan, work: Work) -> Digest {
        let job = JobSpec { parent: None, role: String::new(), work, plan };
        let mut peak = 0;
        let mut state: Option<Vec<u8>> = None;
        for round in 0..plan.rounds {
            let unit = |index| {
                let run = |inputs: &dyn Inputs| {
                    let fetched = state.clone();
                    (self.engine.unit(&job, round, index, fetched.as_deref(), inputs).expect(what), false)
                };
                self.step(&mut peak, run).0
            };
            let partials: Vec<Vec<u8>> = (0..plan.units).map(unit).collect();
            if !plan.fold {
                break;
            }
            let (next, is_finished) = self.step(&mut peak, |inputs| {
                let fetched = (state.clone(), partials.clone());
                let outcome =
                    self.engine.reduce(&job, round, fetched.0.as_deref(), &fetched.1, inputs).expect(what);
                (outcome.state, outcome.finished)
            });
            state = Some(next);
            if is_finished {
                break;
            }
        }
        let ratio = estimate as f64 / peak as f64;
        let line = format!(
            "{what}: measured {} KiB, estimated {} KiB, ratio {ratio:.2}",
            peak >> 10,
            estimate >> 10
        );
        println!("{line}");
        let max_ratio = if self.requires_tight { MAX_RATIO } else { MAX_DATA_DEPENDENT_RATIO };
        let max_ratio = if what.contains("text_linear") { MAX_TEXT_RATIO } else { max_ratio };
        if estimate < peak || estimate > max_ratio * peak + SLACK_BYTES {
            self.failures.push(line);
        }
        self.store.put(state.unwrap_or_default())
    }

    /// Runs a stage that reads the table, and stores its result.
    fn run_stage(&mut self, training: &TrainingSpec, recipe: &Recipe, stage: &Stage, split: Split) -> Digest {
        let work = Work::stage(&training.problem, recipe, stage, split, training.seed);
        let job = JobSpec { parent: None, role: String::new(), work, plan: training.prepare };
        let result = self.engine.run(&job, &self.store).expect("the table is valid");
        self.store.put(result)
    }

    /// Returns the profile of a training's first split.
    fn profile(&mut self, training: &TrainingSpec) -> Digest {
        let recipe = training.recipe();
        let survey = self.run_stage(training, &recipe, &Stage::Survey, Split::All);
        self.run_stage(training, &recipe, &Stage::Profile { survey }, training.validation_splits()[0])
    }

    /// Checks all jobs of all algorithms for a task.
    fn check_task(&mut self, table: &Table, dataset: &Dataset, task: Task) {
        let features: Vec<String> =
            (0..table.numbers + table.texts).map(|column| format!("x{column}")).collect();
        let target = if task == Task::Regression { "y" } else { "label" };
        let training = TrainingSpec {
            problem: check_problem(dataset, task, target, Some(&features)).expect("the problem is valid"),
            models: Vec::new(),
            validation: table.validation,
            seed: 1,
            prepare: self.engine.plan_prepare(dataset),
            evaluate: Plan { units: dataset.chunks.len() as u32, ..self.engine.plan_evaluate(dataset) },
            ensemble: None,
            metric: None,
        };
        let what = format!("{}, {task:?}", table.name);
        let mut prepared = Vec::new();
        let recipe = Recipe::default();
        let survey = self.run_stage(&training, &recipe, &Stage::Survey, Split::All);
        self.requires_tight = true;
        for (split, units) in training.validation_splits().into_iter().zip([1, 3, 2]) {
            let training = TrainingSpec { prepare: Plan { units, ..training.prepare }, ..training.clone() };
            let estimate =
                self.engine.memory_estimator(dataset, rayon::current_num_threads()).prepare(&training);
            let work = Work::stage(&training.problem, &recipe, &Stage::Profile { survey }, split, 1);
            prepared.push((self.check(&format!("{what}, prepare"), estimate, training.prepare, work), split));
        }
        let mut members = Vec::new();
        for algorithm in self.engine.registry().algorithms() {
            // Nearest neighbors would take minutes on the tall table.
            let is_slow = algorithm.name.starts_with("knn") && table.rows > 10_000;
            let is_relevant = table.algorithm.is_none_or(|only| only == algorithm.name);
            if algorithm.tasks.contains(&task) && is_relevant && !is_slow {
                members.push(self.check_algorithm(
                    &format!("{what}, {}", algorithm.name),
                    dataset,
                    &training,
                    &prepared,
                    &algorithm,
                    table.iterations,
                ));
            }
        }
        if members.len() > 1 {
            self.check_ensemble(&format!("{what}, ensemble"), dataset, &members);
        }
    }

    /// Checks the jobs of a training whose recipe derives features from a datetime, categories and free text.
    fn check_derived(&mut self, task: Task, target: &str, dataset: &Dataset) {
        let engine = Engine::new(Registry::default());
        let estimator = engine.memory_estimator(dataset, rayon::current_num_threads());
        let features = ["at", "user", "review"].map(String::from);
        let problem = check_problem(dataset, task, target, Some(&features)).expect("the problem is valid");
        let linear = if task == Task::Regression { "ridge" } else { "logistic" };
        let models = [(linear, "max_iter"), ("gradient_boosting", "n_estimators")].map(|(kind, length)| {
            let given =
                Params((kind != "ridge").then(|| (length.into(), Value::Int(3))).into_iter().collect());
            let params = engine.registry().check(kind, task, &given).expect("the hyperparameters are valid");
            let plan =
                engine.plan_fit(kind, &params, &shape(dataset, &problem)).expect("the algorithm exists");
            ModelSpec { kind: kind.into(), params: Recipe::default().apply(&params), plan }
        });
        let training = TrainingSpec {
            problem,
            models: models.into(),
            validation: Validation::Holdout(0.2),
            seed: 1,
            prepare: Plan { units: 2, ..engine.plan_prepare(dataset) },
            evaluate: engine.plan_evaluate(dataset),
            ensemble: None,
            metric: None,
        };
        let split = training.validation_splits()[0];
        let stage_work = |stage| Work::stage(&training.problem, &Recipe::default(), &stage, split, 1);
        let what = format!("derived, {task:?}");
        let estimate = estimator.survey(&training, &Recipe::default());
        self.requires_tight = false;
        let survey =
            self.check(&format!("{what}, survey"), estimate, training.prepare, stage_work(Stage::Survey));
        let estimate = estimator.prepare(&training);
        let work = stage_work(Stage::Profile { survey });
        let prepared = self.check(&format!("{what}, prepare"), estimate, training.prepare, work);
        for model in &training.models {
            let what = format!("{what}, {}", model.kind);
            let work = training.fit(split, prepared, &model.kind, &model.params);
            let fitted =
                self.check(&format!("{what}, fit"), estimator.fit(&training, model), model.plan, work);
            let file = self.store.blob(fitted).expect("the model is stored");
            let work = Work::Predict { model: fitted, dataset: dataset.id() };
            self.check(
                &format!("{what}, predict"),
                estimator.predict(&file),
                engine.plan_predict(dataset),
                work,
            );
            let work = Work::Evaluate { problem: training.problem.clone(), models: vec![(fitted, split)] };
            self.check(
                &format!("{what}, evaluate"),
                estimator.evaluate(&training, model),
                training.evaluate,
                work,
            );
        }
    }

    /// Checks the fit, the prediction and the evaluation of the only model of a request, which must have an encoded
    /// column whose name contains `column`.
    fn check_request(&mut self, dataset: &Dataset, request: serde_json::Value, column: &str) {
        let engine = Engine::new(Registry::default());
        let estimator = engine.memory_estimator(dataset, rayon::current_num_threads());
        let mut request: TrainingRequest = serde_json::from_value(request).expect("the request is valid");
        request.options.validation = Some(NewValidation::Holdout(0.2));
        let training = request.plan(&engine, dataset).expect("the training is valid");
        let split = training.validation_splits()[0];
        let prepared = self.profile(&training);

        let model = &training.models[0];
        let what = format!("{column} for {}", request.target);
        self.requires_tight = false;
        let work = training.fit(split, prepared, &model.kind, &model.params);
        let fitted = self.check(&format!("{what}, fit"), estimator.fit(&training, model), model.plan, work);
        let file = self.store.blob(fitted).expect("the model is stored");
        let loaded = Model::from_bytes(&file).expect("the model is valid");
        assert!(loaded.pipeline.names().iter().any(|name| name.contains(column)), "no {what}");
        let plan = engine.plan_prediction(dataset, &loaded);
        let work = Work::Predict { model: fitted, dataset: dataset.id() };
        self.check(&format!("{what}, predict"), estimator.predict(&file), plan, work);
        let work = Work::Evaluate { problem: training.problem.clone(), models: vec![(fitted, split)] };
        self.check(
            &format!("{what}, evaluate"),
            estimator.evaluate(&training, model),
            training.evaluate,
            work,
        );
    }

    /// Checks a boosted fit that samples this fraction of the rows.
    fn check_boosting(&mut self, table: &Table, target: &str, sampled: f64) {
        let dataset = self.put_csv(table.csv(), table.chunk_rows);
        let engine = Engine::new(Registry::default());
        let estimator = engine.memory_estimator(&dataset, rayon::current_num_threads());
        let params = json!({
            "n_estimators": 2, "max_leaves": 4, "early_stopping": true, "gradient_sampling": sampled,
        });
        let features = Vec::from_iter((0..table.numbers).map(|column| format!("x{column}")));
        let request = json!({
            "dataset": "table", "target": target, "features": features, "models": [{"kind": "gradient_boosting", "params": params}],
        });
        let request: TrainingRequest = serde_json::from_value(request).expect("the request is valid");
        let training = request.plan(&engine, &dataset).expect("the training is valid");
        let model = &training.models[0];
        let split = training.validation_splits()[0];
        let work = training.fit(split, self.profile(&training), &model.kind, &model.params);
        self.requires_tight = false;
        self.check(
            &format!("{}, {target}, {sampled} of the rows", table.name),
            estimator.fit(&training, model),
            model.plan,
            work,
        );
    }

    /// Reads a table into chunks of `chunk_rows` rows.
    fn put_csv(&mut self, csv: String, chunk_rows: usize) -> Arc<Dataset> {
        let (chunks, columns) = read_table(Cursor::new(csv), Limits::default()).expect("the CSV is valid");
        let rows = arrow_select::concat::concat_batches(&chunks[0].schema(), &chunks).expect("one schema");
        let starts = (0..rows.num_rows()).step_by(chunk_rows);
        let chunks: Vec<_> = starts.map(|start| rows.slice(start, chunk_rows)).collect();
        self.store.put_table(&chunks, columns)
    }

    /// Checks a batch prediction with an ensemble of `members`.
    fn check_ensemble(&mut self, what: &str, dataset: &Dataset, members: &[Model]) {
        let weighted: Vec<_> = members.iter().map(|member| (member, 1.0 / members.len() as f64)).collect();
        let model = Model::ensemble(Method::Averaging, &weighted).expect("the members match");
        let file = model.to_bytes();
        let estimate = self.engine.memory_estimator(dataset, rayon::current_num_threads()).predict(&file);
        let plan = self.engine.plan_prediction(dataset, &model);
        let work = Work::Predict { model: self.store.put(file), dataset: dataset.id() };
        self.requires_tight = true;
        self.check(&format!("{what}, predict"), estimate, plan, work);
    }

    /// Checks all jobs of an algorithm, and returns its first model.
    fn check_algorithm(
        &mut self,
        what: &str,
        dataset: &Dataset,
        training: &TrainingSpec,
        prepared: &[(Digest, Split)],
        algorithm: &Algorithm,
        iterations: i64,
    ) -> Model {
        let engine = Engine::new(Registry::default());
        let estimator = engine.memory_estimator(dataset, rayon::current_num_threads());
        let kind = algorithm.name;
        let is_tree = algorithm.encoding == Encoding::Codes;
        self.requires_tight = !is_tree;
        let length = algorithm
            .params
            .iter()
            .map(|param| param.name)
            .find(|name| ["n_estimators", "max_iter"].contains(name));
        let given = Params(length.map(|name| (name.into(), Value::Int(iterations))).into_iter().collect());
        let params =
            Recipe::default().apply(&algorithm.check(&given).expect("the hyperparameters are valid"));
        let shape = shape(dataset, &training.problem);
        let plan = engine.plan_fit(kind, &params, &shape).expect("the algorithm exists");
        let model = ModelSpec { kind: kind.into(), params: params.clone(), plan };

        let mut models = Vec::new();
        for (fold, &(prepared, split)) in prepared.iter().enumerate() {
            // Further folds force several units, as a larger table would have.
            let can_split = fold > 0 && algorithm.parallel && !is_tree;
            let plan = if can_split { Plan { units: 1 + fold as u32, ..plan } } else { plan };
            let estimate = estimator.fit(training, &ModelSpec { plan, ..model.clone() });
            let work = training.fit(split, prepared, kind, &params);
            models.push((self.check(&format!("{what}, fit"), estimate, plan, work), split));
        }
        if engine.registry().get(kind).is_ok_and(|learner| learner.supports_weights()) {
            let recipe = Recipe { weight: Some("x0".into()), ..Recipe::default() };
            let weighted = ModelSpec { params: recipe.apply(&params), ..model.clone() };
            let work = training.fit(prepared[0].1, prepared[0].0, kind, &weighted.params);
            self.check(&format!("{what}, weighted fit"), estimator.fit(training, &weighted), plan, work);
        }
        let file = self.store.blob(models[0].0).expect("the model is stored");
        let fitted = Model::from_bytes(&file).expect("the model is valid");
        let plan = engine.plan_prediction(dataset, &fitted);
        let work = Work::Predict { model: models[0].0, dataset: dataset.id() };
        self.check(&format!("{what}, predict"), estimator.predict(&file), plan, work);
        let work = Work::Evaluate { problem: training.problem.clone(), models };
        self.check(
            &format!("{what}, evaluate"),
            estimator.evaluate(training, &model),
            training.evaluate,
            work,
        );

        if training.validation == Validation::Holdout(0.2) {
            return fitted;
        }
        let is_incremental =
            engine.registry().incremental_algorithms().iter().any(|other| other.name == kind);
        let dimensions = length.map(|name| (name.into(), Dimension::Int(2, 4))).into_iter().collect();
        let study = StudySpec {
            training: training.clone(),
            spaces: vec![Space {
                kind: kind.into(),
                fixed: Recipe::default().apply(&Params::default()),
                dimensions,
            }],
            strategy: if is_incremental { Strategy::Halving } else { Strategy::Random },
            trials: if is_incremental { 4 } else { 1 },
            reduction: 2,
            metric: dml_compute::metrics::primary(training.problem.task).into(),
            keep: 1,
            search: Plan::sequential(if is_incremental { 2 } else { 1 }),
        };
        let work = Work::Search {
            study: study.clone(),
            prepared: prepared.iter().map(|(digest, _)| *digest).collect(),
        };
        self.check(&format!("{what}, search"), estimator.search(&study), study.search, work);
        fitted
    }
}

#[test]
fn estimates_bound_the_measured_peaks() {
    // The thread count is fixed, so that the measurements are alike on every machine.
    rayon::ThreadPoolBuilder::new().num_threads(2).build_global().expect("the pool is not yet built");
    let engine = Engine::new(Registry::default()).with_cache_bytes(0);
    let mut harness =
        Harness { engine, store: MemoryInputs::default(), requires_tight: true, failures: Vec::new() };
    for table in &TABLES {
        let dataset = harness.put_csv(table.csv(), table.chunk_rows);
        harness.check_task(table, &dataset, Task::Classification);
        if table.classes <= 8 {
            harness.check_task(table, &dataset, Task::Regression);
        }
    }
    // With small chunks, the binned rows outweigh the buffers that read them.
    let long = Table { name: "long", rows: 150_000, chunk_rows: 5000, numbers: 3, ..TALL };
    harness.check_boosting(&long, "y", 0.5);
    harness.check_boosting(&long, "label", 0.3);
    let dataset = harness.put_csv(derived_csv(40_000), 10_000);
    harness.check_derived(Task::Regression, "y", &dataset);
    harness.check_derived(Task::Classification, "label", &dataset);
    // These rows exceed the memory budget of the text model, which therefore samples them.
    let texts = harness.put_csv(derived_csv(12_000), 12_000);
    let pairs = harness.put_csv(pairs_csv(), 10_000);
    for (target, task) in [("y", Task::Regression), ("label", Task::Classification)] {
        let request = |features: &[&str], kind: &str, params: serde_json::Value| {
            let models = [json!({"kind": kind, "params": params})];
            json!({"dataset": "table", "target": target, "task": task, "features": features, "models": models})
        };
        let params = json!({"max_ngrams": 20_000, "max_sample_mib": 16});
        harness.check_request(&texts, request(&["review"], "text_linear", params), "review:ngrams");
        let params = json!({"n_estimators": 3, "max_leaves": 4, "category_crosses": 1});
        harness.check_request(&pairs, request(&["user", "item", "x"], "gradient_boosting", params), "count(");
    }
    assert!(harness.failures.is_empty(), "wrong estimates:\n{}", harness.failures.join("\n"));
}
