//! A Docker Swarm service as a pool, through the Engine API of a manager.

use std::path::PathBuf;

use async_trait::async_trait;
use axum::body::Bytes;
use dml_net_protocol::routes::escape;
use dml_net_transport::rpc::JSON;
use http_body_util::Full;
use hyper::{Method, Request, StatusCode, client::conn::http1, header};
use hyper_util::rt::TokioIo;
use serde_json::Value;
use tokio::net::UnixStream;

use super::{
    PoolError, WorkerPool,
    http::{receive, replicas},
};

/// The states in which a change of the service would resume a rollout or replace the version that it rolls back to.
const ROLLOUT_STATES: [&str; 4] = ["updating", "paused", "rollback_started", "rollback_paused"];

/// The tasks of a replicated service.
#[derive(Debug)]
pub struct SwarmService {
    socket: PathBuf,
    name: String,
}

impl SwarmService {
    /// Prepares to scale the service with this name through the Unix socket of a manager. It sends no request.
    pub fn new(socket: impl Into<PathBuf>, name: impl Into<String>) -> Self {
        Self { socket: socket.into(), name: name.into() }
    }

    /// Returns the service's description and its number of replicas.
    async fn inspect(&self) -> Result<(Value, u32), PoolError> {
        let service = self.call(Method::GET, "", Bytes::new()).await?;
        let size = replicas(&service["Spec"]["Mode"]["Replicated"]["Replicas"]).ok_or_else(|| {
            PoolError::Misconfigured(format!(
                "the service '{}' cannot be scaled: use replicated mode",
                self.name
            ))
        })?;
        Ok((service, size))
    }

    async fn call(&self, method: Method, suffix: &str, body: Bytes) -> Result<Value, PoolError> {
        // Without a version in the path, the engine uses its own, so no field of the service is dropped.
        let request =
            Request::builder().method(method).uri(format!("/services/{}{suffix}", escape(&self.name)));
        let request = request.header(header::HOST, "docker").header(header::CONTENT_TYPE, JSON);
        let request = request.body(Full::new(body)).expect("the name is escaped");
        let response = async {
            let stream = UnixStream::connect(&self.socket).await?;
            let (mut sender, connection) = http1::handshake(TokioIo::new(stream)).await?;
            // The connection ends when the sender and the response are dropped.
            tokio::spawn(connection);
            Ok(sender.send_request(request).await?)
        };
        let remedy = |status| {
            (status == StatusCode::NOT_FOUND).then(|| "`docker service ls` lists the services".into())
        };
        receive(&format!("Docker at {}", self.socket.display()), response, remedy).await
    }
}

#[async_trait]
impl WorkerPool for SwarmService {
    async fn size(&mut self) -> Result<u32, PoolError> {
        Ok(self.inspect().await?.1)
    }

    async fn resize(&mut self, size: u32) -> Result<(), PoolError> {
        let (mut service, _) = self.inspect().await?;
        if let Some(state) =
            service["UpdateStatus"]["State"].as_str().filter(|state| ROLLOUT_STATES.contains(state))
        {
            let message =
                format!("the service '{}' is not scaled until its rollout ends ({state})", self.name);
            return Err(PoolError::Unavailable(message));
        }
        service["Spec"]["Mode"]["Replicated"]["Replicas"] = size.into();
        // The engine rejects the update if the service has changed since this version.
        let version = service["Version"]["Index"].as_u64().unwrap_or(0);
        let spec = service["Spec"].to_string();
        self.call(Method::POST, &format!("/update?version={version}"), spec.into()).await.map(drop)
    }
}
