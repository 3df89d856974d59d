//! The hosts of one model. The pool grows while requests wait, shrinks when idle, and replaces hosts that fail.

use std::{
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use dml_core::ErrorCode;
use dml_net_protocol::{format::span, problem::Problem, tensor::Tensor};
use dml_net_transport::memory::{MemoryBudget, MemoryUse, Reservation};
use futures_util::future::BoxFuture;
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore},
    time::{Instant, timeout},
};

use super::host::{Host, HostError, LoadError};
use crate::serving::onnx::wire::{Failure, ModelDescription, Request, Response};

/// Maximum number of hosts per model. Each holds a copy of the weights.
const MAX_HOSTS: usize = 4;

/// The time after which an idle host is stopped, unless it is the last.
const IDLE_TIMEOUT: Duration = Duration::from_secs(30);

/// The time for which the pool does not grow after a host failed to start.
const GROWTH_BACKOFF: Duration = Duration::from_secs(10);

/// The beginnings of the messages by which [`is_wait_timeout`] and [`is_failed_start`] know their errors.
const WAIT_TIMEOUT: &str = "the model was busy with other requests, or restarting,";
const FAILED_START: &str = "cannot restart the model:";

/// Starts the hosts of one model.
pub(crate) trait Launcher: Send + Sync {
    /// Returns the memory to reserve before a host starts. After that, the host is measured.
    fn host_bytes(&self) -> u64;

    /// Starts a host that uses this many threads, and loads the model.
    fn launch(&self, threads: usize) -> BoxFuture<'_, Result<(Host, ModelDescription), LoadError>>;
}

pub(crate) struct Pool {
    launcher: Box<dyn Launcher>,
    /// The time after which a run is stopped.
    timeout: Duration,
    budget: MemoryBudget,
    max_hosts: usize,
    threads_per_host: usize,
    /// One permit for each idle host, and one for each host that has failed. A permit holder that finds no idle
    /// host starts the replacement.
    permits: Arc<Semaphore>,
    state: Mutex<PoolState>,
}

struct PoolState {
    /// The idle hosts with the end of their last run, most recent last.
    idle: Vec<(Host, Instant)>,
    /// The number of permits, including those that are held.
    capacity: usize,
    is_growing: bool,
}

impl Pool {
    /// Starts a pool with one host.
    pub(crate) async fn start(
        launcher: Box<dyn Launcher>,
        timeout: Duration,
        slots: usize,
        memory: Reservation,
    ) -> Result<(Arc<Self>, ModelDescription), LoadError> {
        let max_hosts = slots.clamp(1, MAX_HOSTS);
        let threads_per_host = (slots / max_hosts).max(1);
        let budget = memory.budget().clone();
        let (mut host, description) = launcher.launch(threads_per_host).await?;
        host.charge(memory);
        let state = PoolState { idle: vec![(host, Instant::now())], capacity: 1, is_growing: false };
        let permits = Arc::new(Semaphore::new(1));
        let pool = Self {
            launcher,
            timeout,
            budget,
            max_hosts,
            threads_per_host,
            permits,
            state: Mutex::new(state),
        };
        Ok((Arc::new(pool), description))
    }

    /// Runs a request on the next free host, and returns the outputs.
    pub(crate) async fn run(
        self: &Arc<Self>,
        request: Request,
        tensors: Vec<Tensor>,
    ) -> Result<Vec<Tensor>, Problem> {
        let permit = self.acquire().await?;
        let pool = self.clone();
        // A task of its own reads the response even if the caller is cancelled, which keeps the host usable.
        let run = tokio::spawn(async move {
            let outputs = pool.run_on_host(&request, &tensors).await;
            drop(permit);
            outputs
        });
        run.await.map_err(|error| Problem::internal(error.to_string()))?
    }

    /// Stops the host that has been idle for the longest time, if it is surplus.
    pub(crate) fn trim(&self) {
        let mut state = self.state();
        let is_surplus = state.capacity > 1
            && state.idle.len() > 1
            && state.idle.first().is_some_and(|(_, since)| since.elapsed() >= IDLE_TIMEOUT);
        if is_surplus && let Ok(permit) = self.permits.try_acquire() {
            permit.forget();
            state.capacity -= 1;
            state.idle.remove(0);
        }
    }

