//! Runs of workflows through the API: branches, fan-out, retries, limits, cancellation and triggers.

use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use async_trait::async_trait;
use dml::{
    Client, Cluster,
    net::workflows::{Step, StepContext, StepError, WorkflowOptions},
    view::{NewBackfill, NewRun, NewWorkflow, RunQuery, RunState, RunView},
};
use serde_json::{Value, json};

use crate::{
    common::houses,
    deployments::{deploy, until, with_models},
    files::{call, refusal},
    workflow_support::{self, run, succeed, wait},
};

/// A step that does what its arguments say, and returns them.
struct Probe {
    was_cleaned_up: Arc<AtomicBool>,
}

#[async_trait]
impl Step for Probe {
    const NAME: &'static str = "probe";
    type Arguments = BTreeMap<String, Value>;
    type Outputs = BTreeMap<String, Value>;

    async fn run(
        &self,
        mut arguments: Self::Arguments,
        context: &StepContext,
    ) -> Result<Self::Outputs, StepError> {
        let number = |name: &str| arguments.get(name).and_then(Value::as_u64).unwrap_or(0);
        (0..number("lines")).for_each(|line| context.log(format_args!("line {line} \u{1b}[0m")));
        assert_eq!(number("panic"), 0, "on purpose");
        if u64::from(context.attempt()) <= number("failures") {
            return Err(StepError::new(format!("attempt {} failed", context.attempt())));
        }
        if number("release") > 0 {
            context.release_slot();
        }
        if number("hang") > 0 {
            let was_cleaned_up = self.was_cleaned_up.clone();
            context.on_cancel(async move { was_cleaned_up.store(true, Ordering::SeqCst) });
            context.progress("hanging");
            std::future::pending::<()>().await;
        }
        let padding = "x".repeat(number("bytes") as usize);
        let list = Value::from_iter(0..number("items"));
        arguments.extend([("padding".into(), padding.into()), ("list".into(), list)]);
        Ok(arguments)
    }
}

/// Returns a cluster with one step slot, and the flag that the cleanup of a hanging probe sets.
async fn cluster() -> (Cluster, Arc<AtomicBool>) {
    let was_cleaned_up = Arc::new(AtomicBool::new(false));
    let mut options = WorkflowOptions::default();
    options.slots = Some(1);
    options.add_step(Probe { was_cleaned_up: was_cleaned_up.clone() });
    (workflow_support::cluster(options).await, was_cleaned_up)
}

/// Expands `probe = { … }` to a custom step.
fn source(text: &str) -> String {
    let lines = text.lines().map(|line| match line.trim().strip_prefix("probe = ") {
        Some(arguments) => format!("custom = {{ kind = 'probe', with = {arguments} }}\n"),
        None => format!("{line}\n"),
    });
    std::iter::once("name = 'w'\n".into()).chain(lines).collect()
}

fn states(run: &RunView) -> String {
    Vec::from_iter(
        run.ordered_steps().iter().map(|(name, step)| format!("{name} {}", step.status.state.name())),
    )
    .join(", ")
}

async fn apply(client: &Client, name: &str, rest: &str) {
    let source = format!("name = '{name}'\nsteps.a.set = {{ event = '${{run.event}}' }}\n{rest}");
    client.apply_workflow(&NewWorkflow::new(source)).await.unwrap();
}

async fn runs(client: &Client, workflow: &str) -> Vec<RunView> {
    let query = RunQuery { workflow: Some(workflow.into()), limit: Some(1000), ..Default::default() };
    client.runs(&query).await.unwrap().items.into_iter().rev().collect()
}

async fn events(client: &Client, workflow: &str) -> Value {
    runs(client, workflow).await.into_iter().map(|run| run.event).collect()
}

