//! Authentication and authorization in a cluster of real processes with certificates.

mod alerts;
mod cluster_changes;
mod deployments;
mod feature_sets;
mod lineage;
mod owners;
mod renewal;
mod workflows;

use std::{
    fs,
    net::SocketAddr,
    path::{Path, PathBuf},
    process::Output,
    time::Duration,
};

use axum::body::Body;
use dml_net::{
    Peer,
    transport::{
        identity::{ClusterKey, Credentials, Identity, Principal, Trust},
        peer,
    },
    view::{Role, TokenView},
};

use crate::support::{
    checks::until,
    cluster::{DB, DML, Process, TIMEOUT, WORKER, program, table},
    eprint_uncaptured,
};

/// Two db nodes and a worker that use mutual TLS.
struct SecuredCluster {
    directory: tempfile::TempDir,
    dbs: [SocketAddr; 2],
    worker: SocketAddr,
    processes: [Process; 3],
}

impl SecuredCluster {
    fn start() -> Self {
        let directory = tempfile::tempdir().unwrap();
        let path = |name: &str| directory.path().join(name).to_str().unwrap().to_string();
        let created = program(DML).args(["cluster", "init", "--out", &path("secrets")]).output().unwrap();
        assert!(created.status.success(), "{}", output_text(&created));
        let key = path("secrets/cluster.pem");
        let serve = |path: &str, name: &str, arguments: &[&str]| {
            // Log at the most verbose level, so that tests can check that no secret is logged.
            let most = ["--identity", &key, "--listen", "127.0.0.1:0", "--log", "trace"];
            let arguments = [&most, arguments].concat();
            Process::serve(path, &arguments, &directory.path().join(format!("{name}.log")))
        };
        let (first, one) = serve(DB, "one", &["--data", &path("one")]);
        let join = one.to_string();
        let (second, two) = serve(DB, "two", &["--data", &path("two"), "--join", &join]);
        let (third, worker) = serve(WORKER, "worker", &["--slots", "1", "--join", &join]);
        let cluster = Self { dbs: [one, two], worker, processes: [first, second, third], directory };
        until(TIMEOUT, "membership converges", || match cluster.admin(&["--json", "cluster"]) {
            output if output_text(&output).matches("active\": true").count() >= 3 => Ok(()),
            output => Err(output_text(&output)),
        });
        cluster
    }

    fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    /// Runs `dml` against the worker.
    fn dml(&self, arguments: &[&str]) -> Output {
        let url = format!("https://{}", self.worker);
        program(DML).args(["--cluster", &url]).args(arguments).output().unwrap()
    }

    /// Runs `dml` against the worker with a bearer token.
    fn with_token(&self, token: &str, arguments: &[&str]) -> Output {
        let ca = self.path("secrets/ca.pem");
        let url = format!("https://{}", self.worker);
        let arguments = [&["--cluster", &url, "--ca", ca.to_str().unwrap()], arguments].concat();
        program(DML).args(arguments).env("DML_TOKEN", token).output().unwrap()
    }

    /// Creates a token and returns its secret.
    fn token(&self, arguments: &[&str]) -> String {
        let created = self.admin(&[&["--json", "token", "add"], arguments].concat());
        assert!(created.status.success(), "{}", output_text(&created));
        let view: TokenView = serde_json::from_slice(&created.stdout).unwrap();
        view.secret.unwrap().reveal().into()
    }

    fn log(&self, name: &str) -> String {
        fs::read_to_string(self.path(&format!("{name}.log"))).unwrap()
    }

    fn admin(&self, arguments: &[&str]) -> Output {
        let identity = self.path("secrets/admin.pem");
        self.dml(&[&["--identity", identity.to_str().unwrap()], arguments].concat())
    }

    /// Issues a certificate signed by the cluster key.
    fn certify(&self, principal: Principal) -> Identity {
        key(&self.path("secrets/cluster.pem")).certify(principal, &[]).unwrap()
    }
}

impl Drop for SecuredCluster {
    fn drop(&mut self) {
        for name in ["one", "two", "worker"].into_iter().filter(|_| std::thread::panicking()) {
            eprint_uncaptured(&format!("the log of {name}:\n{}", self.log(name)));
        }
    }
}

