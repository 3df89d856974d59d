//! Isolating the owners of a cluster, and the warning that they are not.

use std::time::Duration;

use dml_core::{Body, Note, RecordKind, Revocation, Scope, ledger::DEFAULT_OWNER, node::Request};
use dml_net_protocol::{
    compile_once,
    problem::Problem,
    view::{IsolationView, Paging},
};
use dml_net_transport::identity::admin_proof::Credential;
use tokio::time::{Instant, sleep};

use super::Cluster;
use crate::{Context, Requester, lookup::db_request_as, pagination::fetch_page};

/// The time for the isolation to reach every db node, and the interval at which that is checked.
const REPLICATION_TIMEOUT: Duration = Duration::from_secs(20);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

#[compile_once]
impl Cluster<'_> {
    /// Reports whether owners are isolated.
    pub async fn isolation(&self, user: &Requester) -> Result<IsolationView, Problem> {
        status(&self.0.authorize(user, Scope::Read)?).await
    }

    /// Makes every new resource private to its owner. The db node verifies the user's `credential` itself.
    ///
    /// It succeeds only once every db node has stored that, so each can later tell without asking another.
    pub async fn isolate(
        &self,
        user: &Requester,
        credential: Option<Credential>,
    ) -> Result<IsolationView, Problem> {
        let cx = self.0.authorize(user, Scope::Admin)?;
        let mut view = status(&cx).await?;
        if !view.unreachable_nodes.is_empty() {
            return Err(Problem::unavailable(format!(
                "every db node must store the isolation, and these are unreachable: {}; start them, or remove them with \
                 `dml cluster remove`",
                view.unreachable_nodes.join(", ")
            )));
        }
        if !view.is_isolated {
            let create = Request::create(Body::Revocation(Revocation::isolation()), None);
            db_request_as(&cx, create, credential).await?;
        }
        let deadline = Instant::now() + REPLICATION_TIMEOUT;
        while !view.is_isolated || !view.pending_nodes.is_empty() {
            if Instant::now() > deadline {
                return Err(Problem::unavailable(format!(
                    "these db nodes have not stored the isolation yet: {}; check their disks, and repeat the request",
                    view.pending_nodes.join(", ")
                )));
            }
            sleep(POLL_INTERVAL).await;
            view = status(&cx).await?;
        }
        Ok(view)
    }
}

async fn status(cx: &Context) -> Result<IsolationView, Problem> {
    let mut view = cx.worker.link.isolation().await?;
    if view.is_isolated && !cx.worker.options.guarded {
        let message = "this cluster runs without authentication, so every user is an administrator and can read \
                       everything; see `dml cert init`";
        view.notes.push(Note::warning("no-authentication", message));
    }
    Ok(view)
}

/// Returns the warning for a new token of `owner`, if there are several owners and they are not known to be isolated.
pub(crate) async fn token_warning(cx: &Context, owner: Option<&str>) -> Option<Note> {
    if cx.worker.link.is_isolated().await.unwrap_or(false) {
        return None;
    }
    // The default owner always exists, because administrators' certificates have it.
    let is_other = |owner: Option<&str>| owner.is_some_and(|owner| owner != DEFAULT_OWNER);
    if !is_other(owner) {
        let (tokens, _) = fetch_page(cx, RecordKind::Token, &Paging::newest(1000)).await.ok()?;
        tokens.iter().find(|token| is_other(token.record.names.metadata().owner()))?;
    }
    let message = "this cluster is not isolated, so datasets, trainings, studies, their models, batch predictions and \
                   their names are shared: every owner can read them, and with scope write replace or delete them; \
                   `dml cluster isolate` makes new ones private";
    Some(Note::warning("owners-not-isolated", message))
}
