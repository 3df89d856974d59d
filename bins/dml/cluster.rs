//! `dml cluster`: lists nodes and manages certificates.

use std::{
    fs::{self, File},
    io::Write,
    net::IpAddr,
    path::Path,
};

use comfy_table::Cell;
use dml_net::{
    transport::identity::{ClusterKey, Identity, JoinToken, ParseJoinTokenError, Principal},
    view::{DiskView, NewToken, Role},
};
use program::identity;
use serde_json::json;

use crate::{
    args::{CertifyRole, ListArgs},
    connect::{Session, quote},
    console::{Console, ago, count, right_aligned, size},
    error::CliError,
    ledger, listing,
};

pub(crate) async fn show(session: &Session<'_>) -> Result<(), CliError> {
    let nodes = session.client.node_details().await?;
    // Nodes of an embedded cluster may have no address.
    let no_address = if session.connection.is_embedded() { "in this process" } else { "" };
    let has_db = nodes.iter().any(|node| node.role == Role::Db && node.active);
    // Nodes of an earlier version have no ledger.
    let ledger = if has_db { session.client.ledger().await.ok() } else { None };
    session.console.show(&json!({ "items": nodes, "ledger": ledger }), || {
        let headings = [
            "node",
            "role",
            "address",
            "state",
            "resources",
            "under-replicated",
            "disk",
            "busy",
            "slots",
            "memory",
            "labels",
            "last seen",
        ];
        let mut table = session.console.table(&headings);
        for node in &nodes {
            let (role, is_worker) = match node.role {
                Role::Db => ("db", false),
                Role::Worker => ("worker", true),
            };
            let slots = |n: u32| if is_worker { n.to_string() } else { String::new() };
            table.add_row(vec![
                Cell::new(&node.id),
                Cell::new(role),
                Cell::new(node.address.as_deref().unwrap_or(no_address)),
                Cell::new(&node.state),
                right_aligned(if is_worker { String::new() } else { node.data.to_string() }),
                right_aligned(node.under_replicated.filter(|n| *n > 0).map(count).unwrap_or_default()),
                right_aligned(node.disk.map(format_disk).unwrap_or_default()),
                right_aligned(slots(node.busy)),
                right_aligned(slots(node.slots)),
                right_aligned(
                    node.resources
                        .as_ref()
                        .map(|worker| format!("{} free", size(worker.free_memory)))
                        .unwrap_or_default(),
                ),
                Cell::new(
                    node.resources
                        .iter()
                        .flat_map(|worker| &worker.labels)
                        .cloned()
                        .collect::<Vec<_>>()
                        .join(","),
                ),
                right_aligned(format!("{:.1} s ago", node.age_ms as f64 / 1000.0)),
            ]);
        }
        let under_replicated = nodes.iter().filter_map(|node| node.under_replicated).sum();
        let replication = match under_replicated {
            0 => None,
            1 => Some("1 resource is under-replicated".into()),
            _ => Some(format!("{} resources are under-replicated", count(under_replicated))),
        };
        let sections = [Some(table.trim_fmt()), ledger.as_ref().map(ledger::describe), replication];
        sections.into_iter().flatten().collect::<Vec<_>>().join("\n\n")
    })?;
    match has_db {
        true => Ok(()),
        false => Err(CliError::unreachable("no db node is reachable; the list shows the last known nodes")),
    }
}

/// Formats a disk's free space.
fn format_disk(disk: DiskView) -> String {
    let free = size(disk.free);
    if disk.full { format!("full ({free} free)") } else { format!("{free} free") }
}

/// Creates `ca.pem`, `cluster.pem` and `admin.pem`. Does nothing if all three exist.
pub(crate) fn init(console: &Console, out: &Path) -> Result<(), CliError> {
    let files = ["cluster.pem", "admin.pem", "ca.pem"].map(|name| out.join(name));
    if files.iter().all(|file| file.exists()) {
        let cluster = read_key(&files[0])?.cluster();
        return console.show(&json!({ "cluster": cluster, "files": files }), || {
            format!("{} already contains cluster credentials; nothing was changed", out.display())
        });
    }
    let key = ClusterKey::generate()?;
    let admin = key.certify(Principal::admin(), &[])?;
    fs::create_dir_all(out).map_err(|error| CliError::file(out, &error))?;
    let files =
        [("cluster.pem", key.to_pem()), ("admin.pem", admin.to_pem()), ("ca.pem", key.certificate_pem())];
    let path = |name: &str| out.join(name);
    if let Some((name, _)) = files.iter().find(|(name, _)| path(name).exists()) {
        let message = format!("{} already exists and will not be overwritten", path(name).display());
        return Err(CliError::failed(message).hint("choose another directory with --out"));
    }
    for (name, text) in &files {
        write_new_file(&path(name), text, *name != "ca.pem")
            .map_err(|error| CliError::file(&path(name), &error))?;
    }
    let quoted_path = |name: &str| quote(&path(name).to_string_lossy());
    let cluster = quoted_path("cluster.pem");
    let name = admin.principal().name();
    let admin = quoted_path("admin.pem");
    let files = files.map(|(name, _)| path(name));
    console.show(&json!({ "cluster": key.cluster(), "admin": name, "files": files }), || {
        format!(
            "{cluster} is the cluster key: copy it only to machines that run nodes
{admin} is the certificate and key of the administrator {name}: protect it like a password
{ca} is the cluster's CA certificate: it is safe to share

Start each node with the cluster key:
  db --identity {cluster} --listen 0.0.0.0:7301
  worker --identity {cluster} --listen 0.0.0.0:7300 --join ADDRESS-OF-DB
Then connect as the administrator:
  dml --cluster https://ADDRESS-OF-WORKER:7300 --identity {admin} cluster",
            ca = quoted_path("ca.pem"),
        )
    })
}

