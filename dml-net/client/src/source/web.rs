//! Reads a file from a web server, or the files that its directory listing links to.

use std::{collections::BTreeSet, sync::LazyLock, time::Duration};

use async_trait::async_trait;
use axum::body::Body;
use base64::prelude::{BASE64_STANDARD, Engine};
use dml_compute::table::ReadOptions;
use dml_core::Note;
use dml_net_transport::external::{
    ExternalClient, Network, READ_TIMEOUT, backoff, chunks, has_known_end, retry_after, root_cause,
};
use futures_util::{StreamExt, TryStreamExt};
use headers::{ContentLength, ContentRange, HeaderMapExt};
use hyper::{
    HeaderMap, Request, Response, StatusCode,
    body::Incoming,
    header::{self, HeaderValue},
};
use regex::Regex;
use tokio::time::{sleep, timeout};
use url::{Position, Url};

use super::{
    error::SourceError,
    parts::{Content, Part, check_count, pack},
    resume::{Chunks, RemoteFile, download},
    table_log::suspected_member,
    url::{decode, redact},
};

const MAX_REDIRECTS: usize = 10;

/// Maximum number of attempts after a network error, a server error or throttling.
const MAX_ATTEMPTS: u32 = 5;

/// Maximum size of one directory listing.
const MAX_LISTING_BYTES: usize = 16 << 20;

/// Maximum number of segments in a part's path. Symbolic links can make a listing endless.
const MAX_DEPTH: usize = 16;

/// Opens a file. If the URL leads to an HTML page at a path that ends in a slash, opens the files below that path.
pub(super) async fn open(
    url: &Url,
    network: &Network,
    options: &ReadOptions,
) -> Result<(Content, Option<Note>), SourceError> {
    let client = WebClient::new(url, network)?;
    let (target, response) = client.get(url, &HeaderMap::new()).await?;
    let content_type = response.headers().get(header::CONTENT_TYPE);
    if target.path().ends_with('/')
        && content_type.is_some_and(|value| value.as_bytes().starts_with(b"text/html"))
    {
        let parts = list(&client, &target, response).await?;
        // Spark gives plain Parquet files the same names, but marks their directory.
        let is_plain = parts.iter().any(|part| part.path == "_SUCCESS");
        let warning = parts.iter().find_map(|part| suspected_member(&part.path)).filter(|_| !is_plain);
        return Ok((pack(&redact(url), parts, options)?, warning));
    }
    let bytes = response.headers().typed_get::<ContentLength>().map(|length| length.0);
    let mut file = WebFile { client, url: url.clone(), validator: None };
    let first = file.start(&target, response)?;
    Ok((Content { bytes, chunks: download(file, Some(first)) }, suspected_member(url.path())))
}

