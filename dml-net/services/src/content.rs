//! Streaming of a version's content to and from its storage, in chunks and with bounded memory.

use std::{collections::VecDeque, ops::Range, time::Duration};

use bytes::Bytes;
use dml_compute::{Model, import};
use dml_core::{
    Chunk, Digest, ErrorCode,
    id::Digester,
    ledger::{ContentRef, Item, Key, Namespace, Stamp},
};
use dml_net_client::link::{CONTENT_CHUNK_BYTES, Link, LinkError, MAX_MODEL_BYTES, Upload, manifest};
use dml_net_protocol::{format::size, problem::Problem};
use dml_net_transport::telemetry::trace::propagate_async;
use dml_net_worker::serving::onnx;
use futures_util::{StreamExt, stream};
use tokio::{task::JoinHandle, time::Instant};

use crate::{
    Context,
    byte_stream::{ByteStream, next_chunk},
    ledger::UserLedger,
    lookup::{internal_error, unexpected_response},
    quotas::admission::StorageQuota,
};

/// The number of chunks that one transfer has in flight.
const CHUNKS_IN_FLIGHT: usize = 2;

/// The memory of one transfer.
pub(crate) const TRANSFER_BYTES: u64 = ((CHUNKS_IN_FLIGHT + 1) * CONTENT_CHUNK_BYTES) as u64;

/// The maximum size of a file. The record that lists its chunks then takes 26 MiB.
pub(crate) const MAX_FILE_BYTES: u64 = 1 << 40;

/// The time after which an upload asks for the current stamp again, which is far less than an epoch.
const STAMP_TTL: Duration = Duration::from_secs(10);

/// The content of a file or a model that a user sends.
pub struct ContentUpload {
    /// The content.
    pub bytes: ByteStream,
    /// The announced length, by which content that is too large is refused before it is read.
    pub length: Option<u64>,
    /// Whether the bytes were compressed for the transfer, which is refused.
    pub is_encoded: bool,
}

/// The permission to store content for a name.
pub(crate) struct ContentWriter<'a> {
    ledger: &'a UserLedger,
    key: &'a Key,
    stamp: (Stamp, Instant),
    min_replicas: u32,
    quota: Option<StorageQuota>,
}

/// Chunks that are stored, but have no record yet.
pub(crate) struct UploadedChunks {
    pub(crate) destination: Upload,
    /// The chunks in order. Those of a model that has several are preceded by their manifest, so the first always
    /// stands for the whole model.
    pub(crate) chunks: Vec<Chunk>,
    pub(crate) bytes: u64,
    pub(crate) digest: Digest,
}

impl<'a> ContentWriter<'a> {
    /// Fails if the user could not add a version to `key` now.
    pub(crate) async fn open(
        ledger: &'a UserLedger,
        key: &'a Key,
        expect: Option<u64>,
    ) -> Result<Self, Problem> {
        let (stamp, min_replicas) = ledger.check_append(key, expect).await?;
        let quota = StorageQuota::of(&ledger.cx, key.owner()).await?;
        Ok(Self { ledger, key, stamp: (stamp, Instant::now()), min_replicas, quota })
    }

    /// Stores an upload. If this fails, the chunks so far are garbage-collected.
    pub(crate) async fn receive(&self, content: ContentUpload) -> Result<UploadedChunks, Problem> {
        if content.is_encoded {
            let detail = "content is stored exactly as it is sent: omit the content-encoding header";
            return Err(Problem::of(ErrorCode::UnknownEncoding, detail));
        }
        self.check_size(content.length.unwrap_or(0))?;
        if let Some(length) = content.length {
            self.check_quota(length).await?;
        }
        let permit = self.ledger.cx.upload_permits.acquire().await?;
        permit.memory.grow_to(content.length.unwrap_or(u64::MAX).min(TRANSFER_BYTES)).await?;
        self.upload(permit.preemptible(content.bytes)).await
    }

