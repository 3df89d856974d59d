//! Enforces storage quotas where a user adds data. What accepted work produces is never refused.

use std::collections::BTreeMap;

use dml_core::{
    Body, ErrorCode,
    ledger::{Command, DEFAULT_OWNER, Operation, TaskChange},
    node::Request,
};
use dml_net_protocol::{format::size, problem::Problem, view::SpaceQuery};
use tokio::{sync::watch, time::Instant};

use crate::Context;

/// The bytes that each owner's requests to this worker are about to add.
pub(crate) type PendingBytes = watch::Sender<BTreeMap<String, u64>>;

/// An owner's storage quota.
pub(crate) struct StorageQuota {
    owner: String,
    limit: u64,
}

/// Space for one write. Hold it until the write has ended, from when on the db nodes count it.
pub(crate) struct Reservation {
    pending: PendingBytes,
    owner: String,
    bytes: u64,
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.pending.send_modify(|pending| {
            pending.entry(self.owner.clone()).and_modify(|bytes| *bytes -= self.bytes);
            pending.retain(|_, bytes| *bytes > 0);
        });
    }
}

impl StorageQuota {
    /// Returns the quota of an owner, if it has one.
    pub(crate) async fn of(cx: &Context, owner: &str) -> Result<Option<Self>, Problem> {
        let limit = cx.worker.link.storage_quota(owner, None).await?;
        Ok(limit.map(|limit| Self { owner: owner.into(), limit }))
    }

    /// Returns the quota toward which the user's new datasets, trainings, studies and predictions count.
    pub(crate) async fn of_new_records(cx: &Context) -> Result<Option<Self>, Problem> {
        Self::of(cx, cx.new_owner().await?.unwrap_or(DEFAULT_OWNER)).await
    }

    /// Ends an upload that has outgrown the whole quota. A smaller one may turn out to repeat what is stored.
    pub(crate) fn check_upload(&self, bytes: u64) -> Result<(), Problem> {
        if bytes <= self.limit {
            return Ok(());
        }
        let Self { owner, limit } = self;
        let detail = format!(
            "the upload is larger than the storage quota of '{owner}', which is {}: ask an administrator to raise it",
            size(*limit)
        );
        Err(Problem::of(ErrorCode::StorageQuotaExceeded, detail))
    }

    /// Reserves `bytes`, or fails if they do not fit.
    pub(crate) async fn reserve(&self, cx: &Context, bytes: u64) -> Result<Reservation, Problem> {
        let Self { owner, limit } = self;
        loop {
            // The other reservations are read first. One that ends in between is then counted twice, and never missed.
            let mut others = 0;
            cx.pending_bytes.send_modify(|pending| {
                let own = pending.entry(owner.clone()).or_default();
                others = *own;
                *own += bytes;
            });
            let reservation = Reservation { pending: cx.pending_bytes.clone(), owner: owner.clone(), bytes };
            if cx.allowances.spend(owner, *limit, bytes, Instant::now()) {
                return Ok(reservation);
            }
            let used = cx.worker.link.space(&SpaceQuery::of_owner(owner)).await?.total.bytes;
            cx.allowances.renew(owner, *limit, used + others + bytes, Instant::now());
            if used + bytes.max(1) > *limit {
                let needs =
                    if bytes > 0 { format!(", and this needs {}", size(bytes)) } else { String::new() };
                let detail = format!(
                    "'{owner}' uses {} of its storage quota of {}{needs}: see `dml usage` and remove something, or ask \
                     an administrator to raise it",
                    size(used),
                    size(*limit)
                );
                return Err(Problem::of(ErrorCode::StorageQuotaExceeded, detail));
            }
            if used + others + bytes <= *limit {
                return Ok(reservation);
            }
            drop(reservation);
            let mut changes = cx.pending_bytes.subscribe();
            changes
                .wait_for(|pending| pending.get(owner).is_none_or(|left| *left < others))
                .await
                .expect("the context has the sender");
        }
    }
}

/// Admits a record that the user creates. The results of jobs have no known size, so they need only some free space.
pub(crate) async fn admit_record(cx: &Context, body: &Body) -> Result<Option<Reservation>, Problem> {
    let Some(quota) = StorageQuota::of_new_records(cx).await? else { return Ok(None) };
    let refusal = match quota.reserve(cx, body.as_dataset().map_or(0, |dataset| dataset.bytes())).await {
        Ok(reservation) => return Ok(Some(reservation)),
        Err(refusal) => refusal,
    };
    // Creating a resource again adds nothing.
    let id = body.id_for(cx.new_owner().await?);
    cx.worker.link.record(id).await?.and_then(|record| record.body).map(|_| None).ok_or(refusal)
}

/// Admits the content that a command would name, or else removes it.
pub(crate) async fn admit_command(cx: &Context, command: &Command) -> Result<Option<Reservation>, Problem> {
    let (Operation::Append { content, .. } | Operation::Task(TaskChange::Submit { input: content, .. })) =
        &command.operation
    else {
        return Ok(None);
    };
    let owner = command.key.owner();
    let Some(quota) = StorageQuota::of(cx, owner).await? else { return Ok(None) };
    let refusal = match quota.reserve(cx, content.bytes).await {
        Ok(reservation) => return Ok(Some(reservation)),
        Err(refusal) => refusal,
    };
    // The repetition of a request must get its first outcome.
    if cx.worker.link.storage_quota(owner, Some(command.id)).await?.is_none() {
        return Ok(None);
    }
    if let Err(error) = cx.worker.link.ask(&Request::Delete { id: content.id, name: None }).await {
        tracing::warn!(%error, "failed to remove refused content; the db nodes will collect it");
    }
    Err(refusal)
}