    /// Waits for a free host.
    pub(crate) async fn acquire(self: &Arc<Self>) -> Result<OwnedSemaphorePermit, Problem> {
        if let Ok(permit) = self.permits.clone().try_acquire_owned() {
            return Ok(permit);
        }
        self.grow();
        // Without a limit, the requests to a model that never returns would time out one after the other.
        let limit = self.timeout;
        let permit = timeout(limit, self.permits.clone().acquire_owned()).await.map_err(|_| {
            model_timeout(format!(
                "{WAIT_TIMEOUT} for {} (--onnx-timeout): retry, or send fewer",
                span(limit.as_secs())
            ))
        })?;
        Ok(permit.expect("the semaphore is never closed"))
    }

    /// Starts another host in the background, so that no request waits for it while a running one becomes free.
    fn grow(self: &Arc<Self>) {
        let mut state = self.state();
        // Further hosts only add throughput, so they leave half of the budget to other work.
        let has_memory =
            || self.budget.used(MemoryUse::Model) + self.launcher.host_bytes() <= self.budget.capacity() / 2;
        if state.is_growing || state.capacity == self.max_hosts || !has_memory() {
            return;
        }
        state.is_growing = true;
        let pool = self.clone();
        tokio::spawn(async move {
            match pool.start_host().await {
                Ok(host) => {
                    let mut state = pool.state();
                    state.idle.push((host, Instant::now()));
                    state.capacity += 1;
                    pool.permits.add_permits(1);
                }
                Err(error) => {
                    tracing::warn!(%error, "cannot start another process for a model");
                    tokio::time::sleep(GROWTH_BACKOFF).await;
                }
            }
            pool.state().is_growing = false;
        });
    }

    /// Runs a request for the holder of a permit, which must not cancel it.
    pub(crate) async fn run_on_host(
        &self,
        request: &Request,
        tensors: &[Tensor],
    ) -> Result<Vec<Tensor>, Problem> {
        let mut host = match self.take_idle() {
            Some(host) => host,
            None => self.start_host().await?,
        };
        let result = match host.exchange(request, tensors, self.timeout).await {
            Ok((Response::Outputs, outputs)) => Ok(outputs),
            Ok((Response::Failed(Failure::Rejected(why)), _)) => Err(inference_failed(why)),
            Ok((Response::Failed(Failure::BadImage { index, reason }), _)) => {
                Err(Problem::of(ErrorCode::BadImage, reason).at(Some(index as u64 + 1), None))
            }
            Ok(_) => return Err(host_failed(&host, &HostError::unexpected())),
            Err(error) => return Err(host_failed(&host, &error)),
        };
        self.state().idle.push((host, Instant::now()));
        result
    }

    fn take_idle(&self) -> Option<Host> {
        let mut state = self.state();
        std::iter::from_fn(|| state.idle.pop()).find_map(|(mut host, _)| host.is_running().then_some(host))
    }

    async fn start_host(&self) -> Result<Host, Problem> {
        let memory = self.budget.reserve_toward(MemoryUse::Model, self.launcher.host_bytes()).await?;
        let started = self.launcher.launch(self.threads_per_host).await;
        let (mut host, _) = started.map_err(|error| model_crashed(format!("{FAILED_START} {error}")))?;
        host.charge(memory);
        Ok(host)
    }

    fn state(&self) -> MutexGuard<'_, PoolState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Returns the error for queries that the model cannot answer, although they have the right names and types.
pub(crate) fn inference_failed(detail: String) -> Problem {
    Problem::of(ErrorCode::InferenceFailed, detail)
}

/// Returns `true` if a request did not reach the model, because no host became free in time.
pub(crate) fn is_wait_timeout(problem: &Problem) -> bool {
    problem.is(ErrorCode::ModelTimeout) && problem.detail.starts_with(WAIT_TIMEOUT)
}

/// Returns `true` if a request did not reach the model, because the replacement of a host could not load it.
pub(crate) fn is_failed_start(problem: &Problem) -> bool {
    problem.is(ErrorCode::ModelCrashed) && problem.detail.starts_with(FAILED_START)
}

fn model_timeout(detail: String) -> Problem {
    Problem::of(ErrorCode::ModelTimeout, detail)
}

fn model_crashed(detail: String) -> Problem {
    Problem::of(ErrorCode::ModelCrashed, detail)
}

fn host_failed(host: &Host, error: &HostError) -> Problem {
    tracing::warn!(%error, "stopped the process of a model");
    let detail = format!(
        "the model was stopped: {error}; send fewer queries at a time, or raise the limit{}",
        host.last_output()
    );
    match error {
        HostError::Timeout(_) => model_timeout(detail),
        HostError::OutOfMemory(_) | HostError::Exited(_) | HostError::Protocol(_) => model_crashed(detail),
    }
}
