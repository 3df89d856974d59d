//! Sharing a directory, and joining and leaving its cluster. `chaos::machines` does so across a network.

mod alone;

use std::{fs, process::Command, time::Duration};

use axum::body::Body;
use dml_net::{
    Peer,
    transport::identity::{JoinError, JoinToken, Trust, invitation::Invitation},
    view::{MachineRole, Role},
};
use hyper::{Request, header};

use crate::support::{
    checks::until,
    clean,
    cluster::{DB, DML, Process, WORKER},
    machine::{LIMIT, Machine},
    reserve_address,
};

/// Returns a machine that shares a table and a registered model, and what it has printed.
fn shared() -> (Machine<'static>, String) {
    let mut first = Machine::local();
    first.ok("dataset add --example penguins");
    first.ok("train penguins --target species --model logistic --name m");
    first.ok("registry register m species");
    let printed = first.serve("up --share");
    (first, printed)
}

fn invitation(machine: &Machine, flags: &str) -> Invitation {
    machine.json(format!("invite {flags}").trim_end())["invitation"].as_str().unwrap().parse().unwrap()
}

#[test]
fn members_join_restart_elsewhere_and_leave_until_one_has_everything() {
    let (mut first, printed) = shared();
    let expected = first.ok("predict species@1 penguins");
    let [mut second, mut third] = [(); 2].map(|()| Machine::local());
    assert!(!printed.contains("dmlinvite") && !printed.contains("token="), "a log has secrets: {printed}");
    assert!(second.serve(&first.ok("invite")).contains("Two members protect the data"));
    second.wait_for_nodes(2, 2);
    assert!(!third.serve(&second.ok("invite")).contains("Two members"));
    third.wait_for_nodes(3, 3);
    third.ok("cluster wait --nodes 3 --timeout 5m");

    let before = third.saved();
    third.process.as_ref().unwrap().terminate();
    third.wait_for_exit();
    // A stopped machine's commands use the others.
    assert_eq!(third.json("dataset show penguins")["rows"], 344);
    third.serve("up");
    assert_ne!(third.saved()["listen"], before["listen"]);
    third.wait_for_nodes(3, 3);
    assert_eq!(third.saved()["name"], before["name"]);

    for (left, machine) in [(2, &mut first), (1, &mut second)] {
        third.ok("cluster wait --timeout 5m");
        let own = third.saved()["workers"][0].clone();
        until(LIMIT, "the machine knows the one that stays", || {
            let saved = machine.saved();
            saved["workers"].as_array().unwrap().contains(&own).then_some(()).ok_or(saved.to_string())
        });
        assert!(machine.ok("leave").contains("has left"));
        machine.wait_for_exit();
        assert!(!machine.path(".dml/machine").exists());
        third.wait_for_nodes(left, left);
    }
    assert_eq!(third.ok("predict species@1 penguins"), expected);
    third.ok("registry register m other");
    third.refuses(&format!("cluster remove {}", before["name"].as_str().unwrap()), "can hold only 0");
    third.process = None;
    third.refuses("dataset ls", "run `dml up` here");
    assert!(third.ok("leave").contains("local again"));
    assert_eq!(third.ok("predict other@1 penguins"), expected);
    third.ok("registry register m local");
}

#[test]
fn workers_and_clients_get_no_more_than_their_role() {
    let (first, _) = shared();
    let (mut worker, client) = (Machine::local(), Machine::local());
    worker.serve(&first.ok("invite --worker"));
    // Windows prints an invitation in double quotes if it has several addresses.
    let printed = format!("dml join \"{}\"\r\n", invitation(&first, "--client").reveal());
    fs::write(client.path("invitation"), printed).unwrap();
    let stdin = fs::File::open(client.path("invitation")).unwrap();
    assert!(client.command("join -").stdin(stdin).output().unwrap().status.success());
    client.wait_for_nodes(1, 2);
    for machine in [&worker, &client] {
        machine.ok("train penguins --target island --model logistic");
        assert_eq!(machine.json("whoami")["scope"], "write");
        machine.refuses("invite", "cannot invite others");
        machine.refuses("token add mine --scope admin", "scope");
        machine.refuses("up --share", "of a cluster");
        assert!(!machine.path(".dml/machine/cluster.pem").exists());
        #[cfg(unix)]
        assert_eq!(
            std::os::unix::fs::MetadataExt::mode(&fs::metadata(machine.path(".dml/machine")).unwrap())
                & 0o077,
            0
        );
    }

    // Neither another role in a well-formed invitation nor the route for join tokens gives more.
    let other = Machine::local();
    for (flag, claimed) in [("--client", MachineRole::Worker), ("--worker", MachineRole::Member)] {
        let real = invitation(&first, flag);
        other
            .refuses(&format!("join {}", Invitation { role: claimed, ..real.clone() }.reveal()), "withdrawn");
        let token = JoinToken { cluster: real.cluster, role: Role::Worker, secret: real.secret };
        let runtime = tokio::runtime::Runtime::new().unwrap();
        let refusal = runtime.block_on(token.redeem(&real.dbs[0].to_string(), &Default::default()));
        assert!(matches!(refusal, Err(JoinError::Refused(problem)) if problem.code == "unknown-token"));
    }
    // Nor is a db node's join token a member's invitation.
    let member = invitation(&first, "");
    let JoinToken { secret, .. } = first.ok("cert token rack --role db").parse().unwrap();
    other.refuses(&format!("join {}", Invitation { secret, ..member }.reveal()), "withdrawn");

    worker.refuses("up", "`dml up` (process");
    worker.ok("leave");
    worker.wait_for_exit();
    first.ok(&format!("token rm {}", client.saved()["name"].as_str().unwrap()));
    until(LIMIT, "the client is refused", || {
        let has_access = client.command("dataset ls").output().unwrap().status.success();
        (!has_access).then_some(()).ok_or("it has access".into())
    });
}