    /// Like [`Self::receive`], for content that this worker produces.
    pub(crate) async fn upload(&self, mut stream: ByteStream) -> Result<UploadedChunks, Problem> {
        let link = &self.ledger.cx.worker.link;
        let destination =
            if is_bucket_file(self.key) { link.begin_upload().await? } else { link.local_upload() };
        let mut sender = ChunkSender::new(destination);
        let mut digester = Digester::default();
        let mut bytes = 0;
        let mut buffer = Vec::new();
        let mut must_be_model = self.key.namespace() == Namespace::Model;
        let mut is_onnx = false;
        while let Some(mut data) = next_chunk(&mut stream).await.transpose()? {
            bytes += data.len() as u64;
            self.check_size(bytes)?;
            self.quota.iter().try_for_each(|quota| quota.check_upload(bytes))?;
            if is_onnx && bytes > onnx::MAX_FILE_BYTES {
                return Err(too_large("an ONNX model", onnx::MAX_FILE_BYTES));
            }
            while !data.is_empty() {
                let part = data.split_to(data.len().min(CONTENT_CHUNK_BYTES - buffer.len()));
                digester.update(&part);
                buffer.extend_from_slice(&part);
                if buffer.len() == CONTENT_CHUNK_BYTES {
                    // Refuse a large file of another kind before it is stored and then loaded whole.
                    is_onnx |= must_be_model && onnx::has_magic(&buffer);
                    let is_stored =
                        is_onnx || Model::has_magic(&buffer) || import::python::has_magic(&buffer);
                    if must_be_model && !is_stored && !import::is_foreign(&buffer) {
                        return Err(bad_model("its format is unknown"));
                    }
                    must_be_model = false;
                    sender
                        .send(std::mem::replace(&mut buffer, Vec::with_capacity(CONTENT_CHUNK_BYTES)))
                        .await?;
                }
            }
        }
        if !buffer.is_empty() {
            sender.send(buffer).await?;
        }
        sender.wait_until_in_flight(0).await?;
        let digest = digester.finish();
        if self.key.namespace() == Namespace::Model && sender.stored.len() > 1 {
            sender
                .send(manifest(digest, bytes, sender.stored.iter().map(|chunk| chunk.digest).collect()))
                .await?;
            sender.wait_until_in_flight(0).await?;
            sender.stored.rotate_right(1);
        }
        Ok(UploadedChunks { destination: sender.destination, chunks: sender.stored, bytes, digest })
    }

    /// Refuses content that will not fit before it is sent, unless the request may repeat the one for the newest version.
    async fn check_quota(&self, length: u64) -> Result<(), Problem> {
        let Some(quota) = &self.quota else { return Ok(()) };
        let Err(refusal) = quota.reserve(&self.ledger.cx, length).await else { return Ok(()) };
        let newest = self.ledger.describe(self.key).await.ok().and_then(|item| item.version.content);
        if newest.is_some_and(|content| content.bytes == length) { Ok(()) } else { Err(refusal) }
    }

    fn check_size(&self, bytes: u64) -> Result<(), Problem> {
        let namespace = self.key.namespace();
        let limit = if namespace == Namespace::Model { MAX_MODEL_BYTES } else { MAX_FILE_BYTES };
        if bytes <= limit { Ok(()) } else { Err(too_large(&format!("a {}", namespace.name()), limit)) }
    }

    /// Replicates the chunks. Returns a reference for the ledger, and the number of durable replicas.
    pub(crate) async fn replicate(&self, uploaded: UploadedChunks) -> Result<(ContentRef, u32), Problem> {
        let (stamp, min_replicas) = match self.stamp {
            (stamp, at) if at.elapsed() < STAMP_TTL => (stamp, self.min_replicas),
            _ => self.ledger.check_append(self.key, None).await?,
        };
        let (id, replicas) =
            uploaded.destination.create_content(stamp, min_replicas, uploaded.chunks).await?;
        Ok((ContentRef::new(id, stamp, uploaded.bytes, uploaded.digest), replicas))
    }
}

pub(crate) fn too_large(what: &str, limit: u64) -> Problem {
    let detail = format!("{what} may have at most {}: make it smaller, or split it", size(limit));
    Problem::of(ErrorCode::BodyTooLarge, detail)
}

pub(super) fn bad_model(why: impl std::fmt::Display) -> Problem {
    let detail = format!(
        "this is not a model that the cluster can load: {why}; send a file of DML, LightGBM, XGBoost, \
         CatBoost or ONNX, or a ZIP archive of an MLflow model directory"
    );
    Problem::of(ErrorCode::BadModel, detail)
}

