//! Shows how an uploaded table would be read, without storing it.

use dml_compute::table::{ReadOptions, TablePreview, TableReader};
use dml_core::ErrorCode;
use dml_net_protocol::problem::Problem;
use dml_net_transport::telemetry::trace::propagate;
use futures_util::StreamExt;
use tokio::runtime::Handle;

use super::upload::TableUpload;
use crate::{Context, byte_stream::ByteStream, lookup::internal_error};

/// Maximum size of a file. It is read twice, and so needs a temporary copy, to which no quota applies.
const MAX_BYTES: u64 = 1 << 30;

/// Previews the table that `unpack` finds in `bytes`. It shares the permits, memory and temporary space of uploads.
pub(super) async fn of_upload<F: Future<Output = Result<TableUpload, Problem>>>(
    cx: &Context,
    mut options: ReadOptions,
    bytes: ByteStream,
    unpack: impl FnOnce(ByteStream) -> F,
) -> Result<TablePreview, Problem> {
    let temporary = cx.worker.link.begin_upload().await?;
    let permit = cx.upload_permits.acquire().await?;
    let mut upload = unpack(permit.preemptible(limited(bytes, MAX_BYTES))).await?;
    upload.options.iter().try_for_each(|(name, value)| options.set(name, value))?;
    let reader = TableReader::new(options).assuming_json(upload.is_json).allowing_no_rows();
    let reader = temporary.spooling(reader, &Handle::current());
    // The thread keeps running if the client disconnects, so it must own the permit.
    let read = propagate(move || permit.read_table(0, || reader.preview_stream(&mut upload.body)));
    Ok(tokio::task::spawn_blocking(read).await.map_err(internal_error)??)
}

fn limited(bytes: ByteStream, max_bytes: u64) -> ByteStream {
    let mut total = 0;
    let check = move |chunk: Result<bytes::Bytes, Problem>| {
        total += chunk.as_ref().map_or(0, |chunk| chunk.len() as u64);
        if total <= max_bytes {
            return chunk;
        }
        let detail = format!(
            "a preview takes at most {} MiB: send the first lines, or run `dml dataset preview` on the file",
            max_bytes >> 20
        );
        Err(Problem::of(ErrorCode::BodyTooLarge, detail))
    };
    bytes.map(check).boxed()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::byte_stream::once;

    #[tokio::test]
    async fn a_file_beyond_the_limit_is_refused() {
        let mut chunks = limited(once("a,b\n").chain(once("1")).boxed(), 4);
        assert!(chunks.next().await.unwrap().is_ok());
        assert!(chunks.next().await.unwrap().unwrap_err().is(ErrorCode::BodyTooLarge));
    }
}