#[tokio::test]
async fn a_failure_takes_the_other_branch_and_a_retry_continues_from_it() {
    let (cluster, _) = cluster().await;
    let client = cluster.client();
    let definition = source(
        r#"
        [steps.first]
        probe = {}
        [steps.a]
        after = ["first"]
        probe = { failures = 2, lines = 1, value = 7 }
        retries = 1
        retry_delay = "1s"
        [steps.b]
        set = { value = "${a.value + 1}" }
        [steps.c]
        when = "a.state == 'failed'"
        set = { value = "because ${a.error}" }
        [steps.join]
        when = "b.state == 'succeeded' or c.state == 'succeeded'"
        set = { value = "${b.value ?? c.value}" }
        [on_success]
        set = {}
        [on_failure]
        set = { text = "${run.error}" }
        "#,
    );
    let failed = run(&client, &definition).await;
    let expected = "first succeeded, a failed, b skipped, c succeeded, join succeeded, on_success skipped, on_failure succeeded";
    assert_eq!((failed.summary.state, states(&failed).as_str()), (RunState::Failed, expected));
    assert_eq!(failed.steps["join"].status.outputs["value"], "because attempt 2 failed");
    assert_eq!(failed.steps["on_failure"].status.outputs["text"], "a: attempt 2 failed");

    let id = &failed.summary.id;
    client.retry_run(&id[..8]).await.unwrap();
    let retried = wait(&client, id).await;
    let expected = "first succeeded, a succeeded, b succeeded, c skipped, join succeeded, on_success succeeded, on_failure skipped";
    assert_eq!((retried.summary.state, states(&retried).as_str()), (RunState::Succeeded, expected));
    assert_eq!(["first", "a"].map(|step| retried.steps[step].status.attempts), [1, 3]);
    assert_eq!(retried.steps["join"].status.outputs["value"], 8);
    let logs = client.run_logs(id, Some("a"), None).await.unwrap();
    assert_eq!(Vec::from_iter(logs.iter().map(|log| log.error.is_some())), [true, true, false]);
    assert!(
        logs[1].started_ms >= logs[0].finished_ms.unwrap() + 1000 && logs[2].text.ends_with(" line 0 [0m\n")
    );
    assert_eq!(refusal(client.retry_run(id).await), (409, "nothing-to-retry".into()));
}

#[tokio::test]
async fn a_step_fans_out_over_an_output_and_another_joins_the_results() {
    let (cluster, _) = cluster().await;
    let client = cluster.client();
    let definition = source(
        r#"
        params.n = { type = "integer", default = 0 }
        params.note = { type = "string", default = "${run.id}" }
        [steps.numbers]
        probe = { items = "${params.n}" }
        [steps.each]
        for_each = "${numbers.list}"
        set = { score = "${item * (4 - item)}", name = "m${index}" }
        [steps.best]
        set = { count = "${len(each.score)}", name = "${each.name[argmax(each.score)] ?? 'none'}", note = "$${x} ${params.note}" }
        "#,
    );
    let with = async |n: &str| {
        let mut new = NewRun::source(&definition);
        new.params.insert("n".into(), n.into());
        Ok(wait(&client, &client.start_run(&new).await?.summary.id).await)
    };
    let five = with("5").await.unwrap();
    assert_eq!(five.steps["each"].status.outputs["score"], json!([0, 3, 4, 3, 0]));
    // A value is never expanded in turn.
    assert_eq!(
        json!(five.steps["best"].status.outputs),
        json!({"count": 5, "name": "m2", "note": "${x} ${run.id}"})
    );
    assert_eq!(with("0").await.unwrap().steps["best"].status.outputs["name"], "none");
    assert!(with("1001").await.unwrap().summary.error.unwrap().contains("the limit is 1000"));
    assert_eq!(refusal(with("many").await), (422, "bad-parameter".into()));
    assert_eq!(client.workflow("w").await.unwrap().latest_version, 1);
    assert_eq!(refusal(client.start_run(&NewRun::workflow("w")).await), (409, "not-applied".into()));
}

