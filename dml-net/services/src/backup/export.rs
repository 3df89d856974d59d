//! Reads for snapshots. A user gets only what the other services would show too.

use std::collections::BTreeMap;

use bytes::Bytes;
use dml_core::{
    Body, Digest, ErrorCode, Job, Parent, Record, RecordKind, Scope, Work, ledger::Stamp, stream::Segment,
};
use dml_net_client::link::{LinkError, pointer_target};
use dml_net_protocol::{
    backup::{ExportRequest, LedgerExport, ListedResource, RecordQuery, SavedResource, SegmentQuery},
    compile_once,
    problem::Problem,
    routes::parse_digest,
    view::{Page, Paging},
};
use dml_net_transport::memory::Reservation;
use dml_net_worker::audit;

use super::Backup;
use crate::{
    Context, Requester,
    lookup::{check_requested, fetch_family, fetch_record, unexpected_response},
    pagination::fetch_page,
};

#[compile_once]
impl Backup<'_> {
    /// Exports the items of the ledger.
    pub async fn ledger(&self, user: &Requester, stale: bool) -> Result<LedgerExport, Problem> {
        let cx = self.0.authorize(user, Scope::Read)?;
        let request = ExportRequest { actor: user.actor.clone(), is_stale: stale };
        cx.worker.link.export_ledger(&request).await
    }

    /// Returns a page of the resources of a kind, with all their names.
    pub async fn list(
        &self,
        user: &Requester,
        kind: &str,
        paging: &Paging,
    ) -> Result<Page<ListedResource>, Problem> {
        let cx = self.0.authorize(user, Scope::Read)?;
        // Jobs are saved with their resources.
        let kind = serde_json::from_value::<RecordKind>(kind.into())
            .ok()
            .filter(|kind| *kind != RecordKind::Job)
            .ok_or_else(|| Problem::not_found("there is no such type of resource"))?;
        authorize_kind(user, kind)?;
        let (mut entries, end) = fetch_page(&cx, kind, paging).await?;
        entries.retain(|entry| entry.record.is_writable_by(&user.actor));
        entries.iter_mut().for_each(|entry| entry.record.names.clear_creations());
        let items =
            entries.into_iter().map(|entry| ListedResource { id: entry.id, names: entry.record.names });
        Ok(Page { items: items.collect(), next_cursor: end.next_cursor })
    }

    /// Returns the IDs of the segments of the user's streams, or of all streams for an administrator.
    pub async fn segments(&self, user: &Requester, query: SegmentQuery) -> Result<Vec<Digest>, Problem> {
        let owner = (!user.actor.is_admin).then_some(user.actor.owner.as_str());
        self.0.authorize(user, Scope::Read)?.worker.streams.segment_ids(owner, query.min_age_ms).await
    }

    /// Exports the records of a resource.
    pub async fn records(
        &self,
        user: &Requester,
        id: &str,
        query: RecordQuery,
    ) -> Result<SavedResource, Problem> {
        let cx = self.0.authorize(user, Scope::Read)?;
        let id = parse_digest(id)?;
        let (mut root, mut jobs) = fetch(&cx, id, &query).await?;
        if let (Some(Body::Job(prediction)), Some(_)) =
            (&mut root.body, root.names.metadata().prefixes().next())
        {
            for result in prediction.progress.units.values_mut() {
                *result = pointer_target(&cx.worker.link.blob(*result).await?).unwrap_or(*result);
            }
        }
        root.names.clear_prefixes();
        root.names.clear_creations();
        let parent = root.body.as_ref().and_then(Parent::of);
        // The intermediate results of a running job would be gone before they are downloaded.
        if parent.is_some_and(|parent| parent.is_unfinished(id, |job| jobs.get(job)?.job())) {
            for record in jobs.values_mut() {
                if let Some(open) = record.job().filter(|job| job.is_open()) {
                    record.body = Some(Body::Job(Job::new(open.spec.clone())));
                }
            }
        }
        Ok(SavedResource { root, jobs: jobs.into_values().collect() })
    }

    /// Exports a blob that the record `id` refers to.
    pub async fn blob(
        &self,
        user: &Requester,
        id: &str,
        digest: &str,
        query: RecordQuery,
    ) -> Result<Bytes, Problem> {
        let cx = self.0.authorize(user, Scope::Read)?;
        let id = parse_digest(id)?;
        let digest = parse_digest(digest)?;
        let not_found = || {
            Problem::not_found(format!(
                "the record {} has no blob {digest} on any reachable node",
                id.short()
            ))
        };
        if !user.actor.is_admin {
            // Knowing a digest grants nothing. What is under a record's own prefix belongs to it.
            let (record, _) = fetch(&cx, id, &query).await?;
            let is_in_prefix = query.chunk && record.names.metadata().prefixes().next().is_some();
            // The model of a batch prediction may belong to another owner.
            let is_model = record
                .job()
                .is_some_and(|job| matches!(job.spec.work, Work::Predict { model, .. } if model == digest));
            if is_model || !(is_in_prefix || record.blobs().contains(&digest)) {
                audit::conceal(digest);
                return Err(not_found());
            }
        }
        Reservation::of_request().grow_toward(dml_compute::table::CHUNK_BYTES).await?;
        let link = &cx.worker.link;
        match if query.chunk { link.chunk(id, digest).await } else { link.blob(digest).await } {
            Err(LinkError::NoBlob(_)) => Err(not_found()),
            bytes => Ok(bytes?),
        }
    }
}

fn authorize_kind(user: &Requester, kind: RecordKind) -> Result<(), Problem> {
    let is_credential = matches!(kind, RecordKind::Token | RecordKind::Revocation);
    user.require(if is_credential { Scope::Admin } else { Scope::Read })
}

/// Returns a record and its jobs, if the user may read them.
async fn fetch(
    cx: &Context,
    id: Digest,
    query: &RecordQuery,
) -> Result<(Record, BTreeMap<Digest, Record>), Problem> {
    let user = &cx.user;
    check_requested(cx, id).await?;
    let entries = fetch_family(cx, id).await?;
    let mut records: BTreeMap<_, _> = entries.into_iter().map(|entry| (entry.id, entry.record)).collect();
    let record = records.remove(&id).ok_or_else(unexpected_response)?;
    record.body.iter().try_for_each(|body| authorize_kind(user, body.kind()))?;
    // A reader must get neither the other readers nor the results of jobs, which include samples of the dataset.
    let is_writable = match record.job().and_then(|job| job.spec.parent).filter(|_| !user.actor.is_admin) {
        Some(parent) => fetch_record(cx, parent).await?.is_writable_by(&user.actor),
        None => record.is_writable_by(&user.actor),
    };
    if !is_writable {
        return Err(Problem::of(
            ErrorCode::NotTheOwner,
            "only the owner of a resource can save it in a snapshot",
        ));
    }
    if !user.actor.is_admin && record.dataset().and_then(Stamp::of).is_some() {
        let is_own = match query.key.as_ref().filter(|key| user.actor.may_write(key)) {
            Some(key) => cx.worker.link.ledger_refers(key, id).await?,
            None => record
                .dataset()
                .and_then(Segment::of)
                .is_some_and(|segment| segment.owner() == user.actor.owner),
        };
        if !is_own {
            audit::conceal(id);
            return Err(Problem::not_found(format!("there is no record '{id}'")));
        }
    }
    Ok((record, records))
}
