//! The spread of workers over the db nodes.

use dml_core::{
    ledger::{Ledger, LedgerId},
    serving::RouteTable,
};
use dml_net_protocol::{
    ledger::{LedgerStage, STAGE},
    serving::{ROUTES, RoutesRequest},
};
use tokio::time::{sleep, timeout};

use super::*;

/// Returns the number of the node that serves each link.
async fn responders(links: &[Link]) -> Vec<u8> {
    join_all(links.iter().map(|link| ask(link, 0))).await.into_iter().map(|(node, _)| node.unwrap()).collect()
}

#[tokio::test(start_paused = true)]
async fn workers_with_one_seed_spread_and_return_while_user_requests_stay() {
    let (network, nodes) = stubs::<3>();
    let links: Vec<Link> = (0..90).map(|_| discovering_link(&network, &[1])).collect();
    let balanced: Vec<Link> = links.iter().map(Link::balanced).collect();
    assert_eq!(responders(&links).await, [1; 90]);
    for node in &nodes {
        *node.others.lock().unwrap() = vec![(1, true), (2, true), (3, true)];
    }
    sleep(Duration::from_secs(5)).await;
    let homes = responders(&balanced).await;
    for node in 1..=3 {
        // The count is binomial with a mean of 30, and this fails less than once in a million runs.
        assert!(homes.iter().filter(|home| **home == node).count() >= 8, "{homes:?}");
    }

    network.remove(at(3));
    let during = responders(&balanced).await;
    assert!(homes.iter().zip(&during).all(|(home, now)| (home == now) == (*home != 3)), "{during:?}");
    network.insert(at(3), nodes[2].router());
    sleep(Duration::from_secs(31)).await;
    assert_eq!(responders(&balanced).await, homes);
    assert_eq!(responders(&links).await, [1; 90]);
}

#[tokio::test(start_paused = true)]
async fn a_cut_off_preferred_node_that_fails_a_request_is_not_tried_first_again() {
    let (network, nodes) = stubs::<2>();
    let link = discovering_link(&network, &[1]);
    assert_eq!(ask(&link, 0).await.0, Some(1));
    *nodes[0].others.lock().unwrap() = vec![(1, true), (2, false)];
    sleep(Duration::from_secs(3)).await;
    let refuse = async || {
        sleep(Duration::from_secs(1)).await;
        Problem::unavailable("no majority")
    };
    network.insert(at(1), Router::new().route("/v1/ask", post(refuse)).fallback_service(nodes[0].router()));
    assert_eq!(ask(&link.balanced(), 0).await.0, Some(2));
    assert_eq!(ask(&link.balanced(), 0).await, (Some(2), Duration::ZERO));
}

#[tokio::test(start_paused = true)]
async fn a_long_poll_leaves_a_home_node_that_is_cut_off_from_the_preferred_node() {
    let (network, nodes) = stubs::<2>();
    let link = discovering_link(&network, &[2]);
    assert_eq!(ask(&link, 0).await.0, Some(2));
    *nodes[1].others.lock().unwrap() = vec![(1, true)];
    sleep(Duration::from_secs(5)).await;
    let balanced = link.balanced();
    assert_eq!(ask(&balanced, 0).await.0, Some(1));
    *nodes[1].others.lock().unwrap() = vec![(1, false)];
    let (responder, elapsed) = ask(&balanced, 20_000).await;
    assert_eq!(responder, Some(2));
    assert!(elapsed < Duration::from_secs(6), "{elapsed:?}");
}

#[tokio::test(start_paused = true)]
async fn a_route_table_from_any_node_ends_the_wait_for_a_ledger() {
    const ID: LedgerId = LedgerId::new(1);
    let table = async || Json(RouteTable::if_newer(ID, &Ledger::new(ID), None));
    let node = Router::new().route(ROUTES, post(table)).route(STAGE, post(std::future::pending::<()>));
    let link = Link::new([Peer::router(node)]);
    let created = || timeout(Duration::from_secs(1), link.wait_for_ledger(LedgerStage::Created));
    assert!(created().await.is_err());
    link.routes(&RoutesRequest { known: None, wait: Duration::ZERO }).await.unwrap();
    assert!(created().await.is_ok());
}

#[tokio::test(start_paused = true)]
async fn workers_that_an_overloaded_node_rejects_do_not_retry_in_step() {
    let times = Arc::new(Mutex::new(BTreeSet::new()));
    let recorded = times.clone();
    let reject = async move || {
        recorded.lock().unwrap().insert(Instant::now());
        Problem::unavailable("overloaded")
    };
    let node = Peer::router(Router::new().fallback(reject));
    let links: Vec<Link> = (0..20).map(|_| Link::new([node.clone()])).collect();
    join_all(links.iter().map(|link| ask(link, 0))).await;
    let distinct = times.lock().unwrap().len();
    assert!((100..500).contains(&distinct), "{distinct}");
}

#[tokio::test(start_paused = true)]
async fn a_blob_comes_from_the_local_node_although_that_lacked_the_previous_one() {
    let (network, nodes) = stubs::<2>();
    let [shared, remote] = [b"shared", b"remote"].map(|bytes| Bytes::from_static(bytes));
    let downloads = [(); 2].map(|()| Arc::new(AtomicUsize::new(0)));
    let stored = [vec![shared.clone()], vec![shared.clone(), remote.clone()]];
    for ((node, blobs), count) in nodes.iter().zip(stored).zip(downloads.clone()) {
        let download = async move |Path(digest): Path<String>| {
            let blob = blobs.into_iter().find(|blob| Digest::of(blob).to_string() == digest);
            count.fetch_add(blob.iter().count(), Relaxed);
            blob.ok_or_else(|| Problem::of(ErrorCode::NotFound, "no such blob"))
        };
        network.insert(at(node.n), node.router().route("/v1/blobs/{digest}", get(download)));
    }
    let link = discovering_link(&network, &[1, 2]);
    link.set_local_db(at(1));
    sleep(Duration::from_secs(5)).await;
    for blob in [remote, shared] {
        assert_eq!(link.blob(Digest::of(&blob)).await.unwrap(), blob);
    }
    assert_eq!(downloads.map(|count| count.load(Relaxed)), [1, 1]);
}