fn key(file: &Path) -> ClusterKey {
    match Credentials::from_pem(&fs::read(file).unwrap()).unwrap() {
        Credentials::Key(key) => *key,
        Credentials::Own(own) => panic!("{} is the certificate of {}", file.display(), own.principal()),
    }
}

/// Returns a program's stdout followed by its stderr.
fn output_text(output: &Output) -> String {
    String::from_utf8_lossy(&[&output.stdout[..], &output.stderr].concat()).into_owned()
}

/// Sends a request and returns the status, or the connection error.
async fn request_status(peer: &Peer, method: &str, path: &str) -> Result<u16, String> {
    let request = hyper::Request::builder().method(method).uri(path).body(Body::empty()).unwrap();
    peer.call(request).await.map(|response| response.status().as_u16()).map_err(|error| error.to_string())
}

#[test]
fn a_secured_cluster_serves_only_its_own_principals() {
    let cluster = SecuredCluster::start();
    let [one, _] = cluster.dbs;
    let csv = cluster.path("t.csv");
    fs::write(&csv, table(1)).unwrap();
    let csv = csv.to_str().unwrap();
    let train = ["train", csv, "--target", "class", "--model", "decision_tree"];
    let trained = cluster.admin(&train);
    assert!(trained.status.success(), "{}", output_text(&trained));
    let shown = cluster.admin(&["--json", "explain", "t-class"]);
    assert!(output_text(&shown).contains("\"copies\": 2"), "{}", output_text(&shown));

    // The secrets are never overwritten and are not world-readable.
    let secrets = cluster.path("secrets");
    let kept = fs::read(secrets.join("cluster.pem")).unwrap();
    let init =
        || program(DML).args(["cluster", "init", "--out", secrets.to_str().unwrap()]).output().unwrap();
    let again = init();
    assert!(
        again.status.success() && output_text(&again).contains("nothing was changed"),
        "{}",
        output_text(&again)
    );
    let ca = fs::read(secrets.join("ca.pem")).unwrap();
    fs::remove_file(secrets.join("ca.pem")).unwrap();
    let half = init();
    assert!(
        half.status.code() == Some(1) && output_text(&half).contains("already exists"),
        "{}",
        output_text(&half)
    );
    fs::write(secrets.join("ca.pem"), ca).unwrap();
    assert_eq!(fs::read(secrets.join("cluster.pem")).unwrap(), kept);
    #[cfg(unix)]
    for (name, expected) in [("cluster.pem", 0o600), ("admin.pem", 0o600), ("ca.pem", 0o644)] {
        let mode =
            std::os::unix::fs::PermissionsExt::mode(&fs::metadata(secrets.join(name)).unwrap().permissions());
        assert_eq!(mode & 0o777, expected, "{name}");
    }

    // Clients without credentials or with those of another cluster.
    let others = cluster.path("others");
    let created = program(DML).args(["cluster", "init", "--out", others.to_str().unwrap()]).output().unwrap();
    assert!(created.status.success(), "{}", output_text(&created));
    let file = |directory: &Path, name: &str| directory.join(name).to_str().unwrap().to_string();
    for (option, file, code, expected_text) in [
        ("--ca", file(&secrets, "ca.pem"), 1, "provide a token"),
        ("--ca", file(&others, "ca.pem"), 5, "not valid for this role in this cluster"),
        ("--identity", file(&others, "admin.pem"), 5, "not valid for this role in this cluster"),
        ("--identity", file(&secrets, "cluster.pem"), 2, "admin.pem"),
        ("--identity", file(&secrets, "ca.pem"), 2, "a certificate without its key"),
    ] {
        let output = cluster.dml(&[option, &file, "model", "ls"]);
        assert_eq!(output.status.code(), Some(code), "{option} {file}: {}", output_text(&output));
        assert!(output_text(&output).contains(expected_text), "{option} {file}: {}", output_text(&output));
    }
    let nowhere =
        program(DML).args(["--identity", &file(&secrets, "admin.pem"), "model", "ls"]).output().unwrap();
    assert!(
        nowhere.status.code() == Some(2) && output_text(&nowhere).contains("require a remote cluster"),
        "--identity must not fall back to an in-process cluster: {}",
        output_text(&nowhere)
    );
    let untrusting = cluster.dml(&["model", "ls"]);
    assert!(
        untrusting.status.code() == Some(2) && output_text(&untrusting).contains("--ca FILE"),
        "{}",
        output_text(&untrusting)
    );

    // `--check` works with the node's identity.
    let key_file = file(&secrets, "cluster.pem");
    for (node, address) in [(DB, one), (WORKER, cluster.worker)] {
        let mut check = program(node);
        check.args(["--check", "--identity", &key_file, "--listen", &address.to_string()]);
        let output = check.output().unwrap();
        assert!(output.status.success(), "{node}: {}", output_text(&output));
    }

    // `--check` without an identity reports that the node requires TLS.
    for (node, address) in [(DB, one), (WORKER, cluster.worker)] {
        let output = program(node).args(["--check", "--listen", &address.to_string()]).output().unwrap();
        let text = output_text(&output);
        assert!(!output.status.success() && text.contains("requires TLS"), "{node}: {text}");
    }

    // A db node with a worker's certificate, and then a worker with another cluster's certificate.
    let worker = cluster.certify(Principal::worker()).to_pem();
    fs::write(cluster.path("worker.pem"), worker).unwrap();
    let output = program(DB)
        .args(["--listen", "127.0.0.1:0", "--data", cluster.path("three").to_str().unwrap(), "--identity"])
        .arg(cluster.path("worker.pem"))
        .output()
        .unwrap();
    assert!(
        !output.status.success() && output_text(&output).contains("it belongs to dml:worker/worker-"),
        "{}",
        output_text(&output)
    );
    let runtime = tokio::runtime::Runtime::new().unwrap();
    runtime.block_on(async {
        // A browser gets a Basic challenge, so that it prompts for the token.
        let trust = Trust::cluster(&fs::read(secrets.join("ca.pem")).unwrap()).unwrap();
        let request = hyper::Request::get("/").header("accept", "text/html").body(Body::empty()).unwrap();
        let response = peer::https(&trust, Role::Worker).peer(cluster.worker).call(request).await.unwrap();
        assert_eq!(response.status(), 401);
        assert!(response.headers()["www-authenticate"].to_str().unwrap().starts_with("Basic "));
        let dial = |identity: Identity| identity.dial(Role::Db).unwrap();
        let worker = dial(cluster.certify(Principal::worker())).peer(one);
        assert_eq!(request_status(&worker, "GET", "/v1/nodes").await, Ok(200));
        assert_eq!(request_status(&worker, "POST", "/v1/letters").await, Ok(403));
        let admin = dial(cluster.certify(Principal::admin())).peer(one);
        assert_eq!(request_status(&admin, "GET", "/v1/nodes").await, Ok(403));
        let stranger = key(&others.join("cluster.pem")).certify(Principal::worker(), &[]).unwrap();
        let why = request_status(&dial(stranger).peer(one), "GET", "/v1/nodes").await.unwrap_err();
        assert!(why.contains("not valid for this role in this cluster"), "{why}");
        let plain = Peer::http(&one.to_string()).unwrap();
        assert_eq!(request_status(&plain, "GET", "/v1/nodes").await, Ok(400), "plain HTTP is rejected");
    });
}

