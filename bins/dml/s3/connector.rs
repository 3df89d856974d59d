//! The HTTP client for `object_store`: hyper and rustls with timeouts. It trusts the system's root
//! certificates, or those in `SSL_CERT_FILE`.

use std::{error::Error, fmt, io, time::Duration};

use async_trait::async_trait;
use dml_net::discovery::dns::Resolver;
use futures_util::{StreamExt, stream};
use http_body_util::{BodyExt, StreamBody};
use hyper::body::Incoming;
use hyper_rustls::HttpsConnectorBuilder;
use hyper_util::{
    client::legacy::{
        Client,
        connect::{Connect, HttpConnector as Tcp},
    },
    rt::TokioExecutor,
};
use object_store::{
    ClientOptions,
    client::{
        HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpRequestBody, HttpResponse,
        HttpResponseBody, HttpService,
    },
};
use tokio::time::timeout;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// Timeout for the response headers and for each chunk of the body.
const READ_TIMEOUT: Duration = Duration::from_secs(30);

/// Slowest tolerated upload rate, in bytes per second. It extends the timeout for large requests.
const MIN_UPLOAD_RATE: u64 = 100_000;

/// A failure to get a response from the store.
#[derive(Debug)]
pub(super) struct TransportError(String);

impl fmt::Display for TransportError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl Error for TransportError {}

/// A connector that provides `object_store` with a preconfigured client.
#[derive(Debug)]
pub(super) struct Connector(HttpClient);

impl Connector {
    /// Creates an HTTPS-only or HTTP-only connector, so an `https` endpoint never falls back to plain text.
    pub(super) fn new(tls: bool) -> io::Result<Self> {
        let mut tcp = Tcp::new_with_resolver(Resolver);
        tcp.set_connect_timeout(Some(CONNECT_TIMEOUT));
        tcp.set_nodelay(true);
        tcp.enforce_http(!tls);
        if !tls {
            return Ok(Self(client(tcp)));
        }
        let builder = HttpsConnectorBuilder::new().with_native_roots()?;
        Ok(Self(client(builder.https_only().enable_http1().wrap_connector(tcp))))
    }
}

impl HttpConnector for Connector {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(self.0.clone())
    }
}

fn client<C: Connect + Clone + fmt::Debug + Send + Sync + 'static>(connector: C) -> HttpClient {
    HttpClient::new(HyperService(Client::builder(TokioExecutor::new()).build(connector)))
}

#[derive(Debug)]
struct HyperService<C>(Client<C, HttpRequestBody>);

#[async_trait]
impl<C: Connect + Clone + fmt::Debug + Send + Sync + 'static> HttpService for HyperService<C> {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let limit =
            READ_TIMEOUT + Duration::from_secs(request.body().content_length() as u64 / MIN_UPLOAD_RATE);
        let result = timeout(limit, self.0.request(request)).await;
        let response = result.map_err(|_| timed_out(limit))?.map_err(|error| {
            let kind = if error.is_connect() { HttpErrorKind::Connect } else { HttpErrorKind::Interrupted };
            HttpError::new(kind, TransportError(root_cause(&error)))
        })?;
        let (head, body) = response.into_parts();
        Ok(HttpResponse::from_parts(head, HttpResponseBody::new(with_read_timeout(body))))
    }
}

/// Wraps a response body so that it fails after [`READ_TIMEOUT`] without data.
fn with_read_timeout(
    body: Incoming,
) -> impl hyper::body::Body<Data = bytes::Bytes, Error = HttpError> + Send + Sync {
    let frames = stream::unfold(body, |mut body| async {
        let frame = match timeout(READ_TIMEOUT, body.frame()).await {
            Ok(frame) => frame?.map_err(|error| {
                HttpError::new(
                    HttpErrorKind::Interrupted,
                    TransportError(format!("the response was interrupted: {error}")),
                )
            }),
            Err(_) => Err(timed_out(READ_TIMEOUT)),
        };
        Some((frame, body))
    });
    StreamBody::new(frames.fuse())
}

fn timed_out(limit: Duration) -> HttpError {
    let message = format!("timed out after {} s", limit.as_secs());
    HttpError::new(HttpErrorKind::Timeout, TransportError(message))
}

/// Returns the message of the root cause. The outer errors only describe where it was detected.
fn root_cause(error: &(dyn Error + 'static)) -> String {
    let mut cause = error;
    while let Some(next) = cause.source() {
        cause = next;
    }
    cause.to_string()
}
