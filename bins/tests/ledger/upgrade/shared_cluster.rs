//! A cluster that release 0.4.0 made with `dml up --share` and `dml join`, upgraded one machine at a time.

use std::{fs, iter::repeat_with, net::SocketAddr, os::unix::fs::symlink, path::PathBuf, process::Command};

use serde_json::Value;
use tempfile::TempDir;

use super::released;
use crate::expulsion::{copy_of, statuses_with_key};
use crate::support::{
    checks::until,
    clean,
    cluster::DML,
    machine::{LIMIT, Machine, line},
    reserve, reserve_address,
};

/// A machine's address and the link to its `dml`, which both outlast an upgrade.
struct Installation {
    directory: TempDir,
    address: SocketAddr,
}

impl Installation {
    fn of_release() -> Self {
        // A member also uses the next port.
        let has_next =
            |address: &SocketAddr| reserve((address.ip(), address.port().wrapping_add(1)).into()).is_ok();
        let address = repeat_with(reserve_address).find(has_next).unwrap();
        let installation = Self { directory: tempfile::tempdir().unwrap(), address };
        symlink(released("0.4.0", "dml"), installation.path()).unwrap();
        installation
    }

    fn path(&self) -> PathBuf {
        self.directory.path().join("dml")
    }

    fn upgrade(&self) {
        fs::remove_file(self.path()).unwrap();
        symlink(DML, self.path()).unwrap();
    }

    fn machine(&self) -> Machine<'_> {
        Machine::new(|| {
            let mut command = Command::new(self.path());
            clean(&mut command).env("DML_LISTEN", self.address.to_string());
            command
        })
    }
}

/// The writes that the cluster has acknowledged.
struct Stored {
    predictions: String,
    /// The content of each version of the file `notes`.
    notes: Vec<String>,
}

impl Stored {
    fn add_note(&mut self, machine: &Machine) {
        let note = format!("note {}\n", self.notes.len());
        fs::write(machine.path("note.txt"), &note).unwrap();
        machine.ok("file put note.txt notes");
        self.notes.push(note);
    }

    fn verify(&self, machine: &Machine) {
        assert_eq!(machine.ok("predict species@1 penguins"), self.predictions);
        assert_eq!(machine.json("deployment show species")["serving"], "species@1");
        for (version, note) in (1..).zip(&self.notes) {
            assert_eq!(machine.ok(&format!("file get notes@{version} -o -")), *note);
        }
    }
}

/// Returns a machine's name and the scope of its commands.
fn identity(machine: &Machine) -> [Value; 2] {
    [machine.saved()["name"].take(), machine.json("whoami")["scope"].take()]
}

#[test]
#[ignore = "needs the programs of the release: run tests/upgrade/run.sh"]
fn it_keeps_its_data_credentials_and_invitations() {
    let installations = [(); 5].map(|()| Installation::of_release());
    let mut machines = installations.each_ref().map(Installation::machine);
    let [first, second, third, worker, client] = &mut machines;
    first.ok("dataset add --example penguins");
    first.ok("train penguins --target species --model logistic --name m");
    first.ok("deploy m --name species");
    let printed = first.serve("up --share");
    second.serve(line(&printed, "dml join"));
    third.serve(&second.ok("invite"));
    worker.serve(&first.ok("invite --worker"));
    let used = first.ok("invite --client");
    client.ok(&used);
    client.wait_for_nodes(3, 4);
    let unused = ["invite", "invite --worker", "invite --client"].map(|invite| third.ok(invite));
    let reader = first.ok("token add reader --scope read");
    let authority = fs::read(first.path(".dml/machine/ca.pem")).unwrap();
    let mut stored = Stored { predictions: first.ok("predict species@1 penguins"), notes: Vec::new() };
    let identities = machines.each_ref().map(identity);

    // The members go first. Each machine returns on the addresses that the others and the invitations have.
    for (upgraded, installation) in installations.iter().enumerate() {
        machines[0].ok("cluster wait --nodes 3 --timeout 5m");
        let is_server = machines[upgraded].process.is_some();
        if is_server {
            machines[upgraded].process.as_ref().unwrap().terminate();
            machines[upgraded].wait_for_exit();
            stored.add_note(&machines[(upgraded + 1) % 3]);
        }
        installation.upgrade();
        if is_server {
            machines[upgraded].serve("up");
        }
        machines[upgraded].wait_for_nodes(3, 4);
        machines[upgraded].ok(&format!("train penguins --target island --model logistic --seed {upgraded}"));
        stored.add_note(&machines[upgraded]);
        machines.iter().for_each(|machine| stored.verify(machine));
    }
    assert_eq!(machines.each_ref().map(identity), identities);
    let [first, _, third, worker, client] = &mut machines;
    assert_eq!(fs::read(first.path(".dml/machine/ca.pem")).unwrap(), authority);
    worker.refuses("invite", "cannot invite others");
    let address = installations[0].address;
    let as_reader = format!("--cluster https://{address} --ca .dml/machine/ca.pem --token {}", reader.trim());
    assert_eq!(client.json(&format!("{as_reader} whoami"))["scope"], "read");

    // The release's invitations work once, and a machine that still has the release accepts a new one.
    let [mut new_member, mut new_worker, new_client] = [(); 3].map(|()| Machine::local());
    new_client.refuses(&used, "already been used");
    new_member.serve(&unused[0]);
    new_worker.serve(&unused[1]);
    new_client.ok(&unused[2]);
    let outdated = Installation::of_release();
    let outdated = outdated.machine();
    outdated.ok(&new_member.ok("invite --client"));
    outdated.wait_for_nodes(4, 6);
    for machine in [&new_member, &new_worker, &new_client, &outdated] {
        stored.verify(machine);
    }

    // A member of the release's time can leave, and a client's credentials can be withdrawn.
    new_member.ok("cluster wait --nodes 4 --timeout 5m");
    assert!(third.ok("leave").contains("has left"));
    third.wait_for_exit();
    new_member.wait_for_nodes(3, 5);
    stored.verify(&new_member);
    first.ok(&format!("token rm {}", client.saved()["name"].as_str().unwrap()));
    until(LIMIT, "the client is refused", || {
        let has_access = client.command("dataset ls").output().unwrap().status.success();
        (!has_access).then_some(()).ok_or("it has access".into())
    });
}

