//! Artifacts: the files of a run, a logged model or a registered version.
//!
//! The content is stored first, as an attachment, and the log names it afterwards. A crash in between leaves an attachment
//! that a prune removes.

use std::collections::BTreeMap;

use dml_core::{ErrorCode, Scope, stream::MIN_BUCKET_BYTES};
use dml_net_client::link::CONTENT_CHUNK_BYTES;
use dml_net_protocol::{
    compile_once,
    problem::Problem,
    tracking::{ARTIFACT_SCHEME, ARTIFACTS_PATH, Artifacts, FileInfo},
};
use dml_net_worker::audit;

use super::{
    Tracking,
    change::{Change, Kind, StoredFile, Subject},
    limits::{check_path, invalid, quoted},
    log::STREAM,
    session::Session,
    state::Entity,
    trainings,
};
use crate::{
    Requester,
    byte_stream::{self, ByteStream, next_chunk},
    content::{ChunkSender, ContentUpload, MAX_FILE_BYTES, TRANSFER_BYTES, read_chunks, too_large},
};

/// A file or a directory among a subject's artifacts.
pub(super) struct Location {
    pub(super) subject: Subject,
    /// Empty for all of them.
    pub(super) path: String,
}

impl Location {
    pub(super) fn new(subject: Subject, path: &str) -> Result<Self, Problem> {
        let path = path.strip_suffix('/').unwrap_or(path);
        if !path.is_empty() {
            check_path(path)?;
        }
        Ok(Self { subject, path: path.into() })
    }

    /// Parses a path below the root of all artifacts. Only the ID selects the subject, whatever precedes it.
    pub(super) fn parse(text: &str) -> Result<Self, Problem> {
        let parts = Vec::from_iter(text.split('/'));
        let is_id = |id: &str| {
            id.len() >= 32 && id.trim_start_matches("m-").bytes().all(|byte| byte.is_ascii_hexdigit())
        };
        let Some(at) = parts.windows(2).position(|pair| is_id(pair[0]) && pair[1] == "artifacts") else {
            return Err(invalid(format!("{} is not among the artifacts of a run or a model", quoted(text))));
        };
        check_path(&parts[..=at].join("/"))?;
        let kind = match parts[at].strip_prefix("m-") {
            Some(_) => Kind::Model,
            None if parts[..at] == ["versions"] => Kind::Version,
            None => Kind::Run,
        };
        Self::new(kind.of(parts[at]), &parts[at + 2..].join("/"))
    }

    /// Parses a URI of the cluster's artifacts, with or without the address of a worker.
    pub(super) fn of_uri(uri: &str) -> Option<Result<Self, Problem>> {
        let below_route =
            uri.split_once(ARTIFACTS_PATH).filter(|_| uri.starts_with("http")).map(|(_, path)| path);
        let path = uri.strip_prefix(ARTIFACT_SCHEME).or(below_route)?;
        Some(Self::parse(path.trim_start_matches('/')))
    }

    pub(super) fn version_uri(id: &str) -> String {
        format!("{ARTIFACT_SCHEME}versions/{id}/artifacts")
    }

    fn join(&self, name: &str) -> String {
        if self.path.is_empty() { name.into() } else { format!("{}/{name}", self.path) }
    }
}

#[compile_once]
impl Tracking<'_> {
    /// Stores an artifact, and replaces any of the same path.
    pub async fn put_artifact(
        &self,
        user: &Requester,
        path: &str,
        upload: ContentUpload,
    ) -> Result<(), Problem> {
        let session = self.open(user, Scope::Write).await?;
        let Location { subject, path } = writable(&session, path).await?;
        check_path(&path)?;
        if upload.is_encoded {
            let detail = "an artifact is stored exactly as it is sent: omit the content-encoding header";
            return Err(Problem::of(ErrorCode::UnknownEncoding, detail));
        }
        if session.view(&subject, |_, entity| collides(entity, &path)) {
            return Err(invalid(format!(
                "{} would be both a file and a directory: choose another path",
                quoted(&path)
            )));
        }
        let permit = session.cx.upload_permits.acquire().await?;
        permit.memory.grow_to(upload.length.unwrap_or(u64::MAX).min(TRANSFER_BYTES)).await?;
        let file = store(&session, &subject, permit.preemptible(upload.bytes), upload.length).await?;
        // The upload may have taken long, and this change must follow those that were made meanwhile.
        session.log.catch_up().await?;
        replace(&session, &subject, vec![(path, Some(file))]).await
    }

    /// Returns the size and the content of an artifact.
    pub async fn artifact(&self, user: &Requester, path: &str) -> Result<(u64, ByteStream), Problem> {
        let session = self.open(user, Scope::Read).await?;
        let Location { subject, path } = Location::parse(path)?;
        // A later upload may have replaced the file, unless it is that of a version.
        if subject.kind != Kind::Version {
            session.require_complete().await?;
        }
        let Some(file) = session.find(&subject, |_, entity| entity.file(&path)).await? else {
            session.require_complete().await?;
            return Err(Problem::not_found(format!(
                "the {} has no artifact {}",
                subject.kind.noun(),
                quoted(&path)
            )));
        };
        Ok((file.bytes, read(&session, file).await?))
    }

    /// Permanently removes an artifact, or all in a directory.
    pub async fn delete_artifacts(&self, user: &Requester, path: &str) -> Result<(), Problem> {
        let session = self.open(user, Scope::Write).await?;
        let location = writable(&session, path).await?;
        let paths = session.view(&location.subject, |_, entity| {
            let below = entity.files_in(&location.path).map(|(name, _)| location.join(name));
            Vec::from_iter(below.chain(entity.file(&location.path).map(|_| location.path.clone())))
        });
        replace(&session, &location.subject, paths.into_iter().map(|path| (path, None)).collect()).await
    }

    /// Lists a directory below the root of all artifacts, with paths from that directory.
    pub async fn list_directory(&self, user: &Requester, path: &str) -> Result<Vec<FileInfo>, Problem> {
        let session = self.open(user, Scope::Read).await?;
        Ok(list(&session, &Location::parse(path)?).await?.files)
    }

    /// Lists a directory of a subject's artifacts, with paths from their root.
    pub async fn list_artifacts(
        &self,
        user: &Requester,
        subject: Subject,
        path: &str,
    ) -> Result<Artifacts, Problem> {
        let session = self.open(user, Scope::Read).await?;
        let location = Location::new(subject, path)?;
        let mut artifacts = list(&session, &location).await?;
        artifacts.files.iter_mut().for_each(|file| file.path = location.join(&file.path));
        Ok(artifacts)
    }
}

