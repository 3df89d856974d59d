//! Writes for restores. They take results on trust, so only administrators may make them.

use std::collections::BTreeSet;

use axum::{extract::Request, http::StatusCode};
use bytes::Bytes;
use dml_core::{
    Body, Digest, ErrorCode, Feature, FeatureLevel, Scope,
    ledger::{Namespace, Operation, SavedItem, Stamp},
    node::Response,
};
use dml_net_protocol::{
    backup::{RecordQuery, RestoredRecord, SavedResource},
    format::size,
    json::{Json, JsonBody},
    problem::Problem,
    routes::MAX_BLOB_BYTES,
};
use dml_net_transport::identity::admin_proof;

use crate::{
    api::extract::{Idempotent, QueryParams},
    services::{
        Requester,
        access::tokens::require_authentication,
        byte_stream::{ByteStream, next_chunk},
        ledger::UserLedger,
    },
};

pub(crate) async fn item(
    ledger: UserLedger,
    Idempotent(idempotency): Idempotent,
    JsonBody(item): JsonBody<SavedItem>,
) -> Result<StatusCode, Problem> {
    ledger.write(&idempotency, &item.key, Operation::Import(Box::new(item.state))).await?;
    Ok(StatusCode::NO_CONTENT)
}

pub(crate) async fn records(
    ledger: UserLedger,
    user: Requester,
    QueryParams(query): QueryParams<RecordQuery>,
    request: Request,
) -> Result<Json<RestoredRecord>, Problem> {
    // The steps of workflows reach this handler without passing the middleware.
    user.require(Scope::Admin)?;
    let link = &ledger.cx.worker.link;
    let credential = admin_proof::credential(request.headers());
    let mut frames =
        Frames { stream: crate::api::upload::byte_stream(request.into_body()), unread: Bytes::new() };
    let resource: SavedResource = serde_json::from_slice(&frames.next().await?).map_err(invalid)?;
    let body = resource.root.body.as_ref().ok_or_else(|| invalid("its record is deleted"))?;
    if body.feature_level() > FeatureLevel::CURRENT {
        return Err(invalid("its recipe needs a later version of DML"));
    }
    if matches!(body, Body::Token(_) | Body::Revocation(_)) {
        require_authentication(&ledger.cx)?;
    }
    let content = body.as_dataset().filter(|record| Stamp::of(record).is_some());
    if content.is_some() != query.key.is_some() {
        return Err(invalid("content needs a key, and other records have none"));
    }
    link.require(Feature::Restore).await?;
    let uses_bucket = match &query.key {
        // Models and logs stay on the db nodes.
        Some(key) => matches!(key.namespace(), Namespace::File | Namespace::Task),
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
        return Ok(Json(RestoredRecord { id, stamp: Some(stamp) }));
    }
    let id = body.id();
    let response = link.restore(resource, &upload, bytes, credential).await;
    ledger.cx.cache.invalidate();
    if let Response::Refused(refusal) = response? {
        return Err(refusal.into());
    }
    Ok(Json(RestoredRecord { id, stamp: None }))
}

fn invalid(why: impl std::fmt::Display) -> Problem {
    Problem::of(ErrorCode::BadField, format!("the saved resource cannot be restored: {why}"))
}

/// A reader of the [frames](dml_net_protocol::backup::frame) in a request's body.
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
