//! The [`Client`] calls behind snapshots.

use std::time::Duration;

use axum::body::{Body, Bytes};
use dml_core::{
    Digest, RecordKind,
    ledger::{Key, SavedItem},
};
use dml_net_protocol::{
    backup::{
        BACKUP, LEDGER, LedgerExport, ListedResource, RECORDS, RestoredRecord, SEGMENTS, SavedResource,
    },
    compile_once,
    health::SNAPSHOT_COMPLETED,
    routes::escape,
    view::{Page, Paging},
};
use dml_net_transport::rpc::OCTET_STREAM;
use hyper::Method;

use super::request::read_body;
use crate::{Client, ClientError};

fn query(key: Option<&Key>, is_chunk: bool) -> String {
    let key = key.map(|key| format!("&key={}", escape(&key.to_string())));
    format!("?chunk={is_chunk}{}", key.unwrap_or_default())
}

#[compile_once]
impl Client {
    #[doc(hidden)]
    pub async fn export_ledger(&self, is_stale: bool) -> Result<LedgerExport, ClientError> {
        self.get(&format!("{LEDGER}?stale={is_stale}")).await
    }

    /// Tells the cluster that a complete snapshot has just ended.
    #[doc(hidden)]
    pub async fn record_snapshot(&self) -> Result<(), ClientError> {
        self.send_empty(Method::POST, SNAPSHOT_COMPLETED).await.map(drop)
    }

    #[doc(hidden)]
    pub async fn export_segments(&self) -> Result<Vec<Digest>, ClientError> {
        self.get(SEGMENTS).await
    }

    /// Lists the segments that have a row of at least this age.
    #[doc(hidden)]
    pub async fn export_older_segments(&self, age: Duration) -> Result<Vec<Digest>, ClientError> {
        self.get(&format!("{SEGMENTS}?min_age_ms={}", age.as_millis().min(u32::MAX.into()))).await
    }

    /// Lists all resources of a type.
    #[doc(hidden)]
    pub async fn export_list(&self, kind: RecordKind) -> Result<Vec<ListedResource>, ClientError> {
        let mut paging = Paging { limit: 100, cursor: None, search: None };
        let mut all = Vec::new();
        loop {
            let page: Page<ListedResource> =
                self.get(&format!("{BACKUP}lists/{}{paging}", kind.name())).await?;
            all.extend(page.items);
            if page.next_cursor.is_none() {
                return Ok(all);
            }
            paging.cursor = page.next_cursor;
        }
    }

    /// Returns a resource, or content of the ledger's item `key`.
    #[doc(hidden)]
    pub async fn export_records(&self, id: Digest, key: Option<&Key>) -> Result<SavedResource, ClientError> {
        self.get(&format!("{RECORDS}/{id}{}", query(key, false))).await
    }

    /// Returns a blob of a record, after checking its digest.
    #[doc(hidden)]
    pub async fn export_blob(
        &self,
        record: Digest,
        key: Option<&Key>,
        digest: Digest,
        is_chunk: bool,
    ) -> Result<Bytes, ClientError> {
        let path = format!("{RECORDS}/{record}/content/{digest}{}", query(key, is_chunk));
        let bytes = read_body(self.send_empty(Method::GET, &path).await?).await?;
        if Digest::of(&bytes) != digest {
            return Err(ClientError::Garbled(format!("the blob {digest} does not match its digest")));
        }
        Ok(bytes)
    }

    #[doc(hidden)]
    pub async fn import_records(
        &self,
        key: Option<&Key>,
        frames: Body,
    ) -> Result<RestoredRecord, ClientError> {
        self.send_stream(Method::POST, &format!("{RECORDS}{}", query(key, false)), OCTET_STREAM, frames).await
    }

    #[doc(hidden)]
    pub async fn import_item(&self, part: &SavedItem) -> Result<(), ClientError> {
        self.send_json(Method::POST, LEDGER, part).await.map(drop)
    }
}
