//! Clients for S3-compatible object stores, and the classification of their errors. Shared by the transfer steps
//! and `dml model push`; not part of the stable API.

use std::{error::Error, time::Duration};

use async_trait::async_trait;
use futures_util::{StreamExt, stream};
use http_body_util::{BodyExt, StreamBody};
use hyper::{HeaderMap, Method, body::Incoming};
use object_store::{
    BackoffConfig, ClientOptions, Error as StoreError, RetryConfig,
    aws::{AmazonS3, AmazonS3Builder},
    client::{
        HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpRequestBody, HttpResponse,
        HttpResponseBody, HttpService,
    },
};
use tokio::time::timeout;

use super::external::{self, ExternalClient, READ_TIMEOUT, RootCertificates, response_timeout, root_cause};

/// Maximum number of characters shown from a store's message.
const MAX_MESSAGE_CHARS: usize = 300;

/// The endpoint and the credentials of a store. They contain secrets, so this type does not implement `Debug`.
#[non_exhaustive]
pub struct S3Settings {
    /// The access key ID.
    pub key: String,
    /// The secret access key.
    pub secret: String,
    /// The session token of temporary credentials.
    pub token: Option<String>,
    /// The region.
    pub region: String,
    /// The endpoint's URL, without a trailing slash.
    pub endpoint: String,
}

impl S3Settings {
    /// Creates settings. The region defaults to `us-east-1`, and the endpoint to Amazon S3 in that region.
    pub fn new(
        key: String,
        secret: String,
        token: Option<String>,
        region: Option<String>,
        endpoint: Option<String>,
    ) -> Self {
        let region = region.unwrap_or_else(|| "us-east-1".into());
        let endpoint = endpoint.unwrap_or_else(|| format!("https://s3.{region}.amazonaws.com"));
        Self { key, secret, token, region, endpoint }
    }

    /// Creates a client that trusts the system's root certificates, or those in `SSL_CERT_FILE`. Sends no request.
    pub fn open(&self, bucket: &str) -> Result<AmazonS3, S3Failure> {
        self.open_with(bucket, &RootCertificates::default(), HeaderMap::new())
    }

    /// Creates a client that adds `completion_headers` to the requests that complete multipart uploads. That makes
    /// them conditional, for which `object_store` has no option.
    pub(crate) fn open_with(
        &self,
        bucket: &str,
        roots: &RootCertificates,
        completion_headers: HeaderMap,
    ) -> Result<AmazonS3, S3Failure> {
        let client =
            external::client(&self.endpoint, roots).map_err(|error| S3Failure::Tls(error.to_string()))?;
        let backoff = BackoffConfig { max_backoff: Duration::from_secs(2), ..BackoffConfig::default() };
        let retry = RetryConfig { backoff, max_retries: 3, retry_timeout: Duration::from_secs(60) };
        let mut builder = AmazonS3Builder::new()
            .with_bucket_name(bucket)
            .with_region(&self.region)
            .with_access_key_id(&self.key)
            .with_secret_access_key(&self.secret)
            .with_endpoint(&self.endpoint)
            .with_retry(retry)
            .with_http_connector(HyperService { client, completion_headers });
        if let Some(token) = &self.token {
            builder = builder.with_token(token);
        }
        builder.build().map_err(|error| S3Failure::of(&error))
    }
}

/// Returns `true` for 3 to 63 letters, digits, dots, hyphens and underscores that can name a bucket.
pub fn is_bucket_name(name: &str) -> bool {
    (3..=63).contains(&name.len())
        && name.chars().all(|c| c.is_ascii_alphanumeric() || "-._".contains(c))
        && name.starts_with(|c: char| c.is_ascii_alphanumeric())
        && !name.contains("..")
}

