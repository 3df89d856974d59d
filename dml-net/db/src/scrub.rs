//! Background scrubbing of blobs. Corruption goes unnoticed until a blob is read, so each blob is read
//! periodically, and a corrupt or missing one is restored from another node.

use std::{sync::Weak, time::Duration};

use axum::body::Bytes;
use dml_core::Digest;
use dml_net_protocol::random::random;

use crate::DbState;

/// Maximum pause between two blobs.
const MAX_PAUSE: Duration = Duration::from_secs(3600);

/// Repeatedly reads all referenced blobs in sequence, spreading each pass over about `period`.
pub(super) async fn run(state: Weak<DbState>, period: Duration) {
    loop {
        let Some(db) = state.upgrade() else { return };
        let Some(mut blobs) = db.inbox.inspect(|node| node.blobs().collect::<Vec<_>>()).await else {
            return;
        };
        drop(db);
        let count = blobs.len().max(1);
        // Start at a random blob, so that a node that restarts daily still covers all of them.
        blobs.rotate_left(random() as usize % count);
        let pause = (period / u32::try_from(count).unwrap_or(u32::MAX)).min(MAX_PAUSE);
        if blobs.is_empty() {
            tokio::time::sleep(pause).await;
        }
        for blob in blobs {
            tokio::time::sleep(pause).await;
            let Some(db) = state.upgrade() else { return };
            db.check(blob).await;
        }
    }
}

impl DbState {
    /// Reads a blob, and repairs it if it is corrupt or missing.
    async fn check(&self, digest: Digest) {
        if self.inbox.inspect(move |node| node.refers_to(&digest)).await != Some(true) {
            return;
        }
        match self.blobs.get(digest).await {
            Ok(Some(_)) => return,
            Ok(None) => {}
            // Some disks report a read error instead of returning corrupt bytes.
            Err(error) => tracing::warn!(%error, "found a damaged blob"),
        }
        self.repair(digest).await;
    }

    /// Fetches a missing blob from another node, and stores it if a local record references it.
    pub(super) async fn repair(&self, digest: Digest) -> Option<Bytes> {
        let bytes = self.blobs.fetch(digest, None).await?;
        if self.inbox.inspect(move |node| node.refers_to(&digest)).await == Some(true) {
            match self.blobs.put(digest, bytes.clone()).await {
                Ok(()) => tracing::info!(%digest, "restored a missing blob from another node"),
                Err(error) => {
                    tracing::warn!(%digest, %error, "failed to store a restored blob")
                }
            }
        }
        Some(bytes)
    }
}

#[cfg(test)]
mod tests {
    use std::{fs, net::SocketAddr, path::PathBuf, sync::Arc};

    use dml_core::{Body, Chunk, Dataset, node::Request};
    use dml_net_transport::{discovery::StaticAddresses, peer::InProcess};
    use dml_store::DiskStore;

    use super::*;
    use crate::{Db, Network, Options};

    #[tokio::test(flavor = "multi_thread")]
    async fn corrupt_and_missing_blobs_are_repaired_without_being_requested() {
        let network = InProcess::default();
        let directory = tempfile::tempdir().unwrap();
        let address = |n: u16| SocketAddr::from(([127, 0, 0, 1], n));
        let directories = [1, 2].map(|n| directory.path().join(n.to_string()));
        let dbs: Vec<Db> = (1..)
            .zip(&directories)
            .map(|(n, directory)| {
                let dials = network.clone();
                let store = Arc::new(DiskStore::open(directory).unwrap());
                let others = Box::new(StaticAddresses(vec![address(1), address(2)]));
                let node_network = Network::new(move || dials.dial(), address(n), vec![others]);
                let options = Options {
                    network: Some(node_network),
                    scrub: Duration::from_millis(50),
                    ..Options::default()
                };
                let db = Db::start(store, options).unwrap();
                network.insert(address(n), db.router());
                db
            })
            .collect();

        let bytes = Bytes::from_static(b"a table");
        let digest = Digest::of(&bytes);
        dbs[0].state.blobs.put(digest, bytes.clone()).await.unwrap();
        let chunks = vec![Chunk { digest, rows: 1, bytes: bytes.len() as u64 }];
        let body = Body::Dataset(Dataset { rows: 1, columns: Vec::new(), chunks });
        dbs[0].ask(Request::create(body, None)).await.unwrap();
        let name = digest.to_string();
        let files: [PathBuf; 2] =
            directories.map(|directory| directory.join("blobs").join(&name[..2]).join(&name));
        let are_intact = async || {
            while files.iter().any(|file| fs::read(file).ok().as_deref() != Some(&bytes)) {
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
        };
        let timeout = Duration::from_secs(20);
        tokio::time::timeout(timeout, are_intact()).await.expect("both nodes have the blob");
        fs::write(&files[0], b"a fable").unwrap();
        tokio::time::timeout(timeout, are_intact()).await.expect("the corrupt blob is repaired");
        fs::remove_file(&files[1]).unwrap();
        tokio::time::timeout(timeout, are_intact()).await.expect("the missing blob is restored");
    }
}
