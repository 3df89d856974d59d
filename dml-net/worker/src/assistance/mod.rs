//! Direct connections between workers, over which idle ones assist with a boosted fit or [take chunks of a request](delegation).
//!
//! ```text
//! coordinator                          assistant
//!     │── Hello with an invitation ───────>│ waits until it is idle
//!     │<── its speed and cached chunks ────│
//!     │<═══════════ echoes ═══════════════>│ measure the network
//!     │── an empty message ───────────────>│ reserves memory
//!     │<═══════ the learner's messages ═══>│
//! ```
//!
//! This is only a shortcut. An assistant holds no lease and goes on claiming work, and a worker that cannot be reached is left out.

mod assistant;
mod delegation;
mod host;
mod recruiter;

use std::{
    io,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use axum::{
    extract::Request,
    response::{IntoResponse, Response},
};
use dml_compute::{
    WorkError,
    host::{Connection, Peer},
};
use dml_core::{ErrorCode, JobSpec, Requirements, lease::Lease};
use dml_net_protocol::{mismatch::ProtocolMismatch, problem::Problem, routes::ASSISTANCE, view::Role};
use dml_net_transport::{
    handshake::Origin,
    identity::{Identity, RevocationList, machines::CertificateId},
    messages::MessageStream,
    peer::{self, Dialer},
};
use futures_util::FutureExt;
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use tokio::runtime::Handle;

use crate::WorkerState;
pub(crate) use assistant::Assignment;
pub use delegation::{ChunkTask, Delegate, Delegates};
pub(crate) use host::{Host, HostRole};
pub(crate) use recruiter::Recruiter;

/// The longest wait for a message that needs no work.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);

/// The first message on a connection.
#[derive(Serialize, Deserialize)]
struct Hello {
    /// The name of the worker that was dialed. Its address may belong to another by now.
    to: String,
    /// A random number that identifies the coordinator's invitations to one fit.
    session: u64,
    purpose: Purpose,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Purpose {
    Invitation(Box<Invitation>),
    /// Connects two assistants of one group.
    Link {
        epoch: u64,
        from: String,
    },
}

#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Invitation {
    pub(crate) job: JobSpec,
    pub(crate) lease: Lease,
    pub(crate) requirements: Requirements,
}

/// An idle worker's response to an invitation.
#[derive(Serialize, Deserialize)]
struct Availability {
    speed: u32,
    cached_chunks: Vec<usize>,
}

/// A worker's state as a coordinator's peer.
pub(crate) struct Assistance {
    /// `None` if the worker has no way to reach others.
    dialer: Option<Dialer>,
    /// The fit that it assists with.
    assignment: Mutex<Option<Arc<Assignment>>>,
}

impl Assistance {
    pub(crate) fn new(options: &crate::Options, identity: Option<&Identity>) -> Self {
        let dialer = match identity {
            Some(identity) => identity.dial(Role::Worker).ok(),
            // Other workers would refuse one that cannot prove what it is.
            None => (!options.guarded).then(peer::http),
        };
        Self { dialer: dialer.filter(|_| options.address.is_some()), assignment: Mutex::default() }
    }

    pub(crate) fn is_assisting(&self) -> bool {
        self.assignment().is_some()
    }

    fn assignment(&self) -> MutexGuard<'_, Option<Arc<Assignment>>> {
        self.assignment.lock().unwrap_or_else(PoisonError::into_inner)
    }

    async fn dial(&self, peer: &Peer, session: u64, purpose: Purpose) -> io::Result<PeerConnection> {
        let client = self.dialer.as_ref().ok_or(io::ErrorKind::Unsupported)?.peer(peer.address);
        let stream =
            tokio::time::timeout(RESPONSE_TIMEOUT, MessageStream::connect(&client, ASSISTANCE)).await??;
        // The dialer's own stream checks the other side's certificate.
        let mut connection = PeerConnection { stream, runtime: Handle::current(), caller: None };
        connection.send_json(&Hello { to: peer.name.clone(), session, purpose })?;
        Ok(connection)
    }
}

impl WorkerState {
    /// Accepts a connection from another worker, whose certificate the caller has checked.
    pub fn accept_worker(self: Arc<Self>, request: Request) -> Response {
        // A coordinator may still list this worker from before its upgrade.
        if let Some(protocol) = Origin::of(request.headers()).other_protocol() {
            return ProtocolMismatch::new("a worker", protocol).refusal().into_response();
        }
        let certificate = request.extensions().get::<CertificateId>().cloned();
        let Some((response, stream)) = MessageStream::accept(request) else {
            return Problem::of(ErrorCode::NotANode, format!("only workers may access {ASSISTANCE}"))
                .into_response();
        };
        let caller = certificate.zip(self.assistance.dialer.as_ref().and_then(Dialer::revoked).cloned());
        tokio::spawn(async move {
            let serve = async {
                let connection = PeerConnection { stream: stream.await?, runtime: Handle::current(), caller };
                assistant::serve(&self, connection).await
            };
            if let Err(error) = serve.await {
                tracing::debug!(%error, "a connection from another worker has ended");
            }
        });
        response
    }
}

/// A connection to another worker, for tasks and for the threads of a fit.
struct PeerConnection {
    stream: MessageStream,
    runtime: Handle,
    /// The certificate of the worker that opened it. The connection ends when that worker is expelled.
    caller: Option<(CertificateId, RevocationList)>,
}

impl PeerConnection {
    fn send_json(&mut self, message: &impl Serialize) -> io::Result<()> {
        self.stream.send(&serde_json::to_vec(message)?)
    }

    async fn receive_json<T: DeserializeOwned>(&mut self) -> io::Result<T> {
        Ok(serde_json::from_slice(&self.stream.receive().await?)?)
    }

    fn check_caller(&self) -> io::Result<()> {
        match &self.caller {
            Some((caller, revoked))
                if revoked.has(&caller.name) || revoked.machines().check(caller).is_err() =>
            {
                Err(io::Error::other("its certificate was revoked"))
            }
            Some(_) | None => Ok(()),
        }
    }
}

impl Connection for PeerConnection {
    fn send(&mut self, message: &[u8]) -> Result<(), WorkError> {
        self.check_caller().and_then(|()| self.stream.send(message)).map_err(lost)
    }

    fn receive(&mut self, timeout: Duration) -> Result<Option<Vec<u8>>, WorkError> {
        // Most messages have arrived by the time that they are needed, and then need no timer.
        let mut message = self.stream.receive().now_or_never();
        if message.is_none() && !timeout.is_zero() {
            message = self
                .runtime
                .block_on(async { tokio::time::timeout(timeout, self.stream.receive()).await.ok() });
        }
        message.transpose().map_err(lost)
    }
}

fn lost(error: io::Error) -> WorkError {
    WorkError::Unavailable(format!("lost the connection to another worker of the fit: {error}"))
}
