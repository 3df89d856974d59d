//! The address and the token with which a command reaches its cluster. Both exist only as long as its attempt.

use std::net::Ipv4Addr;

use axum::{
    Router,
    extract::Request,
    http::header::AUTHORIZATION,
    middleware::{Next, from_fn},
    response::IntoResponse,
};
use dml_core::{Digest, ErrorCode};
use dml_net_protocol::{problem::Problem, secret::Secret};
use tokio::{net::TcpListener, sync::watch};

use crate::{StepContext, StepError};

/// A server on the loopback interface that acts for a workflow's owner, until it is dropped.
pub(super) struct ClusterAccess {
    address: String,
    token: Secret,
    _open: watch::Sender<()>,
}

impl ClusterAccess {
    pub(super) async fn open(context: &StepContext) -> Result<Self, StepError> {
        let token = Secret::random_for_step().map_err(|_| StepError::new("cannot generate a token"))?;
        context.hide(token.reveal());
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?;
        let address = format!("http://{}", listener.local_addr()?);
        let (open, mut closed) = watch::channel(());
        let api = guarded(context.api(), &token, closed.clone());
        // Nothing is sent, so this waits for the drop.
        let end = async move { drop(closed.changed().await) };
        tokio::spawn(dml_net_transport::server::serve(listener, api, end));
        Ok(Self { address, token, _open: open })
    }

    /// Returns the address for MLflow's clients. It includes the token, because they would also send a separate one to any
    /// other server that the command chooses.
    pub(super) fn tracking_uri(&self) -> String {
        self.address.replacen("://", &format!("://step:{}@", self.token.reveal()), 1)
    }

    /// Returns the command's variables. The last one tells clients that the token belongs to this address alone.
    pub(super) fn variables(&self) -> [(&str, &str); 3] {
        [
            ("DML_CLUSTER", &self.address),
            ("DML_TOKEN", self.token.reveal()),
            ("DML_STEP_CLUSTER", &self.address),
        ]
    }
}

fn guarded(api: Router, token: &Secret, closed: watch::Receiver<()>) -> Router {
    // The time that it takes to compare digests tells nothing about the token.
    let digest = |secret: &Secret| Digest::of(secret.reveal().as_bytes());
    let expected = digest(token);
    let check = move |request: Request, next: Next| {
        let header = request.headers().get(AUTHORIZATION).and_then(|value| value.to_str().ok());
        let shown = header.and_then(Secret::from_authorization).map(|secret| digest(&secret));
        let is_allowed = shown == Some(expected) && closed.has_changed().is_ok();
        async move {
            if is_allowed {
                return next.run(request).await;
            }
            let detail = "this address belongs to one attempt at a step: send its DML_TOKEN while it runs";
            Problem::of(ErrorCode::UnknownToken, detail).into_response()
        }
    };
    api.layer(from_fn(check))
}
