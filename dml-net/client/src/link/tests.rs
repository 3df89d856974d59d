mod balance;

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};

use axum::{
    Json, Router,
    body::Body,
    extract::{Path, Request as HttpRequest},
    routing::{get, post, put},
};
use dml_core::{
    ErrorCode,
    lease::{Lease, Slot, WorkUnit},
    member::{Member, NodeId},
    node::{Report, WorkOutcome},
    swim::Health,
};
use dml_net_protocol::{
    routes::BatchResponses,
    view::{NodeView, Page},
};
use dml_net_transport::{
    discovery::StaticAddresses,
    handshake::{self, ClusterId, Hello},
    peer::{self, InProcess},
    server::serve,
};
use futures_util::{future::join_all, stream};
use http_body_util::BodyExt;

use super::*;

fn at(n: u8) -> SocketAddr {
    ([10, 0, 0, n], 7301).into()
}

/// A stub db node that responds to every request with its number. Node 1 never responds to long polls, and
/// any node can be made to hang.
#[derive(Clone, Default)]
struct Stub {
    n: u8,
    hangs: Arc<AtomicBool>,
    requests: Arc<AtomicUsize>,
    /// The peers that it reports, and whether each is active.
    others: Arc<Mutex<Vec<(u8, bool)>>>,
}

fn response_of(n: u8) -> Response {
    Response::Found(Digest::of(&[n]))
}

impl Stub {
    fn new(n: u8) -> Self {
        Self { n, ..Self::default() }
    }

    fn router(&self) -> Router {
        let for_ask = self.clone();
        let for_list = self.clone();
        let for_hello = self.clone();
        let for_health = self.clone();
        Router::new()
            .route("/v1/ask", post(async move |Json(call): Json<Call>| for_ask.respond(&call.request).await))
            .route("/v1/nodes", get(async move || for_list.list().await))
            .route(handshake::PATH, get(async move || for_hello.hello().await))
            .route("/healthz", get(async move || for_health.hang().await))
    }

    async fn hang(&self) {
        if self.hangs.load(Relaxed) {
            std::future::pending::<()>().await;
        }
    }

    async fn respond(&self, request: &Request) -> Json<Response> {
        self.requests.fetch_add(1, Relaxed);
        self.hang().await;
        if let Request::Watch { wait_ms: 1.., .. } = request
            && self.n == 1
        {
            std::future::pending::<()>().await;
        }
        Json(response_of(self.n))
    }

    async fn list(&self) -> Json<Page<NodeView>> {
        self.hang().await;
        let view = |(n, active): (u8, bool)| {
            let health = if active { Health::Active } else { Health::Failed };
            NodeView::db(&NodeId::new(n.into()).to_string(), Some(at(n)), health, 0, Duration::ZERO)
        };
        let others = self.others.lock().expect("no panic").clone();
        Json(Page { items: others.into_iter().map(view).collect(), next_cursor: None })
    }

    async fn hello(&self) -> Json<Hello> {
        self.hang().await;
        let me = Member { id: NodeId::new(self.n.into()), address: at(self.n), generation: 1 };
        Json(Hello::new(ClusterId::default(), me))
    }
}

fn stubs<const N: usize>() -> (InProcess, [Stub; N]) {
    let network = InProcess::default();
    let stubs = std::array::from_fn(|n| Stub::new(n as u8 + 1));
    stubs.iter().for_each(|stub: &Stub| network.insert(at(stub.n), stub.router()));
    (network, stubs)
}

fn watch(wait_ms: u64) -> Request {
    Request::Watch { id: Digest::of(b"x"), seen: 0, wait_ms }
}

fn discovering_link(network: &InProcess, addresses: &[u8]) -> Link {
    let fixed = StaticAddresses(addresses.iter().map(|n| at(*n)).collect());
    Link::discover(Discovery::new(vec![Box::new(fixed)]), network.dial())
}

/// Sends a request, and returns the number of the node that responded and the elapsed time.
async fn ask(link: &Link, wait_ms: u64) -> (Option<u8>, Duration) {
    let start = Instant::now();
    let response = link.ask(&watch(wait_ms)).await;
    let responder = response.ok().and_then(|response| (0..10).find(|n| response_of(*n) == response));
    (responder, start.elapsed())
}

