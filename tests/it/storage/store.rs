//! A mock S3 server with one bucket, injected faults and a clock that counts days.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Mutex, MutexGuard},
    time::Duration,
};

use axum::{
    Router,
    body::{Bytes, to_bytes},
    extract::{Query, Request, State},
    http::{Method, StatusCode},
    response::{IntoResponse, Response},
};
use dml::{Digest, Storage, net::transport::s3::S3Settings};

#[derive(Default)]
pub(crate) struct StoreState {
    /// The content of each object, and the day on which it was written.
    pub(crate) objects: BTreeMap<String, (Bytes, u32)>,
    /// The keys that have ever been written.
    pub(crate) written: BTreeSet<String>,
    /// The total size of the objects that have been written.
    pub(crate) written_bytes: u64,
    pub(crate) day: u32,
    /// The number of requests still to reject, with the status and the error code.
    pub(crate) fault: Option<(usize, u16, &'static str)>,
    /// The number of downloads still to corrupt in transit.
    pub(crate) garbled_reads: usize,
    /// The status and the error code for every `DeleteObjects`.
    pub(crate) bulk_delete_fault: Option<(u16, &'static str)>,
    pub(crate) lacks_conditional_writes: bool,
    /// A header that a lifecycle rule adds to the objects from before today.
    pub(crate) lifecycle: Option<(&'static str, &'static str)>,
    /// Whether equal content is listed with different ETags, as with SSE-KMS.
    pub(crate) lists_opaque_etags: bool,
    /// The parts of the latest multipart upload, by number.
    pub(crate) parts: BTreeMap<u32, Bytes>,
}

#[derive(Clone)]
pub(crate) struct MockStore {
    state: Arc<Mutex<StoreState>>,
    pub(crate) endpoint: String,
}

impl MockStore {
    pub(crate) async fn start() -> Self {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let store =
            Self { state: Arc::default(), endpoint: format!("http://{}", listener.local_addr().unwrap()) };
        let router = Router::new().fallback(handle).with_state(store.clone());
        tokio::spawn(dml::net::transport::server::serve(listener, router, std::future::pending()));
        store
    }

    pub(crate) fn state(&self) -> MutexGuard<'_, StoreState> {
        self.state.lock().unwrap()
    }

    /// Returns settings for a path in the bucket. They give up quickly, and leave collection to the test.
    pub(crate) fn storage(&self, path: &str) -> Storage {
        let settings =
            S3Settings::new("key".into(), "secret".into(), None, None, Some(self.endpoint.clone()));
        let mut storage =
            Storage::new(&format!("s3://tables/{path}"), &settings.with_max_attempts(1)).unwrap();
        storage.retry_timeout = Duration::from_secs(1);
        storage.collect_interval = Duration::from_secs(3600);
        storage
    }

    /// Returns the keys of all objects except the db nodes' metadata.
    pub(crate) fn keys(&self) -> BTreeSet<String> {
        self.state().objects.keys().filter(|key| !is_metadata(key)).cloned().collect()
    }

    /// Returns the keys of the chunks.
    pub(crate) fn chunks(&self) -> BTreeSet<String> {
        self.keys().into_iter().filter(|key| !key.ends_with("/sealed")).collect()
    }

    /// Returns the total size of the chunks.
    pub(crate) fn chunk_bytes(&self) -> u64 {
        self.chunks().iter().filter_map(|key| Some(self.state().objects.get(key)?.0.len() as u64)).sum()
    }
}

fn is_metadata(key: &str) -> bool {
    matches!(key.rsplit('/').next(), Some("owner" | "token" | "forked"))
}

fn error(status: u16, code: &str) -> Response {
    let body = format!("<Error><Code>{code}</Code><Message>injected</Message></Error>");
    (StatusCode::from_u16(status).unwrap(), body).into_response()
}

fn etag(bytes: &[u8]) -> String {
    format!("\"{}\"", Digest::of(bytes))
}

async fn handle(
    State(store): State<MockStore>,
    Query(query): Query<BTreeMap<String, String>>,
    request: Request,
) -> Response {
    let (head, body) = request.into_parts();
    let Ok(mut body) = to_bytes(body, usize::MAX).await else { return error(400, "IncompleteBody") };
    let path = head.uri.path().replace("%3D", "=");
    let key = path.trim_start_matches("/tables").trim_start_matches('/');
    let mut state = store.state();
    if let Some((count @ 1.., status, code)) = &mut state.fault {
        *count -= 1;
        return error(*status, code);
    }
    let is_conditional = head.headers.contains_key("if-match") || head.headers.contains_key("if-none-match");
    match head.method {
        Method::GET if key.is_empty() => list(&state, &query).into_response(),
        Method::PUT | Method::POST if is_conditional && state.lacks_conditional_writes => {
            error(501, "NotImplemented")
        }
        Method::POST if query.contains_key("uploads") => {
            state.parts.clear();
            "<Result><UploadId>1</UploadId></Result>".into_response()
        }
        Method::PUT if query.contains_key("uploadId") => {
            state.parts.insert(query["partNumber"].parse().unwrap(), body);
            [("etag", "1")].into_response()
        }
        Method::POST if query.contains_key("uploadId") => {
            let parts: Vec<Bytes> = state.parts.values().cloned().collect();
            let day = state.day;
            state.objects.insert(key.into(), (parts.concat().into(), day));
            "<Result><ETag>1</ETag></Result>".into_response()
        }
        Method::DELETE if query.contains_key("uploadId") => StatusCode::NO_CONTENT.into_response(),
        Method::POST => match state.bulk_delete_fault {
            Some((status, code)) => error(status, code),
            None => delete(&mut state, std::str::from_utf8(&body).unwrap()).into_response(),
        },
        Method::DELETE => match state.objects.remove(key) {
            Some(_) => StatusCode::NO_CONTENT.into_response(),
            None => error(404, "NoSuchKey"),
        },
        Method::PUT => {
            if let Some(source) = head.headers.get("x-amz-copy-source") {
                body = state.objects[source.to_str().unwrap().split_once("tables/").unwrap().1].0.clone();
            }
            let day = state.day;
            state.written_bytes += body.len() as u64;
            state.written.insert(key.into());
            state.objects.insert(key.into(), (body.clone(), day));
            [("etag", etag(&body))].into_response()
        }
        _ => {
            let Some((mut bytes, day)) = state.objects.get(key).cloned() else {
                return error(404, "NoSuchKey");
            };
            let modified = format!("{:02} Jan 2026 00:00:00 GMT", day + 1);
            let headers = [("etag", etag(&bytes)), ("last-modified", modified)];
            if head.method == Method::GET && !is_metadata(key) && state.garbled_reads > 0 {
                state.garbled_reads -= 1;
                bytes = bytes.iter().map(|byte| !byte).collect();
            }
            (headers, state.lifecycle.filter(|_| day < state.day).map(|header| [header]), bytes)
                .into_response()
        }
    }
}

fn list(state: &StoreState, query: &BTreeMap<String, String>) -> String {
    let prefix = &query["prefix"];
    let mut entries = BTreeSet::new();
    for (key, (bytes, day)) in &state.objects {
        let Some(rest) = key.strip_prefix(prefix) else { continue };
        entries.insert(match rest.split_once('/').filter(|_| query.contains_key("delimiter")) {
            Some((child, _)) => format!("<CommonPrefixes><Prefix>{prefix}{child}/</Prefix></CommonPrefixes>"),
            None => format!(
                "<Contents><Key>{key}</Key><Size>{}</Size><ETag>{}</ETag>\
                 <LastModified>2026-01-{:02}T00:00:00Z</LastModified></Contents>",
                bytes.len(),
                if state.lists_opaque_etags { etag(key.as_bytes()) } else { etag(bytes) },
                day + 1
            ),
        });
    }
    format!("<ListBucketResult>{}</ListBucketResult>", String::from_iter(entries))
}

fn delete(state: &mut StoreState, request: &str) -> String {
    let mut deleted = String::new();
    for key in request.split("<Key>").skip(1).map(|rest| rest.split_once("</Key>").unwrap().0) {
        state.objects.remove(key);
        deleted += &format!("<Deleted><Key>{key}</Key></Deleted>");
    }
    format!("<DeleteResult>{deleted}</DeleteResult>")
}
