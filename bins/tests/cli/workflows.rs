//! `dml workflow` and `dml run`, the options for steps, the example workflows, and workflows in snapshots.

use std::{
    fs,
    io::{BufRead, BufReader, Read},
    path::Path,
    time::Duration,
};

#[cfg(unix)]
use rustix::process::Signal;
use serde_json::{Value, json};
use tempfile::TempDir;

use super::{
    PENGUINS, RunOutput, Server,
    deployments::{assert_contains, run},
    dml, dml_with_stdin, program,
};
use crate::support::checks::until;
#[cfg(unix)]
use crate::support::signal;

const DML: &str = env!("CARGO_BIN_EXE_dml");
const EXAMPLES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/examples/workflows");

const GREETING: &str = r#"name = "greeting"

[params]
times = { type = "integer", default = 1 }
names = { type = "list", default = ["a"] }

[trigger]
cron = "0 3 29 2 *"
zone = "Europe/Lisbon"

[steps.double]
set = { value = "${params.times * 2}", until = "${run.interval_end}" }

[steps.each]
for_each = "${params.names}"
set = { text = "hello ${item}" }

[steps.many]
when = "double.value > 10"
set = { is_many = true }
"#;

/// Its second step fails until the dataset `birds` exists.
const NEEDS_BIRDS: &str = r#"name = "count"
steps.first.set = { value = 1 }
steps.fetch = { after = ["first"], import = { dataset = "birds" } }
steps.total.set = { rows = "${fetch.rows}" }
"#;

const SCRIPT: &str = r#"name = "script"
params.code = { type = "integer", default = 0 }
steps.script.command = { shell = "echo first; echo last words; exit $DML_VAR_CODE", vars = { code = "${params.code}" } }
"#;

/// Returns a directory with the definition `flow.toml`.
fn with_definition(source: &str) -> TempDir {
    let directory = tempfile::tempdir().unwrap();
    fs::write(directory.path().join("flow.toml"), source).unwrap();
    directory
}

fn list(at: &Path, line: &str) -> Vec<Value> {
    run(at, &format!("--json {line}")).json()["items"].as_array().unwrap().clone()
}

#[test]
fn check_reports_positions_without_a_cluster() {
    let directory = with_definition(GREETING);
    let at = directory.path();
    assert_contains(
        &run(at, "workflow check flow.toml").done(),
        &["greeting is valid: 3 steps", "Europe/Lisbon"],
    );
    assert!(run(at, "workflow schema").json()["properties"]["steps"].is_object());

    let broken = GREETING.replace("double.value >", "duoble.value >");
    fs::write(at.join("flow.toml"), &broken).unwrap();
    let error = run(at, "workflow check flow.toml").failed(4);
    assert_contains(
        &error,
        &["\nflow.toml:19:9: ", "   19 | when = \"duoble.value > 10\"\n      |         ^\n"],
    );
    assert_contains(
        &dml_with_stdin(at, &["workflow", "check", "-"], broken.as_bytes()).failed(4),
        &["<stdin>:19:9: "],
    );
    let document: Value = serde_json::from_str(&run(at, "--json workflow check flow.toml").out).unwrap();
    assert_eq!(document["errors"][0]["line"], 19);
    run(at, "workflow check missing.toml").failed(3);
    assert!(!at.join(".dml").exists());
    for command in ["apply", "run"] {
        assert_eq!(run(at, &format!("workflow {command} flow.toml")).failed(4), error);
    }
}

