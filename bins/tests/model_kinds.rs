//! Tries every operation on every kind of model. It must give the right result, or else the refusal that the table of
//! capabilities states.
//!
//! The target is about 10 on odd days and 20 on even ones, which the column `even` also tells. Every model learns that.

use std::{fs, net::SocketAddr};

use dml_compute::{Model, Registry, Table, TrainedModel};
use dml_core::{
    ColumnType, Method,
    capabilities::{Capabilities, ModelKind, ONNX, Support},
};
use serde_json::{Value, json};

use crate::support::{
    http,
    machine::{LIMIT, Machine},
};

/// The target of the days in `future.csv`.
const FUTURE: [f64; 4] = [10.0, 20.0, 10.0, 20.0];

const HISTORY_DAYS: usize = 200;

const FORM: &str = "application/x-www-form-urlencoded";

const LIGHTGBM: &str = "tree\nversion=v4\nnum_class=1\nnum_tree_per_iteration=1\nmax_feature_idx=0\n\
    objective=regression\nfeature_names=even\nfeature_infos=[0:1]\n\nTree=0\nnum_leaves=2\nnum_cat=0\nsplit_feature=0\n\
    split_gain=1\nthreshold=0.5\ndecision_type=2\nleft_child=-1\nright_child=-2\nleaf_value=10 20\nleaf_count=50 50\n\
    internal_count=100\nis_linear=0\n\nend of trees\n";

/// The result of an operation, or the message of its refusal.
type Outcome = Result<String, String>;

/// A cluster in which a model is registered and deployed as `m`.
struct Subject {
    kind: ModelKind,
    machine: Machine<'static>,
    address: SocketAddr,
    /// The model within its training `t`, unless it is imported.
    trained: Option<&'static str>,
}

