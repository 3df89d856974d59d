//! Scales a pool of workers by the cluster's [backlog](crate::Client::backlog).
//!
//! An [`Autoscaler`] applies a [`ScalingPolicy`] to a [`WorkerPool`]: a [`KubernetesDeployment`], a [`SwarmService`],
//! [`LocalWorkers`], or your own implementation.

mod http;
mod kubernetes;
mod local;
mod policy;
#[cfg(unix)]
mod swarm;

use async_trait::async_trait;
use dml_net_protocol::{
    compile_once,
    view::{BacklogQuery, BacklogView},
};
use tokio::time::Instant;

use crate::{Client, ClientError};

pub use kubernetes::{KubernetesApi, KubernetesDeployment};
pub use local::LocalWorkers;
pub use policy::{ScalingOptions, ScalingPolicy};
#[cfg(unix)]
pub use swarm::SwarmService;

/// A failure to read or change the size of a pool.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum PoolError {
    /// A name, an address or a permission is wrong, so a retry would fail too.
    #[error("{0}")]
    Misconfigured(String),
    /// A later attempt may succeed.
    #[error("{0}")]
    Unavailable(String),
}

/// A set of identical workers whose number can be changed.
#[async_trait]
pub trait WorkerPool: Send {
    /// Returns the number of workers, including those that are starting but not those that are stopping.
    async fn size(&mut self) -> Result<u32, PoolError>;

    /// Starts workers or asks some to stop, without waiting for either.
    async fn resize(&mut self, size: u32) -> Result<(), PoolError>;

    /// Stops the workers that cannot outlive this value. Those of an orchestrator keep running.
    async fn close(&mut self) {}
}

/// The outcome of [`Autoscaler::reconcile`].
#[derive(Debug)]
#[non_exhaustive]
pub struct Reconciliation {
    /// The pool's size before.
    pub from: u32,
    /// Its size now.
    pub to: u32,
    /// The backlog. If it could not be read, only the bounds were enforced.
    pub backlog: Result<BacklogView, ClientError>,
}

/// Keeps one pool at the size that its backlog needs. It has no durable state.
pub struct Autoscaler {
    client: Client,
    query: BacklogQuery,
    policy: ScalingPolicy,
    started: Instant,
}

#[compile_once]
impl Autoscaler {
    /// Creates an autoscaler for a pool that `query` describes.
    pub fn new(client: Client, query: BacklogQuery, options: ScalingOptions) -> Self {
        Self { client, query, policy: ScalingPolicy::new(options), started: Instant::now() }
    }

    /// Reads the backlog and resizes the pool if necessary. Call it every few seconds.
    pub async fn reconcile(&mut self, pool: &mut dyn WorkerPool) -> Result<Reconciliation, PoolError> {
        let backlog = self.client.backlog(&self.query).await;
        let size = pool.size().await;
        let now = self.started.elapsed();
        let from = size.inspect_err(|_| self.policy.observe(now, backlog.as_ref().ok()))?;
        let to = self.policy.decide(now, from, backlog.as_ref().ok());
        if to != from {
            pool.resize(to).await?;
        }
        Ok(Reconciliation { from, to, backlog })
    }
}