#[test]
fn a_file_runs_with_typed_parameters() {
    let directory = with_definition(GREETING);
    let at = directory.path();
    let ended = run(at, r#"workflow run flow.toml --json --param times=3 --param names=["x","y"]"#).json();
    assert_eq!(ended["state"], "succeeded");
    assert_eq!(ended["steps"]["double"]["outputs"]["value"], 6);
    assert_eq!(ended["steps"]["double"]["attempts"], 1);
    assert_eq!(ended["steps"]["each"]["outputs"]["text"], json!(["hello x", "hello y"]));
    assert_eq!(ended["steps"]["many"]["state"], "skipped");

    let id = &ended["id"].as_str().unwrap()[..8];
    assert_contains(&run(at, &format!("run show {id}")).done(), &["times=3", "value: 6", "2 of 2 items"]);
    assert_contains(&run(at, &format!("run show {id} each")).done(), &["text: hello y"]);
    assert_contains(
        &run(at, &format!("run logs {id} eahc")).failed(3),
        &["its steps are double, each, many"],
    );
    assert_contains(&run(at, "workflow ls").done(), &["not applied"]);
    assert_contains(&run(at, "workflow run flow.toml --param times=often").failed(4), &["times", "integer"]);
    assert_contains(&run(at, "workflow run flow.toml --param times").failed(2), &["NAME=VALUE"]);
}

#[test]
fn a_failed_run_is_retried_from_the_failed_step() {
    let directory = with_definition(NEEDS_BIRDS);
    let at = directory.path();
    let failed = run(at, "workflow run flow.toml");
    assert_eq!(failed.code, 1);
    let before = list(at, "run ls count --state failed").remove(0);
    let id = before["id"].as_str().unwrap();
    assert_contains(&failed.err, &["fetch  failed", "birds", &format!("run retry {id}")]);

    dml(at, &["dataset", "add", PENGUINS, "--name", "birds"]).done();
    let steps = &run(at, &format!("--json run retry {id}")).json()["steps"];
    assert_eq!(steps["total"]["outputs"]["rows"], 344);
    assert_eq!(steps["first"]["finished_ms"], before["steps"]["first"]["finished_ms"]);
    assert_contains(
        &run(at, &format!("run logs {id} fetch")).done(),
        &["fetch, attempt 1", "error: ", "fetch, attempt 2"],
    );
    assert_contains(&run(at, &format!("run cancel {id}")).done(), &["had already ended: succeeded"]);
}

#[test]
fn a_command_needs_permission_and_shows_its_log_when_it_fails() {
    let directory = with_definition(SCRIPT);
    let at = directory.path();
    let refused = run(at, "workflow run flow.toml");
    assert_eq!(refused.code, 1);
    assert_contains(&refused.err, &["the step script cannot start: no worker", "--allow-exec"]);
    let id = list(at, "run ls --state cancelled")[0]["id"].clone();
    run(at, &format!("run retry {} --allow-exec sh", id.as_str().unwrap())).done();

    let failed = run(at, "--allow-exec python3,sh workflow run flow.toml --param code=7");
    assert_eq!(failed.code, 1);
    assert_contains(&failed.err, &["== script, attempt 1", "last words", "--allow-exec python3,sh`"]);
    assert_contains(&run(at, "workflow run flow.toml --connections none.toml").failed(2), &["none.toml"]);
}

#[cfg(unix)]
#[test]
fn ctrl_c_cancels_a_local_run() {
    let directory = with_definition("name = 'sensor'\nsteps.arrival.wait = { file = 'flag', every = '1s' }");
    let at = directory.path();
    let mut child = program(DML, at).args(["workflow", "run", "flow.toml"]).spawn().unwrap();
    let mut stderr = BufReader::new(child.stderr.take().unwrap());
    assert!(stderr.by_ref().lines().any(|line| line.unwrap().starts_with("arrival  waiting")));
    signal(&child, Signal::INT);
    let mut rest = String::new();
    stderr.read_to_string(&mut rest).unwrap();
    assert_eq!(child.wait().unwrap().code(), Some(130), "{rest}");

    let id = list(at, "run ls --state cancelled")[0]["id"].clone();
    let retry = format!("run retry {}", id.as_str().unwrap());
    assert_contains(&rest, &[&retry]);
    run(at, "file put flow.toml flag").done();
    run(at, &retry).done();
}

#[cfg(unix)]
#[test]
fn single_commands_fire_no_triggers_and_run_no_steps_but_dml_up_does() {
    let directory = with_definition(&format!("trigger.file = 'flag'\n{SCRIPT}"));
    let at = directory.path();
    fs::write(at.join("often.toml"), "name = 'often'\ntrigger.every = '1s'\nsteps.a.set = { b = 1 }")
        .unwrap();
    assert_contains(&run(at, "workflow apply often.toml").err, &["need a running cluster", " up`"]);
    let id = run(at, "--allow-exec sh workflow run flow.toml --detach").done();
    // This command lasts for several scheduled times.
    fs::write(at.join("slow.toml"), "name = 'slow'\nsteps.a = { timeout = '2s', wait = { file = 'never' } }")
        .unwrap();
    assert_eq!(run(at, "workflow run slow.toml").code, 1);
    assert!(list(at, "run ls often").is_empty());
    assert_eq!(list(at, "run ls script")[0]["steps"]["script"]["attempts"], 0);

    let server =
        Server::start(DML, at, &["up", "--listen", "127.0.0.1:0", "--allow-exec", "sh", "--step-slots", "1"]);
    let remote = |line: &str| run(at, &format!("--cluster {} {line}", server.url));
    assert_contains(&remote(&format!("run watch {}", id.trim())).done(), &["succeeded"]);
    until(Duration::from_secs(60), "a scheduled run", || {
        let runs = remote("--json run ls often --state succeeded").json();
        if runs["items"][0].is_null() { Err(runs.to_string()) } else { Ok(()) }
    });
}

#[test]
fn a_workflow_is_applied_paused_backfilled_and_removed() {
    let directory = with_definition(GREETING);
    let at = directory.path();
    assert_contains(&run(at, "workflow apply flow.toml").done(), &["applied greeting@1", "-02-29T03:00:00"]);
    assert_contains(
        &run(at, "workflow show greeting").done(),
        &["greeting@1: active", "integer", "double.value > 10"],
    );
    assert_eq!(run(at, "workflow show greeting@1 --source").done(), GREETING);
    assert_eq!(run(at, "--json workflow pause greeting").json()["paused"], true);
    assert_eq!(run(at, "--json workflow resume greeting").json()["paused"], false);

    let backfill = "--json workflow backfill greeting --from 2016-01-01 --to 2024-02-29";
    assert_eq!(run(at, &format!("{backfill} --dry-run")).json()["runs"].as_array().unwrap().len(), 3);
    assert!(list(at, "run ls").is_empty());
    let oldest = &run(at, backfill).json()["runs"][0];
    assert_eq!([&oldest["state"], &oldest["existed"]], [&json!("succeeded"), &json!(false)]);
    let step = run(at, &format!("--json run show {} double", oldest["id"].as_str().unwrap())).json();
    assert_contains(step["outputs"]["until"].as_str().unwrap(), &["2016-02-29T03:00:00"]);
    assert_eq!(run(at, backfill).json()["runs"][2]["existed"], true);
    run(at, "workflow run greeting").done();
    assert_eq!(list(at, "run ls greeting --state succeeded").len(), 4);

    run(at, "workflow rm greeting").done();
    run(at, "workflow show greeting").failed(3);
}

#[test]
fn a_schedule_with_surprising_days_gets_a_warning() {
    let directory = with_definition("name = 'w'\ntrigger.cron = '0 0 1 * MON'\nsteps.a.set.value = 1");
    for command in ["workflow check flow.toml", "workflow apply flow.toml", "workflow show w"] {
        assert_contains(&run(directory.path(), command).err, &["warning: ", "+MON"]);
    }
}

#[test]
fn a_backfill_reports_expired_runs_and_repeats_them_only_on_request() {
    let directory = with_definition(
        "name = 'w'\nkeep_runs = 1\ntrigger.cron = '0 3 * * *'\nsteps.a.import.dataset = 'penguins'",
    );
    let at = directory.path();
    run(at, "workflow apply flow.toml").done();
    let backfill = "workflow backfill w --from 2024-02-01 --to 2024-02-03";
    assert_contains(&run(at, backfill).err, &["3 runs did not succeed"]);
    run(at, "dataset add --example penguins").done();
    let repeated = run(at, backfill);
    assert_eq!(repeated.code, 1);
    assert_contains(&repeated.err, &["warning: left out 2", "3 runs did not succeed"]);
    for (flag, existed) in [(" --rerun", false), ("", true)] {
        let oldest = &run(at, &format!("--json {backfill}{flag}")).json()["runs"][0];
        assert_eq!([&oldest["state"], &oldest["existed"]], [&json!("succeeded"), &json!(existed)]);
    }
}

#[test]
fn the_examples_run_without_a_server() {
    let directory = tempfile::tempdir().unwrap();
    let at = directory.path();
    let example =
        |name: &str| dml(at, &["--json", "workflow", "run", &format!("{EXAMPLES}/{name}.toml")]).json();
    run(at, "dataset add --example penguins").done();
    let steps = &example("retrain")["steps"];
    let auc = |step: &str| steps[step]["outputs"]["metrics"]["roc_auc"].as_f64().unwrap();
    let expected = if auc("a") > auc("b") { ["succeeded", "skipped"] } else { ["skipped", "succeeded"] };
    assert_eq!([&steps["deploy_a"]["state"], &steps["deploy_b"]["state"]], expected);
    assert_eq!(run(at, "--json deployment show penguin-sex").json()["serving"], "penguin-sex@1");

    let steps = &example("batch-predictions")["steps"];
    assert_eq!(steps["publish"]["outputs"]["version"], 1);
    let predictions = run(at, "file get predictions/penguin-sex.csv -o -").done();
    assert_eq!(predictions.lines().count(), 345);
    assert_contains(&predictions, &["prediction", "female"]);
}

/// Returns the name, the applied version, the pause and the number of runs of each workflow in a data directory.
fn settings(at: &Path, data: &str) -> Vec<Value> {
    let setting = |view: &Value| {
        json!([view["name"], view["version"], view["paused"], view["recent_runs"].as_array().unwrap().len()])
    };
    list(at, &format!("--data {data} workflow ls")).iter().map(setting).collect()
}

#[test]
fn snapshots_keep_definitions_and_leave_existing_workflows_alone() {
    let directory = with_definition(GREETING);
    let at = directory.path();
    let second = GREETING.replace("hello", "hi");
    let with_source = |line: &str, source: &str| -> RunOutput {
        dml_with_stdin(at, &line.split(' ').collect::<Vec<_>>(), source.as_bytes())
    };
    run(at, "workflow apply flow.toml").done();
    with_source("workflow apply -", &second).done();
    with_source("workflow run -", &GREETING.replace("hello", "draft")).done();
    with_source("workflow apply - --paused", NEEDS_BIRDS).done();
    assert_contains(&run(at, "snapshot backup").done(), &["2 workflows"]);

    run(at, "--data new restore backup").done();
    assert_eq!(settings(at, "new"), settings(at, ".dml"));
    assert_eq!(run(at, "--data new workflow show greeting@1 --source").done(), GREETING);
    assert_eq!(run(at, "--data new workflow show greeting --source").done(), second);

    with_source("--data other workflow apply - --paused", &GREETING.replace("hello", "mine")).done();
    let partial = run(at, "--data other restore backup");
    assert_eq!(partial.code, 1);
    assert_contains(&partial.err, &["default:greeting: the cluster has another workflow"]);
    assert_eq!(settings(at, "other"), [json!(["count", 1, true, 0]), json!(["greeting", 1, true, 0])]);

    run(at, "--data drill restore backup --paused").done();
    assert!(settings(at, "drill").iter().all(|workflow| workflow[2] == true));

    run(at, "workflow rm count").done();
    run(at, "snapshot backup").done();
    assert_eq!(run(at, "--json --data pruned restore backup").json()["workflows"], 1);
}

#[test]
fn workflows_of_format_1_restore_into_a_running_cluster_without_runs() {
    let directory = tempfile::tempdir().unwrap();
    let at = directory.path();
    let fixture = concat!(env!("CARGO_MANIFEST_DIR"), "/bins/tests/fixtures/workflows-snapshot-1");
    let server = Server::start(DML, at, &["up", "--listen", "127.0.0.1:0"]);
    assert_eq!(dml(at, &["--cluster", &server.url, "--json", "restore", fixture]).json()["workflows"], 2);
    drop(server);
    assert_eq!(settings(at, ".dml"), [json!(["held", 1, true, 0]), json!(["yearly", 2, false, 0])]);
}

#[test]
fn a_failed_check_is_explained_and_calls_for_a_new_run() {
    let directory = with_definition(
        "name = 'w'\ntrigger.cron = '0 3 * * *'\nsteps.gate.check = { dataset = 'penguins', max_rows = 1 }",
    );
    let at = directory.path();
    run(at, "dataset add --example penguins").done();
    run(at, "workflow apply flow.toml").done();
    let failed = run(at, "workflow run w").err;
    assert!(failed.contains("the same rows") && !failed.contains("run retry"), "{failed}");
    let backfill = run(at, "workflow backfill w --from 2024-02-01 --to 2024-02-01");
    assert_contains(&backfill.err, &["gate", "344", "--rerun"]);
}
