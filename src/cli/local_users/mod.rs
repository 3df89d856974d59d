//! `dml up --local-users owner`: keeps the machine's other users out of a server without authentication.
//!
//! Linux reports who owns the other end of a loopback connection. Where the system does not, the server's URL gets a secret.
//! In both cases, the owner's programs need nothing but the URL.

#[cfg(target_os = "linux")]
mod linux;
mod secret_path;

use std::{io, net::SocketAddr};

use axum::{
    Router,
    extract::{ConnectInfo, Request, State},
    middleware::{self, Next},
    response::{IntoResponse, Response},
};
use dml_core::ErrorCode;
use dml_net::Problem;
use tokio::net::TcpStream;

#[cfg(target_os = "linux")]
use self::linux::socket_owner;
use self::secret_path::SecretPath;
use crate::cli::{args::LocalUsers, error::CliError};

/// Root can read the data anyway, and runs the port forwarding of containers and virtual machines.
const ROOT: u32 = 0;

/// The restriction of a server to the user who runs it.
#[derive(Clone)]
pub(crate) enum OwnerOnly {
    User { server: SocketAddr, owner: u32 },
    Url(SecretPath),
}

impl OwnerOnly {
    /// Restricts this process's listener at the loopback address `server`.
    pub(crate) async fn new(server: SocketAddr, users: LocalUsers) -> Result<Self, CliError> {
        if users == LocalUsers::Owner
            && let Ok(owner) = probe(server).await
        {
            return Ok(Self::User { server, owner });
        }
        SecretPath::new().map(Self::Url)
    }

    /// Returns the path to append to the server's URL.
    pub(crate) fn path(&self) -> &str {
        match self {
            Self::User { .. } => "",
            Self::Url(secret) => secret.reveal(),
        }
    }

    pub(crate) fn guard(self, router: Router) -> Router {
        Router::new().fallback_service(router).layer(middleware::from_fn_with_state(self, check))
    }
}

/// Connects to `server`, and returns the user that the system reports for that connection.
async fn probe(server: SocketAddr) -> io::Result<u32> {
    let connection = TcpStream::connect(server).await?;
    socket_owner(connection.local_addr()?, server)
}

async fn check(
    State(only): State<OwnerOnly>,
    ConnectInfo(client): ConnectInfo<SocketAddr>,
    request: Request,
    next: Next,
) -> Response {
    let reason = match only {
        OwnerOnly::User { server, owner } => match socket_owner(client, server) {
            Ok(user) if user == owner || user == ROOT => return next.run(request).await,
            Ok(user) => format!("and not user {user}"),
            Err(error) => format!("and not an unknown user ({error})"),
        },
        OwnerOnly::Url(secret) => match secret.admit(request) {
            Some(request) => return next.run(request).await,
            None => "at the full URL from `dml up` or Python's `cluster.url`, whose path is a secret".into(),
        },
    };
    let detail = format!(
        "this cluster serves only the user who started it, {reason}: to admit every user of the machine, start it with \
         --local-users=all"
    );
    Problem::of(ErrorCode::OutOfScope, detail).into_response()
}

#[cfg(not(target_os = "linux"))]
fn socket_owner(_: SocketAddr, _: SocketAddr) -> io::Result<u32> {
    Err(io::ErrorKind::Unsupported.into())
}