#[test]
fn tokens_grant_their_scope_until_revoked() {
    let cluster = SecuredCluster::start();
    let csv = cluster.path("t.csv");
    fs::write(&csv, table(1)).unwrap();
    let add = ["dataset", "add", csv.to_str().unwrap()];
    let reader = cluster.token(&["reader", "--scope", "read"]);
    let twin = cluster.token(&["reader", "--scope", "read"]);
    let writer = cluster.token(&["writer", "--scope", "write"]);
    let admin = cluster.token(&["helper", "--scope", "admin"]);
    let expired = cluster.token(&["brief", "--scope", "admin", "--expires", "1s"]);
    std::thread::sleep(Duration::from_millis(1100));
    let unknown = format!("dml_{}", "0".repeat(64));
    let ls = ["dataset", "ls"];
    let tokens = ["token", "ls"];
    let refused = "unknown, revoked or expired";
    for (who, token, arguments, code, expected_text) in [
        ("writer", &writer, &add[..], 0, "60 rows"),
        ("reader", &reader, &ls, 0, "t"),
        (
            "reader",
            &reader,
            &["dataset", "rm", "t"],
            1,
            "this token has scope read, but the request requires write",
        ),
        ("reader", &reader, &add, 1, "this token has scope read, but the request requires write"),
        ("writer", &writer, &tokens, 1, "this token has scope write, but the request requires admin"),
        ("helper", &admin, &tokens, 0, "reader"),
        ("an expired token", &expired, &ls, 1, refused),
        ("an unknown token", &unknown, &ls, 1, refused),
        ("a mistyped token", &reader[1..].to_string(), &ls, 2, "a token is dml_"),
    ] {
        let output = cluster.with_token(token, arguments);
        assert_eq!(output.status.code(), Some(code), "{who}: {}", output_text(&output));
        assert!(output_text(&output).contains(expected_text), "{who}: {}", output_text(&output));
        assert!(
            !output_text(&output).contains(&token[4..]),
            "{who}: the output leaks the secret: {}",
            output_text(&output)
        );
    }

    // The client never sends a token over plain HTTP.
    let url = format!("http://{}", cluster.worker);
    let plain =
        program(DML).args(["--cluster", &url, "dataset", "ls"]).env("DML_TOKEN", &reader).output().unwrap();
    assert!(
        plain.status.code() == Some(2) && output_text(&plain).contains("only sent over TLS"),
        "{}",
        output_text(&plain)
    );
    let open = program(DML)
        .args(["--data", cluster.path("open").to_str().unwrap(), "token", "ls"])
        .output()
        .unwrap();
    assert!(
        open.status.code() == Some(1) && output_text(&open).contains("runs without authentication"),
        "{}",
        output_text(&open)
    );

    let removed = cluster.with_token(&admin, &["token", "rm", "reader"]);
    assert!(removed.status.success(), "{}", output_text(&removed));
    for lost in [&reader, &twin] {
        until(TIMEOUT, "the token is rejected", || match cluster.with_token(lost, &ls) {
            output if output_text(&output).contains(refused) => Ok(()),
            output => Err(output_text(&output)),
        });
    }
    assert!(cluster.with_token(&writer, &ls).status.success(), "other tokens remain valid");
    let logs = cluster.log("one") + &cluster.log("two") + &cluster.log("worker");
    for secret in [reader, twin, writer, admin, expired] {
        assert!(!logs.contains(&secret[4..]), "a log leaks a secret:\n{logs}");
    }
}

