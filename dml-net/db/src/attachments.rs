//! Small, new blobs that travel with the first message to each peer that references them.
//!
//! This saves the receiver a request per blob. A receiver that misses or ignores an attachment fetches the blob as usual.

use std::{
    collections::{BTreeMap, VecDeque},
    sync::{Arc, Mutex},
};

use bytes::{Buf, Bytes};
use dml_core::{Digest, NodeId};

/// Maximum size of an attachment, in bytes. A larger one would delay the messages behind it.
pub(super) const MAX_ATTACHMENT_BYTES: usize = 16 << 10;

/// Maximum total size of the cached blobs, in bytes.
const MAX_CACHED_BYTES: usize = 2 << 20;

/// Maximum number of cached blobs.
const MAX_CACHED_BLOBS: usize = 2048;

/// The most recently stored small blobs. Clones share them.
#[derive(Clone, Default)]
pub(super) struct AttachmentCache(Arc<Mutex<CachedBlobs>>);

#[derive(Default)]
struct CachedBlobs {
    /// Each blob, with the peers that it came from or was sent to.
    blobs: BTreeMap<Digest, (Bytes, Vec<NodeId>)>,
    /// The digests in the order of eviction.
    order: VecDeque<Digest>,
    bytes: usize,
}

impl AttachmentCache {
    /// Adds a blob if it is small. It is never sent back to the peer that it came `from`.
    pub(super) fn insert(&self, digest: Digest, bytes: &[u8], from: Option<NodeId>) {
        let mut cached = self.0.lock().expect("lock poisoned");
        if bytes.len() > MAX_ATTACHMENT_BYTES || cached.blobs.contains_key(&digest) {
            return;
        }
        cached.blobs.insert(digest, (Bytes::copy_from_slice(bytes), Vec::from_iter(from)));
        cached.order.push_back(digest);
        cached.bytes += bytes.len();
        while (cached.bytes > MAX_CACHED_BYTES || cached.order.len() > MAX_CACHED_BLOBS)
            && let Some(oldest) = cached.order.pop_front()
        {
            let freed = cached.blobs.remove(&oldest).map_or(0, |(bytes, _)| bytes.len());
            cached.bytes -= freed;
        }
    }

    /// Encodes those of `blobs` that are cached and new to a peer, each after its length in four little-endian bytes.
    pub(super) fn encode_for(&self, peer: NodeId, blobs: &[Digest]) -> Vec<u8> {
        let mut cached = self.0.lock().expect("lock poisoned");
        let mut encoded = Vec::new();
        for digest in blobs {
            if let Some((bytes, peers)) = cached.blobs.get_mut(digest)
                && !peers.contains(&peer)
            {
                peers.push(peer);
                encoded.extend((bytes.len() as u32).to_le_bytes());
                encoded.extend_from_slice(bytes);
            }
        }
        encoded
    }
}

/// Decodes the output of [`AttachmentCache::encode_for`], up to the first invalid attachment.
pub(super) fn decode(mut encoded: &[u8]) -> Vec<Bytes> {
    let mut blobs = Vec::new();
    while blobs.len() < MAX_CACHED_BLOBS
        && let Ok(length) = encoded.try_get_u32_le()
        && length as usize <= encoded.len().min(MAX_ATTACHMENT_BYTES)
    {
        blobs.push(encoded.copy_to_bytes(length as usize));
    }
    blobs
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_small_blob_goes_once_to_each_peer_but_its_source() {
        let cache = AttachmentCache::default();
        let blobs = [b"small".to_vec(), vec![0; MAX_ATTACHMENT_BYTES + 1]];
        let digests = blobs.each_ref().map(|bytes| Digest::of(bytes));
        for (digest, bytes) in digests.iter().zip(&blobs) {
            cache.insert(*digest, bytes, Some(NodeId::new(1)));
        }
        let sent = [1, 2, 2, 3].map(|peer| cache.encode_for(NodeId::new(peer), &digests));
        let golden = b"\x05\0\0\0small".as_slice();
        assert_eq!(sent, [&[], golden, &[], golden]);
        assert_eq!(decode(golden), ["small"]);
        assert!((0..golden.len()).all(|length| decode(&golden[..length]).is_empty()));
    }

    #[test]
    fn the_cache_is_bounded() {
        for (size, capacity) in
            [(1, MAX_CACHED_BLOBS), (MAX_ATTACHMENT_BYTES, MAX_CACHED_BYTES / MAX_ATTACHMENT_BYTES)]
        {
            let cache = AttachmentCache::default();
            let digests: Vec<Digest> = (0..=capacity).map(|n| Digest::of(&n.to_le_bytes())).collect();
            digests.iter().for_each(|digest| cache.insert(*digest, &vec![0; size], None));
            assert!(cache.encode_for(NodeId::new(1), &digests[..1]).is_empty());
            assert_eq!(decode(&cache.encode_for(NodeId::new(1), &digests)).len(), capacity);
        }
    }
}
