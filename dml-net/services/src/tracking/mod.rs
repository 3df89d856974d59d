//! Experiment tracking with the semantics of MLflow: experiments, runs, logged models and their artifacts.
//!
//! Each owner has one log of changes, which is a stream. It needs no ledger, so both sides of a partition accept writes, and
//! concurrent requests share a durable write. A worker that serves an owner derives the `state` from that log, and keeps
//! it in memory. Only the history of a metric is read from the log itself.
//!
//! Registered models and their versions are those of the [registry](Services::registry).

mod artifacts;
mod experiments;
mod filter;
mod history;
mod limits;
mod logged_models;
mod model_files;
mod model_versions;
mod purge;
mod registered_models;
mod runs;
mod search;
mod session;
#[cfg(test)]
mod tests;
mod trainings;
mod views;

use dml_core::Scope;
use dml_net_protocol::{compile_once, problem::Problem, tracking::Pair};
use dml_net_worker::streams::now_ms;

pub(crate) use self::purge::prune;
use self::{
    change::Change,
    limits::{quoted, tag_changes},
    session::{Session, missing},
};
pub use crate::tracking_log::change::{Kind, Subject};
use crate::{
    Requester, Services,
    tracking_log::{change, log, state},
};

/// Stores and searches tracked runs.
pub struct Tracking<'a>(&'a Services);

impl Services {
    /// Returns the service for experiment tracking.
    pub fn tracking(&self) -> Tracking<'_> {
        Tracking(self)
    }
}

#[compile_once]
impl Tracking<'_> {
    async fn open(&self, user: &Requester, scope: Scope) -> Result<Session, Problem> {
        Session::open(self.0.authorize(user, scope)?).await
    }

    async fn open_complete(&self, user: &Requester) -> Result<Session, Problem> {
        Session::open_complete(self.0.authorize(user, Scope::Read)?).await
    }

    /// Deletes or restores an experiment, a run or a logged model. Its data stays until it is pruned.
    pub async fn set_deleted(
        &self,
        user: &Requester,
        subject: &Subject,
        is_deleted: bool,
    ) -> Result<(), Problem> {
        let session = self.open(user, Scope::Write).await?;
        let was_deleted = session.check_exists(subject).await?;
        if subject.kind == Kind::Experiment && was_deleted == is_deleted {
            return Err(missing(subject));
        }
        let now = now_ms();
        session
            .change(subject, vec![Change::DeletionTime(is_deleted.then_some(now)), Change::UpdateTime(now)])
            .await
    }

    /// Sets tags of an experiment or a logged model.
    pub async fn set_tags(
        &self,
        user: &Requester,
        subject: &Subject,
        tags: Vec<Pair>,
    ) -> Result<(), Problem> {
        let session = self.open(user, Scope::Write).await?;
        let changes = tag_changes(tags)?;
        session.check_active(subject).await?;
        session.change(subject, changes).await
    }

    /// Removes a tag of an experiment, a run or a logged model.
    pub async fn delete_tag(&self, user: &Requester, subject: &Subject, key: String) -> Result<(), Problem> {
        let session = self.open(user, Scope::Write).await?;
        session.check_active(subject).await?;
        if session.view(subject, |_, entity| entity.tag(&key).is_none()) {
            let noun = subject.kind.noun();
            return Err(Problem::not_found(format!("the {noun} has no tag {}", quoted(&key))));
        }
        session.change(subject, vec![Change::Tag(key, None)]).await
    }
}
