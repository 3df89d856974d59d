//! The spread of workers over the db nodes.

use tokio::time::sleep;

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
