//! Names and lifetimes of certificates, and their renewal in running nodes.

use std::{
    fs,
    process::Output,
    time::{Duration, SystemTime},
};

use dml_net::transport::identity::{
    CertificateOptions, Credentials, Identity, JoinError, Principal, SubjectName, request_renewal,
};

use super::{SecuredCluster, key, node, output_text};
use crate::support::{
    checks::until,
    cluster::{DB, DML, Process, TIMEOUT, WORKER, program},
};

const DAY: Duration = Duration::from_secs(24 * 3600);

impl SecuredCluster {
    /// Runs `dml cluster` in the directory of the cluster's files.
    fn manage(&self, arguments: &str) -> Output {
        program(DML)
            .current_dir(self.directory.path())
            .arg("cluster")
            .args(arguments.split(' '))
            .output()
            .unwrap()
    }

    fn manage_ok(&self, arguments: &str) {
        let output = self.manage(arguments);
        assert!(output.status.success(), "{arguments}: {}", output_text(&output));
    }

    /// Reads `{name}.pem`.
    fn identity(&self, name: &str) -> Identity {
        match Credentials::from_pem(&fs::read(self.path(&format!("{name}.pem"))).unwrap()).unwrap() {
            Credentials::Own(identity) => identity,
            Credentials::Key(_) => panic!("{name}.pem is a cluster key"),
        }
    }

    fn wait_for_log(&self, name: &str, text: &str, count: usize) {
        until(6 * TIMEOUT, text, || match self.log(name) {
            log if log.matches(text).count() >= count => Ok(()),
            log => Err(log),
        });
    }

    /// Checks that an administrator can open a new connection to a worker, and that it reaches a db node.
    fn assert_serves(&self, worker: std::net::SocketAddr) {
        let admin = self.path("secrets/admin.pem");
        let arguments = [
            "--cluster",
            &format!("https://{worker}"),
            "--identity",
            admin.to_str().unwrap(),
            "dataset",
            "ls",
        ];
        until(TIMEOUT, "the worker serves", || match program(DML).args(arguments).output().unwrap() {
            output if output.status.success() => Ok(()),
            output => Err(output_text(&output)),
        });
    }
}

fn has_name(identity: &Identity, name: &str) -> bool {
    identity.options().names.contains(&name.parse().unwrap())
}

#[test]
fn running_nodes_outlive_their_certificates() {
    let cluster = SecuredCluster::start();
    for role in ["db", "worker"] {
        let key = "--key secrets/cluster.pem";
        cluster.manage_ok(&format!(
            "certify {role} {key} --name dml.example.com --lifetime 30s --out own-{role}.pem"
        ));
    }
    let first = cluster.identity("own-worker");
    let (_db, keyless_db) = node(&cluster, DB, "own-db", &[]);
    fs::copy(cluster.path("secrets/cluster.pem"), cluster.path("keyed.pem")).unwrap();
    let (_keyed, keyed) = node(&cluster, WORKER, "keyed", &["--tls-lifetime", "30s"]);
    // This worker's only seed cannot issue certificates.
    let file = cluster.path("own-worker.pem");
    let arguments =
        ["--identity", file.to_str().unwrap(), "--listen", "127.0.0.1:0", "--join", &keyless_db.to_string()];
    let (_worker, worker) = Process::serve(WORKER, &arguments, &cluster.path("own-worker.log"));

    for name in ["own-db", "own-worker", "keyed"] {
        cluster.wait_for_log(name, "renewed this node's certificate", 2);
    }
    until(TIMEOUT, "the first certificates expire", || {
        let has_expired = SystemTime::now() > first.expires() + Duration::from_secs(5);
        has_expired.then_some(()).ok_or("not yet".into())
    });
    cluster.assert_serves(worker);
    cluster.assert_serves(keyed);
    cluster.active(6, "every node is still a member");
    let saved = cluster.identity("own-worker");
    assert!(saved.expires() > first.expires(), "a restart must find the renewed certificate");
    assert_eq!((saved.principal(), saved.options()), (first.principal(), first.options()));
    #[cfg(unix)]
    assert_eq!(std::os::unix::fs::MetadataExt::mode(&fs::metadata(file).unwrap()) & 0o777, 0o600);
}

