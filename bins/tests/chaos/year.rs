//! A year of an office's cluster. A client writes throughout, and every acknowledged write must survive.

use std::{
    fs,
    sync::{
        Mutex,
        mpsc::{self, RecvTimeoutError},
    },
    thread,
};

use rustix::process::Signal;

use super::{
    office::{Office, wait_for_nodes_at},
    report, seconds,
};
use crate::support::{
    checks::until,
    machine::{LIMIT, Machine},
    signal,
};

const DESKTOP: usize = 0;
const LAPTOP: usize = 1;
const LOST: usize = 2;
const WORKER: usize = 3;
const CLIENT: usize = 4;
const REPLACEMENT: usize = 5;

/// The names of the acknowledged writes. Files go through the ledger, and datasets do not.
#[derive(Default)]
struct Workload {
    datasets: Mutex<Vec<String>>,
    files: Mutex<Vec<String>>,
}

impl Workload {
    fn add_dataset(&self, machine: &Machine, name: &str) -> bool {
        write(machine, name, &format!("dataset add {name}.csv"), &self.datasets)
    }

    fn put_file(&self, machine: &Machine, name: &str) -> bool {
        write(machine, name, &format!("file put {name}.csv {name}"), &self.files)
    }

    fn counts(&self) -> [usize; 2] {
        [&self.datasets, &self.files].map(|names| names.lock().unwrap().len())
    }

    /// Waits for a write of each type that has begun after `event`.
    fn continues_after(&self, event: &str) {
        let before = self.counts();
        until(LIMIT, &format!("writes succeed after {event}"), || {
            let now = self.counts();
            (now[0] > before[0] + 1 && now[1] > before[1] + 1).then_some(()).ok_or(format!("{now:?}"))
        });
        report(&format!("{:?} datasets and files were acknowledged after {event}", self.counts()));
    }

    fn verify(&self, machine: &Machine) {
        for name in self.datasets.lock().unwrap().iter() {
            let rows = machine.json(&format!("dataset rows {name}"))["rows"].take();
            assert_eq!(
                rows,
                serde_json::json!([{ "name": name, "number": 1 }, { "name": name, "number": 2 }])
            );
        }
        for name in self.files.lock().unwrap().iter() {
            assert_eq!(machine.ok(&format!("file get {name} -o -")), content(name));
        }
    }
}

fn content(name: &str) -> String {
    format!("name,number\n{name},1\n{name},2\n")
}

fn write(machine: &Machine, name: &str, line: &str, acknowledged: &Mutex<Vec<String>>) -> bool {
    fs::write(machine.path(format!("{name}.csv")), content(name)).unwrap();
    let has_succeeded = machine.command(line).output().unwrap().status.success();
    acknowledged.lock().unwrap().extend(has_succeeded.then(|| name.into()));
    has_succeeded
}

fn send(machine: &Machine, what: Signal) {
    signal(&machine.process.as_ref().unwrap().0, what);
}

#[test]
#[ignore = "needs root, ip, iptables and libfaketime"]
fn an_office_keeps_every_write_for_a_year() {
    let office = &Office::new(6);
    let network = &office.network;
    let workload = &Workload::default();
    let [mut desktop, mut laptop, mut lost, mut worker, mut replacement] =
        [DESKTOP, LAPTOP, LOST, WORKER, REPLACEMENT].map(|number| office.machine(number));
    desktop.serve("up --share");
    laptop.serve(&desktop.ok("invite"));
    lost.serve(&desktop.ok("invite"));
    worker.serve(&format!("{} --label gpu", desktop.ok("invite --worker").trim()));
    desktop.ok("dataset add --example penguins");
    desktop.ok("cluster wait --nodes 3 --timeout 2m");
    let invitation = desktop.ok("invite --client");

    thread::scope(|scope| {
        // Dropping the sender ends the client, also after a panic.
        let (_running, ended) = mpsc::channel::<()>();
        scope.spawn(move || {
            let client = office.machine(CLIENT);
            client.ok(&invitation);
            for number in
                (0..).take_while(|_| ended.recv_timeout(seconds(1)) == Err(RecvTimeoutError::Timeout))
            {
                workload.add_dataset(&client, &format!("table-{number}"));
                workload.put_file(&client, &format!("file-{number}"));
            }
        });
        workload.continues_after("the start");

        // Two laptops sleep, and wake with each other's addresses.
        for (number, machine) in [(LAPTOP, &laptop), (WORKER, &worker)] {
            send(machine, Signal::STOP);
            network.set_address(number, None);
        }
        desktop.wait_for_nodes(2, 2);
        workload.continues_after("two laptops fell asleep");
        for (number, machine, address) in [(LAPTOP, &laptop, "10.1.0.13"), (WORKER, &worker, "10.1.0.11")] {
            network.set_address(number, Some(address));
            send(machine, Signal::CONT);
        }
        wait_for_nodes_at(&desktop, "10.1.0.13:", 2);
        wait_for_nodes_at(&desktop, "10.1.0.11:", 1);
        desktop.ok("train penguins --target species --model logistic --require-label gpu");

        // One is used on another network, and returns.
        network.set_address(LAPTOP, Some("192.168.5.5"));
        laptop.wait_for_log("now serving https://192.168.5.5:7300");
        laptop.wait_for_log("reaches no other member");
        assert!(workload.add_dataset(&laptop, "from-home"));
        network.set_address(LAPTOP, Some("10.1.0.51"));
        laptop.wait_for_log("back in contact");
        wait_for_nodes_at(&desktop, "10.1.0.51:", 2);
        workload.continues_after("a laptop travelled");

        (0..6).for_each(|number| network.set_address(number, None));
        (0..6).for_each(|number| network.set_address(number, Some(&format!("10.2.0.{}", 10 + number))));
        wait_for_nodes_at(&desktop, "10.2.0.", 7);
        workload.continues_after("the router was replaced");

        desktop.ok("cluster wait --nodes 3 --timeout 2m");
        lost.process = None;
        network.set_address(LOST, None);
        network.set_address(REPLACEMENT, Some("10.2.0.12"));
        desktop.wait_for_nodes(2, 3);
        replacement.serve(&desktop.ok("invite"));
        desktop.wait_for_nodes(3, 4);
        desktop.ok(&format!("cluster remove {}", lost.saved()["name"].as_str().unwrap()));
        desktop.ok("cluster wait --nodes 3 --timeout 2m");
        workload.continues_after("a machine was replaced");

        // The members' workers renew their certificates as these expire. The worker that is off cannot.
        worker.stop();
        (0..6).for_each(|number| office.set_clock(number, "+400d"));
        workload.continues_after("13 months passed");
        worker.serve("up");
        worker.wait_for_log("its certificate expired");
        assert!(worker.log().contains("`dml invite --worker`"));
    });
    desktop.wait_for_nodes(3, 3);
    desktop.ok("cluster wait --nodes 3 --timeout 2m");
    for member in [&desktop, &laptop, &replacement] {
        workload.verify(member);
    }
    report("every member has read every acknowledged write");

    worker.stop();
    worker.serve(&format!("{} --label gpu", desktop.ok("invite --worker").trim()));
    desktop.wait_for_nodes(3, 4);
    worker.ok("train penguins --target island --model logistic --require-label gpu");
}
