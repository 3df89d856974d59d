//! Creating a resource from the records in a snapshot.

use axum::body::Bytes;
use dml_core::{
    Body,
    node::{Call, Create, Request, Response},
    replication::write_transfer_time,
};
use dml_net_protocol::{backup::SavedResource, compile_once, json::decode_response, routes::ASK};
use dml_net_transport::rpc::{JSON, RpcRequest};
use hyper::header::HeaderValue;

use super::{Link, LinkError, RETRY_TIMEOUT, Upload, storage::pointer};

#[compile_once]
impl Link {
    /// Restores a resource whose chunks are in `upload`, and whose other blobs are on a db node. Together they have `bytes`.
    /// A token or a revocation needs an administrator's `credential`.
    #[doc(hidden)]
    pub async fn restore(
        &self,
        mut resource: SavedResource,
        upload: &Upload,
        bytes: u64,
        credential: Option<HeaderValue>,
    ) -> Result<Response, LinkError> {
        let chunks = resource.chunks();
        if let (Some(Body::Job(prediction)), Some(_)) = (&mut resource.root.body, upload.storage()) {
            for result in prediction.progress.units.values_mut() {
                *result = self.put_blob(pointer(*result)).await?;
            }
        }
        let body = resource.root.body.clone().ok_or(LinkError::Garbled("a deleted record"))?;
        let is_dataset = body.as_dataset().is_some();
        let create = |prefix| async move {
            let owner = resource.root.owner().map(Into::into);
            let restored = std::iter::once(resource.root).chain(resource.jobs).collect();
            let call = Call::of_cluster(Request::Create(Create {
                owner,
                prefix,
                restored,
                ..Create::new(body, None)
            }));
            let json = Bytes::from(serde_json::to_vec(&call).expect("requests have string keys"));
            let wait = write_transfer_time(bytes);
            let rpc = RpcRequest { wait, credential, ..RpcRequest::post(ASK, JSON, json) };
            let response = decode_response(&self.call(&rpc, RETRY_TIMEOUT).await?);
            response.ok_or(LinkError::Garbled("a malformed message"))
        };
        upload.submit(chunks, is_dataset, create).await
    }
}
