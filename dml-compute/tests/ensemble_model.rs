//! An ensemble as one self-contained model: prediction, export and its file format.
#![allow(clippy::unwrap_used, reason = "a test helper fails by panicking")]

use std::{io::Cursor, sync::Arc};

use arrow_array::{ArrayRef, Int64Array, RecordBatch, StringArray};
use dml_compute::{
    Algorithm, Engine, Fit, Learner, MemoryInputs, Model, Predict, Reduced, Registry, Scores, Shape,
    WorkError,
    engine::{HeldOut, check_problem, shape},
    ensemble::combine,
    model::CategoryReport,
    table::{self, Limits, ReadOptions},
};
use dml_core::{
    ColumnType, Dataset, Digest, JobSpec, Method, Params, Plan, Recipe, Split, Task, TrainingSpec,
    Validation, Work,
};
use ndarray::{Array1, Array2, array};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

const PENGUINS: &[u8] = include_bytes!("../../data/penguins.csv");

/// The file of [`small_ensemble`].
const VERSION_3: &[u8] = include_bytes!("fixtures/ensemble-v3.dml");

/// Returns a linear model of the features `x`, `colour` and `id`, with these encodings of the first two.
fn linear(x: Value, colour: Value, weights: &[f64]) -> Model {
    let pipeline = json!({"columns": [
        {"name": "x", "type": "float", "code": x},
        {"name": "colour", "type": "text", "code": colour},
        {"name": "id", "type": "text", "code": ignored()},
    ]});
    let features = [("x", ColumnType::Float), ("colour", ColumnType::Text), ("id", ColumnType::Text)];
    Model {
        task: Task::Regression,
        target: "y".into(),
        classes: Vec::new(),
        kind: "linear".into(),
        params: Params::default(),
        seed: 7,
        rows: 30,
        features: features.map(|(name, r#type)| (name.into(), r#type)).into(),
        pipeline: serde_json::from_value(pipeline).unwrap(),
        learner: postcard::to_allocvec(&(0.0, weights)).unwrap(),
    }
}

fn ignored() -> Value {
    json!({"ignored": {"reason": "is constant"}})
}

fn one_hot(categories: &[&str], other: bool) -> Value {
    json!({"one_hot": {"categories": categories, "other": other, "blank": false}})
}

/// Predicts 4 * x.
fn by_x() -> Model {
    linear(json!("number"), ignored(), &[4.0])
}

/// Predicts 8 for red.
fn by_colour() -> Model {
    linear(ignored(), one_hot(&["red"], false), &[8.0])
}

fn small_ensemble() -> Model {
    Model::ensemble(Method::Stacking, &[(&by_x(), 0.25), (&by_colour(), 0.75)]).unwrap()
}

/// Returns rows with these colours, whose `x` counts from 1.
fn rows(colours: &[&str]) -> RecordBatch {
    let x: ArrayRef = Arc::new(Int64Array::from_iter_values(1..=colours.len() as i64));
    let colour: ArrayRef = Arc::new(StringArray::from(colours.to_vec()));
    RecordBatch::try_from_iter([("colour", colour), ("x", x)]).unwrap()
}

fn scores(model: &Model, batch: &RecordBatch) -> Scores {
    model.predictor(&Registry::default()).unwrap().scores(batch).unwrap()
}

fn bits(scores: &Scores) -> Vec<u64> {
    match scores {
        Scores::Values(values) => values.iter().map(|value| value.to_bits()).collect(),
        Scores::Probabilities(p) => p.iter().map(|value| value.to_bits()).collect(),
    }
}

fn job(plan: Plan, work: Work) -> JobSpec {
    JobSpec { parent: None, role: String::new(), work, plan }
}

/// The penguins table in several chunks, and a training on it.
struct Penguins {
    engine: Engine,
    inputs: MemoryInputs,
    table: RecordBatch,
    dataset: Arc<Dataset>,
    training: TrainingSpec,
}

impl Penguins {
    fn new(task: Task, target: &str) -> Self {
        let (mut chunks, columns) = table::read_table(Cursor::new(PENGUINS), Limits::default()).unwrap();
        let table = chunks.remove(0);
        let mut inputs = MemoryInputs::default();
        let dataset = inputs.put_table(&[table.slice(0, 200), table.slice(200, 144)], columns);
        let engine = Engine::new(Registry::default());
        let training = TrainingSpec {
            problem: check_problem(&dataset, task, target, None).unwrap(),
            models: Vec::new(),
            validation: Validation::Holdout(0.2),
            seed: 1,
            prepare: engine.plan_prepare(&dataset),
            evaluate: engine.plan_evaluate(&dataset),
            ensemble: None,
            metric: None,
        };
        Self { engine, inputs, table, dataset, training }
    }

    fn fit(&mut self, kind: &str) -> Model {
        let problem = &self.training.problem;
        let recipe = Recipe::default();
        let profile = self.engine.prepare(problem, &recipe, Split::All, &self.inputs).unwrap();
        let prepared = self.inputs.put(profile);
        let params =
            recipe.apply(&self.engine.registry().check(kind, problem.task, &Params::default()).unwrap());
        let plan = self.engine.plan_fit(kind, &params, &shape(&self.dataset, problem)).unwrap();
        let fit = self.training.fit(Split::All, prepared, kind, &params);
        Model::from_bytes(&self.engine.run(&job(plan, fit), &self.inputs).unwrap()).unwrap()
    }

    /// Runs a batch prediction with two units per chunk.
    fn predict(&mut self, model: &Model) -> RecordBatch {
        let plan = Plan { units: 4, ..self.engine.plan_prediction(&self.dataset, model) };
        let model = self.inputs.put(model.to_bytes());
        let job = job(plan, Work::Predict { model, dataset: self.dataset.id() });
        let unit = |index| table::decode(&self.engine.unit(&job, 0, index, None, &self.inputs).unwrap());
        let chunks: Vec<_> = (0..plan.units).map(|index| unit(index).unwrap()).collect();
        arrow_select::concat::concat_batches(&chunks[0].schema(), &chunks).unwrap()
    }
}

#[test]
fn every_prediction_path_is_bit_identical_to_combine() {
    let weights = [0.3, 0.45, 0.25];
    for (task, target, kinds, metric) in [
        (Task::Classification, "species", ["logistic", "decision_tree", "knn_classifier"], "accuracy"),
        (Task::Regression, "body_mass_g", ["ridge", "gradient_boosting", "knn_regressor"], "r2"),
    ] {
        let mut penguins = Penguins::new(task, target);
        let members = kinds.map(|kind| penguins.fit(kind));
        let weighted: Vec<_> = members.iter().zip(weights).collect();
        let registry = Registry::default();
        let problem = penguins.training.problem.clone();
        let split = Split::Holdout { seed: 1, fraction: 0.2 };
        let held_out = HeldOut::read(
            penguins.dataset.clone(),
            problem,
            &split,
            &members[0].classes,
            100,
            &penguins.inputs,
        )
        .unwrap();
        for method in [Method::Bagging, Method::Voting, Method::Averaging, Method::Stacking] {
            let model = Model::from_bytes(&Model::ensemble(method, &weighted).unwrap().to_bytes()).unwrap();
            let combined = |score: &dyn Fn(&Model) -> Scores| {
                combine(method, &weights, &members.each_ref().map(score).each_ref()).unwrap()
            };
            let expected = combined(&|member| scores(member, &penguins.table));
            assert_eq!(bits(&scores(&model, &penguins.table)), bits(&expected), "{method:?}");
            assert_eq!(penguins.predict(&model), model.output(&expected), "{method:?}");
            assert_eq!(model.predict(&registry, &penguins.table.slice(0, 0)).unwrap().num_rows(), 0);

            let held_out_scores = |model: &Model| {
                held_out.scores(&model.predictor(&registry).unwrap(), &penguins.inputs).unwrap()
            };
            // The recipe decides which rows are held out.
            let with_recipe = Model { params: Recipe::default().apply(&model.params), ..model.clone() };
            assert_eq!(bits(&held_out_scores(&with_recipe)), bits(&combined(&held_out_scores)), "{method:?}");

            let report = model.predictor(&registry).unwrap().evaluate([Ok(penguins.table.clone())]).unwrap();
            assert!(report.get(metric).unwrap() > 0.85, "{report:?}");
        }
    }
}

#[test]
fn the_format_is_golden() {
    assert_eq!(small_ensemble().to_bytes(), VERSION_3);
    let model = Model::from_bytes(VERSION_3).unwrap();
    assert_eq!(model.kind, "ensemble");
    assert_eq!(scores(&model, &rows(&["red", "blue"])), Scores::Values(array![7.0, 2.0]));
}

#[test]
fn a_column_that_any_member_uses_is_required() {
    let model = small_ensemble();
    assert_eq!(
        model.required_inputs(),
        [("x".into(), ColumnType::Float), ("colour".into(), ColumnType::Text)]
    );
    assert_eq!(model.pipeline.ignored().collect::<Vec<_>>(), [("id", "is constant")]);
    assert_eq!(model.find_inputs(&["Colour", "id", "x"]).unwrap(), [2, 0]);

    let id: ArrayRef = Arc::new(StringArray::from(vec!["a"]));
    let only_id = RecordBatch::try_from_iter([("id", id)]).unwrap();
    let error = model.predict(&Registry::default(), &only_id).unwrap_err().to_string();
    assert!(error.contains("'x'") && error.contains("'colour'"), "{error}");

    let mut chunks = Vec::new();
    let reader = model.reader(ReadOptions::default()).skipping_unused_columns();
    reader.read(Cursor::new("Colour,x\nred,1\nblue,2\n"), &mut chunks).unwrap();
    assert_eq!(scores(&model, &chunks[0]), Scores::Values(array![7.0, 2.0]));
}

#[test]
fn each_member_matches_spellings_itself_and_rows_are_reported_once() {
    // The first member pools `RED` with its rare categories. The second reads it as `red`.
    let pooled = linear(ignored(), one_hot(&["red"], true), &[2.0, 4.0]);
    let complete = linear(ignored(), one_hot(&["blue", "red"], false), &[16.0, 32.0]);
    let model = Model::ensemble(Method::Averaging, &[(&pooled, 0.5), (&complete, 0.5)]).unwrap();
    let predictor = model.predictor(&Registry::default()).unwrap();
    let mut report = CategoryReport::default();
    let scores = predictor.scores_with_report(&rows(&["red", "RED", "blue", "green"]), Some(&mut report));
    assert_eq!(scores.unwrap(), Scores::Values(array![17.0, 18.0, 10.0, 2.0]));
    let notes = serde_json::to_string(&report.notes()).unwrap();
    assert!(notes.contains("1 row with a category not seen in training: 'green' (1)"), "{notes}");
    assert!(
        notes.contains("1 row with another spelling of a known category: read 'RED' as 'red'"),
        "{notes}"
    );
}

#[test]
fn json_has_every_member_and_the_weighted_importance() {
    let registry = Registry::default();
    let export = |model: Model| serde_json::from_str::<Value>(&model.to_json(&registry).unwrap()).unwrap();
    let json = export(small_ensemble());
    assert_eq!(json["importance"], json!({"x": 0.25, "colour": 0.75, "id": 0.0}));
    let members =
        json!([{"weight": 0.25, "model": export(by_x())}, {"weight": 0.75, "model": export(by_colour())}]);
    assert_eq!(json["model"], json!({"method": "stacking", "members": members}));
}

#[test]
fn the_plan_grows_with_the_members() {
    let mut penguins = Penguins::new(Task::Regression, "body_mass_g");
    let mut dataset = Dataset::clone(&penguins.dataset);
    dataset.chunks = vec![dataset.chunks[0].clone(); 500];
    dataset.rows = 500 * dataset.chunks[0].rows;
    for member in [penguins.fit("ridge"), Model { rows: 1 << 20, ..penguins.fit("knn_regressor") }] {
        let ensemble = Model::ensemble(Method::Bagging, &[(&member, 0.125); 8]).unwrap();
        let units = |model| penguins.engine.plan_prediction(&dataset, model).units;
        assert!(units(&ensemble) >= 2 * units(&member), "{}: {}", member.kind, units(&ensemble));
    }
}

#[test]
fn invalid_members_are_rejected_when_combined_and_when_read() {
    let valid = by_x();
    let nested = small_ensemble();
    let other_target = Model { target: "z".into(), ..by_x() };
    let classifier =
        |class: &str| Model { task: Task::Classification, classes: vec![class.into()], ..by_x() };
    let [yes, no] = ["yes", "no"].map(classifier);
    let no_classes = Model { task: Task::Classification, ..by_x() };
    let no_features = Model { features: Vec::new(), ..by_x() };
    let empty_pipeline = serde_json::from_value(json!({"columns": []})).unwrap();
    let other_features = Model { pipeline: empty_pipeline, ..no_features.clone() };
    for (members, expected) in [
        (vec![], "from 1 to 100 members, not 0"),
        (vec![(&valid, 1.0 / 101.0); 101], "from 1 to 100 members, not 101"),
        (vec![(&valid, 0.5), (&nested, 0.5)], "member 2 is itself an ensemble"),
        (vec![(&valid, 0.5), (&yes, 0.5)], "member 2 differs from member 1 in its task"),
        (vec![(&valid, 0.5), (&other_target, 0.5)], "in its target"),
        (vec![(&yes, 0.5), (&no, 0.5)], "in its classes"),
        (vec![(&valid, 0.5), (&other_features, 0.5)], "in its features"),
        (vec![(&no_features, 1.0)], "the features of member 1 do not match"),
        (vec![(&no_classes, 1.0)], "the classes of member 1 do not match"),
        (vec![(&valid, f64::NAN)], "the weight of member 1 is NaN"),
        (vec![(&valid, f64::INFINITY)], "the weight of member 1 is inf"),
        (vec![(&valid, 2.0), (&valid, -1.0)], "the weight of member 2 is -1.0"),
        (vec![(&valid, 1.0), (&valid, 1.0)], "must sum to 1, not 2.0"),
    ] {
        let stored: Vec<_> = members.iter().map(|(model, weight)| (weight, model)).collect();
        let learner = postcard::to_allocvec(&(b"DMLENSEMBLE\xff", Method::Voting, stored)).unwrap();
        let forged = Model { learner, ..small_ensemble() };
        let errors = [
            Model::ensemble(Method::Voting, &members).err(),
            Model::from_bytes(&forged.to_bytes()).err(),
            forged.predictor(&Registry::default()).err(),
        ];
        for error in errors.map(|error| error.expect(expected).to_string()) {
            assert!(error.contains(expected), "{error}");
        }
    }
    assert!(Model::ensemble(Method::Voting, &[(&valid, 0.01); 100]).is_ok());
}

#[test]
fn a_file_must_agree_with_its_members_and_its_version() {
    let with_version = |model: Model, version: u8| {
        let mut bytes = model.to_bytes();
        bytes[8] = version;
        with_new_checksum(bytes)
    };
    let longer = [small_ensemble().learner, vec![0]].concat();
    for (bytes, expected) in [
        (Model { target: "z".into(), ..small_ensemble() }.to_bytes(), "its members in its target"),
        (Model { pipeline: by_x().pipeline, ..small_ensemble() }.to_bytes(), "in its preprocessing"),
        (Model { learner: longer, ..small_ensemble() }.to_bytes(), "after its last member"),
        (with_version(small_ensemble(), 1), "does not match its format version 1"),
        (with_version(by_x(), 3), "does not match its format version 3"),
    ] {
        let error = Model::from_bytes(&bytes).unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
    }
}

fn with_new_checksum(mut bytes: Vec<u8>) -> Vec<u8> {
    let (content, checksum) = bytes.split_last_chunk_mut::<32>().unwrap();
    checksum.copy_from_slice(Digest::of(content).as_bytes());
    bytes
}

#[test]
fn corrupt_content_with_a_valid_checksum_does_not_panic() {
    let registry = Registry::default();
    let mut accepted = 0;
    for at in 0..VERSION_3.len() - 32 {
        for byte in [0, 1, 2, 3, 4, 0x7f, 0xff] {
            let mut bytes = VERSION_3.to_vec();
            bytes[at] = byte;
            let Ok(model) = Model::from_bytes(&with_new_checksum(bytes)) else { continue };
            let _ = model.predict(&registry, &rows(&["red", "blue"]));
            let _ = model.to_json(&registry);
            let _ = model.to_onnx(&registry, "id");
            accepted += 1;
        }
    }
    assert!(accepted > 100, "only {accepted} files reached prediction");
}

/// A custom learner named `ensemble`, which is its own model and predicts a constant.
#[derive(Serialize, Deserialize)]
struct Constant(f64);

impl Learner for Constant {
    type State = ();
    type Partial = ();
    type Model = Self;

    fn kind(&self) -> Algorithm {
        Algorithm { name: "ensemble", ..Registry::default().get("linear").unwrap().kind() }
    }

    fn plan(&self, _: &Params, _: &Shape) -> Plan {
        Plan::sequential(1)
    }

    fn start(&self, _: &Fit) -> Result<(), WorkError> {
        Ok(())
    }

    fn unit(&self, _: &Fit, _: u32, _: u32, (): &()) -> Result<(), WorkError> {
        Ok(())
    }

    fn fold(&self, _: &Fit, _: u32, (): (), _: Vec<()>) -> Result<Reduced<(), Self>, WorkError> {
        Ok(Reduced::Done(Self(self.0)))
    }
}

impl Predict for Constant {
    fn predict(&self, x: &Array2<f64>) -> Scores {
        Scores::Values(Array1::from_elem(x.nrows(), self.0))
    }
}

#[test]
fn a_custom_learner_named_ensemble_works_alone_and_as_a_member() {
    let mut registry = Registry::default();
    registry.add(Constant(6.0)).unwrap();
    let custom = Model { kind: "ensemble".into(), learner: 6.0_f64.to_le_bytes().into(), ..by_x() };
    assert!(custom.to_bytes().starts_with(b"DMLMODEL\x01\x00"));
    let ensemble = Model::ensemble(Method::Averaging, &[(&custom, 0.5), (&by_x(), 0.5)]).unwrap();
    for (model, expected) in [(&custom, 6.0), (&ensemble, 5.0)] {
        let model = Model::from_bytes(&model.to_bytes()).unwrap();
        let scores = model.predictor(&registry).unwrap().scores(&rows(&["red"])).unwrap();
        assert_eq!(scores, Scores::Values(array![expected]));
    }
    // The custom learner has neither importance nor an ONNX export.
    assert_eq!(ensemble.predictor(&registry).unwrap().importance().unwrap()["x"], 1.0);
    let error = ensemble.to_onnx(&registry, "id").unwrap_err().to_string();
    assert!(error.contains("cannot be exported to ONNX"), "{error}");
}
