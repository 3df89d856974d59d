//! The HTTP client under `object_store`: timeouts, proxies, backoff on throttling, and redirects to other regions.

use std::time::Duration;

use async_trait::async_trait;
use futures_util::{StreamExt, stream};
use http_body_util::{BodyExt, StreamBody};
use hyper::{HeaderMap, Method, body::Incoming};
use object_store::{
    BackoffConfig, ClientOptions, RetryConfig,
    client::{
        HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpRequestBody, HttpResponse,
        HttpResponseBody, HttpService,
    },
};
use tokio::time::{Instant, sleep, timeout};

use super::error::{S3Failure, TransportError, is_region, xml_element};
use crate::{
    external::{ExternalClient, Network, READ_TIMEOUT, backoff, response_timeout, retry_after, root_cause},
    proxy::Proxies,
};

/// How long a throttled request is retried. S3 needs minutes to scale to a higher request rate. A signature and its
/// credentials outlast this, so the request is repeated as it is.
const THROTTLING_TIMEOUT: Duration = Duration::from_secs(120);

/// The attempt after which throttling is logged.
const WARN_AFTER_ATTEMPTS: u32 = 5;

/// Returns the policy for network errors and for server errors other than throttling.
pub(super) fn retry_config(max_attempts: u32) -> RetryConfig {
    let backoff = BackoffConfig { init_backoff: Duration::from_millis(200), ..BackoffConfig::default() };
    RetryConfig { backoff, max_retries: max_attempts as usize - 1, retry_timeout: Duration::from_secs(60) }
}

/// Sends each request once, with timeouts.
#[derive(Debug, Clone)]
pub(super) struct HyperService {
    client: ExternalClient<HttpRequestBody>,
    proxies: Proxies,
}

impl HyperService {
    /// Creates a client for the scheme of `url`.
    pub(super) fn new(url: &str, network: &Network) -> Result<Self, S3Failure> {
        let client = network.client(url).map_err(|error| S3Failure::Tls(error.to_string()))?;
        Ok(Self { client, proxies: network.proxies.clone() })
    }

    pub(super) async fn send(&self, mut request: HttpRequest) -> Result<HttpResponse, HttpError> {
        self.proxies.authorize(&mut request);
        let limit = response_timeout(request.body().content_length() as u64);
        let result = timeout(limit, self.client.request(request)).await;
        let response = result.map_err(|_| timed_out(limit))?.map_err(|error| {
            let kind = if error.is_connect() { HttpErrorKind::Connect } else { HttpErrorKind::Interrupted };
            HttpError::new(kind, TransportError(root_cause(&error)))
        })?;
        Ok(response.map(|body| HttpResponseBody::new(with_read_timeout(body))))
    }
}

impl HttpConnector for HyperService {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(self.clone()))
    }
}

#[async_trait]
impl HttpService for HyperService {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        self.send(request).await
    }
}

/// Sends requests to a bucket. It handles what `object_store` cannot: that library has one retry policy for all
/// failures, and drops the headers of an error response.
#[derive(Debug, Clone)]
pub(super) struct BucketService {
    pub(super) service: HyperService,
    pub(super) region: String,
    /// Replaces [`THROTTLING_TIMEOUT`].
    pub(super) max_attempts: Option<u32>,
    /// Headers for the requests that complete multipart uploads.
    pub(super) completion_headers: HeaderMap,
}

impl BucketService {
    /// Returns the bucket's region if the response rejects the configured one.
    fn other_region(&self, response: &HttpResponse) -> Option<String> {
        let region = response.headers().get("x-amz-bucket-region")?.to_str().ok()?;
        let is_rejected = matches!(response.status().as_u16(), 301 | 307 | 400);
        (is_rejected && region != self.region && is_region(region)).then(|| region.into())
    }
}

impl HttpConnector for BucketService {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(self.clone()))
    }
}

#[async_trait]
impl HttpService for BucketService {
    async fn call(&self, mut request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let has_upload_id = request.uri().query().is_some_and(|query| query.contains("uploadId="));
        if request.method() == Method::POST && has_upload_id {
            // Signature Version 4 allows unsigned headers, except for those that start with `x-amz-`.
            request.headers_mut().extend(self.completion_headers.clone());
        }
        // `object_store` does not retry errors of this kind.
        let give_up = |failure: S3Failure| HttpError::new(HttpErrorKind::Unknown, failure);
        let deadline = Instant::now() + THROTTLING_TIMEOUT;
        let mut attempt = 1;
        loop {
            let mut response = self.service.send(request.clone()).await?;
            super::lifecycle::expose(response.headers_mut());
            if let Some(region) = self.other_region(&response) {
                return Err(give_up(S3Failure::WrongRegion(region)));
            }
            // The status decides, because the response to a HEAD request has no error code.
            if !matches!(response.status().as_u16(), 429 | 503) {
                return check_request_timeout(response).await;
            }
            if self.max_attempts.map_or(Instant::now() >= deadline, |limit| attempt >= limit) {
                return Err(give_up(S3Failure::Throttled));
            }
            if attempt == WARN_AFTER_ATTEMPTS {
                tracing::warn!("the object store responds with {}; retrying more slowly", response.status());
            }
            let delay = backoff(attempt).max(retry_after(response.headers()));
            drop(response);
            sleep(delay).await;
            attempt += 1;
        }
    }
}

/// Turns `RequestTimeout`, which S3 sends with the status 400, into an error that `object_store` retries.
async fn check_request_timeout(response: HttpResponse) -> Result<HttpResponse, HttpError> {
    let status = response.status().as_u16();
    if !matches!(status, 400 | 408) {
        return Ok(response);
    }
    let (head, body) = response.into_parts();
    let body = body.bytes().await?;
    if status == 408 || xml_element(&String::from_utf8_lossy(&body), "Code") == Some("RequestTimeout") {
        let failure = S3Failure::ServerError("RequestTimeout: the request did not arrive in time".into());
        // The store has not acted on the request, so even a conditional write can be repeated.
        return Err(HttpError::new(HttpErrorKind::Request, failure));
    }
    Ok(HttpResponse::from_parts(head, body.into()))
}

/// Wraps a response body so that it fails after [`READ_TIMEOUT`] without data.
fn with_read_timeout(
    body: Incoming,
) -> impl hyper::body::Body<Data = bytes::Bytes, Error = HttpError> + Send + Sync {
    let frames = stream::unfold(body, |mut body| async {
        let frame = match timeout(READ_TIMEOUT, body.frame()).await {
            Ok(frame) => frame?.map_err(|error| {
                let message = format!("the response was interrupted: {error}");
                HttpError::new(HttpErrorKind::Interrupted, TransportError(message))
            }),
            Err(_) => Err(timed_out(READ_TIMEOUT)),
        };
        Some((frame, body))
    });
    StreamBody::new(frames.fuse())
}

fn timed_out(limit: Duration) -> HttpError {
    HttpError::new(HttpErrorKind::Timeout, TransportError(format!("timed out after {} s", limit.as_secs())))
}
