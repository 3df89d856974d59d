//! Machines that lose their network, or get another address.

use std::fs;

use super::office::{Office, wait_for_nodes_at};
use crate::support::{checks::until, machine::LIMIT};

#[test]
#[ignore = "needs root, ip, iptables and libfaketime"]
fn a_laptop_works_without_its_network_and_follows_the_next_one() {
    for listen in ["0.0.0.0:7300", "10.1.0.10:7300"] {
        let office = Office::new(2);
        let [mut laptop, client] = [0, 1].map(|number| office.machine(number));
        laptop.serve(&format!("up --share --listen {listen}"));
        laptop.wait_for_nodes(1, 1);
        client.ok(&laptop.ok("invite --client"));
        office.network.add_private_bridge(0);
        laptop.stop();
        laptop.serve("up");
        laptop.ok("dataset add --example penguins");

        office.network.set_address(0, None);
        laptop.ok("train penguins --target species --model logistic");
        laptop.ok("token add needs-a-proof --scope read");
        laptop.ok("logs");
        client.refuses("dataset ls", "`dml join` here");
        assert_eq!(laptop.log(), "");

        // The network comes up after `dml up`.
        laptop.stop();
        laptop.serve("up");
        laptop.ok("predict penguins-species penguins");
        for address in ["10.1.0.50", "10.1.0.10"] {
            office.network.set_address(0, Some(address));
            laptop.wait_for_log(&format!("now serving https://{address}:7300"));
            wait_for_nodes_at(&client, address, 2);
        }
        assert_eq!(laptop.saved()["listen"][0], listen);
    }
}

#[test]
#[ignore = "needs root, ip, iptables and libfaketime"]
fn members_meet_by_host_name_unless_discovery_is_off() {
    let office = Office::new(2);
    let [mut first, mut second] = [0, 1].map(|number| office.machine(number));
    first.serve("up --share");
    second.serve(&first.ok("invite"));
    first.wait_for_addresses(2);
    first.stop();
    second.stop();
    let mut saved = second.saved();
    saved["hosts"] = serde_json::json!(["pc-0:7301"]);
    fs::write(second.path(".dml/machine/machine.json"), saved.to_string()).unwrap();
    office.set_hosts("10.2.0.10 pc-0\n");
    office.network.set_address(0, Some("10.2.0.10"));
    office.network.set_address(1, Some("10.2.0.11"));

    first.serve("up");
    second.serve("up --no-discovery");
    for member in [&first, &second] {
        member.wait_for_log("does not respond");
        assert!(member.log().contains("with a new invitation"));
        member.wait_for_nodes(1, 1);
    }

    // With the first deaf to multicast, only its name can lead to it.
    first.stop();
    first.serve("up --no-discovery");
    second.stop();
    office.network.set_address(1, None);
    second.serve("up");
    second.wait_for_log("it has no network");
    office.network.set_address(1, Some("10.2.0.12"));
    second.wait_for_log("back in contact");
    wait_for_nodes_at(&first, "10.2.0.12", 2);

    second.stop();
    office.set_clock(1, "-30d");
    second.serve("up");
    second.wait_for_log("correct the wrong clock");
}

#[test]
#[ignore = "needs root, ip, iptables and libfaketime"]
fn a_member_recovers_from_a_clock_that_was_ahead_and_leaves_without_a_network() {
    let office = Office::new(1);
    let mut laptop = office.machine(0);
    laptop.ok("dataset add --example penguins");
    office.set_clock(0, "+400d");
    laptop.serve("up --share");
    laptop.stop();
    office.set_clock(0, "+0");
    office.network.set_address(0, None);
    laptop.serve("up");
    assert_eq!(laptop.json("dataset show penguins")["rows"], 344);
    assert!(laptop.ok("leave").contains("local again"));
    laptop.wait_for_exit();
    assert_eq!(laptop.json("dataset show penguins")["rows"], 344);
}

#[test]
#[ignore = "needs root, ip, iptables, libfaketime and curl"]
fn applications_verify_a_worker_at_its_new_address_until_it_is_removed_by_name() {
    let office = Office::new(2);
    let [mut member, mut worker] = [0, 1].map(|number| office.machine(number));
    member.serve("up --share");
    worker.serve(&member.ok("invite --worker"));
    office.network.set_address(1, Some("10.1.0.51"));
    until(LIMIT, "curl accepts the certificate", || {
        let mut curl = office.network.command(0, "curl");
        curl.args(["-sSf", "-m5", "--noproxy", "*", "https://10.1.0.51:7300/healthz", "--cacert"]);
        let output = curl.arg(member.path(".dml/machine/ca.pem")).output().unwrap();
        output.status.success().then_some(()).ok_or(String::from_utf8_lossy(&output.stderr).into())
    });
    member.ok("cluster remove PC-1");
    worker.wait_for_exit();
    worker.wait_until_refused("dataset ls", "its machine has been removed");
}
