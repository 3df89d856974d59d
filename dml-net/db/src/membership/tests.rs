use std::net::SocketAddr;

use axum::body::Body;
use dml_core::swim::{Effect, Swim};
use dml_net_transport::{
    discovery::StaticAddresses,
    handshake::{ClusterId, HandshakeOutcome, greet},
    peer::{self, InProcess, Peer},
    server::serve,
};
use hyper::Request;

use super::*;

fn at(n: u8) -> SocketAddr {
    ([10, 0, 0, n], 7301).into()
}

fn member(n: u8, generation: u32) -> Member {
    Member { id: NodeId::new(n.into()), address: at(n), generation }
}

fn seeds(addresses: &[SocketAddr]) -> Discovery {
    Discovery::new(vec![Box::new(StaticAddresses(addresses.to_vec()))])
}

/// An in-process node and the changes that it reports.
struct Node {
    membership: Membership,
    changes: mpsc::UnboundedReceiver<Change>,
    running: tokio::task::JoinHandle<()>,
}

impl Node {
    /// Starts a node on the test's runtime, whose time is simulated.
    fn start(network: &InProcess, me: Member, discovery: Discovery) -> Self {
        let (membership, changes, run) =
            Membership::new(me, Vec::new(), discovery, network.dial(), Settings::default());
        network.insert(me.address, membership.router());
        Self { membership, changes, running: tokio::spawn(run) }
    }

    fn active(&self) -> Vec<u64> {
        let nodes = self.membership.nodes().into_iter();
        nodes.filter(|seen| seen.health.is_active()).map(|seen| seen.member.id.number()).collect()
    }

    /// Returns the changes reported since the last call.
    fn take_changes(&mut self) -> Vec<Change> {
        std::iter::from_fn(|| self.changes.try_recv().ok()).collect()
    }

    fn kill(self, network: &InProcess) {
        network.remove(self.membership.me().address);
        self.running.abort();
    }
}

