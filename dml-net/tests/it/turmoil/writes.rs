//! Helpers that make small writes to db nodes and check that they are stored.

use axum::body::Body as HttpBody;
use dml_core::{
    Body, Chunk, Dataset, Digest, Record,
    node::{Request, Response},
};
use dml_net::{
    link::{Link, LinkError},
    transport::peer::Peer,
};
use dml_store::Store;
use http_body_util::BodyExt;

use crate::turmoil::{hosts::db, net::peer};

/// An acknowledged write: a dataset record, the blobs that it references, and the reported number of replicas.
#[derive(Clone, Debug)]
pub(crate) struct AckedWrite {
    pub(crate) dataset: Dataset,
    pub(crate) chunks: Vec<Vec<u8>>,
    pub(crate) replicas: u32,
}

/// Writes two blobs and a record that references them.
pub(crate) async fn write(link: &Link, text: String) -> Result<AckedWrite, LinkError> {
    let chunks = vec![text.clone().into_bytes(), text.repeat(700).into_bytes()];
    let mut dataset = Dataset { rows: 2, columns: Vec::new(), chunks: Vec::new() };
    for chunk in &chunks {
        let digest = link.put_blob(chunk.clone()).await?;
        dataset.chunks.push(Chunk { digest, rows: 1, bytes: chunk.len() as u64 });
    }
    let request = Request::create(Body::Dataset(dataset.clone()), Some(text));
    let Response::Created { replicas, .. } = link.ask(&request).await? else {
        return Err(LinkError::Garbled("expected a Created response"));
    };
    Ok(AckedWrite { dataset, chunks, replicas })
}

impl AckedWrite {
    /// Reads the dataset with this ID and its chunks from the cluster.
    pub(crate) async fn of(link: &Link, id: Digest, replicas: Option<u32>) -> Result<Self, LinkError> {
        let garbled = LinkError::Garbled("no dataset");
        let watch = Request::Watch { id, seen: 0, wait_ms: 0 };
        let Response::Family { entries, .. } = link.ask(&watch).await? else { return Err(garbled) };
        let body = entries.into_iter().next().and_then(|entry| entry.record.body);
        let Some(dataset) = body.and_then(Body::into_dataset) else { return Err(garbled) };
        let mut chunks = Vec::new();
        for chunk in &dataset.chunks {
            chunks.push(link.blob(chunk.digest).await?.to_vec());
        }
        Ok(Self { dataset, chunks, replicas: replicas.unwrap_or(0) })
    }

    /// Returns true if the store holds the write, byte for byte. Data that the store fails to read counts as missing.
    pub(crate) fn is_in(&self, store: &impl Store) -> bool {
        let records = store.records().unwrap_or_default();
        let id = self.dataset.id();
        let record = records.iter().find(|(key, _)| *key == id);
        let body =
            record.and_then(|(_, bytes)| Record::from_bytes(bytes).expect("stored records are valid").body);
        let blob = |chunk: &Vec<u8>| store.blob(Digest::of(chunk)).ok().flatten();
        body == Some(Body::Dataset(self.dataset.clone()))
            && self.chunks.iter().all(|chunk| blob(chunk).as_ref() == Some(chunk))
    }

    /// Checks that db node `n` returns the record, and serves the blobs from its own store.
    pub(crate) async fn check_served_by(&self, n: usize) -> Result<(), String> {
        let peer = peer(db(n));
        for chunk in &self.chunks {
            let digest = Digest::of(chunk);
            let found = get_bytes(&peer, &format!("/v1/blobs/{digest}?here=true")).await?;
            if found != *chunk {
                return Err(format!("{digest} is {} bytes at {n}", found.len()));
            }
        }
        let watch = Request::Watch { id: self.dataset.id(), seen: 0, wait_ms: 0 };
        let response = Link::new([peer]).ask(&watch).await.map_err(|error| format!("at {n}: {error}"))?;
        let Response::Family { entries, .. } = response else { return Err(format!("{response:?} at {n}")) };
        let body = entries.into_iter().next().and_then(|entry| entry.record.body);
        if body == Some(Body::Dataset(self.dataset.clone())) {
            Ok(())
        } else {
            Err(format!("{body:?} at {n}"))
        }
    }
}

async fn get_bytes(peer: &Peer, path: &str) -> Result<Vec<u8>, String> {
    let request = hyper::Request::get(path).body(HttpBody::empty()).expect("the path is valid");
    let response = peer.call(request).await.map_err(|error| error.to_string())?;
    let status = response.status();
    let body = response.into_body().collect().await.map_err(|error| error.to_string())?.to_bytes();
    if status.is_success() { Ok(body.into()) } else { Err(format!("{path}: {status}")) }
}

/// Checks that every db node serves all of these writes. Returns the first failure.
pub(crate) async fn check_served_everywhere(acked_writes: Vec<AckedWrite>) -> Result<(), String> {
    for acked_write in acked_writes {
        for n in 0..3 {
            acked_write.check_served_by(n).await?;
        }
    }
    Ok(())
}