#[test]
#[ignore = "needs the programs of the release: run tests/upgrade/run.sh"]
fn it_expels_the_machines_that_joined_under_the_release() {
    let installations = [(); 6].map(|()| Installation::of_release());
    let mut machines = installations.each_ref().map(Installation::machine);
    let [first, second, lost, asleep, worker, client] = &mut machines;
    first.serve("up --share");
    first.ok("dataset add --example penguins");
    second.serve(&first.ok("invite"));
    lost.serve(&first.ok("invite"));
    asleep.serve(&first.ok("invite --worker"));
    worker.serve(&first.ok("invite --worker"));
    client.ok(&first.ok("invite --client"));
    let unused = lost.ok("invite --client");
    first.ok("cluster wait --nodes 3 --timeout 5m");
    let copies = [&*lost, &*worker, &*client].map(copy_of);
    lost.stop();
    asleep.stop();
    let upgrade = |machine: &mut Machine, index: usize| {
        machine.stop();
        installations[index].upgrade();
        machine.serve("up");
        machine.wait_for_nodes(2, 3);
    };
    upgrade(first, 0);
    upgrade(second, 1);

    // A worker of the release does not check its callers' keys.
    let remove = format!("cluster remove {}", lost.id());
    let warnings = first.json(&remove)["warnings"].to_string();
    assert!(warnings.contains("still gives full access") && warnings.contains(&worker.id()), "{warnings}");
    first.ok(&format!("cluster remove {}", worker.id()));
    first.ok(&format!("cluster remove {}", client.id()));
    worker.process = None;
    assert!(!first.json(&remove).to_string().contains("still gives full access"));
    assert_eq!(statuses_with_key(lost, second), [403; 3]);
    for (copy, cause) in copies.iter().zip(["no known machine", "revoked", "revoked"]) {
        copy.wait_until_refused("dataset ls", cause);
    }
    Machine::local().refuses(&unused, "withdrawn");

    // A worker that has slept through all this lists itself with its token.
    installations[3].upgrade();
    asleep.serve("up");
    first.wait_for_nodes(2, 3);
    assert_eq!(asleep.json("dataset show penguins")["rows"], 344);
}

#[test]
#[ignore = "needs the programs of the release: run tests/upgrade/run.sh"]
fn it_reports_the_key_of_a_member_that_the_release_removed() {
    let installations = [(); 2].map(|()| Installation::of_release());
    let [mut first, mut former] = installations.each_ref().map(Installation::machine);
    first.serve("up --share");
    former.serve(&first.ok("invite"));
    first.ok("cluster wait --nodes 2 --timeout 5m");
    let remove = format!("cluster remove {}", former.id());
    first.ok(&remove);
    former.wait_for_exit();
    first.stop();
    installations[0].upgrade();
    first.serve("up");
    until(LIMIT, "an alert names the remedy", || {
        let status = first.json("status").to_string();
        status.contains(&remove).then_some(()).ok_or(status)
    });
    first.ok(&remove);
    assert_eq!(statuses_with_key(&former, &first), [403; 3]);
}

#[test]
#[ignore = "needs the programs of the release: run tests/upgrade/run.sh"]
fn a_machine_of_the_release_joins_under_a_constrained_root() {
    let mut first = Machine::local();
    first.serve("up --share");
    first.ok("dataset add --example penguins");
    let installation = Installation::of_release();
    let mut outdated = installation.machine();
    outdated.serve(&first.ok("invite"));
    outdated.ok("cluster wait --nodes 2 --timeout 5m");
    assert_eq!(outdated.json("dataset show penguins")["rows"], 344);
}
