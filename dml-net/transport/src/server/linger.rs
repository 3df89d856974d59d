//! Lingering close (RFC 9112, section 9.6).
//!
//! Closing a socket that has unread data resets the connection. The client's next write then fails, and it may never see
//! the response that explains why its upload was refused. A proxy also takes the reset for a failure of this server.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt},
    time::timeout,
};

/// Maximum time for which the rest of a request is discarded. This and [`MAX_SILENCE`] are the defaults of nginx.
const MAX_LINGER: Duration = Duration::from_secs(30);

/// Maximum wait for more data while lingering.
const MAX_SILENCE: Duration = Duration::from_secs(5);

/// A connection's flag that is set while part of the latest request's body has not been read.
#[derive(Clone, Default)]
pub(super) struct UnreadBody(Arc<AtomicBool>);

impl UnreadBody {
    pub(super) fn set(&self, is_unread: bool) {
        self.0.store(is_unread, Ordering::Relaxed);
    }

    pub(super) fn is_set(&self) -> bool {
        self.0.load(Ordering::Relaxed)
    }
}

/// Closes the sending half of a connection, and discards input until the client closes its half or a time limit passes.
pub(super) async fn close(mut stream: impl AsyncRead + AsyncWrite + Unpin) {
    let discard = async {
        let _ = stream.shutdown().await;
        let mut buffer = vec![0; 32 << 10];
        while let Ok(Ok(1..)) = timeout(MAX_SILENCE, stream.read(&mut buffer)).await {}
    };
    let _ = timeout(MAX_LINGER, discard).await;
}

#[cfg(test)]
mod tests {
    use tokio::{io::duplex, time::Instant};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn lingering_ends_with_the_client_or_at_a_limit() {
        let second = Duration::from_secs(1);
        // The client sends this many bytes, one per second, and then closes or stays silent.
        for (bytes, closes, expected) in
            [(3, true, 3 * second), (3, false, 3 * second + MAX_SILENCE), (1000, true, MAX_LINGER)]
        {
            let (server, mut client) = duplex(64);
            tokio::spawn(async move {
                assert_eq!(client.read(&mut [0]).await.unwrap(), 0, "the server closes its half first");
                for _ in 0..bytes {
                    tokio::time::sleep(second).await;
                    let _ = client.write_all(b"x").await;
                }
                if !closes {
                    std::future::pending::<()>().await;
                }
            });
            let start = Instant::now();
            close(server).await;
            assert_eq!(start.elapsed(), expected, "{bytes} bytes, closes: {closes}");
        }
    }
}
