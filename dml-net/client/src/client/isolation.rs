//! The [`Client`] calls that isolate owners and share private resources.

use dml_net_protocol::{
    compile_once,
    routes::{ISOLATION, escape},
    view::{Collection, IsolationView, Note, SharingView},
};
use hyper::Method;

use super::request::json;
use crate::{Client, ClientError};

#[compile_once]
impl Client {
    /// Returns whether the cluster's owners are isolated.
    pub async fn isolation(&self) -> Result<IsolationView, ClientError> {
        self.get(ISOLATION).await
    }

    /// Makes every new dataset, training, study and batch prediction private to its owner. This cannot be undone, and
    /// only administrators may.
    pub async fn isolate(&self) -> Result<IsolationView, ClientError> {
        json(self.send_empty(Method::POST, ISOLATION).await?).await
    }

    /// Returns the owner and the readers of a dataset, training, study, model or batch prediction.
    pub async fn sharing(&self, collection: Collection, id: &str) -> Result<SharingView, ClientError> {
        self.get(&format!("/v1/readers/{collection}/{}", escape(id))).await
    }

    /// Grants or revokes read access, and returns the warnings, such as that `reader` is no known owner. `collection` is
    /// `files`, `registry`, `datasets`, `trainings`, `studies` or `predictions`.
    pub async fn set_reader(
        &self,
        collection: &str,
        name: &str,
        reader: &str,
        is_granted: bool,
    ) -> Result<Vec<Note>, ClientError> {
        let name = escape(name);
        let reader = escape(reader);
        let path = match collection {
            "files" => format!("/v1/file-readers/{name}?reader={reader}"),
            "registry" => format!("/v1/registry/{name}/readers/{reader}"),
            _ => format!("/v1/readers/{}/{name}/{reader}", escape(collection)),
        };
        let response = self.send_empty(if is_granted { Method::PUT } else { Method::DELETE }, &path).await?;
        Ok(super::request::header_notes(&response))
    }
}