/// The cause of a failed operation. Of a response, it has only the code and the message, because the body may echo
/// the signed request.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum S3Failure {
    /// TLS cannot be set up.
    #[error("cannot set up TLS: {0}")]
    Tls(String),
    /// The store did not respond, so other requests would fail too.
    #[error("the object store is unreachable: {0}")]
    Unreachable(String),
    /// The bucket does not exist.
    #[error("the bucket does not exist")]
    NoSuchBucket,
    /// The object does not exist.
    #[error("the object does not exist")]
    NotFound,
    /// The store does not know the access key ID.
    #[error("unknown access key")]
    UnknownKey,
    /// The signature is wrong.
    #[error("the secret does not match the access key")]
    WrongSecret,
    /// The session token is not accepted.
    #[error("the session token is invalid or expired")]
    InvalidToken,
    /// The signature's time is not accepted.
    #[error("the clocks differ by more than 15 minutes")]
    ClockSkew,
    /// The region is wrong.
    #[error("the bucket is in another region")]
    WrongRegion,
    /// The store responded with a redirect.
    #[error("the bucket is at another endpoint")]
    WrongEndpoint,
    /// The credentials do not allow the operation.
    #[error("access denied")]
    Denied,
    /// Any other error, with the store's message.
    #[error("{0}")]
    Other(String),
}

impl S3Failure {
    /// Classifies an error.
    pub fn of(error: &StoreError) -> Self {
        let mut causes =
            std::iter::successors(Some(error as &(dyn Error + 'static)), |&error| error.source());
        if let Some(cause) = causes.find(|cause| cause.is::<TransportError>()) {
            return Self::Unreachable(cause.to_string());
        }
        let text = error.to_string();
        let code = xml_element(&text, "Code").unwrap_or_default();
        match code {
            "NoSuchBucket" => Self::NoSuchBucket,
            "InvalidAccessKeyId" => Self::UnknownKey,
            "SignatureDoesNotMatch" => Self::WrongSecret,
            "ExpiredToken" | "InvalidToken" => Self::InvalidToken,
            "RequestTimeTooSkewed" => Self::ClockSkew,
            "AuthorizationHeaderMalformed" | "PermanentRedirect" | "IllegalLocationConstraintException" => {
                Self::WrongRegion
            }
            _ if matches!(error, StoreError::NotFound { .. }) => Self::NotFound,
            _ if matches!(
                error,
                StoreError::PermissionDenied { .. } | StoreError::Unauthenticated { .. }
            ) =>
            {
                Self::Denied
            }
            _ if text.contains("redirect") => Self::WrongEndpoint,
            _ => {
                let message = xml_element(&text, "Message").map(|message| format!("{code}: {message}"));
                let reason = text.split_once(" - ").map_or(&*text, |(_, reason)| reason);
                let detail =
                    message.as_deref().unwrap_or(reason).split_whitespace().collect::<Vec<_>>().join(" ");
                Self::Other(detail.chars().filter(|c| !c.is_control()).take(MAX_MESSAGE_CHARS).collect())
            }
        }
    }
}

/// Returns the text of the first XML element called `name`.
fn xml_element<'a>(text: &'a str, name: &str) -> Option<&'a str> {
    let (_, rest) = text.split_once(&format!("<{name}>"))?;
    Some(rest.split_once("</")?.0.trim())
}

/// A failure to get a response from the store.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
struct TransportError(String);

/// The HTTP client for `object_store`: hyper and rustls with timeouts.
#[derive(Debug, Clone)]
struct HyperService {
    client: ExternalClient<HttpRequestBody>,
    completion_headers: HeaderMap,
}

impl HttpConnector for HyperService {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(self.clone()))
    }
}

#[async_trait]
impl HttpService for HyperService {
    async fn call(&self, mut request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let has_upload_id = request.uri().query().is_some_and(|query| query.contains("uploadId="));
        if request.method() == Method::POST && has_upload_id {
            // Signature Version 4 allows unsigned headers, except for those that start with `x-amz-`.
            request.headers_mut().extend(self.completion_headers.clone());
        }
        let limit = response_timeout(request.body().content_length() as u64);
        let result = timeout(limit, self.client.request(request)).await;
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