fn read_key(file: &Path) -> Result<ClusterKey, CliError> {
    identity::read(file)?.into_key().ok_or_else(|| {
        let message = format!("{} is not a cluster key", file.display());
        CliError::usage(message).hint("pass the cluster.pem that `dml cluster init` created")
    })
}

/// Issues a certificate signed by the cluster key.
pub(crate) fn certify(
    console: &Console,
    role: CertifyRole,
    key: &Path,
    addresses: &[IpAddr],
    out: &Path,
) -> Result<(), CliError> {
    let key = read_key(key)?;
    let party = match role {
        CertifyRole::Db => Principal::db(),
        CertifyRole::Worker => Principal::worker(),
        CertifyRole::Admin => Principal::admin(),
    };
    save_certificate(console, &key.certify(party, addresses)?, out)
}

/// Creates a single-use join token.
pub(crate) async fn token(
    session: &Session<'_>,
    label: String,
    role: Role,
    expires: String,
) -> Result<(), CliError> {
    let cluster = session.connection.cluster_id()?;
    let request =
        NewToken { label, scope: dml_net::transport::identity::scope(role), expires_in: Some(expires) };
    let created = session.client.create_token(&request).await?;
    let secret =
        created.secret.clone().ok_or_else(|| CliError::failed("the cluster did not return a secret"))?;
    let token = JoinToken { cluster, role, secret }.reveal();
    session.console.show(
        &json!({ "id": created.id, "token": token, "expires_ms": created.expires_ms }),
        || {
            session
                .console
                .eprint("this token works once and will not be shown again; on the new machine, run:");
            session.console.eprint("  dml cluster join TOKEN --at ADDRESS-OF-DB:7301 --out node.pem");
            token.clone()
        },
    )
}

/// Exchanges a join token for this machine's certificate.
pub(crate) async fn join(
    console: &Console,
    token: &str,
    at: &str,
    addresses: &[IpAddr],
    out: &Path,
) -> Result<(), CliError> {
    let token: JoinToken =
        token.parse().map_err(|error: ParseJoinTokenError| CliError::usage(error.to_string()))?;
    // Check that the file can be written before spending the single-use token.
    ensure_absent(out)?;
    write_new_file(out, "", true)
        .and_then(|()| fs::remove_file(out))
        .map_err(|error| CliError::file(out, &error))?;
    let identity = dml_net::transport::identity::join(&token, at, addresses).await.map_err(CliError::from)?;
    save_certificate(console, &identity, out)
}

fn save_certificate(console: &Console, identity: &Identity, out: &Path) -> Result<(), CliError> {
    ensure_absent(out)?;
    write_new_file(out, &identity.to_pem(), true).map_err(|error| CliError::file(out, &error))?;
    let name = identity.principal().name();
    console.show(&json!({ "name": name, "file": out }), || {
        let file = quote(&out.to_string_lossy());
        let usage = match identity.principal() {
            Principal::Db(_) => format!("db --identity {file}"),
            Principal::Worker(_) => format!("worker --identity {file}"),
            Principal::Admin(_) => {
                format!("dml --cluster https://ADDRESS-OF-WORKER:7300 --identity {file} cluster")
            }
        };
        format!("{file} is the certificate and key of {name}; use it with: {usage}")
    })
}

/// Returns an error if `path` exists.
fn ensure_absent(path: &Path) -> Result<(), CliError> {
    if !path.exists() {
        return Ok(());
    }
    let message = format!("{} already exists and will not be overwritten", path.display());
    Err(CliError::failed(message).hint("choose another file with --out"))
}

pub(crate) async fn revoke(session: &Session<'_>, node: &str) -> Result<(), CliError> {
    let revocation = session.client.revoke(node).await?;
    session.console.show(&revocation, || {
        format!("{} is revoked; all nodes will reject it within seconds", revocation.node)
    })?;
    let is_admin = matches!(Principal::from_name(node), Ok(Principal::Admin(_)));
    if is_admin || session.client.nodes().await?.iter().any(|known| known.id == node) {
        return Ok(());
    }
    let message =
        format!("the revocation was recorded, but no node '{node}' is currently known; check the name");
    Err(CliError::not_found(message)
        .hint(format!("`{} cluster` lists the nodes", session.connection.command_prefix())))
}

pub(crate) async fn revoked(session: &Session<'_>, list_args: ListArgs) -> Result<(), CliError> {
    let page = session.client.revocations(&list_args.paging()).await?;
    listing::show(
        session.console,
        &list_args,
        &page,
        &["node", "revoked"],
        "no certificates have been revoked",
        |revocation| vec![Cell::new(&revocation.node), Cell::new(ago(revocation.created_ms))],
    )
}

/// Creates a file, failing if it exists. A secret file is readable only by its owner.
fn write_new_file(path: &Path, text: &str, secret: bool) -> std::io::Result<()> {
    let mut options = File::options();
    options.write(true).create_new(true);
    #[cfg(unix)]
    std::os::unix::fs::OpenOptionsExt::mode(&mut options, if secret { 0o600 } else { 0o644 });
    #[cfg(not(unix))]
    let _ = secret;
    let mut file = options.open(path)?;
    file.write_all(text.as_bytes())?;
    file.sync_all()
}
