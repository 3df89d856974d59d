//! The [`Client`] calls that isolate owners and share private resources.

use dml_net_protocol::{
    compile_once,
    routes::{ISOLATION, escape},
    view::{Collection, IsolationView, SharingView},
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

    /// Grants or revokes read access to a private dataset, training, study or batch prediction. `reader` is an owner, or
    /// `*` for everyone.
    pub async fn share(
        &self,
        collection: Collection,
        id: &str,
        reader: &str,
        is_granted: bool,
    ) -> Result<(), ClientError> {
        let path = format!("/v1/readers/{collection}/{}/{}", escape(id), escape(reader));
        self.send_empty(if is_granted { Method::PUT } else { Method::DELETE }, &path).await.map(drop)
    }
}
