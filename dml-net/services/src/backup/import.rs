//! Writes for restores. They take results on trust, so only administrators may make them.

use std::collections::BTreeSet;

use bytes::Bytes;
use dml_core::{
    Body, Digest, ErrorCode, Scope,
    ledger::{Namespace, Operation, SavedItem, Stamp},
    stream::{MIN_BUCKET_BYTES, Segment},
};
use dml_net_protocol::{
    backup::{RecordQuery, RestoredRecord, SavedResource},
    compile_once,
    format::size,
    problem::Problem,
    routes::MAX_BLOB_BYTES,
};
use dml_net_transport::identity::admin_proof::Credential;

use super::Backup;
use crate::{
    Requester,
    access::tokens::require_authentication,
    byte_stream::{ByteStream, next_chunk},
    content::is_bucket_file,
    datasets::dataset_record::after_write,
    idempotency::IdempotencyKey,
};

#[compile_once]
impl Backup<'_> {
    /// Restores an item of the ledger.
    pub async fn restore_item(
        &self,
        user: &Requester,
        idempotency: &IdempotencyKey,
        item: SavedItem,
    ) -> Result<(), Problem> {
        let ledger = self.0.ledger(user, Scope::Admin)?;
        ledger.write(idempotency, &item.key, Operation::Import(Box::new(item.state))).await.map(drop)
    }

    /// Restores a resource from the frames of its records and blobs.
    pub async fn restore_records(
        &self,
        user: &Requester,
        query: RecordQuery,
        credential: Option<Credential>,
        stream: ByteStream,
    ) -> Result<RestoredRecord, Problem> {
        let ledger = self.0.ledger(user, Scope::Admin)?;
        let link = &ledger.cx.worker.link;
        let mut frames = Frames { stream, unread: Bytes::new() };
        let resource: SavedResource = serde_json::from_slice(&frames.next().await?).map_err(invalid)?;
        let body = resource.root.body.as_ref().ok_or_else(|| invalid("its record is deleted"))?;
        if matches!(body, Body::Token(_) | Body::Revocation(_)) {
            require_authentication(&ledger.cx)?;
        }
        let is_segment = body.as_dataset().and_then(Segment::of).is_some();
        let content = body.as_dataset().filter(|record| Stamp::of(record).is_some() && !is_segment);
        if content.is_some() != query.key.is_some() {
            return Err(invalid("content needs a key, and other records have none"));
        }
        if resource.root.owner().is_some() && !link.is_isolated().await? {
            return Err(invalid("it is private, which needs `dml cluster isolate`"));
        }
        let uses_bucket = match &query.key {
            Some(key) => is_bucket_file(key) || key.namespace() == Namespace::Task,
            None if is_segment => body.bytes() >= MIN_BUCKET_BYTES,
            None => matches!(body, Body::Dataset(_) | Body::Job(_)),
        };
        let upload = if uses_bucket { link.begin_upload().await? } else { link.local_upload() };
        let chunks = BTreeSet::from_iter(resource.chunks());
        let mut missing: BTreeSet<Digest> =
            resource.jobs.iter().flat_map(|job| job.blobs()).chain(body.blobs()).collect();
        let mut bytes = 0;
        while !missing.is_empty() {
            let blob = frames.next().await?;
            let digest = Digest::of(&blob);
            bytes += blob.len() as u64;
            if !missing.remove(&digest) {
                return Err(invalid(format_args!("no record refers to the blob {digest}")));
            } else if chunks.contains(&digest) {
                upload.put(blob).await?;
            } else {
                link.put_blob(blob).await?;
            }
        }
        if let Some((content, key)) = content.zip(query.key) {
            let (stamp, min_replicas) = ledger.check_append(&key, None).await?;
            let (id, _) = upload.create_content(stamp, min_replicas, content.chunks.clone()).await?;
            return Ok(RestoredRecord { id, stamp: Some(stamp) });
        }
        let id = body.id_for(resource.root.owner());
        after_write(&ledger.cx, link.restore(resource, &upload, bytes, credential).await)?;
        Ok(RestoredRecord { id, stamp: None })
    }
}

fn invalid(why: impl std::fmt::Display) -> Problem {
    Problem::of(ErrorCode::BadField, format!("the saved resource cannot be restored: {why}"))
}

/// A reader of the [frames](dml_net_protocol::backup::frame) in an upload.
struct Frames {
    stream: ByteStream,
    unread: Bytes,
}

impl Frames {
    async fn next(&mut self) -> Result<Vec<u8>, Problem> {
        let length = u64::from_le_bytes(self.read(8).await?.try_into().expect("eight bytes were read"));
        if length > MAX_BLOB_BYTES as u64 {
            return Err(invalid(format_args!("a frame exceeds {}", size(MAX_BLOB_BYTES as u64))));
        }
        self.read(length as usize).await
    }

    async fn read(&mut self, length: usize) -> Result<Vec<u8>, Problem> {
        let mut bytes = Vec::new();
        while bytes.len() < length {
            if self.unread.is_empty() {
                self.unread =
                    next_chunk(&mut self.stream).await.ok_or_else(|| invalid("the body ends early"))??;
            }
            bytes.extend_from_slice(&self.unread.split_to(self.unread.len().min(length - bytes.len())));
        }
        Ok(bytes)
    }
}
