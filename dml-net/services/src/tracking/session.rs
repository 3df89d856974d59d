//! One request's access to its owner's tracking log, with the checks that all changes share.

use std::{sync::Arc, time::Duration};

use dml_core::{Digest, ErrorCode};
use dml_net_protocol::{
    format::{count, size},
    problem::Problem,
    random::random,
    tracking::TRAININGS_EXPERIMENT,
    view::Page,
};
use dml_net_transport::memory::Reservation as MemoryReservation;
use dml_net_worker::audit;

use super::{
    change::{Change, Kind, Subject},
    limits::{MAX_ENTRIES, MAX_STATE_BYTES, MAX_SUBJECTS, invalid, quoted},
    log::Log,
    state::{Entity, State},
};
use crate::{
    Context,
    lookup::is_outage,
    quotas::admission::{Reservation, StorageQuota},
};

/// The time for which a run still takes points after another worker has deleted it.
const MAX_STALENESS: Duration = Duration::from_secs(1);

/// The memory of a view and its JSON, as a multiple of that of its entity.
const VIEW_FACTOR: u64 = 3;

pub(super) struct Session {
    pub(super) cx: Context,
    pub(super) log: Arc<Log>,
}

impl Session {
    /// Opens the user's log, with every write that has been acknowledged.
    pub(super) async fn open(cx: Context) -> Result<Self, Problem> {
        let session = Self::unread(cx);
        session.log.catch_up().await?;
        Ok(session)
    }

    /// Like [`Self::open`], but fails if some writes may be out of reach.
    pub(super) async fn open_complete(cx: Context) -> Result<Self, Problem> {
        // Check first, or a db node that returns in between would vouch for rows that were not read.
        cx.worker.streams.require_complete().await?;
        Self::open(cx).await
    }

    /// Like [`Self::open`], but asks no db node if all the subjects were active a moment ago.
    pub(super) async fn open_recent(cx: Context, subjects: &[Subject]) -> Result<Self, Problem> {
        let session = Self::unread(cx);
        let is_active = |state: &State, subject: &Subject| {
            state.get(subject).is_some_and(|entity| !state.is_deleted(subject.kind, entity))
        };
        let are_active = session.log.read(|state| subjects.iter().all(|subject| is_active(state, subject)));
        if !are_active || !session.log.is_within(MAX_STALENESS) {
            session.log.catch_up().await?;
        }
        Ok(session)
    }

    fn unread(cx: Context) -> Self {
        Self { log: cx.tracking_logs.open(&cx.worker, cx.own()), cx }
    }

    /// Fails if some changes may be out of reach, so that a list could be wrong.
    pub(super) async fn require_complete(&self) -> Result<(), Problem> {
        self.cx.worker.streams.require_complete().await
    }

    /// Reads a subject, even a deleted one.
    pub(super) async fn find<T: Send>(
        &self,
        subject: &Subject,
        read: impl FnOnce(&State, &Entity) -> T + Send,
    ) -> Result<T, Problem> {
        match self.log.read(|state| Some(read(state, state.get(subject)?))) {
            Some(found) => Ok(found),
            None => self.require_complete().await.and(Err(missing(subject))),
        }
    }

    /// Like [`Self::find`], for a view with all of a subject's entries, whose memory is charged to the request.
    pub(super) async fn show<T: Send>(
        &self,
        subject: &Subject,
        view: impl FnOnce(&State, &Entity) -> T + Send,
    ) -> Result<T, Problem> {
        let memory = self.find(subject, |_, entity| entity.memory()).await?;
        MemoryReservation::of_request().grow_to(VIEW_FACTOR * memory).await?;
        self.find(subject, view).await
    }

