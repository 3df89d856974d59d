//! Requests that a proxy sends on behalf of another client.

use axum::body::Body;
use dml_net_protocol::{compile_once, routes::INTERFACE_HEADER};
use hyper::{Request, Response, header::HeaderValue};

use super::{failover::Candidates, request::PROBE_TIMEOUT};
use crate::{Client, ClientError};

#[compile_once]
impl Client {
    /// Sends a request with this client's credentials to a responsive worker. Both bodies are streamed, so the request
    /// is never repeated.
    #[doc(hidden)]
    pub async fn relay(&self, request: Request<Body>) -> Result<Response<Body>, ClientError> {
        let mut candidates = Candidates::new(&self.workers);
        let Some(worker) = candidates.take_responsive(PROBE_TIMEOUT).await else {
            return Err(candidates.error.into());
        };
        // Messages must be worded for the original client.
        let interface = request.headers().get(INTERFACE_HEADER).cloned();
        let interface = interface.unwrap_or(HeaderValue::from_static("rest"));
        let peer = worker.peer.clone().with_header(INTERFACE_HEADER, interface);
        Ok(peer.call(request).await?)
    }
}
