//! Tests of the event loop under overload.

use dml_core::{
    Body, Dataset, Plan,
    dataset::Chunk,
    job::{Job, JobSpec, Work},
    node::Claim,
};
use futures_util::FutureExt;

use super::*;
use crate::Db;

#[tokio::test]
async fn requests_wait_while_the_queue_is_full() {
    let (sender, mut messages) = mpsc::channel(INBOX_CAPACITY);
    let inbox = Arc::new(Inbox { sender, tickets: AtomicU64::new(1) });
    let ask = |_| {
        let inbox = inbox.clone();
        tokio::spawn(async move { inbox.ask(Request::Workers).await })
    };
    let tasks: Vec<_> = (0..INBOX_CAPACITY + 10).map(ask).collect();
    while messages.len() < INBOX_CAPACITY {
        tokio::task::yield_now().await;
    }
    for _ in &tasks {
        let Some(InboxMessage::Request(_, _, requester)) = messages.recv().await else {
            panic!("expected a request")
        };
        requester.reply.send(Response::Done.into()).expect("the caller is waiting");
    }
    for tasks in tasks {
        assert_eq!(tasks.await.expect("no panic"), Some(Response::Done));
    }
}

/// Starts a node with a job of two work units.
async fn node_with_job() -> Db {
    let db = Db::in_memory().unwrap();
    let chunks = vec![Chunk { digest: Digest::MIN, rows: 1, bytes: 1 }];
    let table = Dataset { rows: 1, columns: Vec::new(), chunks };
    let work = Work::Predict { model: Digest::MIN, dataset: table.id() };
    let plan = Plan { rounds: 1, units: 2, fold: false };
    let job = Job::new(JobSpec { parent: None, role: "predict".into(), work, plan });
    for body in [Body::Dataset(table), Body::Job(job)] {
        db.ask(Request::Create { body, name: None }).await.unwrap();
    }
    db
}

async fn claim(db: &Db, worker: &str, slots: u32, wait_ms: u64) -> Vec<Assignment> {
    let claim =
        Claim { worker: worker.into(), slots, capacity: slots, have: Vec::new(), wait_ms, address: None };
    assignments(db.state.inbox.ask_extended(Request::Claim(claim).into()).await)
}

#[tokio::test(start_paused = true)]
async fn a_stall_does_not_count_against_leases() {
    let db = node_with_job().await;
    let live = claim(&db, "live", 1, 0).await[0].lease;
    let dead = claim(&db, "dead", 1, 0).await[0].lease;
    tokio::time::advance(Duration::from_secs(300)).await;
    assert_eq!(claim(&db, "idle", 2, 15_000).await, []);
    let renewal = Request::Renew { worker: "live".into(), leases: vec![live] };
    assert_eq!(db.ask(renewal).await.unwrap(), Response::Lost(Vec::new()));
    let reassigned: Vec<_> = claim(&db, "idle", 2, 6_000).await.iter().map(|work| work.lease.slot).collect();
    assert_eq!(reassigned, [dead.slot]);
}

#[tokio::test(start_paused = true)]
async fn work_is_released_if_its_response_is_never_read() {
    let db = node_with_job().await;
    let mut abandoned = Box::pin(claim(&db, "gone", 2, 0));
    assert!(abandoned.as_mut().now_or_never().is_none());
    assert_eq!(claim(&db, "other", 2, 0).await, []);
    drop(abandoned);
    assert_eq!(claim(&db, "other", 2, 0).await.len(), 2);
}

#[tokio::test(start_paused = true)]
async fn a_congested_node_registers_a_worker_but_grants_it_work_only_later() {
    let db = node_with_job().await;
    let slow = (0..100).map(|_| db.state.admission.monitor(tokio::time::sleep(Duration::from_secs(5))));
    let claims = async {
        tokio::time::sleep(Duration::from_secs(1)).await;
        for (wait_ms, units) in [(1000, 0), (20_000, 1)] {
            let claim =
                Claim { worker: "w".into(), slots: 1, capacity: 1, have: Vec::new(), wait_ms, address: None };
            let response =
                crate::dispatch::dispatch_extended(&db, Request::Claim(claim).into()).await.unwrap();
            assert_eq!(assignments(Some(response)).len(), units);
            assert_eq!(db.state.inbox.inspect(|node| node.workers().len()).await, Some(1));
        }
    };
    tokio::join!(futures_util::future::join_all(slow), claims);
}

#[tokio::test(start_paused = true)]
async fn congestion_does_not_count_against_leases() {
    let db = node_with_job().await;
    assert_eq!(claim(&db, "silent", 2, 0).await.len(), 2);
    let slow = (0..100).map(|_| db.state.admission.monitor(tokio::time::sleep(Duration::from_secs(60))));
    futures_util::future::join_all(slow).await;
    assert_eq!(claim(&db, "idle", 2, 15_000).await, []);
    assert_eq!(claim(&db, "idle", 2, 6_000).await.len(), 2);
}

#[test]
fn only_further_copies_of_a_workers_request_can_be_shed() {
    let renewal = Request::Renew { worker: "w".into(), leases: Vec::new() };
    let cancel = Request::Cancel { id: Digest::MIN };
    let mut last_ticket = 0;
    let repeats =
        [(1, &renewal), (2, &cancel), (1, &renewal), (2, &cancel), (3, &renewal)].map(|(ticket, request)| {
            let message = Message::Ask { ticket, request: Box::new(request.clone()), time_ms: 0 };
            repeats_worker_request(&message, &mut last_ticket)
        });
    assert_eq!(repeats, [false, false, true, false, false]);
}
