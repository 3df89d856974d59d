//! The handler that exchanges an invitation for the credentials of its role.

use std::{net::SocketAddr, sync::atomic::Ordering, time::Duration};

use axum::{
    extract::State,
    http::StatusCode,
    response::{IntoResponse, Response as HttpResponse},
};
use dml_core::{
    Body, Digest, ErrorCode, NodeId, Scope, Token,
    node::{Request, Response},
};
use dml_net_protocol::{
    clock::now,
    format::utc_time,
    json::Json,
    problem::Problem,
    secret::Secret,
    view::{MachineRole, NodeView},
};
use dml_net_transport::{
    discovery::address_cache::is_valid_node_address,
    identity::{
        CertificateOptions, Principal,
        invitation::{Admission, Application},
        join::parse_public_key,
        machines::{Introduction, MachineList, MachineRecord, MachineToken, verify_signature},
    },
};
use futures_util::future::try_join_all;
use tokio::{net::TcpStream, time::timeout};

use crate::{Db, audit, dispatch::dispatch, join::cluster_key, machines, tokens::find_token};

/// The largest difference between two clocks. It is a little less than an administrator's proof tolerates.
const MAX_SKEW: Duration = Duration::from_secs(4 * 60);

const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);

/// A machine listens for a db node and a worker at most.
const MAX_LISTENERS: usize = 2;

/// The number of addresses of each type of node in a response.
const MAX_ADDRESSES: usize = 32;

pub(super) async fn admit(
    State(db): State<Db>,
    Json(application): Json<Application>,
) -> Result<HttpResponse, Problem> {
    let id = application.role.token(&application.secret, None).id();
    let mut admission = check(&db, id, &application).await?;
    let Some(key) = &application.key else {
        return Ok(Json(admission).into_response());
    };
    let name = grant(&db, id, &application, key, &mut admission).await;
    let credential = format!("token:{}", id.short());
    Ok(audit::attributed(name.clone().ok(), credential, name.map(|_| Json(admission))))
}

/// Checks an application without consuming its invitation, and returns the part of the response that is not secret.
async fn check(db: &Db, id: Digest, application: &Application) -> Result<Admission, Problem> {
    let ca = cluster_key(db)?.certificate_pem();
    if application.role == MachineRole::Member && !db.state.changes.is_full_member.load(Ordering::Relaxed) {
        let detail = "only a machine that runs `dml up --share` or `dml join` admits members: invite a worker or a \
                      client instead";
        return Err(Problem::of(ErrorCode::NoKey, detail));
    }
    check_clock(application.time_ms)?;
    let now_ms = now().as_millis() as u64;
    let token = find_token(db, id).await?;
    token.filter(|token| token.expires_ms.is_none_or(|end| now_ms < end)).ok_or_else(spent)?;
    // Only the holder of a valid invitation can make this node open connections.
    try_join_all(application.listeners.iter().take(MAX_LISTENERS).map(|address| check_port(*address)))
        .await?;

    let others = db.neighbors().into_iter().filter(|node| node.health.is_active());
    let dbs = [db.address()].into_iter().chain(others.map(|node| node.member.address));
    let workers = db.state.inbox.ask(Request::Workers).await.and_then(NodeView::workers);
    let workers = workers.iter().flatten().filter(|worker| worker.active);
    let workers = workers.filter_map(|worker| worker.address.as_deref()?.parse().ok());
    Ok(Admission {
        dbs: dbs.take(MAX_ADDRESSES).collect(),
        workers: workers.take(MAX_ADDRESSES).collect(),
        ca,
        machines: MachineList::clone(&db.state.machines.list.get()),
        ..Admission::default()
    })
}

fn check_clock(time_ms: u64) -> Result<(), Problem> {
    let own = now();
    let skew = own.abs_diff(Duration::from_millis(time_ms));
    if skew <= MAX_SKEW {
        return Ok(());
    }
    let minutes = skew.as_secs() / 60;
    let detail = format!(
        "this machine's clock differs by {minutes} minutes from the cluster's, which shows {}: correct the wrong one",
        utc_time(own.as_millis() as u64)
    );
    Err(Problem::of(ErrorCode::WrongClock, detail))
}

async fn check_port(address: SocketAddr) -> Result<(), Problem> {
    if is_valid_node_address(address)
        && matches!(timeout(CONNECT_TIMEOUT, TcpStream::connect(address)).await, Ok(Ok(_)))
    {
        return Ok(());
    }
    let detail = format!(
        "the cluster cannot connect to this machine at {address}: open TCP port {} in its firewall, or give its \
         address with --listen",
        address.port()
    );
    Err(Problem::of(ErrorCode::BlockedPort, detail))
}

