//! Sharing private datasets, trainings, studies and batch predictions with other owners.

use dml_core::{
    Body, Digest, ErrorCode, Note, Record, RecordKind, Scope,
    job::LearningProblem,
    ledger::{DEFAULT_OWNER, EVERYONE, check_owner},
    node::RecordEntry,
    record::{Annotation, Metadata},
    training::State,
};
use dml_net_protocol::{
    compile_once,
    problem::Problem,
    view::{Collection, Paging, SharingView},
};

use crate::{
    Context, Requester, Services,
    ledger::bad_field,
    lookup::{annotate, fetch_record, fetch_root, resolve_id},
    pagination::fetch_page,
    trainings::{long_running::LongRunning, study_status::StudySnapshot},
};

#[compile_once]
impl Services {
    /// Returns a resource's owner and readers. A model has those of its training.
    pub async fn sharing(
        &self,
        user: &Requester,
        collection: Collection,
        id: &str,
    ) -> Result<SharingView, Problem> {
        let cx = self.authorize(user, Scope::Read)?;
        let root = fetch_root(&cx, resolve_id(&cx, record_kind(collection)?, id).await?).await?;
        let is_own = root.is_writable_by(&user.actor);
        Ok(SharingView {
            owner: root.owner().map(String::from),
            // A reader does not learn who the other readers are.
            readers: root.names.metadata().readers().filter(|_| is_own).map(String::from).collect(),
            is_writable: is_own && user.scope >= Scope::Write,
        })
    }

    /// Returns a warning if no one can act as `reader`. A grant is valid all the same, because it may precede the first token.
    pub async fn check_reader(&self, user: &Requester, reader: &str) -> Result<Option<Note>, Problem> {
        self.authorize(user, Scope::Write)?;
        let has_group = self.identity_provider().is_some_and(|provider| provider.has_owner(reader));
        if !self.is_guarded() || has_group || [EVERYONE, DEFAULT_OWNER].contains(&reader) {
            return Ok(None);
        }
        // The user learns only whether this one owner exists.
        let cx = self.authorize(&Requester::anonymous(Scope::Admin), Scope::Admin)?;
        let mut paging = Paging::newest(1000);
        loop {
            let (tokens, end) = fetch_page(&cx, RecordKind::Token, &paging).await?;
            if tokens.iter().any(|token| token.record.names.metadata().owner() == Some(reader)) {
                return Ok(None);
            }
            paging.cursor = end.next_cursor;
            if paging.cursor.is_none() {
                let message = format!(
                    "no token or group has the owner '{reader}': check the spelling, and revoke a mistaken grant, \
                     which would apply to a future owner of that name"
                );
                return Ok(Some(Note::warning("unknown-owner", message)));
            }
        }
    }

    /// Grants or revokes another owner's read access. A study includes the training of its best trials.
    pub async fn share(
        &self,
        user: &Requester,
        collection: Collection,
        id: &str,
        reader: &str,
        is_granted: bool,
    ) -> Result<(), Problem> {
        let cx = self.authorize(user, Scope::Write)?;
        if reader != EVERYONE {
            check_owner(reader).map_err(bad_field)?;
        }
        let kind = record_kind(collection)?;
        let id = resolve_id(&cx, kind, id).await?;
        if kind == RecordKind::Model {
            let detail = "a model has the readers of its training: share that, or register the model and share its name";
            return Err(Problem::of(ErrorCode::BadField, detail));
        }
        let record = fetch_record(&cx, id).await?;
        if record.owner().is_none() {
            let detail = format!(
                "this {} has no owner, so everyone can read it: for a private one, create it again after \
                 `dml cluster isolate`, and delete this one",
                kind.name()
            );
            return Err(Problem::of(ErrorCode::BadField, detail));
        }
        let change = Annotation::share(reader, is_granted);
        annotate(&cx, id, change.clone()).await.map_err(explain_limit)?;
        let Some(Body::Study(study)) = &record.body else { return Ok(()) };
        let view = StudySnapshot::fetch(&cx, id, 0, 0).await?.view(&cx).await?;
        let mut trainings = Vec::from_iter(view.training);
        // A study loses track of its training when its dataset is deleted. A revocation must still reach it.
        if trainings.is_empty() && !is_granted && view.state == State::Succeeded {
            trainings = namesakes(&cx, &record, &study.spec.training.problem).await?;
        }
        for training in trainings {
            annotate(&cx, training, change.clone()).await.map_err(explain_limit)?;
        }
        Ok(())
    }
}

/// Returns the trainings on `problem` that have the owner of `study` and one of its names.
async fn namesakes(cx: &Context, study: &Record, problem: &LearningProblem) -> Result<Vec<Digest>, Problem> {
    let mut found = Vec::new();
    let mut paging = Paging::newest(1000);
    loop {
        let (entries, end) = fetch_page(cx, RecordKind::Training, &paging).await?;
        for RecordEntry { id, record, .. } in entries {
            let has_problem = record.training().is_some_and(|training| training.spec.problem == *problem);
            let has_name = record.names.all().any(|name| study.names.known().any(|other| other == name));
            found.extend((has_problem && has_name && record.owner() == study.owner()).then_some(id));
        }
        paging.cursor = end.next_cursor;
        if paging.cursor.is_none() {
            return Ok(found);
        }
    }
}

fn record_kind(collection: Collection) -> Result<RecordKind, Problem> {
    let kinds = [
        RecordKind::Dataset,
        RecordKind::Training,
        RecordKind::Study,
        RecordKind::Model,
        RecordKind::Prediction,
    ];
    kinds.into_iter().find(|kind| kind.plural() == collection.to_string()).ok_or_else(|| {
        Problem::not_found("this route is only for datasets, trainings, studies, models and predictions")
    })
}

fn explain_limit(problem: Problem) -> Problem {
    let detail = format!(
        "a resource may have at most {} readers at a time, and {} over its lifetime: remove one, or share it with '*'",
        Metadata::MAX_READERS,
        Metadata::MAX_KNOWN_READERS
    );
    if problem.is(ErrorCode::TooManyNames) { Problem::of(ErrorCode::BadField, detail) } else { problem }
}
