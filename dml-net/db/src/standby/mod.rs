//! The routes that hold the long polls of busy workers.
//!
//! A poll renews the worker's leases, and then waits outside the state machine, so it costs nothing per event. It ends
//! early if the [`Bulletin`]s of the db nodes show work for the worker, or no longer show one of its jobs. It never
//! carries work, so a worker can abandon it at any time.

mod monitor;
mod waiters;

use std::{
    sync::{Arc, Mutex, MutexGuard},
    time::Duration,
};

use axum::{Extension, Router, extract::State};
use dml_core::{
    Digest,
    lease::Lease,
    node::{Bulletin, Claim, Request, Response},
};
use dml_net_protocol::{
    handlers::post,
    json::Json,
    problem::Problem,
    standby::{BULLETIN, MAX_WAIT, STANDBY, StandbyRequest, StandbyResponse},
};
use dml_net_transport::identity::Caller;
use tokio::{
    sync::{Notify, watch},
    time::{Instant, timeout},
};

pub(super) use self::monitor::run;
use self::waiters::Waiters;
use crate::{
    Db,
    dispatch::{dispatch, leaving},
};

/// The workers and the db nodes that wait for news.
#[derive(Default)]
pub(super) struct Standby {
    waiters: Mutex<Waiters>,
    /// This node's bulletin. It is kept current only while a worker or a db node waits.
    bulletin: watch::Sender<Bulletin>,
    /// Notified when one starts to wait.
    demand: Arc<Notify>,
}

impl Standby {
    fn waiters(&self) -> MutexGuard<'_, Waiters> {
        self.waiters.lock().expect("lock poisoned")
    }
}

pub(super) fn router() -> Router<Db> {
    Router::new().route(STANDBY, post(stand_by)).route(BULLETIN, post(next_bulletin))
}

async fn stand_by(
    State(db): State<Db>,
    caller: Option<Extension<Caller>>,
    Json(request): Json<StandbyRequest>,
) -> Result<Json<StandbyResponse>, Problem> {
    if let Some(Extension(caller)) = caller {
        caller.check_worker_name(&request.claim.worker)?;
    }
    let deadline = Instant::now() + Duration::from_millis(request.claim.wait_ms).min(MAX_WAIT);
    // Waiters are added in the order of arrival, so that a slow renewal cannot replace a later request.
    let outcome = db.state.standby.waiters().add(request.clone(), deadline);
    db.state.standby.demand.notify_one();
    let lost = renew(&db, request).await?;
    let mut left = db.state.leaving.subscribe();
    let is_quiet = lost.is_empty()
        && tokio::select! {
            quiet = outcome => quiet.is_ok(),
            _ = left.wait_for(|left| *left) => return Err(leaving()),
        };
    let db_nodes = 1 + db.neighbors().iter().filter(|other| other.health.is_active()).count();
    Ok(Json(StandbyResponse { lost, is_quiet, db_nodes }))
}

/// Renews a worker's leases, and returns those that are lost.
async fn renew(db: &Db, request: StandbyRequest) -> Result<Vec<Lease>, Problem> {
    let StandbyRequest { claim, leases } = request;
    let renewal = Request::Renew { worker: claim.worker.clone(), leases, resources: None };
    // A claim for no slots registers the worker's address and resources. This node may not have seen it before.
    let registration = Request::Claim(Claim { slots: 0, wait_ms: 0, ..claim });
    let (renewed, _) = tokio::try_join!(dispatch(db, renewal), dispatch(db, registration))?;
    Ok(if let Response::Lost(lost) = renewed { lost } else { Vec::new() })
}

async fn next_bulletin(
    State(db): State<Db>,
    Json(known): Json<Option<Digest>>,
) -> Result<Json<Bulletin>, Problem> {
    let mut bulletin = db.state.standby.bulletin.subscribe();
    db.state.standby.demand.notify_one();
    let mut left = db.state.leaving.subscribe();
    tokio::select! {
        _ = timeout(MAX_WAIT, bulletin.wait_for(|current| Some(Digest::of_value(current)) != known)) => {}
        _ = left.wait_for(|left| *left) => return Err(leaving()),
    }
    Ok(Json(bulletin.borrow().clone()))
}
