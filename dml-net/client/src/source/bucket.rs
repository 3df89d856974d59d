//! Reads an object, or the objects below a prefix, from an S3-compatible store.

use async_trait::async_trait;
use dml_compute::table::ReadOptions;
use dml_core::Note;
use dml_net_transport::s3::{S3Failure, S3Settings, S3Url};
use futures_util::{StreamExt, TryStreamExt, stream};
use object_store::{Error, GetOptions, GetRange, ObjectStore, aws::AmazonS3};

use super::{
    error::SourceError,
    parts::{Content, Part, check_count, pack},
    resume::{Chunks, RemoteFile, download},
    table_log::{known_member, suspected_member},
};

/// Opens an object. If there is none, or if `is_prefix` is set, opens the objects below `url`.
pub(super) async fn open(
    url: &S3Url,
    is_prefix: bool,
    settings: &S3Settings,
    options: &ReadOptions,
) -> Result<(Content, Option<Note>), SourceError> {
    let place = Place { url: url.clone(), endpoint: settings.endpoint.clone() };
    let store = settings.open(&url.bucket).map_err(|failure| place.error(failure))?;
    let mut empty = None;
    if !is_prefix {
        let mut object = Object { store: store.clone(), place: place.clone(), e_tag: None, bytes: 0 };
        match object.read_from(0).await {
            // Some stores present a prefix as an empty object.
            Ok(chunks) if object.bytes == 0 => empty = Some(Content { bytes: Some(0), chunks }),
            Ok(chunks) => {
                let content = Content { bytes: Some(object.bytes), chunks: download(object, Some(chunks)) };
                return Ok((content, object_warning(url, settings).await));
            }
            Err(SourceError::Store { failure: S3Failure::NotFound, .. }) => {}
            Err(error) => return Err(error),
        }
    }
    let parts = list(settings, &store, &place).await?;
    if parts.is_empty() {
        return empty.map(|content| (content, None)).ok_or_else(|| place.error(S3Failure::NotFound));
    }
    let search = log_above(url, false, settings).await;
    if let LogSearch::Found(log) = &search {
        let why = format!(
            "this is a partition of the table with the log {log}, so it may hold deleted rows: export the table as Parquet"
        );
        return Err(SourceError::Unusable { url: url.to_string(), why });
    }
    let is_unknown = matches!(search, LogSearch::Unknown);
    let warning = parts.iter().find_map(|part| suspected_member(&part.path)).filter(|_| is_unknown);
    Ok((pack(&url.to_string(), parts, options)?, warning))
}

/// Warns of a table's data file. It is not refused, because the caller may have found it in the table's log.
async fn object_warning(url: &S3Url, settings: &S3Settings) -> Option<Note> {
    let name = url.path.filename().filter(|name| name.ends_with(".parquet"))?;
    match log_above(url, true, settings).await {
        LogSearch::Found(log) => Some(known_member(log)),
        LogSearch::Unknown => suspected_member(name),
        LogSearch::Absent => None,
    }
}

enum LogSearch {
    Found(S3Url),
    Absent,
    Unknown,
}

/// Looks for the log of the Delta Lake, Hudi or Iceberg table that contains an object, or a prefix such as `table/day=1`.
async fn log_above(url: &S3Url, mut is_object: bool, settings: &S3Settings) -> LogSearch {
    let mut segments: Vec<&str> = url.path.as_ref().split('/').collect();
    let mut search = iceberg_log(url, &segments, settings).await;
    if matches!(search, LogSearch::Found(_)) {
        return search;
    }
    // With column mapping, Delta Lake replaces partition directories with two random characters.
    while segments.pop().is_some_and(|name| is_object || name.contains('=') || name.len() == 2) {
        is_object = false;
        for name in ["_delta_log", ".hoodie"] {
            let Ok(path) = object_store::path::Path::parse(format!("{}/{name}", segments.join("/"))) else {
                return LogSearch::Unknown;
            };
            let mut log = url.clone();
            log.path = path;
            let Ok(mut objects) = settings.list(&log) else { return LogSearch::Unknown };
            match objects.next().await {
                Some(Ok(_)) => return LogSearch::Found(log),
                // The credentials may permit listing only the partition.
                Some(Err(_)) => search = LogSearch::Unknown,
                None => {}
            }
        }
    }
    search
}