#[tokio::test]
async fn outputs_logs_time_and_panics_are_contained() {
    let (cluster, was_cleaned_up) = cluster().await;
    let client = cluster.client();
    let definition = source(
        "[steps.large]\nprobe = { bytes = 40000 }\nretries = 3\n[steps.slow]\nprobe = { hang = 1 }\ntimeout = '1s'\n\
         [steps.panics]\nprobe = { panic = 1 }\n[steps.talks]\nprobe = { lines = 60000 }\n\
         [steps.typo]\nwhen = 'talks.line > 0'\nset = {}",
    );
    let run = run(&client, &definition).await;
    for (step, error, attempts) in [
        ("large", "pass large results as datasets", 1),
        ("slow", "exceeded its timeout", 1),
        ("panics", "on purpose", 1),
        ("typo", "talks has no field line", 0),
    ] {
        let status = &run.steps[step].status;
        assert!(status.error.as_ref().unwrap().contains(error) && status.attempts == attempts, "{status:?}");
    }
    assert!(was_cleaned_up.load(Ordering::SeqCst));
    let log = client.run_logs(&run.summary.id, Some("talks"), None).await.unwrap().remove(0).text;
    assert!(
        log.contains("earlier lines were dropped")
            && log.ends_with("line 59999 [0m\n")
            && log.len() < 1_100_000
    );
    succeed(&client, &source("[steps.a]\nprobe = { failures = 9 }\nallow_failure = true")).await;
}

#[tokio::test]
async fn a_waiting_step_holds_no_slot_and_cancelling_stops_it() {
    let (cluster, was_cleaned_up) = cluster().await;
    let client = cluster.client();
    let definition = source(
        "[steps.waits]\nprobe = { hang = 1, release = 1, lines = 1 }\npriority = 1\n[steps.other]\nprobe = {}\n\
         [steps.nowhere]\ncustom = { kind = 'absent' }\n[on_failure]\nset = {}",
    );
    let id = client.start_run(&NewRun::source(definition)).await.unwrap().summary.id;
    until("the other step has used the only slot", async || {
        let run = client.run(&id, Duration::ZERO).await.unwrap();
        let notes = ["waits", "nowhere"].map(|step| run.steps[step].status.note.as_deref());
        let is_reported = notes == [Some("hanging"), Some("no worker has the custom step 'absent'")];
        (is_reported && states(&run) == "waits waiting, other succeeded, nowhere queued, on_failure pending")
            .then_some(())
    })
    .await;
    assert!(client.run_logs(&id, Some("waits"), None).await.unwrap()[0].text.contains("line 0"));
    assert_eq!(refusal(client.remove_workflow("w").await), (409, "in-use".into()));
    let cancelled = client.cancel_run(&id).await.unwrap();
    assert_eq!(
        states(&cancelled),
        "waits cancelled, other succeeded, nowhere cancelled, on_failure cancelled"
    );
    until("the step has cleaned up", async || was_cleaned_up.load(Ordering::SeqCst).then_some(())).await;
    client.remove_workflow("w").await.unwrap();
    assert_eq!(refusal(client.run(&id, Duration::ZERO).await).0, 404);
}

#[tokio::test]
async fn a_schedule_with_surprising_days_has_a_warning() {
    let (cluster, _) = cluster().await;
    let client = cluster.client();
    for (cron, warns) in [("0 0 1-7 * MON", true), ("0 0 1-7 * +MON", false)] {
        apply(&client, "monthly", &format!("[trigger]\ncron = '{cron}'")).await;
        let notes = client.workflow("monthly").await.unwrap().notes;
        assert_eq!(notes.iter().any(|note| note.code == "cron-days" && note.warning), warns, "{cron}");
    }
}

#[tokio::test]
async fn a_backfill_covers_each_local_day_once_across_daylight_saving() {
    let (cluster, _) = cluster().await;
    let client = cluster.client();
    apply(&client, "daily", "[trigger]\ncron = '30 1 * * *'\nzone = 'Europe/Lisbon'").await;
    let next = client.workflow("daily").await.unwrap().next_times;
    assert!(next.len() == 5 && next.is_sorted(), "{next:?}");
    client.pause_workflow("daily").await.unwrap();
    let backfill = async |from: &str, to: &str| {
        let mut new = NewBackfill::default();
        new.from = from.into();
        new.to = Some(to.into());
        client.backfill("daily", &new).await.map(|view| view.runs)
    };
    let spring = backfill("2024-03-30", "2024-04-01").await.unwrap();
    let times = ["2024-03-30T01:30:00+00:00", "2024-03-31T02:00:00+01:00", "2024-04-01T01:30:00+01:00"];
    assert_eq!(Vec::from_iter(spring.iter().map(|run| &run.time)), times);
    let last = wait(&client, &spring[2].id).await;
    assert_eq!([last.interval_start, last.interval_end], ["2024-03-31T01:00:00Z", "2024-04-01T00:30:00Z"]);
    assert_eq!(backfill("2024-10-26", "2024-10-28").await.unwrap().len(), 3);
    let again = backfill("2024-04-01", "2024-04-02").await.unwrap();
    assert_eq!([again[0].existed, again[1].existed], [true, false]);
    assert_eq!(refusal(backfill("2020-01-01", "2024-01-01").await).0, 422);
    assert_eq!(refusal(backfill("last week", "2024-01-01").await).0, 422);
}