async fn until(what: &str, mut done: impl FnMut() -> bool) {
    for _ in 0..1000 {
        if done() {
            return;
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    panic!("timed out waiting until {what}");
}

fn activity(link: &Link) -> Vec<bool> {
    let mut nodes = link.nodes();
    nodes.sort();
    nodes.into_iter().map(|(_, _, active, _)| active).collect()
}

#[tokio::test(start_paused = true)]
async fn a_hung_node_does_not_block_requests() {
    let (network, [one, two]) = stubs();
    let link = Link::new([network.dial().peer(at(1)), network.dial().peer(at(2))]);
    assert_eq!(ask(&link, 0).await, (Some(1), Duration::ZERO));
    one.hangs.store(true, Relaxed);
    let (responder, time) = ask(&link, 0).await;
    assert!(responder == Some(2) && time <= IDLE_TIMEOUT, "{responder:?} after {time:?}");
    assert_eq!(ask(&link, 0).await, (Some(2), Duration::ZERO), "the first node is not tried again");
    assert_eq!((one.requests.load(Relaxed), two.requests.load(Relaxed)), (2, 2));
    assert_eq!(activity(&link), [false, true]);
}

#[tokio::test(start_paused = true)]
async fn nodes_behind_a_partition_cost_one_timeout_together() {
    let (network, nodes) = stubs::<5>();
    let link = Link::new(nodes.iter().map(|node| network.dial().peer(at(node.n))));
    nodes[..3].iter().for_each(|node| node.hangs.store(true, Relaxed));
    let (responder, time) = ask(&link, 0).await;
    assert!(
        responder == Some(4) && time < IDLE_TIMEOUT + hedge::PROBE_TIMEOUT,
        "{responder:?} after {time:?}"
    );
    assert_eq!(ask(&link, 0).await, (Some(4), Duration::ZERO));
}

#[tokio::test(start_paused = true)]
async fn waiting_for_a_cleanup_does_not_fail_an_in_process_node() {
    use dml_net_protocol::retention::{DUE, DUE_WAIT};
    let never_due = async || {
        tokio::time::sleep(DUE_WAIT).await;
        Json(false)
    };
    let link = Link::new([Peer::router(Router::new().route(DUE, post(never_due)))]);
    assert!(!link.is_cleanup_due().await.unwrap());
    assert_eq!(activity(&link), [true]);
}

#[tokio::test(start_paused = true)]
async fn a_request_waits_for_a_node_to_recover() {
    let (network, [one, two]) = stubs();
    let link = Link::new([network.dial().peer(at(1)), network.dial().peer(at(2))]);
    [1, 2].into_iter().for_each(|n| network.remove(at(n)));
    let (responder, time) = ask(&link, 0).await;
    assert!(responder.is_none() && time > RETRY_TIMEOUT - MAX_BACKOFF && time <= RETRY_TIMEOUT, "{time:?}");
    assert!(link.ask(&Request::Workers).await.is_err(), "no node is running");
    let returning = async {
        tokio::time::sleep(Duration::from_secs(5)).await;
        network.insert(at(2), two.router());
    };
    let ((responder, time), ()) = tokio::join!(ask(&link, 0), returning);
    assert!(
        responder == Some(2) && time <= Duration::from_secs(5) + MAX_BACKOFF,
        "{responder:?} after {time:?}"
    );
    assert_eq!(one.requests.load(Relaxed), 0);
}

#[tokio::test(start_paused = true)]
async fn nodes_are_learned_from_peers_and_stay_in_the_table() {
    let (network, [one, two, three]) = stubs();
    let link = discovering_link(&network, &[1]);
    *one.others.lock().expect("no panic") = vec![(2, true)];
    until("two are known", || activity(&link) == [true, true]).await;
    network.remove(at(1));
    assert_eq!(ask(&link, 0).await.0, Some(2), "the node that was not configured responds");
    until("the first is in the table as inactive", || activity(&link) == [false, true]).await;
    *two.others.lock().expect("no panic") = vec![(1, false), (3, true)];
    until("the third is known", || activity(&link) == [false, true, true]).await;
    network.insert(at(1), one.router());
    until("the first is back", || activity(&link) == [true, true, true]).await;
    network.remove(at(3));
    until("the idle node's failure is detected", || activity(&link) == [true, true, false]).await;
    drop((three, link));
}

#[tokio::test(start_paused = true)]
async fn peers_are_learned_before_the_first_node_can_fail() {
    let (network, [one, two, _three]) = stubs();
    *one.others.lock().expect("no panic") = vec![(2, true)];
    let link = discovering_link(&network, &[1]);
    tokio::time::sleep(Duration::from_millis(10)).await;
    assert_eq!(link.nodes().len(), 2, "the first node is queried as soon as it is found");
    tokio::time::sleep(Duration::from_secs(5)).await;
    for node in [one, two] {
        node.others.lock().expect("no panic").push((3, true));
    }
    tokio::time::sleep(Duration::from_secs(2)).await;
    assert_eq!(link.nodes().len(), 3, "a new cluster is polled more often");
}

#[tokio::test(start_paused = true)]
async fn stopped_nodes_among_the_seeds_do_not_delay_the_first_request() {
    // Each link orders the nodes at random.
    for wait_ms in [0, 20_000].repeat(10) {
        let (network, stubs) = stubs::<3>();
        stubs[..2].iter().for_each(|stub| stub.hangs.store(true, Relaxed));
        let link = discovering_link(&network, &[1, 2, 3]);
        let (responder, elapsed) = ask(&link, wait_ms).await;
        assert_eq!(responder, Some(3));
        assert!(elapsed < Duration::from_secs(1), "{elapsed:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_link_starts_without_nodes() {
    let (network, [one]) = stubs();
    network.remove(at(1));
    let link = discovering_link(&network, &[1]);
    assert!(link.ask(&Request::Workers).await.is_err(), "no node is running yet");
    network.insert(at(1), one.router());
    let (responder, time) = ask(&link, 0).await;
    assert!(responder == Some(1) && time <= MAX_BACKOFF, "{responder:?} after {time:?}");
    let weak = Arc::downgrade(&link.shared);
    drop(link);
    until("the link is freed", || weak.upgrade().is_none()).await;
}

#[tokio::test(start_paused = true)]
async fn a_long_poll_fails_over_when_its_node_hangs_or_dies() {
    for gone in [false, true] {
        let (network, [one, _two]) = stubs();
        let link = discovering_link(&network, &[1, 2]);
        until("both are known", || activity(&link) == [true, true]).await;
        // Remove the second node briefly, so that the first becomes the preferred one.
        network.remove(at(2));
        assert_eq!(ask(&link, 0).await.0, Some(1));
        network.insert(at(2), Stub::new(2).router());
        until("both are active", || activity(&link) == [true, true]).await;
        let fault = async {
            tokio::time::sleep(Duration::from_secs(30)).await;
            assert_eq!(one.requests.load(Relaxed), 2, "the long poll waits at the first node");
            if gone {
                network.remove(at(1));
            } else {
                one.hangs.store(true, Relaxed);
            }
        };
        let ((responder, time), ()) = tokio::join!(ask(&link, 300_000), fault);
        let limit = Duration::from_secs(30) + if gone { Duration::ZERO } else { Duration::from_secs(8) };
        assert!(responder == Some(2) && time <= limit, "{responder:?} after {time:?}");
    }
}

/// A db node on its own runtime. Shutting that down closes its listener and connections, like killing a
/// process.
struct Process(Option<tokio::runtime::Runtime>, SocketAddr);

impl Process {
    fn start(stub: &Stub, address: &str) -> Self {
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build();
        let runtime = runtime.expect("a runtime");
        let listener = std::net::TcpListener::bind(address).expect("a free port");
        listener.set_nonblocking(true).expect("nonblocking mode");
        let address = listener.local_addr().expect("a bound socket");
        let router = stub.router();
        runtime.spawn(async move {
            let listener = tokio::net::TcpListener::from_std(listener).expect("within a runtime");
            serve(listener, router, std::future::pending()).await;
        });
        Self(Some(runtime), address)
    }

    fn kill(&mut self) {
        self.0.take().expect("the process is running").shutdown_background();
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        if let Some(runtime) = self.0.take() {
            runtime.shutdown_background();
        }
    }
}

#[tokio::test]
async fn over_sockets_failover_is_immediate() {
    let one = Stub::new(1);
    let two = Stub::new(2);
    let mut first = Process::start(&one, "127.0.0.1:0");
    let mut second = Process::start(&two, "127.0.0.1:0");
    let dial = peer::http();
    let link = Link::new([dial.peer(first.1), dial.peer(second.1)]);
    let killing = async {
        while one.requests.load(Relaxed) == 0 {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        first.kill();
    };
    let ((responder, time), ()) = tokio::join!(ask(&link, 300_000), killing);
    assert!(
        responder == Some(2) && time < Duration::from_secs(2),
        "killed in a long poll: {responder:?} after {time:?}"
    );
    second.kill();
    let address = first.1.to_string();
    let returning = async {
        tokio::time::sleep(Duration::from_millis(300)).await;
        first = Process::start(&one, &address);
    };
    let ((responder, time), ()) = tokio::join!(ask(&link, 0), returning);
    assert!(
        responder == Some(1) && time < Duration::from_secs(3),
        "all were dead: {responder:?} after {time:?}"
    );
}

#[tokio::test]
async fn over_sockets_a_node_that_accepts_but_never_responds_times_out() {
    let hole = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let good = Process::start(&Stub::new(2), "127.0.0.1:0");
    let dial = peer::http();
    let link = Link::new([dial.peer(hole.local_addr().expect("a bound socket")), dial.peer(good.1)]);
    let (responder, time) = ask(&link, 0).await;
    let margin = Duration::from_secs(2);
    assert!(
        responder == Some(2) && time >= IDLE_TIMEOUT && time < IDLE_TIMEOUT + margin,
        "{responder:?} after {time:?}"
    );
    // A large body gets stuck in the socket's buffers.
    let hung = Link::new([dial.peer(hole.local_addr().expect("a bound socket"))]);
    let start = Instant::now();
    let node = hung.next(&BTreeSet::new()).expect("the link has a node");
    let body = Bytes::from(vec![0; 64 << 20]);
    let rpc = RpcRequest::post("/", OCTET_STREAM, body);
    let result = hung.attempt(&node, &rpc, Duration::from_millis(300)).await;
    assert!(matches!(result, Err(RpcError::TimedOut(_))) && start.elapsed() < margin, "{result:?}");
}

#[tokio::test]
async fn a_truncated_response_with_a_huge_content_length_fails() {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let link = Link::new([peer::http().peer(listener.local_addr().unwrap())]);
    tokio::spawn(async move {
        let (mut socket, _) = listener.accept().await?;
        socket.read_u8().await?;
        socket.write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 1000000000000000000\r\n\r\nfew").await?;
        socket.shutdown().await?;
        socket.read_to_end(&mut Vec::new()).await
    });
    let node = link.next(&BTreeSet::new()).unwrap();
    let result = link
        .attempt(&node, &RpcRequest::post("/", OCTET_STREAM, Bytes::new()), Duration::from_secs(60))
        .await;
    assert!(matches!(result, Err(RpcError::BodyFailed(_))), "{result:?}");
}

#[tokio::test]
async fn an_in_process_blob_is_not_copied() {
    static BLOB: [u8; 100] = [7; 100];
    let node = Router::new().route("/v1/blobs/{digest}", get(async || Bytes::from_static(&BLOB)));
    let blob = Link::new([Peer::router(node)]).blob(Digest::of(&BLOB)).await.unwrap();
    assert_eq!(blob.as_ptr(), BLOB.as_ptr());
}

#[tokio::test(start_paused = true)]
async fn slow_blob_transfers_succeed_while_they_progress() {
    let second = Duration::from_secs(1);
    let slow = move |parts: usize| {
        Body::from_stream(stream::unfold(0, move |n| async move {
            tokio::time::sleep(second * if n < parts { 2 } else { 1000 }).await;
            (n < 9).then(|| (Ok::<_, std::io::Error>(Bytes::from(vec![n as u8; 10])), n + 1))
        }))
    };
    let blob: Vec<u8> = (0..9).flat_map(|n| [n; 10]).collect();
    let digest = Digest::of(&blob);
    let stuck = Router::new().route("/v1/blobs/{digest}", get(async move || slow(5)));
    let steady = async |body: Body| {
        let mut body = body;
        let mut length = 0;
        while let Some(Ok(frame)) = body.frame().await {
            length += frame.into_data().map_or(0, |data| data.len());
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
        format!("{length}")
    };
    let late = async move || {
        tokio::time::sleep(second * 2).await;
        slow(99)
    };
    let moving = Router::new().route("/v1/blobs/{digest}", get(late).put(steady));
    // Only a peer with an address receives bodies in chunks.
    let network = InProcess::default();
    network.insert(at(2), moving);
    let link = Link::new([Peer::router(stuck), network.dial().peer(at(2))]);
    let start = Instant::now();
    assert_eq!(link.blob(digest).await.expect("the second has it"), blob);
    // The first node sends five chunks and stalls. The second sends late headers, nine chunks and the end of
    // the body.
    assert_eq!(start.elapsed(), second * 10 + IDLE_TIMEOUT + second * 22);
    let large = vec![7; 20 * (256 << 10)];
    assert_eq!(link.put_blob(large.clone()).await.expect("the upload progresses"), Digest::of(&large));
}

/// Returns a node that responds to blob requests with `problem`, and its request counter.
fn failing_node(problem: Problem) -> (Peer, Arc<AtomicUsize>) {
    let count = Arc::new(AtomicUsize::new(0));
    let counted = count.clone();
    let response = async move |_: HttpRequest| {
        counted.fetch_add(1, Relaxed);
        problem
    };
    (Peer::router(Router::new().route("/v1/blobs/{digest}", get(response.clone()).put(response))), count)
}

#[tokio::test(start_paused = true)]
async fn a_request_that_one_node_fails_goes_to_the_next() {
    let blob = Bytes::from_static(b"a blob");
    let digest = Digest::of(&blob);
    let kept = blob.clone();
    let keeps =
        get(
            async move |Path(requested): Path<String>| {
                if requested == digest.to_string() { Ok(kept) } else { Err(Problem::not_found("not here")) }
            },
        );
    let good = Peer::router(Router::new().route("/v1/blobs/{digest}", put(async || "").merge(keeps)));
    let (lacks, _) = failing_node(Problem::not_found("not here"));
    let (full, _) = failing_node(Problem::of(ErrorCode::DiskFull, "no space"));
    let (alone, _) = failing_node(Problem::new(StatusCode::SERVICE_UNAVAILABLE, "no-answer", "cut off"));
    let stranger = Peer::router(Router::new());
    for failing in [&lacks, &full, &alone, &stranger] {
        let link = Link::new([failing.clone(), good.clone()]);
        assert_eq!(link.blob(digest).await.expect("the other has it"), blob);
        let link = Link::new([failing.clone(), good.clone()]);
        assert_eq!(
            link.put_blob(blob.clone()).await.ok(),
            (!std::ptr::eq(failing, &lacks)).then_some(digest)
        );
    }
    let corrupts = Peer::router(Router::new().route("/v1/blobs/{digest}", get(async || "a blot")));
    let link = Link::new([corrupts, good.clone()]);
    assert_eq!(link.blob(digest).await.expect("the other node has an intact replica"), blob);
    let link = Link::new([lacks.clone(), good.clone()]);
    let start = Instant::now();
    let nowhere = link.blob(Digest::of(b"another")).await;
    assert!(matches!(nowhere, Err(LinkError::NoBlob(_))), "{nowhere:?}");
    assert_eq!(start.elapsed(), Duration::ZERO);
}

#[tokio::test(start_paused = true)]
async fn a_blob_of_a_dead_node_is_requested_again() {
    let network = InProcess::default();
    let blob = Bytes::from_static(b"a blob");
    let copy = blob.clone();
    network.insert(at(1), Router::new().route("/v1/blobs/{digest}", get(async move || copy)));
    let requests = Arc::new(AtomicUsize::new(0));
    let copied = blob.clone();
    // The replica arrives between the first request and the second.
    let repaired = async move || match requests.fetch_add(1, Relaxed) {
        0 => Err(Problem::not_found("not here yet")),
        _ => Ok(copied),
    };
    network.insert(at(2), Router::new().route("/v1/blobs/{digest}", get(repaired)));
    let link = Link::new([network.dial().peer(at(1)), network.dial().peer(at(2))]);
    assert_eq!(link.blob(Digest::of(&blob)).await.expect("the first has it"), blob);
    network.remove(at(1));
    assert_eq!(link.blob(Digest::of(&blob)).await.expect("the second has it by now"), blob);
}

#[tokio::test(start_paused = true)]
async fn a_rejection_is_final_and_a_busy_node_is_retried() {
    let (good, requests) = failing_node(Problem::new(StatusCode::OK, "", ""));
    let (refuses, refused) = failing_node(Problem::of(ErrorCode::DigestMismatch, "no"));
    let link = Link::new([refuses, good.clone()]);
    let refusal = link.put_blob("x").await;
    assert!(matches!(&refusal, Err(LinkError::Problem(problem)) if problem.status == 400), "{refusal:?}");
    assert_eq!((refused.load(Relaxed), requests.load(Relaxed)), (1, 0));

    for code in ["unavailable", "too-much-at-once"] {
        let (busy, requests) = failing_node(Problem::new(StatusCode::SERVICE_UNAVAILABLE, code, "not now"));
        let start = Instant::now();
        let result = Link::new([busy]).put_blob("x").await;
        let is_busy = matches!(&result, Err(LinkError::Problem(problem)) if problem.status == 503);
        assert!(is_busy, "{result:?}");
        assert!(start.elapsed() <= RETRY_TIMEOUT && requests.load(Relaxed) > 10);
    }

    let (full, requests) = failing_node(Problem::of(ErrorCode::DiskFull, "no space"));
    let full = Link::new([full]).put_blob("x").await;
    assert!(matches!(&full, Err(LinkError::Problem(problem)) if problem.status == 507), "{full:?}");
    assert_eq!(requests.load(Relaxed), 1);
}

#[tokio::test]
async fn reports_are_batched_and_failed_ones_are_retried_individually() {
    let groups = Arc::new(AtomicUsize::new(0));
    let singles = Arc::new(AtomicUsize::new(0));
    let all = groups.clone();
    let each = singles.clone();
    let is_odd = |call: &Call| {
        let Request::Report(Report { lease, .. }) = call.request else { panic!("only reports are batched") };
        lease.epoch % 2 == 1
    };
    let batched = async move |Json(requests): Json<Vec<Call>>| {
        all.fetch_add(1, Relaxed);
        let response = |request| {
            if is_odd(request) { Err(Problem::unavailable("busy")) } else { Ok(response_of(0)) }
        };
        Json::<BatchResponses>(requests.iter().map(response).collect())
    };
    let alone = async move |Json(request): Json<Call>| {
        each.fetch_add(1, Relaxed);
        assert!(is_odd(&request), "a successful report was resent");
        Json(response_of(1))
    };
    let router = Router::new().route("/v1/asks", post(batched)).route("/v1/ask", post(alone));
    let link = Link::new([Peer::router(router)]);
    let report = |epoch: u64| {
        let slot = Slot { job: Digest::of(b"job"), round: 0, piece: WorkUnit::Unit(0) };
        let lease = Lease { slot, root: slot.job, epoch };
        Request::report(lease, WorkOutcome::Released { pause_ms: 0 })
    };
    let reports = (0..100).map(async |epoch| link.report(&report(epoch), None).await.0.unwrap());
    let responses = join_all(reports).await;
    assert!(responses.iter().enumerate().all(|(i, response)| *response == response_of((i % 2) as u8)));
    assert_eq!(singles.load(Relaxed), 50);
    assert!(groups.load(Relaxed) < 10, "{} requests", groups.load(Relaxed));
}

#[tokio::test(start_paused = true)]
async fn a_ledger_request_outlasts_the_first_election_but_not_a_lost_majority() {
    use dml_net_protocol::{backup::REFERS, ledger};

    for (elected_at, succeeds) in [(6, true), (100, false)] {
        let start = Instant::now();
        let respond = async move || {
            tokio::time::sleep(Duration::from_millis(2400)).await;
            match start.elapsed().as_secs() {
                ..4 => Err(Problem::unavailable("this db node has just started")),
                seconds if seconds < elected_at => {
                    Err(ledger::no_quorum("they have not elected a leader yet"))
                }
                _ => Ok(Json(true)),
            }
        };
        let network = InProcess::default();
        network.insert(at(1), Stub::new(1).router().route(REFERS, post(respond)));
        let key = dml_core::ledger::Key::parse(dml_core::ledger::Namespace::File, "a", "default").unwrap();
        let result = discovering_link(&network, &[1]).ledger_refers(&key, Digest::MIN).await;
        assert_eq!((result.is_ok(), start.elapsed().as_secs()), (succeeds, 7));
    }
}