/// Starts a node whose only secret is the certificate file `{name}.pem`.
fn node(cluster: &SecuredCluster, path: &str, name: &str, arguments: &[&str]) -> (Process, SocketAddr) {
    let identity = cluster.path(&format!("{name}.pem"));
    let data = cluster.path(name);
    let identity = identity.to_str().unwrap();
    let data = data.to_str().unwrap();
    let join = cluster.dbs[0].to_string();
    let mut all = vec!["--identity", identity, "--listen", "127.0.0.1:0", "--join", &join];
    if path == DB {
        all.extend(["--data", data]);
    }
    Process::serve(path, &[&all, arguments].concat(), &cluster.path(&format!("{name}.log")))
}

/// Runs `dml cluster join`.
fn join(token: &str, at: &str, out: &Path) -> Output {
    let arguments = ["cluster", "join", token, "--at", at, "--out", out.to_str().unwrap()];
    program(DML).args(arguments).output().unwrap()
}

impl SecuredCluster {
    /// Creates a join token.
    fn join_token(&self, arguments: &[&str]) -> String {
        let created = self.admin(&[&["--json", "cluster", "token"], arguments].concat());
        assert!(created.status.success(), "{}", output_text(&created));
        let created: serde_json::Value = serde_json::from_slice(&created.stdout).unwrap();
        created["token"].as_str().unwrap().into()
    }

    /// Waits until the cluster reports `count` active nodes.
    fn active(&self, count: usize, why: &str) {
        until(TIMEOUT, why, || match self.admin(&["--json", "cluster"]) {
            output if output_text(&output).matches("active\": true").count() == count => Ok(()),
            output => Err(output_text(&output)),
        });
    }
}

