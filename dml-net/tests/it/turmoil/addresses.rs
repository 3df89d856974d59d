//! Tests that after a power loss, nodes find each other through their address caches even if DNS is wrong.

use dml_net::link::Link;
use dml_store::Store;

use crate::turmoil::{
    hosts::{Cluster, db, for_seeds},
    net::peer,
    writes::{AckedWrite, check_served_everywhere, write},
};

/// The setting that holds a node's address cache.
const ADDRESSES: &str = "addresses";

/// A node index whose address is never in use.
const UNUSED_NODE: usize = 80;

/// Returns a cluster in which every node has just lost power and DNS points to none of them, and a write that was
/// acknowledged before.
fn crashed_with_bad_dns(seed: u64) -> (Cluster, AckedWrite) {
    let mut cluster = Cluster::new(seed, 0);
    cluster.await_membership();
    let cached_count = |store: &dyn Store| {
        let saved = store.setting(ADDRESSES).expect("the disk works").unwrap_or_default();
        let text = String::from_utf8(saved).expect("the address cache is JSON");
        (0..3).filter(|n| text.contains(&db(*n).to_string())).count()
    };
    cluster.run_until("each node has cached the others' addresses", |dbs| {
        dbs.iter().all(|db| db.store(cached_count) >= 2)
    });
    let written = cluster.run_client("a write", async {
        let link = Link::new([peer(db(0))]);
        write(&link, "datum".into()).await.expect("no fault is active")
    });
    for n in 0..3 {
        cluster.crash(n);
        // Depending on the seed, the DNS name either does not resolve or resolves to an unused address.
        cluster.dbs[n].dns.set(&[db(UNUSED_NODE)][..seed as usize % 2]);
        // The member list is persisted too, but members may have moved. Clear it so that only the address cache
        // remains.
        cluster.clear_setting(n, "members");
    }
    (cluster, written)
}

fn rejoins(seed: u64) {
    let (mut cluster, written) = crashed_with_bad_dns(seed);
    (0..3).for_each(|n| cluster.bounce(n));
    cluster.await_membership();
    assert_eq!(
        cluster.run_client("the write is served", check_served_everywhere(vec![written])),
        Ok(()),
        "seed {seed}"
    );
}

#[test]
fn nodes_find_each_other_when_dns_fails_or_misleads() {
    for_seeds(4, rejoins);
}

/// Control for the previous test: without the address cache, the nodes do not find each other.
#[test]
fn nodes_without_an_address_cache_stay_isolated() {
    let (mut cluster, _) = crashed_with_bad_dns(0);
    (0..3).for_each(|n| {
        cluster.clear_setting(n, ADDRESSES);
        cluster.bounce(n);
    });
    (0..20_000).for_each(|_| cluster.step());
    assert!(cluster.dbs.iter().all(|db| db.active_peers() == 0));
}