impl Subject {
    fn new(kind: ModelKind) -> Self {
        let mut machine = Machine::local();
        let table = |days: std::ops::RangeInclusive<usize>| {
            let noise = |day: usize| (day * day % 11) as f64 / 50.0 - 0.1;
            let rows =
                days.map(|day| format!("{day},{},{}\n", 1 - day % 2, FUTURE[(day - 1) % 2] + noise(day)));
            format!("day,even,y\n{}", String::from_iter(rows))
        };
        fs::write(machine.path("history.csv"), table(1..=HISTORY_DAYS)).unwrap();
        fs::write(machine.path("future.csv"), table(HISTORY_DAYS + 1..=HISTORY_DAYS + FUTURE.len())).unwrap();
        fs::write(machine.path("horizon.csv"), table(HISTORY_DAYS + 1..=HISTORY_DAYS + 40)).unwrap();
        let printed = machine.serve("up");
        let address =
            printed.split(' ').find_map(|word| word.strip_prefix("http://")).unwrap().parse().unwrap();
        machine.ok("dataset add history.csv");
        machine.ok("dataset add future.csv");

        let train = "train history --target y --features even --name t --model ridge --folds 3";
        let (commands, trained): (&[&str], _) = match kind {
            ModelKind::Single => (&[train], Some("t/ridge")),
            ModelKind::Ensemble => {
                (&[&format!("{train} --model decision_tree --effort best")], Some("t/ensemble"))
            }
            ModelKind::Forecaster => (
                &["forecast history --target y --time day --season 2 --horizon 40 --name t"],
                Some("t/forecaster"),
            ),
            ModelKind::ImportedTrees => {
                fs::write(machine.path("m.txt"), LIGHTGBM).unwrap();
                (&["registry register m.txt m --target y"], None)
            }
            ModelKind::ImportedPython => {
                fs::write(machine.path("m.py"), "def predict(frame):\n    return 10.0 + 10 * frame.even\n")
                    .unwrap();
                fs::write(machine.path("m.json"), r#"{"columns": ["even"], "target": "y"}"#).unwrap();
                (&["registry register m.py m --spec m.json"], None)
            }
            ModelKind::ImportedOnnx => (
                &[train, "model download t --format onnx -o m.onnx", "registry register m.onnx m --target y"],
                None,
            ),
        };
        for command in commands {
            machine.ok(command);
        }
        if let Some(model) = trained {
            machine.ok(&format!("registry register {model} m"));
        }
        if kind == ModelKind::ImportedPython {
            return Self { kind, machine, address, trained };
        }
        machine.ok("deploy m@1 --name m --log-predictions --id-column day");
        Self { kind, machine, address, trained }
    }

    fn run(&self, line: &str) -> Outcome {
        let output = self.machine.command(line).output().unwrap();
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        if output.status.success() { Ok(text(&output.stdout)) } else { Err(text(&output.stderr)) }
    }

    fn request(&self, method: &str, path: &str, content_type: &str, body: &[u8]) -> Outcome {
        let (status, body) = http::send(self.address, method, path, content_type, body, LIMIT).unwrap();
        let body = String::from_utf8_lossy(&body).into_owned();
        assert!(status < 500, "{path}: {body}");
        if status < 400 { Ok(body) } else { Err(body) }
    }

    fn get(&self, path: &str) -> Outcome {
        self.request("GET", path, "text/plain", &[])
    }

    fn post(&self, path: &str, body: &Value) -> Outcome {
        self.request("POST", path, "application/json", body.to_string().as_bytes())
    }

    fn model(&self) -> Model {
        self.machine.ok("model download m@1 -o downloaded");
        match self.kind == ModelKind::ImportedOnnx {
            true => {
                Model::external(ONNX, &[("even".into(), ColumnType::Float)], "y".into(), Vec::new()).unwrap()
            }
            false => Model::from_bytes(&fs::read(self.machine.path("downloaded")).unwrap()).unwrap(),
        }
    }
}

/// Returns the result of a supported operation. Asserts that any other is refused with the table's reason.
#[track_caller]
fn expect(support: Support, outcome: Outcome) -> Option<String> {
    expect_or(support.is_ok(), support.err().map_or("", |refusal| refusal.reason), outcome)
}

#[track_caller]
fn expect_or(is_supported: bool, reason: &str, outcome: Outcome) -> Option<String> {
    if is_supported {
        return Some(outcome.unwrap());
    }
    let message = outcome.unwrap_err();
    assert!(message.contains(reason), "expected '{reason}': {message}");
    None
}

fn parse(text: &str) -> Value {
    serde_json::from_str(text).unwrap()
}

#[track_caller]
fn column(csv: &str, name: &str) -> Vec<f64> {
    let mut lines = csv.lines().map(|line| line.split(','));
    let at = lines.next().unwrap().position(|heading| heading == name);
    let at = at.unwrap_or_else(|| panic!("no column {name}: {csv}"));
    lines.map(|mut cells| cells.nth(at).unwrap().parse().unwrap()).collect()
}

#[track_caller]
fn assert_near(found: &[f64], expected: &[f64]) {
    let is_near = found.iter().zip(expected).all(|(found, expected)| (found - expected).abs() < 0.5);
    assert!(found.len() == expected.len() && is_near, "{found:?} is not near {expected:?}");
}

/// Tries the operations that every kind has.
fn try_common_operations(subject: &Subject) {
    let machine = &subject.machine;
    assert_eq!(subject.model().model_kind(), subject.kind);
    let lineage = &parse(&subject.get("/v1/registry/m/versions/1").unwrap())["lineage"];
    let params = serde_json::from_value(lineage["params"].clone()).unwrap();
    assert_eq!(ModelKind::of(lineage["kind"].as_str().unwrap(), &params), subject.kind);

    assert_near(&column(&machine.ok("predict m@1 future.csv"), "prediction"), &FUTURE);
    let file = machine.json("model download m@1")["file"].as_str().unwrap().to_owned();
    assert_near(&column(&machine.ok(&format!("predict {file} future.csv")), "prediction"), &FUTURE);
    let rows = fs::read(machine.path("future.csv")).unwrap();
    for path in ["/v1/models/m@1/predict", "/v1/deployments/m/predict"] {
        assert_near(
            &column(&subject.request("POST", path, "text/csv", &rows).unwrap(), "prediction"),
            &FUTURE,
        );
    }
    machine.ok("task submit m future.csv -o task.csv");
    assert_near(&column(&fs::read_to_string(machine.path("task.csv")).unwrap(), "prediction"), &FUTURE);

    let scores = parse(&subject.post("/v1/models/m@1/evaluate", &json!({"dataset": "future"})).unwrap());
    assert_near(&[scores["rmse"].as_f64().unwrap()], &[0.0]);
    assert!(machine.ok("model show m@1").contains(lineage["kind"].as_str().unwrap()));
    assert!(subject.get("/v1/models/m@1/report").unwrap().contains("m@1"));

    machine.ok("train history --like m@1 --name again --effort fast");
    assert_near(&column(&machine.ok("predict again future.csv"), "prediction"), &FUTURE);
}

fn try_capabilities(subject: &Subject) {
    let Capabilities {
        partial_dependence,
        intervals,
        onnx_export,
        json_export,
        combination,
        stored_predictions,
        out_of_fold,
        retraining,
        explains,
        forecasts,
        predicts_training_rows,
        has_independent_rows,
    } = subject.kind.capabilities();
    let page = subject.get("/models/m@1").unwrap();
    let history = FUTURE.repeat(HISTORY_DAYS / FUTURE.len());

    if let Some(curve) = expect(partial_dependence, subject.get("/v1/models/m@1/dependence?dataset=history"))
    {
        let means: Vec<Vec<f64>> = serde_json::from_value(parse(&curve)["means"].clone()).unwrap();
        assert_near(&means.concat(), &[10.0, 20.0]);
    }
    assert!(partial_dependence.is_ok() || !page.contains("Partial dependence"));

    if let Some(bounds) = expect(intervals, subject.run("predict m@1 future.csv --interval 0.8")) {
        let [lower, upper] = ["lower", "upper"].map(|name| column(&bounds, name));
        assert_near(&lower, &FUTURE);
        assert_near(&upper, &FUTURE);
        assert!(lower.iter().zip(&upper).all(|(lower, upper)| lower < upper), "{bounds}");
    }

    // tests/onnx runs the exported graphs.
    if let Some(graph) = expect(onnx_export, subject.get("/v1/models/m@1/download?format=onnx")) {
        assert!(graph.contains("dml.schema"));
    }
    if let Some(text) = expect(json_export, subject.get("/v1/models/m@1/download?format=json")) {
        assert_eq!(parse(&text)["target"], "y");
    }
    assert_eq!(page.contains("Download ONNX"), onnx_export.is_ok());
    assert_eq!(page.contains("Download JSON"), json_export.is_ok());

    let model = subject.model();
    let combined = Model::ensemble(Method::Averaging, &[(&model, 0.5), (&model, 0.5)]);
    expect(combination, combined.as_ref().map(|_| String::new()).map_err(ToString::to_string));
    if let Ok(ensemble) = combined {
        let ensemble = TrainedModel::new(ensemble, &Registry::default()).unwrap();
        let predicted = ensemble.predict(Table::from_path(subject.machine.path("future.csv"))).unwrap();
        assert_near(&predicted.values().unwrap().to_vec(), &FUTURE);
    }

    if expect(stored_predictions, subject.run("predict m@1 future --name stored")).is_some() {
        assert_near(&column(&subject.machine.ok("prediction get stored"), "prediction"), &FUTURE);
    }

    let trained = subject.trained.map_or("m@1".into(), |name| name.replace('/', "%2F"));
    if let Some(rows) = expect(out_of_fold, subject.get(&format!("/v1/trainings/{trained}/predictions"))) {
        assert_near(&column(&rows, "prediction"), &history);
    }

    if let Some(workflows) = expect(retraining, subject.run("deployment retrain m --print")) {
        assert!(workflows.contains("like"), "{workflows}");
    }

    // An imported model has no training to rerun, but the form repeats it by name.
    let form = match subject.trained {
        Some(_) => subject.get("/trainings/t/rerun"),
        None => subject.request(
            "POST",
            "/train",
            FORM,
            b"dataset=history&target=y&like=m@1&effort=fast&name=form",
        ),
    };
    form.unwrap();
    if subject.trained.is_none() {
        subject.machine.ok("training watch form");
        assert_near(&column(&subject.machine.ok("predict form future.csv"), "prediction"), &FUTURE);
    }

    let explained = subject.run("predict m@1 future.csv --explain");
    if let Some(rows) = expect_or(explains, "has no per-row explanations", explained) {
        assert_near(&column(&rows, "contribution_even"), &FUTURE.map(|value| value - 15.0));
    }

    if let Some(rows) = expect_or(forecasts, "is no forecaster", subject.get("/v1/models/m@1/forecast")) {
        assert_near(&column(&rows, "forecast"), &FUTURE.repeat(10));
    }

    if let Some(rows) =
        expect_or(predicts_training_rows, "is part of the history", subject.run("predict m@1 history.csv"))
    {
        assert_near(&column(&rows, "prediction"), &history);
    }

    let comparison = subject.machine.json("model compare m@1 m@1 --on horizon.csv");
    let rmse = &comparison["metrics"]["rmse"];
    assert_eq!((&rmse["difference"], rmse["interval"].is_array()), (&json!(0.0), has_independent_rows));
}

fn try_every_operation(kind: ModelKind) {
    let subject = Subject::new(kind);
    try_common_operations(&subject);
    try_capabilities(&subject);
}

#[test]
fn every_operation_is_right_or_refused() {
    // A thread has the name of its kind, which a failure then shows.
    std::thread::scope(|scope| {
        let is_hosted =
            |kind: &ModelKind| matches!(kind, ModelKind::ImportedOnnx | ModelKind::ImportedPython);
        for kind in ModelKind::ALL.into_iter().filter(|kind| !is_hosted(kind)) {
            let thread = std::thread::Builder::new().name(format!("{kind:?}"));
            thread.spawn_scoped(scope, move || try_every_operation(kind)).unwrap();
        }
    });
}

#[test]
#[ignore = "needs a Python with onnxruntime on the PATH"]
fn every_operation_on_an_onnx_model_is_right_or_refused() {
    try_every_operation(ModelKind::ImportedOnnx);
}

/// The Python client's tests try the operations that run the code.
#[test]
fn a_worker_that_allows_no_python_describes_a_python_model_and_runs_nothing() {
    let subject = Subject::new(ModelKind::ImportedPython);
    let can = subject.kind.capabilities();
    assert!(subject.machine.ok("model show m@1").contains("python"));
    assert!(subject.get("/registry/m/versions/1").unwrap().contains("Download code"));
    assert!(!subject.get("/models/m@1").unwrap().contains("Download ONNX"));
    assert!(subject.get("/v1/models/m@1/download?format=native").unwrap().contains("def predict"));
    expect(can.partial_dependence, subject.get("/v1/models/m@1/dependence?dataset=history"));
    expect(can.onnx_export, subject.get("/v1/models/m@1/download?format=onnx"));
    expect(can.json_export, subject.get("/v1/models/m@1/download?format=json"));
    expect(can.stored_predictions, subject.run("predict m@1 future --name stored"));
    expect_or(false, "runs only on workers", subject.run("predict m@1 future.csv"));
    expect_or(false, "--allow-exec python3", subject.run("model compare m@1 m@1 --on horizon.csv"));
    expect_or(false, "never loads", subject.run("predict m.py future.csv"));
    expect_or(
        false,
        "--allow-exec python3",
        subject.post("/v1/models/m@1/evaluate", &json!({"dataset": "future"})),
    );
    expect_or(false, "--allow-exec python3", subject.run("deploy m@1 --name m"));
    subject.machine.ok("train history --like m@1 --name again --effort fast");
}