/// Consumes the invitation, and adds the role's credentials. Returns a name for the machine.
async fn grant(
    db: &Db,
    id: Digest,
    application: &Application,
    public_key: &str,
    admission: &mut Admission,
) -> Result<String, Problem> {
    let key = cluster_key(db)?;
    let bad_key =
        || Problem::of(ErrorCode::BadKey, "the key must be an uncompressed P-256 point in hexadecimal");
    let public_key = parse_public_key(public_key).ok_or_else(bad_key)?;
    let unsigned = || Problem::of(ErrorCode::BadKey, "the application is not signed with its key");
    let applicant = application.applicant.as_ref().ok_or_else(unsigned)?;
    if !verify_signature(&public_key, &application.secret, &applicant.signature) {
        return Err(unsigned());
    }
    let mut machine = machine_for(db, id, application.role, applicant.db, &public_key).await?;
    if dispatch(db, Request::Redeem { id }).await? != Response::Done {
        return Err(spent());
    }
    let name = machine.node.clone();
    if let Ok(principal @ Principal::Worker(_)) = Principal::from_name(&name) {
        let addresses = application.listeners.iter().take(MAX_LISTENERS).map(|address| address.ip().into());
        let certificates = key.certify_key(principal, &public_key, &CertificateOptions::new(addresses, None));
        admission.certificates = Some(certificates.map_err(|error| Problem::internal(error.to_string()))?);
    }
    if machine.is_member() {
        admission.cluster_key = Some(key.to_pem());
    } else {
        let secret = create_token(db, &name).await?;
        machine.add_token(Token::id_of(secret.reveal()), MachineToken::OWN);
        admission.token = Some((name.clone(), secret));
    }
    machine.profile.report(&applicant.host, &application.listeners, now().as_millis() as u64);
    let mut addition = MachineList::default();
    addition.machines.insert(Digest::of(&public_key), machine);
    db.state.machines.list.merge(&addition);
    machines::publish(db).await?;
    let signer = db.state.identity.as_ref().filter(|_| application.role == MachineRole::Member);
    admission.introduction = signer.and_then(|signer| Introduction::sign(signer, &addition));
    admission.machines = MachineList::clone(&db.state.machines.list.get());
    tracing::info!(name, token = %id.short(), "machine joined with an invitation");
    Ok(name)
}

/// Returns the applicant's record: the listed one if it joins again, or else a new one.
async fn machine_for(
    db: &Db,
    invitation: Digest,
    role: MachineRole,
    id: NodeId,
    public_key: &[u8],
) -> Result<MachineRecord, Problem> {
    let list = db.state.machines.list.get();
    let mut name = match role == MachineRole::Worker {
        true => Principal::worker().name(),
        false => format!("{}-{}", role.name(), invitation.short()),
    };
    let cannot_return = || {
        let detail = "this directory's machine has been removed from the cluster: join with an empty directory, such as \
                      another one with --data; the invitation is still valid";
        Problem::of(ErrorCode::Revoked, detail)
    };
    if role == MachineRole::Member {
        name = id.to_string();
        let is_removed = db.state.inbox.inspect(move |node| node.removed().contains(&id)).await;
        if is_removed == Some(true) || db.is_revoked(&name) {
            return Err(cannot_return());
        }
    }
    match list.machines.get(&Digest::of(public_key)) {
        Some(known) if known.is_removed() || known.role != role => Err(cannot_return()),
        Some(known) => Ok(known.clone()),
        None => machines::check_capacity(&list).map(|()| MachineRecord::new(role, name, Some(invitation))),
    }
}

async fn create_token(db: &Db, label: &str) -> Result<Secret, Problem> {
    let secret = Secret::random()
        .map_err(|_| Problem::internal("the system's random number generator is unavailable"))?;
    let body = Body::Token(Token::new(secret.reveal(), Scope::Write, None));
    if let Response::Refused(_) = dispatch(db, Request::create(body, Some(label.into()))).await? {
        return Err(Problem::unavailable("the cluster cannot store a token now: get another invitation"));
    }
    Ok(secret)
}

fn spent() -> Problem {
    let detail = "this invitation has already been used, or was withdrawn: get another with `dml invite`";
    Problem::of(ErrorCode::UnknownToken, detail).with_status(StatusCode::FORBIDDEN)
}