    /// Returns the views of a page of [search results](found), whose memory is charged to the request.
    pub(super) async fn show_page<T: Send + 'static>(
        &self,
        page: Page<(String, u64)>,
        view: impl Fn(&State, &str) -> Option<T> + Send + 'static,
    ) -> Result<Page<T>, Problem> {
        let Page { items, next_cursor } = page;
        reserve_page(VIEW_FACTOR * items.iter().map(|(_, memory)| memory).sum::<u64>()).await?;
        let items =
            self.log.scan(move |state| Vec::from_iter(items.iter().filter_map(|(id, _)| view(state, id))));
        Ok(Page { items: items.await?, next_cursor })
    }

    /// Checks that a subject exists, and is not one of DML's trainings. Returns `true` if it is deleted.
    ///
    /// A subject that may exist out of reach counts as active, so that a partition stops no script.
    pub(super) async fn check_exists(&self, subject: &Subject) -> Result<bool, Problem> {
        audit::note("id", &subject.id);
        if subject.id == TRAININGS_EXPERIMENT
            || subject.kind == Kind::Run && subject.id.parse::<Digest>().is_ok()
        {
            return Err(invalid("DML's trainings are read-only here: choose another experiment or run"));
        }
        match self.find(subject, |state, entity| state.is_deleted(subject.kind, entity)).await {
            Err(problem) if is_outage(&problem) && is_plausible_id(&subject.id) => Ok(false),
            result => result,
        }
    }

    /// Like [`Self::check_exists`], and fails for a deleted subject.
    pub(super) async fn check_active(&self, subject: &Subject) -> Result<(), Problem> {
        if !self.check_exists(subject).await? {
            return Ok(());
        }
        Err(invalid(format!(
            "the {} {} is deleted: restore it first",
            subject.kind.noun(),
            quoted(&subject.id)
        )))
    }

    /// Admits a new subject. Later changes to it are never refused for the quota, unless they add an artifact.
    pub(super) async fn admit(&self, subject: &Subject) -> Result<(), Problem> {
        audit::note("id", &subject.id);
        if self.log.read(|state| state.count) >= MAX_SUBJECTS {
            let detail = format!(
                "an owner may have {} experiments, runs and logged models: delete some, and run `dml prune`",
                count(MAX_SUBJECTS as u64)
            );
            return Err(Problem::of(ErrorCode::QuotaExceeded, detail));
        }
        self.log.require_free_memory()?;
        self.reserve(0).await.map(drop)
    }

    /// Reserves space within the owner's quota, unless an outage keeps that from being measured.
    pub(super) async fn reserve(&self, bytes: u64) -> Result<Option<Reservation>, Problem> {
        let reserved = match StorageQuota::of(&self.cx, self.cx.own()).await {
            Ok(Some(quota)) => quota.reserve(&self.cx, bytes).await.map(Some),
            other => other.map(|_| None),
        };
        reserved.or_else(|problem| if is_outage(&problem) { Ok(None) } else { Err(problem) })
    }

    /// Stores changes without reading them back.
    pub(super) async fn write(&self, changes: &[(Subject, Vec<Change>)]) -> Result<(), Problem> {
        self.log.read(|state| {
            changes.iter().try_for_each(|(subject, changes)| check_size(state, subject, changes))
        })?;
        let needs_memory = |(subject, changes): &(Subject, Vec<Change>)| {
            self.view(subject, |_, entity| changes.iter().any(|change| entity.needs_memory_for(change)))
        };
        if changes.iter().any(needs_memory) {
            self.log.require_free_memory()?;
        }
        self.log.write(changes).await
    }

    /// Stores changes to one subject, after which the state has them.
    pub(super) async fn change(&self, subject: &Subject, changes: Vec<Change>) -> Result<(), Problem> {
        if changes.is_empty() {
            return Ok(());
        }
        self.write(&[(subject.clone(), changes)]).await?;
        self.log.catch_up().await
    }

    /// Reads what is known of a subject that [`Self::check_exists`] has accepted.
    pub(super) fn view<T>(&self, subject: &Subject, read: impl FnOnce(&State, &Entity) -> T) -> T {
        self.log.read(|state| read(state, state.known(subject).unwrap_or(&Entity::default())))
    }
}

/// Returns the ID and the memory of a search result.
pub(super) fn found((id, entity): (&str, &Entity)) -> (String, u64) {
    (id.into(), entity.memory())
}

/// Charges a page of a response to the request.
pub(super) async fn reserve_page(bytes: u64) -> Result<(), Problem> {
    MemoryReservation::of_request().grow_to(bytes).await.map_err(|problem| {
        if !problem.is(ErrorCode::NotEnoughMemory) {
            return problem;
        }
        let detail = format!(
            "this page needs about {} of memory, which this worker does not have: lower max_results",
            size(bytes)
        );
        Problem::of(ErrorCode::NotEnoughMemory, detail)
    })
}

pub(super) fn check_size(state: &State, subject: &Subject, changes: &[Change]) -> Result<(), Problem> {
    let empty = Entity::default();
    let entity = state.known(subject).unwrap_or(&empty);
    let added = changes.iter().filter(|change| entity.grows_by(change)).count();
    if added > 0 && state.bytes >= MAX_STATE_BYTES {
        let detail =
            "an owner's tags, parameters and datasets may take 1 GiB: delete some runs, and run `dml prune`";
        return Err(Problem::of(ErrorCode::QuotaExceeded, detail));
    }
    if added == 0 || entity.entries() + added <= MAX_ENTRIES {
        return Ok(());
    }
    Err(invalid(format!(
        "the {} {} may have {} tags, parameters, metric names, artifacts, inputs and outputs in all: start another",
        subject.kind.noun(),
        quoted(&subject.id),
        count(MAX_ENTRIES as u64)
    )))
}

fn is_plausible_id(id: &str) -> bool {
    (1..=34).contains(&id.len()) && id.trim_start_matches("m-").bytes().all(|byte| byte.is_ascii_hexdigit())
}

pub(super) fn missing(subject: &Subject) -> Problem {
    Problem::not_found(format!("there is no {} {}", subject.kind.noun(), quoted(&subject.id)))
}

pub(super) fn already_exists(kind: Kind, name: &str) -> Problem {
    let detail = format!("the {} {} already exists, though it may be deleted", kind.noun(), quoted(name));
    Problem::of(ErrorCode::VersionConflict, detail)
}

/// Returns `prefix` with 32 hexadecimal digits: those that an import keeps, or random ones.
pub(super) fn new_id(prefix: &str, imported: Option<String>) -> Result<String, Problem> {
    let Some(id) = imported else { return Ok(format!("{prefix}{:016x}{:016x}", random(), random())) };
    match id.strip_prefix(prefix) {
        Some(digits) if digits.len() == 32 && digits.bytes().all(|byte| byte.is_ascii_hexdigit()) => Ok(id),
        Some(_) | None => Err(invalid(format!("the ID {} does not have the form of MLflow's", quoted(&id)))),
    }
}
