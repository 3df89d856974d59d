//! An attached process's side of the endpoint.

use std::{
    io,
    path::{Path, PathBuf},
    time::Duration,
};

use axum::{body::Body, response::Response};
use hyper::{Request, StatusCode, client::conn::http1, header};
use hyper_util::rt::TokioIo;

use super::{Profile, endpoint, profile, socket};

/// Time after which a holder that accepts connections but does not respond counts as suspended.
const PING_TIMEOUT: Duration = Duration::from_secs(15);

/// The endpoint of another process. Each holder has its own socket, so this never reaches a later one.
pub(super) struct Remote {
    directory: PathBuf,
    pub(super) profile: Profile,
}

#[derive(PartialEq, Eq)]
pub(super) enum Liveness {
    Running,
    Suspended,
    Gone,
}

impl Remote {
    /// Returns the endpoint that the directory names, which may be that of a killed process.
    pub(super) fn of(data: &Path) -> io::Result<Self> {
        Ok(Self { directory: profile::directory(data), profile: Profile::read(data)? })
    }

    pub(super) async fn connect(&self) -> io::Result<Connection> {
        loop {
            match socket::connect(&self.directory, &self.profile.socket()).await {
                // The holder's backlog is full.
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                    tokio::time::sleep(Duration::from_millis(20)).await;
                }
                connected => return connected.map(Connection),
            }
        }
    }

    pub(super) async fn liveness(&self) -> Liveness {
        self.control(endpoint::PING).await
    }

    pub(super) async fn ask_to_hand_over(&self) {
        self.control(endpoint::HAND_OVER).await;
    }

    /// Completes when the holder has closed its endpoint.
    pub(super) async fn closed(&self) {
        while self.liveness().await != Liveness::Gone {
            tokio::time::sleep(Duration::from_millis(200)).await;
        }
    }

    pub(super) async fn control(&self, path: &str) -> Liveness {
        let exchange = async {
            let request = Request::post(path).body(Body::empty()).ok()?;
            self.connect().await.ok()?.send(request).await.ok()
        };
        match tokio::time::timeout(PING_TIMEOUT, exchange).await {
            Ok(Some(response)) if response.status() == StatusCode::NO_CONTENT => Liveness::Running,
            Ok(_) => Liveness::Gone,
            Err(_) => Liveness::Suspended,
        }
    }
}

/// A connection for one request.
pub(super) struct Connection(socket::Stream);

impl Connection {
    pub(super) async fn send(self, mut request: Request<Body>) -> hyper::Result<Response> {
        // These describe one connection, and `dml up` relays between two.
        let hop_by_hop = [header::CONNECTION, header::TRANSFER_ENCODING, header::EXPECT];
        hop_by_hop.iter().for_each(|name| drop(request.headers_mut().remove(name)));
        let (mut sender, connection) = http1::handshake(TokioIo::new(self.0)).await?;
        tokio::spawn(connection);
        let mut response = sender.send_request(request).await?;
        hop_by_hop.iter().for_each(|name| drop(response.headers_mut().remove(name)));
        Ok(response.map(Body::new))
    }
}
