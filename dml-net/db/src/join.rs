//! The handlers that issue certificates. `POST /v1/join` exchanges a single-use token for one; the token's deletion
//! reaches a write quorum before the certificate is returned. `POST /v1/renew` extends the caller's own.

use std::{net::SocketAddr, time::Duration};

use axum::{
    Extension,
    extract::{ConnectInfo, Query, State},
    http::StatusCode,
    response::Response as HttpResponse,
};
use dml_core::{
    Digest, ErrorCode, Scope, Token,
    node::{Request, Response},
};
use dml_net_protocol::{
    json::Json,
    problem::Problem,
    view::{MachineRole, Role},
};
use dml_net_transport::identity::{
    Caller, CertificateOptions, ClusterKey, Principal, SubjectName,
    join::{JoinQuery, JoinRequest, JoinResponse, RenewRequest, parse_public_key, scope},
    machines::MachineRecord,
    standard_names,
};

use crate::{Db, audit, dispatch::dispatch, machines, tokens};

pub(super) async fn join(
    State(db): State<Db>,
    Query(query): Query<JoinQuery>,
    Json(request): Json<JoinRequest>,
) -> Result<HttpResponse, Problem> {
    let key = cluster_key(&db)?;
    let credential = format!("token:{}", Token::id_of(request.secret.reveal()).short());
    let result = redeem(&db, key, &query, &request).await;
    let node = result.as_ref().ok().map(|(principal, _)| principal.name());
    Ok(audit::attributed(node, credential, result.map(|(_, response)| Json(response))))
}

/// Consumes the request's token, and certifies a new node.
async fn redeem(
    db: &Db,
    key: &ClusterKey,
    query: &JoinQuery,
    request: &JoinRequest,
) -> Result<(Principal, JoinResponse), Problem> {
    let mut options = CertificateOptions::long_lived(&request.addresses);
    options.names.extend(request.names.iter().cloned());
    options.lifetime = query.lifetime.map(Duration::from_secs).or(options.lifetime);
    options.check().map_err(|error| Problem::of(ErrorCode::BadCertificate, error.to_string()))?;
    let public_key = parse_public_key(&request.key).ok_or_else(|| {
        let detail = "the key must be an uncompressed P-256 point in hexadecimal";
        Problem::of(ErrorCode::BadKey, detail)
    })?;
    let id = Token::id_of(request.secret.reveal());
    // Check the scope and the names first, so that a request that is refused does not consume the token.
    let is_valid = match tokens::valid_token(db, &request.secret).await? {
        Some(token) => {
            check_scope(token.scope, request.role)?;
            check_names(db, &request.names)?;
            machines::check_capacity(&db.state.machines.list.get())?;
            true
        }
        None => false,
    };
    let redeemed = is_valid && dispatch(db, Request::Redeem { id }).await? == Response::Done;
    if !redeemed {
        tracing::info!(token = %id.short(), "refused to let a machine join");
        let detail = "this token is unknown, used or expired: ask an administrator for another one";
        return Err(Problem::of(ErrorCode::UnknownToken, detail).with_status(StatusCode::FORBIDDEN));
    }
    let principal = match request.role {
        Role::Db => Principal::db(),
        Role::Worker => Principal::worker(),
    };
    let certificates = key.certify_key(principal, &public_key, &options);
    let certificates = certificates.map_err(|error| Problem::internal(error.to_string()))?;
    list_node(db, principal, Digest::of(&public_key), id).await?;
    tracing::info!(name = %principal.name(), token = %id.short(), "machine joined with a token");
    Ok((principal, JoinResponse { certificates }))
}

/// Lists a new node of a shared cluster as a machine of its own.
async fn list_node(db: &Db, principal: Principal, key: Digest, token: Digest) -> Result<(), Problem> {
    let shared = &db.state.machines.list;
    if !shared.get().has_members() {
        return Ok(());
    }
    let role = if matches!(principal, Principal::Db(_)) { MachineRole::Member } else { MachineRole::Worker };
    shared.update(|list| {
        if !list.has_key(&key) {
            list.machines.insert(key, MachineRecord::new(role, principal.name(), Some(token)));
        }
    });
    machines::publish(db).await.map(drop)
}

pub(super) async fn renew(
    State(db): State<Db>,
    caller: Option<Extension<Caller>>,
    source: Option<Extension<ConnectInfo<SocketAddr>>>,
    Json(request): Json<RenewRequest>,
) -> Result<HttpResponse, Problem> {
    let key = cluster_key(&db)?;
    // The TLS handshake has verified the caller's certificate, and the middleware that it is not revoked.
    let Some(Extension(Caller(Some(principal)))) = caller else {
        return Err(Problem::of(ErrorCode::NotANode, "only a node can renew its certificate"));
    };
    // An invited worker gets the address that it has reported, if it also connects from there.
    let list = db.state.machines.list.get();
    let machine = list.current().find(|(_, machine)| machine.node == principal.name());
    let reported = machine.and_then(|(_, machine)| machine.profile.addresses.first()).map(SocketAddr::ip);
    let source = source.map(|Extension(ConnectInfo(source))| source.ip().to_canonical());
    let result = key
        .extend(principal, &request.certificate, reported.filter(|_| reported == source))
        .map_err(|error| Problem::of(ErrorCode::BadCertificate, error.to_string()));
    let credential = format!("certificate:{}", principal.name());
    if result.is_ok() {
        tracing::info!(name = %principal.name(), "renewed a node's certificate");
    }
    let response = result.map(|certificates| Json(JoinResponse { certificates }));
    Ok(audit::attributed(Some(principal.name()), credential, response))
}

pub(super) fn cluster_key(db: &Db) -> Result<&ClusterKey, Problem> {
    let detail = "this db node does not have the cluster's key: use one started with cluster.pem";
    db.state.key.as_deref().ok_or_else(|| Problem::of(ErrorCode::NoKey, detail))
}

/// Allows only the DNS names that the operator gave this node. Users' browsers trust the cluster's CA, so a join token
/// must not yield a certificate for any site.
fn check_names(db: &Db, requested: &[SubjectName]) -> Result<(), Problem> {
    let own = db.state.identity.as_ref().map(|identity| identity.options().names).unwrap_or_default();
    let standard = standard_names(Role::Db);
    let is_allowed = |name: &SubjectName| !standard.contains(name) && own.iter().any(|own| own.covers(name));
    let Some(name) = requested.iter().find(|name| !is_allowed(name)) else { return Ok(()) };
    let detail = format!(
        "this db node does not issue certificates for '{name}': start it with that --tls-name, or use `dml cluster certify`"
    );
    Err(Problem::of(ErrorCode::OutOfScope, detail))
}

fn check_scope(token_scope: Scope, role: Role) -> Result<(), Problem> {
    if token_scope == scope(role) {
        return Ok(());
    }
    let actual = token_scope.name();
    let required = scope(role).name();
    let detail = format!("this token has scope {actual}, but scope {required} is required");
    Err(Problem::of(ErrorCode::OutOfScope, detail))
}