async fn until(what: &str, mut done: impl FnMut() -> bool) -> Duration {
    let start = Instant::now();
    while !done() {
        assert!(start.elapsed() < Duration::from_secs(30), "timed out waiting until {what}");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    start.elapsed()
}

/// Starts a cluster whose nodes all use the first as their seed.
async fn cluster(network: &InProcess, size: u8) -> Vec<Node> {
    let start = |n| Node::start(network, member(n, 1), seeds(&[at(1)]));
    let nodes: Vec<Node> = (1..=size).map(start).collect();
    let converged = || nodes.iter().all(|node| node.active().len() == usize::from(size) - 1);
    until("they are one cluster", converged).await;
    nodes
}

#[tokio::test(start_paused = true)]
async fn nodes_find_each_other_through_a_seed_and_detect_a_failure() {
    let network = InProcess::default();
    let mut nodes = cluster(&network, 5).await;
    for (n, node) in (1..).zip(&mut nodes) {
        let mut reported = node.take_changes();
        reported.sort_by_key(|change| matches!(change, Change::Active(member) if member.id.number() > 0));
        assert_eq!(reported.len(), 4, "node {n} reports each member once: {reported:?}");
    }
    let dead = nodes.remove(0);
    dead.kill(&network);
    let gone = Change::Inactive { id: NodeId::new(1), left: false };
    let mut reported = vec![false; 4];
    let all_detected = || {
        nodes
            .iter_mut()
            .zip(&mut reported)
            .for_each(|(node, reported)| *reported |= node.take_changes().contains(&gone));
        reported.iter().all(|reported| *reported)
    };
    let time = until("all nodes detect the failure", all_detected).await;
    assert!(time < Duration::from_secs(3), "{time:?}");
    let health = |node: &Node| node.membership.nodes()[0].health;
    until("the table shows the failure", || nodes.iter().all(|node| health(node) == Health::Failed)).await;

    // The node restarts with another member as its seed.
    let back = Node::start(&network, member(1, 2), seeds(&[at(3)]));
    until("it is back", || back.active().len() == 4 && nodes.iter().all(|node| node.active().contains(&1)))
        .await;
    assert_eq!(nodes[2].take_changes().last(), Some(&Change::Active(member(1, 2))));
}

#[tokio::test(start_paused = true)]
async fn a_leaving_node_announces_it() {
    let network = InProcess::default();
    let mut nodes = cluster(&network, 3).await;
    let mut leaver = nodes.remove(2);
    let start = Instant::now();
    leaver.membership.leave().await;
    assert!(start.elapsed() < Duration::from_millis(100));
    leaver.take_changes();
    assert_eq!(leaver.changes.recv().await, None, "the channel closes after leaving");
    let departure = Change::Inactive { id: NodeId::new(3), left: true };
    for node in &mut nodes {
        until("the departure is reported", || node.take_changes().contains(&departure)).await;
    }
    let peer = network.dial().peer(at(3));
    assert!(
        greet(&peer, ClusterId::default(), None).await.expect("a response") == HandshakeOutcome::Stranger,
        "a node that has left rejects handshakes"
    );
    leaver.membership.leave().await;
}

#[tokio::test(start_paused = true)]
async fn a_node_that_meets_itself_or_strangers_stays_alone() {
    let network = InProcess::default();
    network.insert(at(8), Router::new());
    let discovery = seeds(&[at(1), at(7), at(8), at(9)]);
    let node = Node::start(&network, member(1, 1), discovery.clone());
    // The node is also reachable under another address, as if behind a proxy.
    network.insert(at(9), node.membership.router());
    // A node started from a copy of its disk, which records the original address.
    let moved = Member { address: at(7), ..member(1, 2) };
    let known = vec![member(1, 1), member(2, 1)];
    let (copy, mut changes, run) =
        Membership::new(moved, known, seeds(&[]), network.dial(), Settings::default());
    network.insert(at(7), copy.router());
    let copy_ends = tokio::spawn(run);
    tokio::time::sleep(Duration::from_secs(20)).await;
    assert_eq!(changes.recv().await, Some(Change::Copied(member(1, 1))));
    copy_ends.await.expect("the copy stops participating");
    assert_eq!(node.membership.nodes(), []);
    assert!(!discovery.refresh().await.contains(&at(9)), "the node recognizes its own second address");
}

#[tokio::test(start_paused = true)]
async fn a_node_restored_from_an_old_backup_does_not_participate() {
    let network = InProcess::default();
    let node = Node::start(&network, member(1, 1), seeds(&[at(2)]));
    let other = Node::start(&network, member(2, 7), seeds(&[at(1)]));
    until("they meet", || node.active() == [2]).await;
    other.kill(&network);
    until("it is gone", || node.active().is_empty()).await;
    let mut restored = Node::start(&network, member(2, 3), seeds(&[at(1)]));
    assert_eq!(restored.changes.recv().await, Some(Change::Copied(member(1, 1))));
}

#[tokio::test(start_paused = true)]
async fn invalid_node_addresses_are_never_contacted() {
    let network = InProcess::default();
    let contacted = Arc::new(Mutex::new(Vec::new()));
    let node = Node::start(&network, member(1, 1), seeds(&[]));
    for (n, address) in (2..).zip(["169.254.169.254:80", "[fe80::1]:7301", "10.0.0.9:7301"]) {
        let address: SocketAddr = address.parse().expect("an address");
        let seen = contacted.clone();
        network.insert(
            address,
            Router::new().fallback(async move || seen.lock().expect("no panic").push(address)),
        );
        let mut liar = Swim::new(Member { address, ..member(n, 1) }, Settings::default(), 1, []);
        let effects = liar.handle(Duration::ZERO, Event::Greeted(member(1, 1)));
        let Some(Effect::Send { datagram, .. }) = effects.into_iter().next() else {
            panic!("no datagram was sent")
        };
        let request = Request::post(SWIM).body(Body::from(datagram)).expect("valid request");
        network.dial().peer(at(1)).call(request).await.expect("the node takes it");
    }
    tokio::time::sleep(Duration::from_secs(20)).await;
    assert_eq!(node.membership.nodes().len(), 3);
    let contacted: BTreeSet<SocketAddr> = contacted.lock().expect("no panic").iter().copied().collect();
    assert_eq!(contacted, [at(9)].into());
}

#[tokio::test(start_paused = true)]
async fn other_requests_inform_failure_detection() {
    let network = InProcess::default();
    let nodes = cluster(&network, 2).await;
    let one = &nodes[0].membership;
    // The second node stops responding without refusing connections.
    nodes[1].running.abort();
    until("it is declared dead", || nodes[0].active().is_empty()).await;
    tokio::time::sleep(Duration::from_secs(60)).await;
    let age = one.nodes()[0].age;
    assert!(age > Duration::from_secs(60), "{age:?}");
    one.answered(NodeId::new(2));
    tokio::time::sleep(SNAPSHOT_MAX_AGE * 3).await;
    assert!(one.nodes()[0].age <= SNAPSHOT_MAX_AGE * 3);

    let rejoined = Node::start(&network, member(2, 2), seeds(&[at(1)]));
    until("it is back", || nodes[0].active() == [2]).await;
    rejoined.kill(&network);
    let start = Instant::now();
    one.suspect(NodeId::new(2));
    until("it is declared dead", || nodes[0].active().is_empty()).await;
    assert!(start.elapsed() <= Settings::default().refusal + SNAPSHOT_MAX_AGE, "{:?}", start.elapsed());
}

#[tokio::test(start_paused = true)]
async fn an_unresponsive_member_is_inactive_until_it_responds() {
    let network = InProcess::default();
    let mut nodes = cluster(&network, 3).await;
    let two = nodes[1].membership.clone();
    let gone = Change::Inactive { id: NodeId::new(2), left: false };
    let silent = Router::new().fallback(async || std::future::pending::<()>().await);
    for (what, cut, limit) in [("refuses", None, 1), ("is silent", Some(silent), 1_100)] {
        nodes[0].take_changes();
        match cut {
            Some(silent) => network.insert(at(2), silent),
            None => network.remove(at(2)),
        }
        nodes[0].membership.suspect(NodeId::new(2));
        tokio::time::sleep(Duration::from_millis(limit)).await;
        // The node receives nothing either, and may consider the others dead until they refute that.
        let reported = nodes[0].take_changes();
        assert!(reported.contains(&gone), "a member that {what} is reported as inactive: {reported:?}");
        network.insert(at(2), two.router());
        let back = || nodes[0].take_changes().last() == Some(&Change::Active(member(2, 1)));
        until("it responds", back).await;
        // Wait until its suspicions of the others have been refuted.
        tokio::time::sleep(Duration::from_secs(10)).await;
    }
    nodes[0].take_changes();
    nodes[0].membership.suspect(NodeId::new(2));
    tokio::time::sleep(Duration::from_secs(5)).await;
    assert_eq!(nodes[0].take_changes(), [], "a responsive member stays active");
}

#[tokio::test(start_paused = true)]
async fn a_handshake_that_times_out_during_a_stall_is_repeated() {
    let network = InProcess::default();
    let mut nodes = cluster(&network, 3).await;
    tokio::time::sleep(Duration::from_secs(1)).await;
    for node in &mut nodes {
        node.take_changes();
    }
    network.insert(at(2), Router::new().fallback(std::future::pending::<()>));
    nodes[0].membership.suspect(NodeId::new(2));
    tokio::time::sleep(Duration::from_millis(10)).await;
    // The clock jumps while no task runs, as if the whole machine had stalled.
    tokio::time::advance(Duration::from_secs(5)).await;
    tokio::time::sleep(Duration::from_millis(1_500)).await;
    network.insert(at(2), nodes[1].membership.router());
    tokio::time::sleep(Duration::from_secs(20)).await;
    for node in &mut nodes {
        assert_eq!(node.take_changes(), []);
    }
}

#[tokio::test(start_paused = true)]
async fn a_refused_datagram_is_evidence() {
    let network = InProcess::default();
    let settings = Settings { suspicion: Duration::from_secs(20), ..Settings::default() };
    let start = |n| {
        let seeds = seeds(&[at(1)]);
        let (membership, _, run) = Membership::new(member(n, 1), Vec::new(), seeds, network.dial(), settings);
        network.insert(at(n), membership.router());
        (membership, tokio::spawn(run))
    };
    let one = start(1);
    let two = start(2);
    let is_active = || one.0.nodes().iter().any(|seen| seen.health.is_active());
    until("it is active", is_active).await;
    network.remove(at(2));
    two.1.abort();
    let time = until("it is gone", || !is_active()).await;
    assert!(time < Duration::from_secs(2), "{time:?}");
}

#[tokio::test]
async fn datagrams_are_small_and_garbage_does_no_harm() {
    let network = InProcess::default();
    let node = Node::start(&network, member(1, 1), seeds(&[]));
    let peer = Peer::router(node.membership.router());
    let post = async |length: usize| {
        let request = Request::post(SWIM).body(Body::from(vec![7; length])).expect("valid request");
        peer.call(request).await.expect("the node is in process").status()
    };
    assert_eq!(post(MAX_DATAGRAM_BYTES).await, StatusCode::NO_CONTENT);
    assert_eq!(post(MAX_DATAGRAM_BYTES + 1).await, StatusCode::PAYLOAD_TOO_LARGE);
    node.running.abort();
    let mut lost = 0;
    for _ in 0..2 * QUEUE_CAPACITY {
        lost += usize::from(post(1).await == StatusCode::SERVICE_UNAVAILABLE);
    }
    assert!(lost >= QUEUE_CAPACITY, "datagrams that overflow the queue are dropped");
}

/// A node with its own membership thread, served over a socket from a separate runtime.
struct SocketNode {
    membership: Membership,
    changes: mpsc::UnboundedReceiver<Change>,
    serving: tokio::runtime::Runtime,
}

impl SocketNode {
    fn start(n: u8, generation: u32, port: u16, seed: Option<SocketAddr>) -> Self {
        let serving = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build();
        let serving = serving.expect("a runtime");
        let listener = std::net::TcpListener::bind(("127.0.0.1", port)).expect("a free port");
        listener.set_nonblocking(true).expect("nonblocking mode");
        let address = listener.local_addr().expect("a bound socket");
        let me = Member { address, ..member(n, generation) };
        let discovery = seeds(seed.as_slice());
        let (membership, changes) =
            Membership::start(me, Vec::new(), discovery, peer::http(), Settings::default());
        let router = membership.router();
        serving.spawn(async move {
            let listener = tokio::net::TcpListener::from_std(listener).expect("within a runtime");
            serve(listener, router, std::future::pending()).await;
        });
        Self { membership, changes, serving }
    }

    fn sees(&self, n: u8) -> Option<Health> {
        let nodes = self.membership.nodes();
        nodes.iter().find(|seen| seen.member.id == NodeId::new(n.into())).map(|seen| seen.health)
    }
}

#[tokio::test]
async fn over_sockets_a_dead_node_is_noticed_and_comes_back() {
    let one = SocketNode::start(1, 1, 0, None);
    let seed = one.membership.me().address;
    let others = [2, 3].map(|n| SocketNode::start(n, 1, 0, Some(seed)));
    let [two, three] = others;
    let converged = || {
        let pairs = [(&one, 2), (&one, 3), (&two, 1), (&two, 3), (&three, 1), (&three, 2)];
        pairs.iter().all(|(node, n)| node.sees(*n) == Some(Health::Active))
    };
    until("they are one cluster", converged).await;
    let port = three.membership.me().address.port();
    drop(three.membership);
    three.serving.shutdown_background();
    let time = until("it is declared dead", || {
        one.sees(3) == Some(Health::Failed) && two.sees(3) == Some(Health::Failed)
    });
    let time = time.await;
    assert!(time < Duration::from_secs(4), "{time:?}");
    // The node restarts without seeds, and rejoins because the others keep probing it.
    let mut three = SocketNode::start(3, 2, port, None);
    let back = || {
        let pairs = [(&one, 3), (&two, 3), (&three, 1), (&three, 2)];
        pairs.iter().all(|(node, n)| node.sees(*n) == Some(Health::Active))
    };
    until("it is back", back).await;
    three.membership.leave().await;
    until("the departure is reported", || {
        one.sees(3) == Some(Health::Left) && two.sees(3) == Some(Health::Left)
    })
    .await;
    while three.changes.recv().await.is_some() {}
    for node in [one, two, three] {
        node.serving.shutdown_background();
    }
}

#[tokio::test]
async fn a_stalled_runtime_does_not_cause_false_failures() {
    let network = InProcess::default();
    let elsewhere = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build();
    let elsewhere = elsewhere.expect("a runtime");
    let start = |n| {
        let (membership, changes) =
            Membership::start(member(n, 1), Vec::new(), seeds(&[at(1)]), network.dial(), Settings::large());
        network.insert(at(n), membership.router());
        (membership, changes)
    };
    let others = {
        let _within = elsewhere.enter();
        [1, 2].map(start)
    };
    let (stalled, _changes) = start(3);
    let sees_two = |node: &Membership| node.nodes().iter().filter(|n| n.health.is_active()).count() == 2;
    until("they are one cluster", || sees_two(&stalled) && others.iter().all(|(node, _)| sees_two(node)))
        .await;
    std::thread::sleep(Duration::from_secs(4));
    for (_, mut changes) in others {
        let reported: Vec<_> = std::iter::from_fn(|| changes.try_recv().ok()).collect();
        assert!(reported.iter().all(|change| matches!(change, Change::Active(_))), "{reported:?}");
    }
    elsewhere.shutdown_background();
}

#[tokio::test(start_paused = true)]
async fn two_nodes_that_have_swapped_addresses_meet_once_the_network_is_up() {
    let network = InProcess::default();
    let nodes = [(1, 2), (2, 1)].map(|(n, other)| {
        let me = Member { address: at(other), ..member(n, 2) };
        let known = vec![member(1, 1), member(2, 1)];
        let (membership, changes, run) =
            Membership::new(me, known, seeds(&[at(other)]), network.dial(), Settings::default());
        Node { membership, changes, running: tokio::spawn(run) }
    });
    tokio::time::sleep(Duration::from_secs(5)).await;
    for node in &nodes {
        network.insert(node.membership.me().address, node.membership.router());
    }
    until("they meet", || nodes.iter().all(|node| node.active().len() == 1)).await;
}