#[test]
fn a_join_token_works_once() {
    let cluster = SecuredCluster::start();
    let at = cluster.dbs[1].to_string();
    let for_db = cluster.join_token(&["third", "--role", "db"]);
    let for_worker = cluster.join_token(&["fourth", "--role", "worker", "--expires", "10m"]);
    let expired = cluster.join_token(&["brief", "--role", "worker", "--expires", "1s"]);
    let out = |name: &str| cluster.path(&format!("{name}.pem"));
    let nowhere = join(&for_db, &at, &cluster.path("no/such/directory.pem"));
    assert!(
        output_text(&nowhere).contains("No such file"),
        "fails before using the token: {}",
        output_text(&nowhere)
    );
    for (token, name) in [(&for_db, "third"), (&for_worker, "fourth")] {
        let joined = join(token, &at, &out(name));
        assert!(joined.status.success(), "{}", output_text(&joined));
        assert!(
            !output_text(&joined).contains(&token[20..]),
            "the output leaks a secret: {}",
            output_text(&joined)
        );
    }
    #[cfg(unix)]
    {
        let mode =
            std::os::unix::fs::PermissionsExt::mode(&fs::metadata(out("third")).unwrap().permissions());
        assert_eq!(mode & 0o777, 0o600);
    }

    // Rejected: reuse (also at the other node), expiry, the wrong role, another cluster, and a node that
    // cannot sign.
    let unused = cluster.join_token(&["unused", "--role", "worker"]);
    let misused = unused.replace("_worker_", "_db_");
    let cluster_id = unused.split('_').nth(2).unwrap();
    let elsewhere = unused.replace(cluster_id, &"0".repeat(64));
    std::thread::sleep(Duration::from_millis(1100));
    let refused = "unknown, used or expired";
    for (token, at, expected_text) in [
        (&for_db, &at, refused),
        (&for_db, &cluster.dbs[0].to_string(), refused),
        (&for_worker, &at, refused),
        (&expired, &at, refused),
        (&misused, &at, "this token has scope worker, but scope db is required"),
        (&elsewhere, &at, "not valid for this role in this cluster"),
        (&unused, &cluster.worker.to_string(), "it is a worker, not a db node"),
        (&cluster.token(&["user", "--scope", "admin"]), &at, "invalid join token"),
    ] {
        let output = join(token, at, &out("refused"));
        assert!(
            !output.status.success() && output_text(&output).contains(expected_text),
            "{expected_text}: {}",
            output_text(&output)
        );
        assert!(!out("refused").exists());
    }

    until(TIMEOUT, "the joins are in the audit trail", || {
        let output = cluster.admin(&["--json", "audit", "--action", "/v1/join"]);
        let text = output_text(&output);
        let counts = ["\"succeeded\"", "\"refused\""].map(|outcome| text.matches(outcome).count());
        assert!(!text.contains(for_db.rsplit('_').next().unwrap()), "the trail leaks a secret: {text}");
        let is_complete = counts == [2, 5] && text.contains(&principal_of(&out("third")).name());
        if is_complete { Ok(()) } else { Err(text) }
    });

    // Joined nodes are cluster members and keep their names, but they cannot admit other nodes.
    let (third, address) = node(&cluster, DB, "third", &[]);
    let (_fourth, _) = node(&cluster, WORKER, "fourth", &["--slots", "1"]);
    cluster.active(5, "the new nodes are active");
    let output = join(&unused, &address.to_string(), &out("refused"));
    assert!(output_text(&output).contains("does not have the cluster's key"), "{}", output_text(&output));
    let named = principal_of(&out("third")).name();
    assert!(
        output_text(&cluster.admin(&["cluster"])).contains(&named),
        "the node is named after its certificate"
    );
    drop(third);
    let (_third, _) = node(&cluster, DB, "third", &[]);
    cluster.active(5, "the restarted node is active");
    // The rejected attempts did not consume the token.
    let joined = join(&unused, &at, &out("fifth"));
    assert!(joined.status.success(), "{}", output_text(&joined));
    // A join token is not valid as a user token.
    let secret = format!("dml_{}", for_worker.rsplit('_').next().unwrap());
    let output = cluster.with_token(&secret, &["dataset", "ls"]);
    assert!(output_text(&output).contains("unknown, revoked or expired"), "{}", output_text(&output));
    let secret = cluster.join_token(&["sixth", "--role", "worker"]);
    let secret = format!("dml_{}", secret.rsplit('_').next().unwrap());
    let output = cluster.with_token(&secret, &["dataset", "ls"]);
    assert!(
        output_text(&output).contains("this token has scope worker, but the request requires read"),
        "{}",
        output_text(&output)
    );
}

