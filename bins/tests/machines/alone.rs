//! A machine that is the last member, or that reaches no other.

use dml_net::transport::identity::invitation::Invitation;

use super::{invitation, shared};
use crate::support::{machine::Machine, reserve_address};

#[test]
fn the_last_member_becomes_local_and_can_be_shared_again() {
    let (mut first, _) = shared();
    let expected = first.ok("predict species@1 penguins");
    for (version, is_running) in [(2, true), (3, false)] {
        let client = Machine::local();
        first.wait_for_nodes(1, 1);
        client.ok(&first.ok("invite --client"));
        let unused = invitation(&first, "--client");
        first.ok(&format!("registry register m shared-{version}"));
        if !is_running {
            first.process = None;
        }
        assert!(first.ok("leave").contains("local again"));
        if is_running {
            first.wait_for_exit();
        }
        assert!(!first.path(".dml/machine").exists());
        assert_eq!(first.ok(&format!("predict shared-{version}@1 penguins")), expected);
        first.ok(&format!("registry register m local-{version}"));

        first.serve("up --share");
        assert_eq!(first.ok(&format!("predict local-{version}@1 penguins")), expected);
        // The old secrets fail even with the new address and CA certificate.
        let old = Invitation { secret: unused.secret, ..invitation(&first, "--client") };
        Machine::local().refuses(&format!("join {}", old.reveal()), "withdrawn");
        let worker = first.saved()["workers"][0].as_str().unwrap().to_string();
        let whoami = |token: &str| {
            format!("--cluster https://{worker} --ca .dml/machine/ca.pem whoami --token {token}")
        };
        first.ok(&whoami(&first.ok("token add new --scope read")));
        first.refuses(&whoami(client.saved()["token"].as_str().unwrap()), "token");
    }
    let mut second = Machine::local();
    second.serve(&first.ok("invite"));
    second.ok("cluster wait --nodes 2 --timeout 5m");
    assert_eq!(second.ok("predict species@1 penguins"), expected);
}

#[test]
fn a_member_is_not_the_last_until_the_absent_ones_are_removed() {
    let (mut first, _) = shared();
    let mut second = Machine::local();
    second.serve(&first.ok("invite"));
    first.ok("cluster wait --nodes 2 --timeout 5m");
    second.stop();
    first.wait_for_log("reaches no other member");
    first.refuses("leave", "remove those that are down");
    first.stop();
    first.refuses("leave", "run `dml up` here");

    first.serve("up");
    first.ok(&format!("cluster remove --force {}", second.saved()["name"].as_str().unwrap()));
    assert!(first.ok("leave").contains("local again"));
    first.wait_for_exit();
    // The removed member was one of the ledger's two voters.
    first.ok("cluster recover");
    first.ok("predict species@1 penguins");
    first.ok("registry register m other");
}

#[test]
fn a_worker_says_why_it_reaches_no_member_and_when_it_is_back() {
    let has_next =
        |at: &std::net::SocketAddr| crate::support::reserve((at.ip(), at.port() + 1).into()).is_ok();
    let address = std::iter::repeat_with(reserve_address).find(has_next).unwrap();
    let [mut member, mut worker] = [(); 2].map(|()| Machine::local());
    member.serve(&format!("up --share --listen {address}"));
    worker.serve(&member.ok("invite --worker"));
    member.stop();
    worker.wait_for_log("refused the connection");
    member.serve(&format!("up --listen {address}"));
    worker.wait_for_log("back in contact");
    member.ok(&format!("cert revoke {}", worker.saved()["name"].as_str().unwrap()));
    worker.wait_for_log("has been removed");
    worker.wait_for_exit();
}