/// Returns the files that are linked from the listing of `root` and from the listings below it.
async fn list(client: &WebClient, root: &Url, listing: Response<Incoming>) -> Result<Vec<Part>, SourceError> {
    static LINK: LazyLock<Regex> = LazyLock::new(|| {
        Regex::new(r#"(?i)<a\s[^>]*?href=(?:"([^"]*)"|'([^']*)')"#).expect("the pattern is valid")
    });
    let mut parts = Vec::new();
    let mut seen = BTreeSet::new();
    let mut directories = vec![(root.clone(), Some(listing))];
    while let Some((directory, listing)) = directories.pop() {
        let listing = match listing {
            Some(listing) => listing,
            None => client.get(&directory, &HeaderMap::new()).await?.1,
        };
        let html = read_listing(&directory, listing).await?;
        let links = LINK.captures_iter(&html).map(|link| link.extract::<1>().1[0].replace("&amp;", "&"));
        for url in links.filter_map(|link| directory.join(&link).ok()) {
            // Links with a query sort the listing, and the others that are skipped lead elsewhere.
            let is_entry = url.origin() == root.origin() && url.query().is_none();
            let Some(path) = url.path().strip_prefix(root.path()).filter(|path| is_entry && !path.is_empty())
            else {
                continue;
            };
            let path = decode(path);
            if !seen.insert(path.clone()) {
                continue;
            }
            check_count(&redact(root), seen.len())?;
            if path.split('/').count() > MAX_DEPTH {
                return Err(unusable(root, format!("its directories are more than {MAX_DEPTH} levels deep")));
            }
            if path.ends_with('/') {
                directories.push((url, None));
            } else {
                let file = WebFile { client: client.clone(), url, validator: None };
                parts.push(Part { path, content: Content { bytes: None, chunks: download(file, None) } });
            }
        }
    }
    match parts.is_empty() {
        true => Err(unusable(root, "this is a web page, and it links to no files below its path")),
        false => Ok(parts),
    }
}

async fn read_listing(url: &Url, listing: Response<Incoming>) -> Result<String, SourceError> {
    let mut chunks = chunks(listing);
    let mut html = Vec::new();
    while let Some(chunk) = chunks.try_next().await.map_err(|error| unreachable(url, error))? {
        html.extend_from_slice(&chunk);
        if html.len() > MAX_LISTING_BYTES {
            return Err(unusable(url, format!("the listing is larger than {} MiB", MAX_LISTING_BYTES >> 20)));
        }
    }
    Ok(String::from_utf8_lossy(&html).into_owned())
}

fn unreachable(url: &Url, why: impl ToString) -> SourceError {
    SourceError::Unreachable { url: redact(url), why: why.to_string() }
}

fn unusable(url: &Url, why: impl Into<String>) -> SourceError {
    SourceError::Unusable { url: redact(url), why: why.into() }
}

/// Sends GET requests, with retries and redirects.
#[derive(Clone)]
struct WebClient {
    /// The URL that the user gave. Only its origin receives its user name and password.
    given: Url,
    network: Network,
    /// The client for the scheme of `given`.
    client: ExternalClient<Body>,
}

impl WebClient {
    fn new(url: &Url, network: &Network) -> Result<Self, SourceError> {
        let client = network.client(url.as_str()).map_err(|error| unreachable(url, error))?;
        Ok(Self { given: url.clone(), network: network.clone(), client })
    }

    /// Returns the final URL and its response, which has the status 200 or, for a range, 206.
    async fn get(&self, url: &Url, headers: &HeaderMap) -> Result<(Url, Response<Incoming>), SourceError> {
        let mut target = url.clone();
        for _ in 0..=MAX_REDIRECTS {
            let response = self.send_with_retries(&target, headers).await?;
            let status = response.status();
            if status == StatusCode::OK
                || status == StatusCode::PARTIAL_CONTENT && headers.contains_key(header::RANGE)
            {
                return Ok((target, response));
            }
            let location = response.headers().get(header::LOCATION).filter(|_| status.is_redirection());
            let next = location.and_then(|location| target.join(location.to_str().ok()?).ok());
            let next = next.ok_or_else(|| SourceError::Status { url: redact(url), status })?;
            if next.scheme() != "https" && next.scheme() != target.scheme() {
                return Err(unusable(url, format!("it redirects to an insecure {}: URL", next.scheme())));
            }
            target = next;
        }
        Err(unusable(url, format!("it redirects more than {MAX_REDIRECTS} times")))
    }

    async fn send_with_retries(
        &self,
        url: &Url,
        headers: &HeaderMap,
    ) -> Result<Response<Incoming>, SourceError> {
        let mut attempt = 1;
        loop {
            let result = self.send(url, headers).await;
            let delay = match &result {
                Ok(response) if matches!(response.status().as_u16(), 408 | 429 | 500 | 502..=504) => {
                    retry_after(response.headers())
                }
                Err(SourceError::Unreachable { why, .. }) if !why.contains("certificate") => Duration::ZERO,
                Ok(_) | Err(_) => return result,
            };
            if attempt == MAX_ATTEMPTS {
                return result;
            }
            sleep(delay.max(backoff(attempt))).await;
            attempt += 1;
        }
    }

    async fn send(&self, url: &Url, headers: &HeaderMap) -> Result<Response<Incoming>, SourceError> {
        let uri = format!("{}://{}", url.scheme(), &url[Position::BeforeHost..Position::AfterQuery]);
        let mut request =
            Request::get(uri).header(header::USER_AGENT, concat!("dml/", env!("CARGO_PKG_VERSION")));
        let given = &self.given;
        if url.origin() == given.origin() && (!given.username().is_empty() || given.password().is_some()) {
            let pair = decode(&format!("{}:{}", given.username(), given.password().unwrap_or_default()));
            request =
                request.header(header::AUTHORIZATION, format!("Basic {}", BASE64_STANDARD.encode(pair)));
        }
        let mut request = request.body(Body::empty()).map_err(|error| unusable(url, error.to_string()))?;
        request.headers_mut().extend(headers.clone());
        self.network.proxies.authorize(&mut request);
        let client = match url.scheme() == given.scheme() {
            true => self.client.clone(),
            false => Self::new(url, &self.network)?.client,
        };
        let response = timeout(READ_TIMEOUT, client.request(request)).await;
        let response = response
            .map_err(|_| unreachable(url, format!("no response for {} s", READ_TIMEOUT.as_secs())))?;
        response.map_err(|error| unreachable(url, root_cause(&error)))
    }
}

struct WebFile {
    client: WebClient,
    /// Resumption starts here again, because a redirect may have led to a URL that expires.
    url: Url,
    /// The strong ETag or the modification time of the first response (RFC 9110, 13.1.5).
    validator: Option<HeaderValue>,
}

impl WebFile {
    /// Streams the first response, which came from `target`.
    fn start(&mut self, target: &Url, response: Response<Incoming>) -> Result<Chunks, SourceError> {
        self.validator = validator(response.headers());
        self.stream(target, response)
    }

    fn stream(&self, target: &Url, response: Response<Incoming>) -> Result<Chunks, SourceError> {
        // TLS marks the end of a connection itself.
        if target.scheme() == "http" && !has_known_end(&response) {
            let why = "the response has neither a Content-Length nor chunks, so an interrupted download would look \
                       complete: download the file first";
            return Err(unusable(&self.url, why));
        }
        let url = self.url.clone();
        Ok(chunks(response).map_err(move |error| unreachable(&url, error)).boxed())
    }
}

fn validator(headers: &HeaderMap) -> Option<HeaderValue> {
    match headers.get(header::ETAG) {
        Some(tag) => Some(tag.clone()).filter(|tag| !tag.as_bytes().starts_with(b"W/")),
        None => headers.get(header::LAST_MODIFIED).cloned(),
    }
}

#[async_trait]
impl RemoteFile for WebFile {
    async fn read_from(&mut self, offset: u64) -> Result<Chunks, SourceError> {
        let Some(expected) = self.validator.clone().filter(|_| offset > 0) else {
            let (target, response) = self.client.get(&self.url, &HeaderMap::new()).await?;
            return self.start(&target, response);
        };
        let range = HeaderValue::try_from(format!("bytes={offset}-")).expect("digits are valid in a header");
        let headers = HeaderMap::from_iter([(header::RANGE, range), (header::IF_RANGE, expected.clone())]);
        let (target, response) = self.client.get(&self.url, &headers).await?;
        if validator(response.headers()).is_some_and(|found| found != expected) {
            return Err(SourceError::Changed(redact(&self.url)));
        }
        let range = response.headers().typed_get::<ContentRange>();
        let is_the_rest = |range: ContentRange| {
            range
                .bytes_range()
                .is_some_and(|(first, last)| first == offset && range.bytes_len() == last.checked_add(1))
        };
        if response.status() != StatusCode::PARTIAL_CONTENT || !range.is_some_and(is_the_rest) {
            return Err(unreachable(
                &self.url,
                "the download was interrupted, and the server cannot resume it",
            ));
        }
        self.stream(&target, response)
    }

    fn is_resumable(&self) -> bool {
        self.validator.is_some()
    }
}
