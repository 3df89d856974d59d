//! `dml up --local-users owner`: keeps the machine's other users out of a server without authentication.
//!
//! The system knows who owns the other end of a loopback connection, so the owner's programs need no credential.

#[cfg(target_os = "linux")]
mod linux;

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

/// Root can read the data anyway, and runs the port forwarding of containers and virtual machines.
const ROOT: u32 = 0;

/// The restriction of a server to the user who runs it.
#[derive(Clone, Copy)]
pub(crate) struct OwnerOnly {
    server: SocketAddr,
    owner: u32,
}

impl OwnerOnly {
    /// Connects to this process's listener at `server`, and fails if the system cannot tell who has connected.
    pub(crate) async fn probe(server: SocketAddr) -> io::Result<Self> {
        if !server.ip().is_loopback() {
            return Err(io::Error::other(format!("{server} is not a loopback address")));
        }
        let connection = TcpStream::connect(server).await?;
        Ok(Self { server, owner: socket_owner(connection.local_addr()?, server)? })
    }

    pub(crate) fn guard(self, router: Router) -> Router {
        Router::new().fallback_service(router).layer(middleware::from_fn_with_state(self, check))
    }
}

async fn check(
    State(only): State<OwnerOnly>,
    ConnectInfo(client): ConnectInfo<SocketAddr>,
    request: Request,
    next: Next,
) -> Response {
    let who = match socket_owner(client, only.server) {
        Ok(user) if user == only.owner || user == ROOT => return next.run(request).await,
        Ok(user) => format!("user {user}"),
        Err(error) => format!("an unknown user ({error})"),
    };
    let detail = format!(
        "this cluster serves only the user who started it, and not {who}: to admit every user of the machine, start it \
         with --local-users=all"
    );
    Problem::of(ErrorCode::OutOfScope, detail).into_response()
}

#[cfg(not(target_os = "linux"))]
fn socket_owner(_: SocketAddr, _: SocketAddr) -> io::Result<u32> {
    Err(io::Error::new(io::ErrorKind::Unsupported, "DML identifies local users only on Linux"))
}