async fn writable(session: &Session, path: &str) -> Result<Location, Problem> {
    let location = Location::parse(path)?;
    audit::note("path", &location.path);
    if location.subject.kind == Kind::Version {
        return Err(invalid("the files of a registered version never change: register another"));
    }
    session.check_exists(&location.subject).await?;
    Ok(location)
}

/// Returns `true` if a path is a directory, or leads through a file.
fn collides(entity: &Entity, path: &str) -> bool {
    entity.files_in(path).next().is_some()
        || path.match_indices('/').any(|(end, _)| entity.file(&path[..end]).is_some())
}

async fn list(session: &Session, location: &Location) -> Result<Artifacts, Problem> {
    let entries = |entity: &Entity| {
        let sizes = entity.files_in(&location.path).map(|(path, file)| match path.split_once('/') {
            Some((directory, _)) => (directory, None),
            None => (path, Some(file.bytes)),
        });
        let files = BTreeMap::from_iter(sizes).into_iter();
        let files = files.map(|(path, file_size)| FileInfo {
            path: path.into(),
            is_dir: file_size.is_none(),
            file_size,
        });
        Artifacts { root_uri: entity.origin().artifacts.clone(), files: files.collect() }
    };
    if let Some(training) = trainings::find(&session.cx, &location.subject.id).await? {
        return Ok(entries(&training));
    }
    // A client would take part of a model's directory for the whole.
    session.require_complete().await?;
    session.show(&location.subject, |_, entity| entries(entity)).await
}

/// Stores the content of an artifact, whose `length` may have been announced.
pub(super) async fn store(
    session: &Session,
    subject: &Subject,
    mut stream: ByteStream,
    length: Option<u64>,
) -> Result<StoredFile, Problem> {
    let check_size =
        |bytes| if bytes > MAX_FILE_BYTES { Err(too_large("an artifact", MAX_FILE_BYTES)) } else { Ok(()) };
    check_size(length.unwrap_or(0))?;
    let mut reservation = session.reserve(length.unwrap_or(0)).await?;
    let worker = &session.cx.worker;
    let is_small = length.is_some_and(|length| length < MIN_BUCKET_BYTES);
    let mut sender = ChunkSender::new(if is_small {
        worker.link.local_upload()
    } else {
        worker.link.begin_upload().await?
    });
    let mut bytes = 0;
    let mut buffer = Vec::new();
    while let Some(data) = next_chunk(&mut stream).await.transpose()? {
        bytes += data.len() as u64;
        check_size(bytes)?;
        buffer.extend_from_slice(&data);
        while buffer.len() >= CONTENT_CHUNK_BYTES {
            let rest = buffer.split_off(CONTENT_CHUNK_BYTES);
            sender.send(std::mem::replace(&mut buffer, rest)).await?;
        }
    }
    if bytes == 0 {
        return Ok(StoredFile { attachment: None, bytes });
    }
    if !buffer.is_empty() {
        sender.send(buffer).await?;
    }
    if length != Some(bytes) {
        drop(reservation);
        reservation = session.reserve(bytes).await?;
    }
    let (upload, chunks) = sender.finish().await?;
    let attachment =
        worker.streams.attach(session.cx.own(), &format!("{STREAM}/{subject}"), upload, chunks).await?;
    drop(reservation);
    Ok(StoredFile { attachment: Some(attachment), bytes })
}

pub(super) async fn read(session: &Session, file: StoredFile) -> Result<ByteStream, Problem> {
    let Some(id) = file.attachment else { return Ok(byte_stream::once(Vec::new())) };
    let link = &session.cx.worker.link;
    let gone = || {
        Problem::unavailable("the artifact has just been replaced, or is on no reachable db node: try again")
    };
    Ok(read_chunks(link.clone(), id, link.content_chunks(id).await?.ok_or_else(gone)?, 0..u64::MAX))
}

/// Sets or removes files, and then frees the content that they had.
async fn replace(
    session: &Session,
    subject: &Subject,
    files: Vec<(String, Option<StoredFile>)>,
) -> Result<(), Problem> {
    let earlier = session.view(subject, |_, entity| {
        Vec::from_iter(files.iter().filter_map(|(path, _)| entity.file(path)?.attachment))
    });
    session.change(subject, files.into_iter().map(|(path, file)| Change::File(path, file)).collect()).await?;
    for id in earlier {
        if let Err(error) = session.cx.worker.streams.detach(id).await {
            tracing::warn!(%error, "failed to remove a replaced artifact; a prune will remove it");
        }
    }
    Ok(())
}
