//! Listings that keep each key as it is.
//!
//! `object_store` drops the slash that ends a folder marker, and fails a whole listing on a key with `//`. So the keys
//! are escaped before it parses a response, and restored afterwards.

use async_trait::async_trait;
use chrono::{DateTime, Utc};
use futures_util::{StreamExt, TryStreamExt, stream::BoxStream};
use hyper::HeaderMap;
use object_store::{
    ClientOptions, ObjectStore,
    client::{HttpClient, HttpConnector, HttpError, HttpRequest, HttpResponse, HttpService},
    path::Path,
};

use super::{S3Failure, S3Settings, S3Url, http::BucketService};

/// An object below a prefix.
#[derive(Debug)]
#[non_exhaustive]
pub struct ListedObject {
    /// The key after the prefix and its slash.
    pub name: String,
    /// The whole key, or `None` if no request can name it, because a segment is empty, `.` or `..`.
    pub location: Option<Path>,
    /// The size.
    pub bytes: u64,
    /// The time of the write. For a multipart upload, that is its start.
    pub last_modified: DateTime<Utc>,
    /// The ETag, if the store lists it.
    pub e_tag: Option<String>,
}

impl ListedObject {
    /// Returns `true` for the objects that consoles and Hadoop create for directories.
    pub fn is_folder_marker(&self) -> bool {
        self.name.is_empty() || self.name.ends_with('/') || self.name.ends_with("_$folder$")
    }
}

impl S3Settings {
    /// Lists the objects below a prefix that other programs write to.
    #[doc(hidden)]
    pub fn list(
        &self,
        url: &S3Url,
    ) -> Result<BoxStream<'static, object_store::Result<ListedObject>>, S3Failure> {
        let service = EscapingService(self.service(HeaderMap::new())?);
        let store = self.builder(&url.bucket, service).build().map_err(|error| S3Failure::of(&error))?;
        let prefix = format!("{}/", url.path);
        let objects = store.list(Some(&url.path)).map_ok(move |meta| {
            let key = meta.location.as_ref().replace("%2F", "/").replace("%25", "%");
            ListedObject {
                name: key.strip_prefix(prefix.trim_start_matches('/')).unwrap_or_default().into(),
                location: Path::parse(&key).ok().filter(|path| path.as_ref() == key.as_str()),
                bytes: meta.size,
                last_modified: meta.last_modified,
                e_tag: meta.e_tag,
            }
        });
        Ok(objects.boxed())
    }
}

/// Turns each key in a response into a single path segment.
#[derive(Debug, Clone)]
struct EscapingService(BucketService);

impl HttpConnector for EscapingService {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(self.clone()))
    }
}

#[async_trait]
impl HttpService for EscapingService {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let (head, body) = self.0.call(request).await?.into_parts();
        let body = body.bytes().await?;
        Ok(HttpResponse::from_parts(head, escape_keys(&String::from_utf8_lossy(&body)).into()))
    }
}

fn escape_keys(xml: &str) -> String {
    let escape = |part: &str| match part.split_once("</Key>") {
        Some((key, rest)) => format!("{}</Key>{rest}", key.replace('%', "%25").replace('/', "%2F")),
        None => part.to_string(),
    };
    xml.split_inclusive("<Key>").map(escape).collect()
}