fn principal_of(file: &Path) -> Principal {
    match Credentials::from_pem(&fs::read(file).unwrap()).unwrap() {
        Credentials::Own(own) => own.principal(),
        Credentials::Key(_) => panic!("{} is the key of a cluster", file.display()),
    }
}

#[test]
fn revoked_certificates_are_rejected_everywhere() {
    let cluster = SecuredCluster::start();
    let out = |name: &str| cluster.path(&format!("{name}.pem"));
    for (name, role) in [("third", "db"), ("fourth", "worker"), ("helper", "admin")] {
        let key = cluster.path("secrets/cluster.pem");
        let out = out(name);
        let arguments = ["cluster", "certify", role, "--key", key.to_str().unwrap(), "--out"];
        let created = program(DML).args(arguments).arg(out).output().unwrap();
        assert!(created.status.success(), "{}", output_text(&created));
    }
    let (_third, address) = node(&cluster, DB, "third", &[]);
    let (_fourth, at) = node(&cluster, WORKER, "fourth", &["--slots", "1"]);
    cluster.active(5, "all nodes are active");
    let helper = out("helper");
    let as_helper = || cluster.dml(&["--identity", helper.to_str().unwrap(), "model", "ls"]);
    assert!(as_helper().status.success(), "{}", output_text(&as_helper()));

    for name in ["fourth", "helper", "third"] {
        let revoked = cluster.admin(&["cluster", "revoke", &principal_of(&out(name)).name()]);
        assert!(revoked.status.success(), "{}", output_text(&revoked));
    }
    for (name, expected_text) in [
        ("third", "twelve hexadecimal digits"),
        ("worker-1", "twelve hexadecimal digits"),
        ("db-aaaaaaaaaaaa", "no node 'db-aaaaaaaaaaaa' is currently known"),
    ] {
        let output = cluster.admin(&["cluster", "revoke", name]);
        assert!(
            !output.status.success() && output_text(&output).contains(expected_text),
            "{}",
            output_text(&output)
        );
    }
    let listed = cluster.admin(&["cluster", "revoked"]);
    assert!(output_text(&listed).contains(&principal_of(&out("helper")).name()), "{}", output_text(&listed));
    until(TIMEOUT, "the administrator is refused", || match as_helper() {
        output if output_text(&output).contains("was revoked") => Ok(()),
        output => Err(output_text(&output)),
    });
    cluster.active(3, "the revoked db node and worker are inactive");
    let runtime = tokio::runtime::Runtime::new().unwrap();
    runtime.block_on(async {
        for name in ["third", "fourth"] {
            let Credentials::Own(own) = Credentials::from_pem(&fs::read(out(name)).unwrap()).unwrap() else {
                panic!("{name} has a certificate of its own")
            };
            for db in cluster.dbs {
                let peer = own.dial(Role::Db).unwrap().peer(db);
                assert_eq!(request_status(&peer, "GET", "/v1/nodes").await, Ok(403), "{name}");
            }
        }
    });
    // A worker that is pointed at the revoked node uses the other nodes. Clients of the revoked worker get an
    // error that explains why.
    fs::copy(cluster.path("secrets/cluster.pem"), out("fifth")).unwrap();
    let (_fifth, fifth) = node(&cluster, WORKER, "fifth", &["--join", &address.to_string(), "--slots", "1"]);
    cluster.active(4, "the new worker is active");
    until(TIMEOUT, "the revoked node is ignored", || {
        let log = cluster.log("fifth");
        if log.contains(&principal_of(&out("third")).name()) { Ok(()) } else { Err(log) }
    });
    let admin = cluster.path("secrets/admin.pem");
    let asked = |worker: SocketAddr| {
        let url = format!("https://{worker}");
        let arguments = ["--cluster", &url, "--identity", admin.to_str().unwrap(), "--json", "cluster"];
        program(DML).args(arguments).output().unwrap()
    };
    assert!(asked(fifth).status.success(), "{}", output_text(&asked(fifth)));
    let outcome = output_text(&asked(at));
    assert!(outcome.contains("was revoked"), "{outcome}");
}

