//! Helpers that run workflows on an in-process cluster.

use std::time::Duration;

use dml::{
    Client, Cluster,
    cluster::Options,
    net::{worker::Resources, workflows::WorkflowOptions},
    view::{NewRun, RunState, RunView},
};

/// The time after which a run counts as stuck.
const RUN_TIMEOUT: Duration = Duration::from_secs(180);

/// Starts an in-memory cluster with one worker that has these options, and waits for its ledger.
pub(crate) async fn cluster(options: WorkflowOptions) -> Cluster {
    let mut resources = Resources::default();
    resources.workflows = options;
    let cluster = Cluster::builder()
        .options(Options { slots: 2, ..Options::default() })
        .resources(resources)
        .start()
        .unwrap();
    cluster.client().workflows(&Default::default()).await.unwrap();
    cluster
}

/// Waits for a run to end. Panics with its state if it is stuck.
pub(crate) async fn wait(client: &Client, id: &str) -> RunView {
    let mut latest = None;
    let watch = client.watch_run(id, |run| latest = Some(run.clone()));
    match tokio::time::timeout(RUN_TIMEOUT, watch).await {
        Ok(run) => run.unwrap(),
        Err(_) => panic!("the run did not end: {latest:#?}"),
    }
}

/// Runs a definition and returns the run once it has ended.
pub(crate) async fn run(client: &Client, source: &str) -> RunView {
    let started = client.start_run(&NewRun::source(source)).await.unwrap_or_else(|error| panic!("{error}"));
    wait(client, &started.summary.id).await
}

/// Like [`run`], but panics with the steps' errors and logs unless the run succeeds.
pub(crate) async fn succeed(client: &Client, source: &str) -> RunView {
    let run = run(client, source).await;
    if run.summary.state != RunState::Succeeded {
        let mut report = format!("{}: {:?}\n", run.summary.state.name(), run.summary.error);
        for (name, step) in run.ordered_steps() {
            report += &format!("{name}: {} {:?}\n", step.status.state.name(), step.status.error);
        }
        for log in client.run_logs(&run.summary.id, None, None).await.unwrap() {
            report += &format!("-- {}, attempt {}\n{}\n", log.step, log.attempt, log.text);
        }
        panic!("{report}");
    }
    run
}