/// Looks for Iceberg's `metadata` beside the last `data` among the `segments` of `url`.
async fn iceberg_log(url: &S3Url, segments: &[&str], settings: &S3Settings) -> LogSearch {
    /// One page of a listing.
    const MAX_OBJECTS: usize = 1000;

    let Some(data) = segments.iter().rposition(|name| *name == "data") else { return LogSearch::Absent };
    let Ok(path) = object_store::path::Path::parse(format!("{}/metadata", segments[..data].join("/"))) else {
        return LogSearch::Unknown;
    };
    let mut log = url.clone();
    log.path = path;
    let Ok(mut objects) = settings.list(&log) else { return LogSearch::Unknown };
    for _ in 0..MAX_OBJECTS {
        match objects.next().await {
            Some(Ok(object)) if object.name.ends_with(".metadata.json") => return LogSearch::Found(log),
            Some(Ok(_)) => {}
            Some(Err(_)) => break,
            None => return LogSearch::Absent,
        }
    }
    LogSearch::Unknown
}

async fn list(settings: &S3Settings, store: &AmazonS3, prefix: &Place) -> Result<Vec<Part>, SourceError> {
    let url = &prefix.url;
    let mut objects = settings.list(url).map_err(|failure| prefix.error(failure))?;
    let mut parts = Vec::new();
    while let Some(listed) = objects.try_next().await.map_err(|error| prefix.failed(&error))? {
        // An empty object has no rows.
        if listed.bytes == 0 || listed.is_folder_marker() {
            continue;
        }
        let chunks = match listed.location {
            Some(location) => {
                let mut place = prefix.clone();
                place.url.path = location;
                download(
                    Object { store: store.clone(), place, e_tag: listed.e_tag, bytes: listed.bytes },
                    None,
                )
            }
            None => unreadable(url, &listed.name),
        };
        parts.push(Part { path: listed.name, content: Content { bytes: Some(listed.bytes), chunks } });
        check_count(&url.to_string(), parts.len())?;
    }
    Ok(parts)
}

/// Returns the content of a key that no request can name. It fails only if the key is a part of the table.
fn unreadable(prefix: &S3Url, name: &str) -> Chunks {
    let why = format!(
        "the key {name:?} cannot be read, because a segment is empty or '.': rename it, or choose other files with \
         --member"
    );
    stream::iter([Err(SourceError::Unusable { url: prefix.to_string(), why })]).boxed()
}

/// A key in a store.
#[derive(Clone)]
struct Place {
    url: S3Url,
    endpoint: String,
}

impl Place {
    fn error(&self, failure: S3Failure) -> SourceError {
        SourceError::Store { url: self.url.to_string(), endpoint: self.endpoint.clone(), failure }
    }

    fn failed(&self, error: &Error) -> SourceError {
        self.error(S3Failure::of(error))
    }
}

struct Object {
    store: AmazonS3,
    place: Place,
    /// From the listing or the first response.
    e_tag: Option<String>,
    bytes: u64,
}

#[async_trait]
impl RemoteFile for Object {
    async fn read_from(&mut self, offset: u64) -> Result<Chunks, SourceError> {
        let range = (offset > 0).then_some(GetRange::Offset(offset));
        let options = GetOptions { if_match: self.e_tag.clone(), range, ..GetOptions::default() };
        let place = self.place.clone();
        let response = match self.store.get_opts(&place.url.path, options).await {
            Ok(response) => response,
            Err(Error::Precondition { .. }) => return Err(SourceError::Changed(place.url.to_string())),
            Err(error) => return Err(place.failed(&error)),
        };
        self.e_tag.clone_from(&response.meta.e_tag);
        self.bytes = response.meta.size;
        Ok(response.into_stream().map_err(move |error| place.failed(&error)).boxed())
    }

    // `object_store` also resumes a response, but only during its first minute.
    fn is_resumable(&self) -> bool {
        self.e_tag.is_some()
    }
}