#[test]
fn only_workers_delegate_chunks() {
    let cluster = SecuredCluster::start();
    let admin = cluster.token(&["admin", "--scope", "admin"]);
    let anonymous = Trust::cluster(&fs::read(cluster.path("secrets/ca.pem")).unwrap()).unwrap();
    let worker = Trust::identified(&cluster.certify(Principal::worker())).unwrap();
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let status = |trust: &Trust, release: &str| {
        let dialer = peer::https(trust, Role::Worker).of(key(&cluster.path("secrets/cluster.pem")).cluster());
        let peer = dialer
            .peer(cluster.worker)
            .with_header("authorization", format!("Bearer {admin}").parse().unwrap());
        runtime.block_on(request_status(&peer, "POST", &format!("/v1/assistance/{release}/check"))).unwrap()
    };
    let release = env!("CARGO_PKG_VERSION");
    assert_eq!(status(&anonymous, release), 403);
    // A worker gets as far as its empty task, unless it is of another release.
    assert_eq!(status(&worker, release), 400);
    assert_eq!(status(&worker, "0.0.1"), 204);
}

#[test]
fn only_administrators_search_the_logs() {
    let cluster = SecuredCluster::start();
    let [read, write, admin] =
        ["read", "write", "admin"].map(|scope| cluster.token(&[scope, "--scope", scope]));
    let search = ["logs", "listens on"];
    for search in
        [&|| cluster.admin(&search), &|| cluster.with_token(&admin, &search)] as [&dyn Fn() -> Output; 2]
    {
        until(TIMEOUT, "all three nodes are searched", || match output_text(&search()) {
            text if text.contains("3 matching lines") && !text.contains("warning") => Ok(()),
            text => Err(text),
        });
    }
    for token in [&read, &write] {
        let refused = cluster.with_token(token, &search);
        assert!(!refused.status.success() && output_text(&refused).contains("requires admin"), "{refused:?}");
    }

    let anonymous = Trust::cluster(&fs::read(cluster.path("secrets/ca.pem")).unwrap()).unwrap();
    let worker = Trust::identified(&cluster.certify(Principal::worker())).unwrap();
    let db = Trust::identified(&cluster.certify(Principal::db())).unwrap();
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let send = |trust: &Trust, token: Option<&String>, to: Role, method: &str, path: &str| {
        let body = r#"{"query": {}, "max_bytes": 1000, "origin": {"name": "w", "role": "worker"}}"#;
        let mut request =
            hyper::Request::builder().method(method).uri(path).header("content-type", "application/json");
        if let Some(token) = token {
            request = request.header("authorization", format!("Bearer {token}"));
        }
        let address = if to == Role::Db { cluster.dbs[0] } else { cluster.worker };
        let peer =
            peer::https(trust, to).of(key(&cluster.path("secrets/cluster.pem")).cluster()).peer(address);
        runtime.block_on(async {
            let response = peer.call(request.body(Body::from(body)).unwrap()).await.unwrap();
            let status = response.status().as_u16();
            let bytes = axum::body::to_bytes(response.into_body(), usize::MAX).await.unwrap();
            (status, String::from_utf8_lossy(&bytes).into_owned())
        })
    };
    let internal =
        [(Role::Worker, "/v1/logs/node"), (Role::Db, "/v1/logs/node"), (Role::Db, "/v1/logs/cluster")];
    for (to, path) in internal {
        for trust in [&anonymous, &worker] {
            for token in [None, Some(&read), Some(&write)] {
                assert_eq!(send(trust, token, to, "POST", path).0, 403, "{to:?} {path}");
            }
        }
    }
    assert_eq!(send(&db, None, Role::Worker, "POST", "/v1/logs/node").0, 200);
    assert_eq!(send(&worker, Some(&admin), Role::Db, "POST", "/v1/logs/cluster").0, 200);
    assert_eq!(send(&anonymous, Some(&write), Role::Worker, "GET", "/logs").0, 403);
    let (_, page) = send(&anonymous, Some(&admin), Role::Worker, "GET", "/logs?pattern=listens");
    assert!(page.contains(&format!("listens on https://{}", cluster.dbs[1])), "{page}");
}
