//! Storage of a model that is too large for one blob, as several parts and a manifest that lists them.
//!
//! The manifest's digest stands for the model in job records. Parts have a fixed size, so every worker produces
//! the same manifest.

use axum::body::Bytes;
use dml_core::{Digest, ErrorCode};
use dml_net_protocol::{compile_once, format::size, problem::Problem, routes::MAX_BLOB_BYTES};
use serde::{Deserialize, Serialize};

use super::{Link, LinkError};

/// The start of a manifest, which ends with the format version. JSON follows.
const MAGIC: &[u8] = b"DML multipart blob 1\n";

const PART_BYTES: usize = 32 << 20;

/// Maximum size of a model.
#[doc(hidden)]
pub const MAX_MODEL_BYTES: u64 = 16 << 30;

#[derive(Serialize, Deserialize)]
struct Manifest {
    /// The digest and the size of the concatenated parts.
    digest: Digest,
    bytes: u64,
    parts: Vec<Digest>,
}

impl Manifest {
    /// Returns `None` if `blob` is not a manifest.
    fn decode(blob: &[u8]) -> Option<Self> {
        serde_json::from_slice(blob.strip_prefix(MAGIC)?).ok()
    }
}

/// Encodes the manifest of `parts`, whose concatenation has this digest and size.
#[doc(hidden)]
pub fn manifest(digest: Digest, bytes: u64, parts: Vec<Digest>) -> Vec<u8> {
    let json = serde_json::to_vec(&Manifest { digest, bytes, parts }).expect("manifests have string keys");
    [MAGIC, &json].concat()
}

/// The blobs that hold a result.
#[doc(hidden)]
pub struct StoredResult {
    /// The digest of the result, or of its manifest.
    pub digest: Digest,
    /// The blobs that the manifest lists. Empty if the result is a single blob.
    pub parts: Vec<Digest>,
}

#[compile_once]
impl Link {
    /// Stores a model, in parts if it is too large for one blob.
    #[doc(hidden)]
    pub async fn put_model(&self, model: Bytes) -> Result<StoredResult, LinkError> {
        if model.len() <= MAX_BLOB_BYTES {
            return Ok(StoredResult { digest: self.put_blob(model).await?, parts: Vec::new() });
        }
        self.put_parts(model, PART_BYTES).await
    }

    async fn put_parts(&self, content: Bytes, part_bytes: usize) -> Result<StoredResult, LinkError> {
        let bytes = content.len() as u64;
        if bytes > MAX_MODEL_BYTES {
            let detail = format!(
                "a model of {} exceeds the limit of {}: limit the depth, the leaves or the number of trees",
                size(bytes),
                size(MAX_MODEL_BYTES)
            );
            return Err(Problem::of(ErrorCode::BlobTooLarge, detail).into());
        }
        let mut digester = dml_core::id::Digester::default();
        let mut parts = Vec::new();
        for part in content.chunks(part_bytes) {
            digester.update(part);
            parts.push(self.put_blob(content.slice_ref(part)).await?);
        }
        let digest = self.put_blob(manifest(digester.finish(), bytes, parts.clone())).await?;
        Ok(StoredResult { digest, parts })
    }

    /// Returns the content that `blob` stands for: its parts if it is a manifest, or else the blob itself. Fails if
    /// the parts add up to more than `max_bytes`.
    #[doc(hidden)]
    pub async fn assemble(&self, blob: Bytes, max_bytes: u64) -> Result<Bytes, LinkError> {
        let Some(manifest) = Manifest::decode(&blob) else { return Ok(blob) };
        let invalid = || LinkError::Garbled("a manifest that does not match its parts");
        let mut content = Vec::new();
        if manifest.bytes > max_bytes.min(MAX_MODEL_BYTES)
            || content.try_reserve_exact(manifest.bytes as usize).is_err()
        {
            let detail = format!(
                "this worker has too little memory for a model of {}: use a larger one",
                size(manifest.bytes)
            );
            return Err(Problem::unavailable(detail).into());
        }
        for part in manifest.parts {
            let part = self.blob(part).await?;
            if (content.len() + part.len()) as u64 > manifest.bytes {
                return Err(invalid());
            }
            content.extend_from_slice(&part);
        }
        (content.len() as u64 == manifest.bytes).then(|| content.into()).ok_or_else(invalid)
    }

    /// Returns the digest of the content that a manifest stands for.
    #[doc(hidden)]
    pub async fn content_digest(&self, manifest: Digest) -> Result<Digest, LinkError> {
        Ok(Manifest::decode(&self.blob(manifest).await?).map_or(manifest, |manifest| manifest.digest))
    }
}

#[cfg(test)]
mod tests {
    use dml_net_db::Db;
    use dml_net_transport::peer::Peer;

    use super::*;

    /// A manifest in format version 1, for the content `abcde` in parts of two bytes.
    const VERSION_1: &[u8] = include_bytes!("../../tests/fixtures/manifest-1.txt");

    #[tokio::test]
    async fn version_1_is_written_and_read() {
        let link = Link::new([Peer::router(Db::in_memory().unwrap().router())]);
        let stored = link.put_parts(Bytes::from_static(b"abcde"), 2).await.unwrap();
        assert_eq!(stored.parts, [&b"ab"[..], b"cd", b"e"].map(Digest::of));
        assert_eq!(link.blob(stored.digest).await.unwrap(), VERSION_1);
        assert_eq!(link.assemble(VERSION_1.into(), 5).await.unwrap(), "abcde");
        assert!(link.assemble(VERSION_1.into(), 4).await.is_err());
        assert_eq!(link.content_digest(stored.digest).await.unwrap(), Digest::of(b"abcde"));
    }

    #[tokio::test]
    async fn a_manifest_with_the_wrong_size_is_rejected() {
        let link = Link::new([Peer::router(Db::in_memory().unwrap().router())]);
        link.put_parts(Bytes::from_static(b"abcde"), 2).await.unwrap();
        for bytes in [4, 6, u64::MAX] {
            let manifest =
                String::from_utf8_lossy(VERSION_1).replace(r#""bytes":5"#, &format!(r#""bytes":{bytes}"#));
            assert!(link.assemble(manifest.into(), u64::MAX).await.is_err(), "{bytes} bytes");
        }
    }
}
