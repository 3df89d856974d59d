//! A year of the manual's weekly job on PostgreSQL, against a model of it that shares no code with DML.

mod oracle;

use std::{
    process::Command,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use dml::{
    Client,
    net::workflows::{Connections, WorkflowOptions, check},
    view::{NewBackfill, NewWorkflow, RunState, RunView, StepState},
};
use tokio::net::{TcpListener, TcpStream};

use self::oracle::{Oracle, Order, orders_of};
use super::{output_of, setting};
use crate::workflow_support::{cluster, wait};

/// The Monday on which week 0 starts. The year includes both changes of daylight saving time.
const FIRST_DAY: &str = "date '2024-01-01'";

const QUIET_WEEK: i64 = 9;

/// Returns the first code block in a language from the manual's page.
fn documented(language: &str) -> String {
    let page = std::fs::read_to_string("docs/guides/weekly-job.md").unwrap();
    let (_, rest) = page.split_once(&format!("```{language}\n")).unwrap();
    rest.split_once("```").unwrap().0.into()
}

fn psql(sql: &str) -> String {
    let mut command = Command::new("psql");
    command.args(["-XAtq", "-Udml", "-h127.0.0.1", "-p", &setting("POSTGRES_PORT"), "-c", sql, "dml"]);
    output_of(command.env("PGPASSWORD", setting("PASSWORD")))
}

/// Starts a relay to PostgreSQL that drops new connections while `is_down` is set, and returns its port.
async fn start_relay(is_down: Arc<AtomicBool>) -> u16 {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();
    let address = format!("127.0.0.1:{}", setting("POSTGRES_PORT"));
    tokio::spawn(async move {
        while let Ok((mut client, _)) = listener.accept().await {
            if !is_down.load(Ordering::SeqCst) {
                let mut server = TcpStream::connect(&address).await.unwrap();
                client.set_nodelay(true).unwrap();
                server.set_nodelay(true).unwrap();
                tokio::spawn(async move { tokio::io::copy_bidirectional(&mut client, &mut server).await });
            }
        }
    });
    port
}

/// The real job and its model, which get the same orders and runs.
struct Job<'a> {
    client: &'a Client,
    oracle: Oracle,
}

impl Job<'_> {
    async fn apply(&self, source: &str) {
        let mut new = NewWorkflow::new(source);
        // The real clock must start no run.
        new.paused = true;
        self.client.apply_workflow(&new).await.unwrap();
    }

    fn insert(&mut self, orders: Vec<Order>) {
        let mut rows = Vec::new();
        for order in orders {
            let id = self.oracle.orders.len();
            rows.push(format!("({id}, {}, {FIRST_DAY} + {}, '{}')", order.customer, order.day, order.amount));
            self.oracle.orders.push(order);
        }
        psql(&format!("insert into shop_orders (id, customer, placed, amount) values {}", rows.join(", ")));
    }

    /// Backfills the weeks from `first` to `last`, and returns the IDs of the runs that this starts.
    async fn start(&self, first: i64, last: i64, rerun: bool) -> Vec<String> {
        let ends = psql(&format!("select {FIRST_DAY} + {}, {FIRST_DAY} + {}", 7 * first + 7, 7 * last + 7));
        let (from, to) = ends.split_once('|').unwrap();
        let mut new = NewBackfill::default();
        new.from = from.into();
        new.to = Some(to.into());
        new.rerun = rerun;
        let runs = self.client.backfill("weekly-job", &new).await.unwrap().runs;
        runs.into_iter().filter(|run| !run.existed).map(|run| run.id).collect()
    }

    /// Waits for a week's run, and checks its decision.
    async fn finish(&mut self, week: i64, id: &str) -> RunView {
        let run = wait(self.client, id).await;
        assert_eq!(run.summary.state, RunState::Succeeded, "week {week}: {run:#?}");
        let challenger_wins = self.oracle.run(week);
        assert_eq!(run.steps["contest"].status.outputs["challenger_wins"], challenger_wins, "week {week}");
        run
    }

    async fn run(&mut self, week: i64, rerun: bool) -> RunView {
        let ids = self.start(week, week, rerun).await;
        self.finish(week, &ids[0]).await
    }

    fn assert_published(&self) {
        let table = psql(&format!(
            "select week - {FIRST_DAY}, customer, expected_spend from spend_scores order by 1, 2"
        ));
        assert_eq!(table.lines().count(), self.oracle.published.len());
        for (line, ((week, customer), expected)) in table.lines().zip(&self.oracle.published) {
            let (key, score) = line.rsplit_once('|').unwrap();
            assert_eq!(key, format!("{}|{customer}", 7 * week));
            assert!((score.parse::<f64>().unwrap() - expected).abs() < 1e-4, "{line}: expected {expected}");
        }
    }
}

