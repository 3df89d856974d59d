//! From one machine to a cluster that outlives it, with only the `dml` program and the commands that it prints.

use std::{fs, process::Stdio, sync::PoisonError, time::Instant};

use super::{CLUSTER_LOCK, network::Network, report, seconds};
use crate::support::{
    checks::until,
    clean,
    cluster::{DML, Process},
    machine::{LIMIT, Machine},
};

const TRAIN: &str =
    "train houses --target price --folds 5 --model gradient_boosting:n_estimators=4000 --name long";

fn machine(network: &Network, number: usize) -> Machine<'_> {
    Machine::new(move || {
        let mut command = network.command(number, DML);
        clean(&mut command);
        command
    })
}

fn model(machine: &Machine) -> Vec<u8> {
    machine.ok("model get long -o long.dml");
    fs::read(machine.path("long.dml")).unwrap()
}

#[test]
#[ignore = "needs root, ip and iptables"]
fn a_shared_cluster_outlives_its_first_machine() {
    let _lock = CLUSTER_LOCK.lock().unwrap_or_else(PoisonError::into_inner);
    let network = Network::new(5).unwrap();
    let alone = Machine::local();
    alone.ok("dataset add --example houses");
    alone.ok(TRAIN);

    let [mut first, mut second, mut third, mut fourth] = [0, 1, 2, 3].map(|number| machine(&network, number));
    first.ok("dataset add --example houses");
    first.ok("train houses --target price --model ridge");
    first.ok("deploy houses-price --name prices");
    fs::copy(concat!(env!("CARGO_MANIFEST_DIR"), "/data/houses.csv"), second.path("new.csv")).unwrap();
    fs::copy(second.path("new.csv"), first.path("new.csv")).unwrap();
    let answer = first.ok("deployment query prices new.csv");

    first.serve("up --share");
    let join = first.ok("invite");
    for (from, to, cause) in [(1, 0, "firewall blocks port 7301"), (0, 1, "open TCP port")] {
        network.block_connections(from, to);
        let start = Instant::now();
        second.refuses(&join, cause);
        assert!(start.elapsed() < seconds(10));
        network.heal();
    }
    let start = Instant::now();
    second.serve(&join);
    first.wait_for_nodes(2, 2);
    report(&format!("a joined machine's worker was active after {:.1?}", start.elapsed()));
    third.serve(&first.ok("invite"));
    second.ok("cluster wait --nodes 3 --timeout 2m");
    second.wait_for_addresses(3);

    let mut training =
        Process(second.command(TRAIN).stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap());
    until(LIMIT, "the training runs", || {
        let list = second.json("training ls --search long");
        (list["items"][0]["state"] == "running").then_some(()).ok_or(list.to_string())
    });
    network.cut(&[0], &[1, 2, 3, 4]);
    drop(first);
    assert!(training.0.try_wait().unwrap().is_none(), "the training has ended too early");
    for _ in 0..10 {
        assert_eq!(second.ok("deployment query prices new.csv"), answer);
    }
    assert!(training.0.wait().unwrap().success());
    assert!(model(&third) == model(&alone));

    fourth.serve(&third.ok("invite"));
    fourth.wait_for_nodes(3, 3);

    // The same disk returns at another address.
    fourth.process = None;
    let mut moved = machine(&network, 4);
    fs::rename(fourth.path(".dml"), moved.path(".dml")).unwrap();
    assert!(moved.serve("up").contains(&format!("https://{}:7300", network.address(4))));
    moved.ok("cluster wait --nodes 3 --timeout 2m");
    moved.ok("deploy long --name prices");
}