#[tokio::test]
async fn files_aliases_runs_and_webhooks_trigger_one_run_each() {
    let cluster = with_models(1).await;
    let client = &cluster.client;
    apply(
        client,
        "on-file",
        "trigger.file = 'in/'\nsteps.b.export = { dataset = 'houses', file = 'in/own.csv' }",
    )
    .await;
    apply(client, "on-alias", "trigger.alias = 'm@champion'").await;
    apply(client, "on-run", "trigger.run = { workflow = 'on-hook', state = 'succeeded' }").await;
    apply(client, "on-hook", "trigger.webhook = true\nparams.day = { type = 'date' }").await;

    for name in ["in/a.csv", "inbox.csv", "in/a.csv"] {
        client.put_file(name, "a\n1\n", None).await.unwrap();
    }
    for run in runs(client, "on-file").await {
        assert_eq!(wait(client, &run.summary.id).await.summary.state, RunState::Succeeded);
    }
    // The file that the workflow writes itself does not trigger it.
    assert_eq!(
        events(client, "on-file").await,
        json!([{"file": "in/a.csv", "version": 1}, {"file": "in/a.csv", "version": 2}])
    );

    for (alias, version) in [("champion", 1), ("champion", 1), ("challenger", 2), ("champion", 2)] {
        client.set_alias("m", alias, version, None).await.unwrap();
    }
    client.roll_back_alias("m", "champion").await.unwrap();
    let versions =
        Value::from_iter(runs(client, "on-alias").await.iter().map(|run| run.event["version"].clone()));
    assert_eq!(versions, json!([1, 2, 1]));

    let body = json!({"day": "2027-01-31", "sender": "ci"});
    let hooked = wait(client, &client.call_webhook("on-hook", &body).await.unwrap().summary.id).await;
    assert_eq!((&hooked.params["day"], &hooked.steps["a"].status.outputs["event"]), (&body["day"], &body));
    assert_eq!(events(client, "on-run").await[0]["run"], hooked.summary.id);
    assert_eq!(refusal(client.call_webhook("on-hook", &json!({})).await), (422, "bad-parameter".into()));
    assert_eq!(refusal(client.call_webhook("on-run", &body).await).0, 404);
    let empty = call(&cluster.api, "POST", "/v1/workflows/on-hook/webhook", &[], "").await;
    assert!(String::from_utf8_lossy(empty.body()).contains("'day' has no default"));
    client.pause_workflow("on-hook").await.unwrap();
    assert_eq!(refusal(client.call_webhook("on-hook", &body).await), (409, "paused".into()));
}

#[tokio::test]
async fn drift_triggers_one_run_for_each_serving_version() {
    let cluster = with_models(1).await;
    let client = &cluster.client;
    apply(client, "retrain", "trigger.drift = { deployment = 'prices' }").await;
    let table = String::from_utf8(houses()).unwrap();
    let shift = |(n, line): (usize, &str)| line.replacen(',', if n == 0 { "," } else { ",1" }, 1) + "\n";
    let shifted: String = table.lines().enumerate().map(shift).collect();
    for (count, model) in [(1, "m@1"), (2, "m@2")] {
        deploy(client, "prices", model).await;
        let runs = until("drift has started a run", async || {
            client.query_file("prices", "text/csv", shifted.clone()).await.unwrap();
            Some(runs(client, "retrain").await).filter(|runs| runs.len() >= count)
        })
        .await;
        assert_eq!((runs.len(), &runs[count - 1].event["model"]), (count, &json!(model)));
    }
}