/// Stores chunks while the next one arrives.
pub(crate) struct ChunkSender {
    destination: Upload,
    in_flight: VecDeque<JoinHandle<Result<Chunk, LinkError>>>,
    stored: Vec<Chunk>,
}

impl ChunkSender {
    pub(crate) fn new(destination: Upload) -> Self {
        Self { destination, in_flight: VecDeque::new(), stored: Vec::new() }
    }

    /// Returns the upload with its chunks, once all are stored.
    pub(crate) async fn finish(mut self) -> Result<(Upload, Vec<Chunk>), Problem> {
        self.wait_until_in_flight(0).await?;
        Ok((self.destination, self.stored))
    }

    pub(crate) async fn send(&mut self, chunk: Vec<u8>) -> Result<(), Problem> {
        self.wait_until_in_flight(CHUNKS_IN_FLIGHT - 1).await?;
        let destination = self.destination.clone();
        let put = async move { destination.put(chunk).await };
        self.in_flight.push_back(tokio::spawn(propagate_async(put)));
        Ok(())
    }

    async fn wait_until_in_flight(&mut self, count: usize) -> Result<(), Problem> {
        while self.in_flight.len() > count
            && let Some(oldest) = self.in_flight.pop_front()
        {
            self.stored.push(oldest.await.map_err(internal_error)??);
        }
        Ok(())
    }
}

/// A stored version's content.
pub struct ContentReader {
    cx: Context,
    /// The size and the digest of the content.
    pub content: ContentRef,
    chunks: Vec<Chunk>,
}

impl ContentReader {
    /// Fetches the list of a version's chunks.
    pub(crate) async fn open(cx: &Context, item: &Item) -> Result<Self, Problem> {
        let content = item.version.content.ok_or_else(unexpected_response)?;
        // The worker's cache of datasets is not used: it is advertised to the scheduler, and holds few.
        let chunks = cx.worker.link.content_chunks(content.id).await?;
        let missing = || {
            let detail = format!(
                "the content of version {} is on no reachable db node, or has just been purged: see `dml \
                 cluster`, and retry",
                item.version.number
            );
            Problem::unavailable(detail)
        };
        Ok(Self { cx: cx.clone(), content, chunks: chunks.ok_or_else(missing)? })
    }

    /// Returns the blob that stands for a model: the model itself, or the manifest of its parts.
    pub(crate) fn model_blob(&self) -> Result<Digest, Problem> {
        self.chunks.first().map(|chunk| chunk.digest).ok_or_else(unexpected_response)
    }

    /// Streams a range of a file. Each chunk is verified against its digest.
    pub fn read(self, range: Range<u64>) -> ByteStream {
        read_chunks(self.cx.worker.link.clone(), self.content.id, self.chunks, range)
    }
}

/// Streams a range of the bytes in the chunks of the record `id`.
pub(crate) fn read_chunks(link: Link, id: Digest, chunks: Vec<Chunk>, range: Range<u64>) -> ByteStream {
    let mut start = 0;
    let parts = chunks.into_iter().filter_map(move |chunk| {
        let end = start + chunk.bytes;
        let within = range.start.clamp(start, end) - start..range.end.clamp(start, end) - start;
        start = end;
        (!within.is_empty()).then_some((chunk.digest, within.start as usize..within.end as usize))
    });
    let fetch = move |(digest, within): (Digest, Range<usize>)| {
        let link = link.clone();
        // A task keeps receiving while the client is slow to read the previous chunk.
        let chunk = tokio::spawn(propagate_async(async move { link.chunk(id, digest).await }));
        async move {
            let chunk: Bytes = chunk.await.map_err(internal_error)??;
            chunk.get(within).map(|part| chunk.slice_ref(part)).ok_or_else(unexpected_response)
        }
    };
    stream::iter(parts).map(fetch).buffered(CHUNKS_IN_FLIGHT).boxed()
}

/// Returns `true` for a file that belongs in the cluster's bucket. Models and their feature sets stay on the db nodes, so
/// that deployments do not depend on it.
pub(crate) fn is_bucket_file(key: &Key) -> bool {
    key.namespace() == Namespace::File && !key.name().starts_with(dml_net_sql::FEATURE_SET_PREFIX)
}