#[test]
fn the_example_is_the_documented_definition() {
    let source = documented("toml");
    assert_eq!(source, std::fs::read_to_string("examples/workflows/weekly-job.toml").unwrap());
    let checked = check(&source);
    assert!(checked.errors.is_empty(), "{:?}", checked.errors);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs DuckDB and the servers of tests/transfers/run.sh"]
async fn a_year_of_runs_publishes_the_right_scores() {
    let is_down = Arc::new(AtomicBool::new(false));
    let port = start_relay(Arc::clone(&is_down)).await;
    let connection = format!(
        "[warehouse]\nurl = 'postgres://dml@127.0.0.1:{port}/dml'\npassword = {{ env = 'TRANSFERS_PASSWORD' }}"
    );
    let mut options = WorkflowOptions::default();
    options.connections = Connections::parse(&connection).unwrap();
    let cluster = cluster(options).await;
    let client = cluster.client();
    let mut job = Job { client: &client, oracle: Oracle::default() };
    let source = documented("toml");
    psql(&documented("sql"));
    job.apply(&source).await;
    job.insert((-5..0).flat_map(orders_of).collect());

    for week in 0..52 {
        if week != QUIET_WEEK {
            job.insert(orders_of(week));
        }
        match week {
            // A new column.
            15 => {
                psql("alter table shop_orders add channel text default 'web'");
                job.run(week, false).await;
            }
            // A retyped column stops the run, until the definition is corrected.
            22 => {
                psql("alter table shop_orders alter amount type text");
                let failed = wait(&client, &job.start(week, week, false).await[0]).await;
                let error = failed.steps["orders"].status.error.clone().unwrap();
                assert!(error.contains("column 'amount' is text, not float"), "{error}");
                assert_eq!(failed.steps["fit"].status.state, StepState::Skipped);
                job.assert_published();
                let corrected = "select id, customer, placed, cast(amount as numeric(10, 2)) as amount from";
                job.apply(&source.replace("select * from", corrected)).await;
                job.run(week, true).await;
            }
            // Late rows of a known and of a new customer, and a rerun of their week.
            28 => {
                job.insert([3, 99].map(|customer| Order { customer, day: 7 * 26 + 6, amount: 80.5 }).into());
                job.run(week, false).await;
                let serving = client.deployment("spend", Duration::ZERO).await.unwrap().serving;
                let rerun = job.run(26, true).await;
                let notes = &rerun.steps["promote"].status.notes;
                assert!(notes.iter().any(|note| note.code == "newer-model-kept"), "{notes:?}");
                assert_eq!(client.deployment("spend", Duration::ZERO).await.unwrap().serving, serving);
                job.assert_published();
            }
            // Two weeks get no run, and the database is still down when the job catches up.
            40 | 41 => {}
            42 => {
                is_down.store(true, Ordering::SeqCst);
                let ids = job.start(0, week, false).await;
                assert_eq!(ids.len(), 3);
                loop {
                    let run = client.run(&ids[0], Duration::from_millis(50)).await.unwrap();
                    let fetch = &run.steps["fetch"].status;
                    assert!(!fetch.state.is_final(), "{fetch:?}");
                    if fetch.state == StepState::Retrying {
                        break;
                    }
                }
                is_down.store(false, Ordering::SeqCst);
                for (missed, id) in (40..).zip(&ids) {
                    job.finish(missed, id).await;
                }
            }
            _ => {
                job.run(week, false).await;
            }
        }
    }

    job.assert_published();
    assert_eq!(psql("select count(distinct week) from spend_scores"), "51");
    // Both outcomes of the comparison are common.
    let models: u32 = psql("select count(distinct model) from spend_scores").parse().unwrap();
    assert!((10..42).contains(&models), "{models}");
}
