//! Multipart uploads.

use futures_util::{StreamExt, stream::FuturesUnordered};
use object_store::{
    Attributes, Error, MultipartUpload, ObjectStore, PutMultipartOptions, aws::AmazonS3, path::Path,
};
use tokio::io::{AsyncRead, AsyncReadExt};

/// The size of a part. A larger object should be sent with [`put_parts`].
pub const PART_BYTES: u64 = 8 << 20;

/// The maximum number of parts in S3.
const MAX_PARTS: u64 = 10_000;

/// Number of parts that are in memory and in transit at once.
const CONCURRENT_PARTS: usize = 4;

/// Uploads `bytes` bytes of `content` in parts, which are retried one by one. The object appears only when it is
/// complete. `on_progress` gets the number of bytes that the store has accepted.
pub async fn put_parts(
    store: &AmazonS3,
    key: &Path,
    attributes: Attributes,
    content: impl AsyncRead + Unpin,
    bytes: u64,
    on_progress: impl FnMut(u64),
) -> Result<(), Error> {
    let options = PutMultipartOptions { attributes, ..PutMultipartOptions::default() };
    let mut guard = AbortOnDrop(None);
    let upload = guard.0.insert(store.put_multipart_opts(key, options).await?);
    let result = send_parts(upload.as_mut(), content, bytes, on_progress).await;
    if result.is_err() {
        // The process may exit before a background task could do this. The first error is the one to report.
        let _ = upload.abort().await;
    }
    guard.0 = None;
    result
}

async fn send_parts(
    upload: &mut dyn MultipartUpload,
    mut content: impl AsyncRead + Unpin,
    bytes: u64,
    mut on_progress: impl FnMut(u64),
) -> Result<(), Error> {
    let part_bytes = PART_BYTES.max(bytes.div_ceil(MAX_PARTS));
    let mut in_transit = FuturesUnordered::new();
    let mut unread = bytes;
    let mut accepted = 0;
    loop {
        while unread > 0 && in_transit.len() < CONCURRENT_PARTS {
            let length = part_bytes.min(unread);
            let mut part = vec![0; length as usize];
            let read = content.read_exact(&mut part).await;
            read.map_err(|error| Error::Generic { store: "S3", source: Box::new(error) })?;
            unread -= length;
            let sending = upload.put_part(part.into());
            in_transit.push(async move { sending.await.map(|()| length) });
        }
        let Some(length) = in_transit.next().await else { break };
        accepted += length?;
        on_progress(accepted);
    }
    upload.complete().await.map(drop)
}

/// Aborts an upload that is cancelled, because a store keeps the parts otherwise.
struct AbortOnDrop(Option<Box<dyn MultipartUpload>>);

impl Drop for AbortOnDrop {
    fn drop(&mut self) {
        if let Some(mut upload) = self.0.take()
            && let Ok(runtime) = tokio::runtime::Handle::try_current()
        {
            runtime.spawn(async move { upload.abort().await });
        }
    }
}
