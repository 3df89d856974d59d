//! The console on `http://localhost`: a proxy with the machine's credentials, so that no browser needs the cluster's CA.

mod gate;
mod upstream;

use std::{
    future::pending,
    io,
    net::{Ipv4Addr, Ipv6Addr},
    path::Path,
    sync::Arc,
};

use axum::{
    Router,
    extract::{Request, State},
    http::{HeaderValue, header},
    response::{IntoResponse, Response},
};
use dml_net::transport::server;
use tokio::net::TcpListener;

use self::{gate::Gate, upstream::Upstream};
use crate::cli::error::CliError;

/// The number of attempts to find a port that is free on both loopback addresses.
const BIND_ATTEMPTS: u32 = 10;

struct Proxy {
    gate: Gate,
    upstream: Upstream,
}

/// Serves the console until the process ends, on `port` or for 0 on a free one. Returns the sign-in link.
pub(super) async fn start(data: &Path, port: u16) -> Result<String, CliError> {
    let (listeners, port) = bind(port).await.map_err(|error| {
        CliError::failed(format!("cannot serve the console on localhost:{port}: {error}"))
    })?;
    let gate = Gate::new()?;
    let link = format!("http://localhost:{port}{}", gate.sign_in_path());
    let proxy = Arc::new(Proxy { gate, upstream: Upstream::new(data) });
    let router = Router::new().fallback(respond).with_state(proxy);
    for listener in listeners {
        // The server refuses a foreign `Origin` or `Host`.
        tokio::spawn(server::serve(listener, router.clone(), pending()));
    }
    Ok(link)
}

/// Binds both addresses of `localhost`. Otherwise another user could listen on the second, and receive the link.
async fn bind(wanted: u16) -> io::Result<(Vec<TcpListener>, u16)> {
    for _ in 0..BIND_ATTEMPTS {
        let v4 = TcpListener::bind((Ipv4Addr::LOCALHOST, wanted)).await?;
        let port = v4.local_addr()?.port();
        match TcpListener::bind((Ipv6Addr::LOCALHOST, port)).await {
            Ok(v6) => return Ok((vec![v4, v6], port)),
            Err(error) if error.kind() == io::ErrorKind::AddrInUse => {}
            // The machine has no IPv6.
            Err(_) => return Ok((vec![v4], port)),
        }
    }
    Err(io::ErrorKind::AddrInUse.into())
}

async fn respond(State(proxy): State<Arc<Proxy>>, mut request: Request) -> Response {
    let mut response = match proxy.gate.admit(&request) {
        Some(route) => {
            *request.uri_mut() = route;
            proxy.upstream.forward(request, proxy.gate.mount_path()).await.into_response()
        }
        None => proxy.gate.sign_in(request.uri()),
    };
    // Other servers must not learn the path.
    response.headers_mut().insert(header::REFERRER_POLICY, HeaderValue::from_static("same-origin"));
    response
}
