//! Tests that acknowledged writes survive a simultaneous power loss on all nodes.

use std::{cell::RefCell, rc::Rc, time::Duration};

use dml_net::{
    discovery::{Discovery, StaticAddresses},
    link::Link,
};
use dml_store::DiskStore;

use crate::turmoil::{
    hosts::{Cluster, client, db, for_seeds},
    net::dial,
    training::upload,
    writes::{AckedWrite, check_served_everywhere, write},
};

type AckLog = Rc<RefCell<Vec<AckedWrite>>>;

/// Writes datasets forever and records those that are acknowledged. The first is a table uploaded through the API.
async fn write_forever(ack_log: AckLog) {
    let all_dbs = StaticAddresses((0..3).map(db).collect());
    let link = Link::discover(Discovery::new(vec![Box::new(all_dbs)]), dial());
    let view = upload(&client(1)).await.expect("no fault is active yet");
    let uploaded =
        AckedWrite::of(&link, view.id, view.replicas).await.expect("an acknowledged upload is readable");
    ack_log.borrow_mut().push(uploaded);
    for n in 0.. {
        match write(&link, format!("datum {n}")).await {
            Ok(acked_write) => ack_log.borrow_mut().push(acked_write),
            Err(_) => tokio::time::sleep(Duration::from_millis(100)).await,
        }
    }
}

/// Cuts the power on all nodes during writes. Returns each write acknowledged so far, with the number of disks that
/// hold it afterwards.
fn lose_power(cluster: &mut Cluster, ack_log: &AckLog) -> Vec<(AckedWrite, usize)> {
    let first = 2 + cluster.draw(0, 8) as usize;
    cluster.run_until("some writes are acknowledged", |_| ack_log.borrow().len() >= first);
    // Each disk loses power during one of its next mutations, and its machine crashes with it. Once two are down the
    // third may never write again, so it is crashed directly.
    for n in 0..3 {
        cluster.dbs[n].disk().cut_power_after(1 + cluster.draw(1 + n as u64, 30));
    }
    let mut powered = vec![0, 1, 2];
    while powered.len() > 1 {
        cluster.step();
        let powered_off: Vec<usize> = powered.extract_if(.., |n| cluster.dbs[*n].disk().is_off()).collect();
        powered_off.into_iter().for_each(|n| cluster.crash(n));
    }
    powered.into_iter().for_each(|n| cluster.crash(n));
    let acked = ack_log.borrow().clone();
    let stores: Vec<DiskStore> = cluster.dbs.iter().filter_map(|db| db.reopen_store().ok()).collect();
    let replica_count =
        |acked_write: &AckedWrite| stores.iter().filter(|store| acked_write.is_in(*store)).count();
    acked.into_iter().map(|acked_write| (acked_write.clone(), replica_count(&acked_write))).collect()
}

fn start_writing(seed: u64) -> (Cluster, AckLog) {
    let mut cluster = Cluster::new(seed, 1);
    cluster.await_membership();
    let ack_log = AckLog::default();
    cluster.start(write_forever(ack_log.clone()));
    (cluster, ack_log)
}

fn all_lose_power(seed: u64) {
    let (mut cluster, ack_log) = start_writing(seed);
    let acked = lose_power(&mut cluster, &ack_log);
    assert_eq!(acked[0].0.replicas, 3, "seed {seed}");
    for (acked_write, replica_count) in &acked {
        assert!(
            *replica_count >= acked_write.replicas as usize,
            "seed {seed}: {replica_count} replicas remain of {acked_write:?}"
        );
    }
    (0..3).for_each(|n| cluster.bounce(n));
    cluster.await_membership();
    cluster.run_until("writes resume", |_| ack_log.borrow().len() > acked.len());
    let acked = acked.into_iter().map(|(acked_write, _)| acked_write).collect();
    assert_eq!(
        cluster.run_client("all writes are served", check_served_everywhere(acked)),
        Ok(()),
        "seed {seed}"
    );
}

#[test]
fn acknowledged_writes_survive_power_loss_on_all_nodes() {
    for_seeds(4, all_lose_power);
}

/// Shows that the previous test can fail: if disks ignore syncs, an acknowledged write is lost.
#[test]
fn disks_that_ignore_syncs_are_detected() {
    let is_lost = |seed| {
        let (mut cluster, ack_log) = start_writing(seed);
        cluster.dbs.iter().for_each(|db| db.disk().lie_about_syncs(true));
        lose_power(&mut cluster, &ack_log)
            .iter()
            .any(|(acked_write, replica_count)| *replica_count < acked_write.replicas as usize)
    };
    assert!((0..4).any(is_lost));
}
