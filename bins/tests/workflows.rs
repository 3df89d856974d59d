//! Workflows on real processes: schedules while leaders die, and steps whose workers die or shut down.

use std::{net::SocketAddr, time::Duration};

use dml_net::view::{AttemptLog, Page, RunState, RunView, StepState, WorkflowView};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};

use crate::{
    deployments::{call, get},
    ledger::{wait_for_voters, worker},
    support::{
        checks::{nodes, until},
        cluster::{DbCluster, Process, responds_ok},
    },
};

const TIMEOUT: Duration = Duration::from_secs(180);

fn signal(process: &Process, signal: Signal) {
    kill_process(Pid::from_child(&process.0), signal).unwrap();
}

fn runs(api: SocketAddr) -> Vec<RunView> {
    get::<Page<RunView>>(api, "/v1/runs?limit=1000").items
}

fn wait_for_more_runs(api: SocketAddr) {
    let before = runs(api).len();
    until(TIMEOUT, "the schedule fires", || {
        (runs(api).len() >= before + 2).then_some(()).ok_or(String::new())
    });
}

#[test]
fn each_scheduled_time_gets_one_run_while_leaders_die_hang_and_restart() {
    let mut cluster = DbCluster::start();
    let (_worker, api) = worker(&cluster);
    let ids = cluster.dbs.map(|db| nodes(db).unwrap().swap_remove(0).id);
    let source =
        "name = 'tick'\nkeep_runs = 1000\nmax_active_runs = 4\ntrigger.every = '1s'\nsteps.a.set = {}";
    call::<WorkflowView>(api, "POST", "/v1/workflows", json!({ "source": source }));
    let leader = || {
        let leader = wait_for_voters(api, 3);
        ids.iter().position(|id| *id == leader).unwrap()
    };

    wait_for_more_runs(api);
    let killed = leader();
    cluster.kill(killed);
    wait_for_more_runs(api);
    cluster.run(killed);

    // A leader that hangs is deposed without noticing, as in a partition.
    let hung = cluster.processes[leader()].as_ref().unwrap();
    signal(hung, Signal::STOP);
    wait_for_more_runs(api);
    signal(hung, Signal::CONT);
    wait_for_more_runs(api);

    (0..3).for_each(|n| cluster.kill(n));
    (0..3).for_each(|n| cluster.run(n));
    wait_for_more_runs(api);

    call::<WorkflowView>(api, "POST", "/v1/workflows/tick/pause", Value::Null);
    until(TIMEOUT, "all runs succeed", || {
        let unfinished = runs(api).into_iter().find(|run| run.summary.state != RunState::Succeeded);
        unfinished.map_or(Ok(()), |run| Err(format!("{run:?}")))
    });
    let times = Vec::from_iter(runs(api).iter().rev().map(|run| run.summary.scheduled_ms.unwrap()));
    assert!(times.len() >= 10 && times.windows(2).all(|pair| pair[1] == pair[0] + 1000), "{times:?}");
}

#[test]
fn the_step_of_a_killed_or_stopped_worker_continues_on_another() {
    let cluster = DbCluster::start();
    let (killed, api) = worker(&cluster);
    let source = "name = 'w'\nsteps.a.wait = { file = 'go', every = '1s' }";
    let id = call::<RunView>(api, "POST", "/v1/runs", json!({ "source": source })).summary.id;
    let path = format!("/v1/runs/{id}");
    let wait_for_attempt = |api, number| {
        until(TIMEOUT, "the attempt waits", || {
            let status = get::<RunView>(api, &path).steps.remove("a").unwrap().status;
            (status.state == StepState::Waiting && status.attempts >= number)
                .then_some(())
                .ok_or(format!("{status:?}"))
        });
    };
    wait_for_attempt(api, 1);
    drop(killed);
    let (stopped, api) = worker(&cluster);
    wait_for_attempt(api, 2);
    let (_last, api) = worker(&cluster);
    signal(&stopped, Signal::TERM);
    wait_for_attempt(api, 3);
    call::<Value>(api, "PUT", "/v1/files/go", json!("now"));
    assert_eq!(get::<RunView>(api, &format!("{path}?wait=170s")).summary.state, RunState::Succeeded);
    let logs = get::<Page<AttemptLog>>(api, &format!("{path}/logs")).items;
    let errors = Vec::from_iter(
        logs.iter()
            .map(|log| log.error.as_deref().and_then(|error| error.split_once(' ')).map(|(_, event)| event)),
    );
    assert_eq!(errors, [Some("was lost"), Some("was shut down"), None]);
}

#[test]
fn a_run_without_retries_outlasts_the_loss_of_the_majority() {
    let mut cluster = DbCluster::start();
    let (_worker, api) = worker(&cluster);
    let source = "name = 'w'\nsteps.a.wait = { file = 'go', every = '1s' }";
    let id = call::<RunView>(api, "POST", "/v1/runs", json!({ "source": source })).summary.id;
    let status =
        |wait| get::<RunView>(api, &format!("/v1/runs/{id}?wait={wait}s")).steps.remove("a").unwrap().status;
    until(TIMEOUT, "the attempt waits", || {
        (status(0).state == StepState::Waiting).then_some(()).ok_or(String::new())
    });
    (0..2).for_each(|n| cluster.kill(n));
    // The step's own requests fail in the same time.
    (0..2).for_each(|_| assert!(responds_ok(api, "/v1/files").is_err()));
    (0..2).for_each(|n| cluster.run(n));
    wait_for_voters(api, 3);
    call::<Value>(api, "PUT", "/v1/files/go", json!("now"));
    assert_eq!((status(170).state, status(0).attempts), (StepState::Succeeded, 1));
}
