//! Blobs rot on disks, and nobody notices while nobody reads them. So each is read from time to time, and what is damaged or
//! gone comes from another node, which still has it.

use std::{sync::Weak, time::Duration};

use axum::body::Bytes;
use dml_core::Digest;

use super::DbState;
use crate::protocol::random::random;

/// The longest pause between two blobs.
const PAUSE: Duration = Duration::from_secs(3600);

/// Reads all blobs that records refer to, one after the other, in about this time; then again.
pub(super) async fn run(state: Weak<DbState>, every: Duration) {
    loop {
        let Some(here) = state.upgrade() else { return };
        let Some(mut blobs) = here.inbox.inspect(|node| node.blobs().collect::<Vec<_>>()).await else {
            return;
        };
        drop(here);
        let count = blobs.len().max(1);
        // A node that is started anew each day gets around all the same.
        blobs.rotate_left(random() as usize % count);
        let pause = (every / u32::try_from(count).unwrap_or(u32::MAX)).min(PAUSE);
        if blobs.is_empty() {
            tokio::time::sleep(pause).await;
        }
        for blob in blobs {
            tokio::time::sleep(pause).await;
            let Some(here) = state.upgrade() else { return };
            here.check(blob).await;
        }
    }
}

impl DbState {
    /// Reads a blob, and mends it if it is damaged or missing.
    async fn check(&self, digest: Digest) {
        if self.inbox.inspect(move |node| node.refers_to(&digest)).await != Some(true) {
            return;
        }
        match self.blobs.get(digest).await {
            Ok(Some(_)) => return,
            Ok(None) => {}
            // Some disks say that they cannot read it, and do not give other bytes.
            Err(error) => tracing::warn!(%error, "a damaged blob"),
        }
        self.repair(digest).await;
    }

    /// Fetches a blob that is missing here from another node, and keeps it if it belongs here.
    pub(super) async fn repair(&self, digest: Digest) -> Option<Bytes> {
        let bytes = self.blobs.fetch(digest, None).await?;
        if self.inbox.inspect(move |node| node.refers_to(&digest)).await == Some(true) {
            match self.blobs.put(digest, bytes.clone()).await {
                Ok(()) => tracing::info!(%digest, "a blob that was missing here came from another node"),
                Err(error) => {
                    tracing::warn!(%digest, %error, "a blob that was missing here could not be kept")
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
    use dml_store::DiskStore;

    use super::*;
    use crate::{
        db::{Db, Network, Options},
        discovery::StaticAddresses,
        transport::peer::InProcess,
    };

    #[tokio::test(flavor = "multi_thread")]
    async fn what_nobody_reads_is_mended_when_it_rots_or_vanishes() {
        let (network, directory) = (InProcess::default(), tempfile::tempdir().unwrap());
        let address = |n: u16| SocketAddr::from(([127, 0, 0, 1], n));
        let directories = [1, 2].map(|n| directory.path().join(n.to_string()));
        let dbs: Vec<Db> = (1..)
            .zip(&directories)
            .map(|(n, directory)| {
                let (dials, store) = (network.clone(), Arc::new(DiskStore::open(directory).unwrap()));
                let others = Box::new(StaticAddresses(vec![address(1), address(2)]));
                let reach = Network::new(move || dials.dial(), address(n), vec![others]);
                let options =
                    Options { network: Some(reach), scrub: Duration::from_millis(50), ..Options::default() };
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
        dbs[0].ask(Request::Create { body, name: None }).await.unwrap();
        let name = digest.to_string();
        let files: [PathBuf; 2] =
            directories.map(|directory| directory.join("blobs").join(&name[..2]).join(&name));
        let are_whole = async || {
            while files.iter().any(|file| fs::read(file).ok().as_deref() != Some(&bytes)) {
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
        };
        let patience = Duration::from_secs(20);
        tokio::time::timeout(patience, are_whole()).await.expect("both have it");
        fs::write(&files[0], b"a fable").unwrap();
        tokio::time::timeout(patience, are_whole()).await.expect("what has rotted is mended");
        fs::remove_file(&files[1]).unwrap();
        tokio::time::timeout(patience, are_whole()).await.expect("what is gone is there again");
    }
}
