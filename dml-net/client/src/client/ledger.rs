//! The [`Client`] calls for the ledger's state, recovery and backups.

use axum::body::Body;
use dml_core::ledger::{ContentRef, Key, Namespace};
use dml_net_protocol::{
    compile_once,
    routes::escape,
    view::{BackupItem, FileQuery, LedgerView, NameQuery, NamedVersion, NewRecovery, Page},
};
use dml_net_transport::rpc::OCTET_STREAM;
use futures_util::Stream;
use hyper::Method;

use super::UploadChunk;
use crate::{Client, ClientError};

#[compile_once]
impl Client {
    /// Returns the state of the ledger.
    pub async fn ledger(&self) -> Result<LedgerView, ClientError> {
        self.get("/v1/ledger").await
    }

    /// Restarts the ledger on the active db nodes after a majority was lost for good. If they have several ledgers,
    /// `keep` is the ID of the one to keep.
    pub async fn recover_ledger(&self, keep: Option<&str>) -> Result<LedgerView, ClientError> {
        self.post("/v1/ledger/recover", &NewRecovery { keep: keep.map(Into::into) }).await
    }

    /// Returns a page of all versions of the user's names, or of every name for an administrator.
    pub async fn backup_items(&self, query: &NameQuery) -> Result<Page<BackupItem>, ClientError> {
        self.get(&format!("/v1/ledger/entries{query}")).await
    }

    /// Streams the content of a version that [`Self::backup_items`] returned. It needs no majority if `stale` is set.
    pub async fn backup_content(&self, item: &BackupItem, stale: bool) -> Result<Body, ClientError> {
        let name = item.key.relative_to("");
        if item.key.namespace() == Namespace::File {
            return Ok(self
                .get_file(&name, &FileQuery { version: Some(item.version.number), stale })
                .await?
                .body);
        }
        let path = format!("/v1/models/{}@{}/download", escape(&name), item.version.number);
        Ok(self.send_empty(Method::GET, &path).await?.into_body())
    }

    /// Stores the content of a version to restore. Put the result into the item for [`Self::restore_item`].
    pub async fn restore_content(
        &self,
        key: &Key,
        chunks: impl Stream<Item = UploadChunk> + Send + 'static,
    ) -> Result<ContentRef, ClientError> {
        let uri = format!("/v1/ledger/content?key={}", escape(&key.to_string()));
        self.send_stream(Method::POST, &uri, OCTET_STREAM, Body::from_stream(chunks)).await
    }

    /// Restores a version with its number, author and time. Only administrators may.
    pub async fn restore_item(&self, item: &BackupItem) -> Result<NamedVersion, ClientError> {
        self.post("/v1/ledger/entries", item).await
    }
}