#[test]
fn each_refusal_names_its_cause_and_leaves_the_invitation_valid() {
    let (first, _) = shared();
    let new = Machine::local();
    let valid = invitation(&first, "--client");
    let text = valid.reveal();
    new.refuses(&format!("join {}", text.replace("client", "member")), "altered");
    new.refuses(&format!("join {}", &text[..text.len() - 3]), "incomplete");
    let closed = reserve_address();
    let elsewhere = Invitation { dbs: vec![closed], ..valid.clone() };
    new.refuses(&format!("join {}", elsewhere.reveal()), &format!("port {}", closed.port()));
    let unreachable = format!("join {} --advertise {closed}", invitation(&first, "--worker").reveal());
    new.refuses(&unreachable, &format!("open TCP port {}", closed.port()));
    let brief = invitation(&first, "--client --expires 1s");
    let expiry = std::time::UNIX_EPOCH + Duration::from_millis(brief.expires_ms + 1);
    std::thread::sleep(expiry.duration_since(std::time::SystemTime::now()).unwrap_or_default());
    new.refuses(&format!("join {}", brief.reveal()), "expired at");
    assert!(!new.path(".dml").exists());

    let used = Machine::local();
    used.ok("dataset add --example houses");
    used.refuses(&format!("join {text}"), "has been used already");
    assert_eq!(used.json("dataset show houses")["name"], "houses");
    used.refuses("invite", "up --share");

    new.ok(&format!("join {text}"));
    new.refuses(&first.ok("invite"), "already part of a cluster, and this invitation is for a member");
    let foreign = Invitation { cluster: Default::default(), ..valid };
    new.refuses(&format!("join {}", foreign.reveal()), "for another cluster");
    Machine::local().refuses(&format!("join {text}"), "already been used");
}

#[test]
#[ignore = "needs libfaketime"]
fn a_wrong_clock_is_named() {
    let (first, _) = shared();
    let join = first.ok("invite --client");
    // The first two are within the validity of the cluster's certificates, and the others are not.
    for offset in ["+10m", "-2h", "-3d", "+11y"] {
        let machine = Machine::new(|| {
            let mut command = Command::new("faketime");
            clean(&mut command).args(["-m", "-f", offset, DML]).env("FAKETIME_DONT_FAKE_MONOTONIC", "1");
            command
        });
        machine.refuses(&join, "this machine's clock");
    }
    Machine::local().ok(&join);
}

#[test]
fn only_the_printed_link_signs_in() {
    let mut first = Machine::local();
    let printed: serde_json::Value = serde_json::from_str(&first.serve("up --share --json")).unwrap();
    let (url, query) = printed["console"].as_str().unwrap().split_once("/sign-in").unwrap();
    let trust = Trust::cluster(&fs::read(first.path(".dml/machine/ca.pem")).unwrap()).unwrap();
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let get = |path: &str, cookie: &str| {
        let request = Request::get(path).header(header::COOKIE, cookie).body(Body::empty()).unwrap();
        runtime.block_on(async { Peer::https(url, &trust).unwrap().call(request).await.unwrap() })
    };
    let cookie = |query: &str| {
        let response = get(&format!("/sign-in{query}"), "");
        assert_eq!(response.headers()[header::LOCATION], "./");
        response.headers()[header::SET_COOKIE].to_str().unwrap().split(';').next().unwrap().to_string()
    };
    let guessed = cookie(&format!("?token=dml_{}", "0".repeat(64)));
    for path in ["/", "/v1/datasets", "/v1/tokens"] {
        let statuses = ["", &guessed, &cookie(query)].map(|cookie| get(path, cookie).status().as_u16());
        assert_eq!(statuses, [401, 401, 200], "{path}");
    }
    let stranger = Machine::local();
    stranger.refuses(&format!("--cluster {} dataset ls", url.replace("https", "http")), "TLS");
}

#[test]
fn the_programs_db_and_worker_mix_with_machines() {
    let (first, _) = shared();
    let key = first.path(".dml/machine/cluster.pem");
    let seed = invitation(&first, "").dbs[0].to_string();
    let common = ["--identity", key.to_str().unwrap(), "--listen", "127.0.0.1:0", "--join", &seed];
    let data = first.path("db");
    let (_db, db) = Process::serve(
        DB,
        &[&common[..], &["--data", data.to_str().unwrap()]].concat(),
        &first.path("db.log"),
    );
    let (_worker, worker) = Process::serve(WORKER, &common, &first.path("worker.log"));
    first.wait_for_nodes(2, 2);
    first.ok("cluster wait --nodes 2 --timeout 5m");

    // The program `db` admits workers, but never gives the cluster key away.
    let mut new = Machine::local();
    let through_db =
        |flags| format!("join {}", Invitation { dbs: vec![db], ..invitation(&first, flags) }.reveal());
    new.refuses(&through_db(""), "admits members");
    new.serve(&through_db("--worker"));
    new.wait_for_nodes(2, 3);
    let client =
        first.ok(&format!("--cluster https://{worker} --identity .dml/machine/admin.pem invite --client"));
    Machine::local().ok(&client);
}