#[test]
fn a_node_loads_its_changed_file_and_ignores_a_bad_one() {
    let cluster = SecuredCluster::start();
    // A ten-year certificate without DNS names, as release 0.1.0 issued them.
    let old = cluster.certify(Principal::worker());
    assert_eq!(old.lifetime(), 3650 * DAY);
    let file = cluster.path("old.pem");
    fs::write(&file, old.to_pem()).unwrap();
    let refused = program(WORKER)
        .args(["--listen", "127.0.0.1:0", "--tls-name", "dml.example.com", "--identity"])
        .arg(&file)
        .output();
    assert!(output_text(&refused.unwrap()).contains("not valid for dml.example.com"));
    let (_worker, worker) = node(&cluster, WORKER, "old", &[]);

    cluster.manage_ok("init --out other");
    let foreign = key(&cluster.path("other/cluster.pem")).certify(old.principal(), &[]).unwrap();
    let other_worker = cluster.certify(Principal::worker());
    for (content, reason) in [
        ("garbage".to_string(), "invalid PEM"),
        (foreign.to_pem(), "not issued with this cluster's key"),
        (other_worker.to_pem(), "the certificate belongs to"),
    ] {
        fs::write(&file, content).unwrap();
        cluster.wait_for_log("old", reason, 1);
        cluster.assert_serves(worker);
    }

    fs::write(&file, old.to_pem()).unwrap();
    let with_wrong_key = cluster.manage("renew old.pem --key other/cluster.pem");
    assert!(output_text(&with_wrong_key).contains("not issued with this cluster's key"));
    cluster.manage_ok("renew old.pem --key secrets/cluster.pem --name DML.example.com.");
    cluster.wait_for_log("old", "loaded a new certificate", 1);
    cluster.assert_serves(worker);
    cluster.manage_ok("renew old.pem --key secrets/cluster.pem");
    let renewed = cluster.identity("old");
    assert!(has_name(&renewed, "dml.example.com"), "a renewal keeps the names");
    assert_eq!((renewed.principal(), renewed.lifetime()), (old.principal(), 365 * DAY));
}

#[test]
fn only_a_certificate_for_browsers_is_short_lived_by_default_and_a_renewal_keeps_a_short_lifetime() {
    let cluster = SecuredCluster::start();
    for (file, options, days) in
        [("plain", "", 3650), ("web", " --name dml.example.com", 365), ("short", " --lifetime 7d", 7)]
    {
        cluster.manage_ok(&format!("certify worker --key secrets/cluster.pem --out {file}.pem{options}"));
        assert_eq!(cluster.identity(file).lifetime(), days * DAY, "{file}");
    }
    cluster.manage_ok("renew short.pem --key secrets/cluster.pem");
    assert_eq!(cluster.identity("short").lifetime(), 7 * DAY);
}

#[test]
fn a_joining_machine_gets_only_the_names_of_the_db_node() {
    let cluster = SecuredCluster::start();
    fs::copy(cluster.path("secrets/cluster.pem"), cluster.path("named.pem")).unwrap();
    let (_db, at) = node(&cluster, DB, "named", &["--tls-name", "*.dml.example.com"]);
    cluster.active(4, "the db node joins");
    let token = cluster.join_token(&["new", "--role", "worker"]);
    let join = |name: &str| format!("join {token} --at {at} --name {name} --out new.pem");
    for (name, reason) in [
        ("bank.example.com", "does not issue certificates for"),
        ("a.b.dml.example.com", "does not issue certificates for"),
        ("db", "does not issue certificates for"),
        ("db.dml.internal", "is reserved"),
        ("https://a.dml.example.com", "not a valid name"),
    ] {
        let refused = cluster.manage(&join(name));
        assert!(
            !refused.status.success() && output_text(&refused).contains(reason),
            "{name}: {}",
            output_text(&refused)
        );
    }
    cluster.manage_ok(&join("a.dml.example.com"));
    let joined = cluster.identity("new");
    assert!(has_name(&joined, "a.dml.example.com"));
    assert_eq!(joined.lifetime(), 365 * DAY);
}

#[test]
fn revoked_nodes_and_administrators_cannot_renew_at_a_db_node() {
    let cluster = SecuredCluster::start();
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let outcome = |identity: &Identity| match runtime.block_on(request_renewal(identity, cluster.dbs[0])) {
        Ok(_) => "renewed".to_string(),
        Err(JoinError::Refused(problem)) => problem.code,
        Err(error) => error.to_string(),
    };
    let worker = cluster.certify(Principal::worker());
    assert_eq!(outcome(&worker), "renewed");
    assert_eq!(outcome(&cluster.certify(Principal::admin())), "not-a-node");
    cluster.admin(&["cluster", "revoke", &worker.principal().name()]);
    until(TIMEOUT, "the revocation takes effect", || match outcome(&worker) {
        code if code == "revoked" => Ok(()),
        code => Err(code),
    });
}

#[test]
fn names_and_lifetimes_have_limits() {
    for invalid in [
        "",
        "*",
        "*.com",
        "a.*.com",
        "a b",
        "a:443",
        "bücher.example",
        "a..",
        "*.dml.internal",
        "DB.dml.internal.",
    ] {
        assert!(invalid.parse::<SubjectName>().is_err(), "{invalid}");
    }
    let names = |count| (0..count).map(|n| format!("host{n}.example.com").parse().unwrap());
    assert!(CertificateOptions::new(names(100), Some(3650 * DAY)).check().is_ok());
    assert!(CertificateOptions::new(names(101), None).check().is_err());
    for lifetime in [Duration::from_secs(9), 3651 * DAY] {
        assert!(CertificateOptions::new([], Some(lifetime)).check().is_err());
    }
}
