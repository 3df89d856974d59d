//! Wire format of the all-gather through which workers exchange partial results.

use std::time::Duration;

use axum::body::Bytes;
use dml_core::Digest;
use serde::{Deserialize, Serialize, de::DeserializeOwned};

/// The route prefix, which is followed by the job ID.
pub const PATH: &str = "/v1/allgather";

/// Maximum total size of the partial results that a db node retains. The oldest rounds are evicted first.
pub const MAX_BYTES: usize = 32 << 20;

/// Maximum size of a frame's JSON header, including the member name.
const MAX_HEADER_BYTES: usize = 256 << 10;

/// Maximum time that a db node holds a request before it responds.
pub const MAX_WAIT: Duration = Duration::from_secs(1);

/// A header (`about`) and partial results, each with its unit index.
#[derive(Debug, Clone, PartialEq)]
pub struct GatherFrame<T> {
    pub about: T,
    pub partials: Vec<(u32, Bytes)>,
}

impl<T: Serialize + DeserializeOwned> GatherFrame<T> {
    /// Encodes the frame as the header length, the JSON header and the partial results. Returns separate chunks
    /// because all workers would have to wait for a copy into one buffer.
    pub fn encode(&self) -> Vec<Bytes> {
        let lengths: Vec<(u32, usize)> =
            self.partials.iter().map(|(unit, bytes)| (*unit, bytes.len())).collect();
        let header = serde_json::to_vec(&(&self.about, lengths)).expect("headers have only string keys");
        let header = [&(header.len() as u32).to_le_bytes(), &header[..]].concat().into();
        std::iter::once(header).chain(self.partials.iter().map(|(_, bytes)| bytes.clone())).collect()
    }

    /// Decodes a frame. Returns `None` if it is malformed.
    pub fn decode(mut bytes: Bytes) -> Option<Self> {
        let mut take = |length: usize| (length <= bytes.len()).then(|| bytes.split_to(length));
        let length = u32::from_le_bytes(take(4)?.as_ref().try_into().ok()?) as usize;
        let header = take(length).filter(|header| header.len() <= MAX_HEADER_BYTES)?;
        let (about, lengths): (T, Vec<(u32, usize)>) = serde_json::from_slice(&header).ok()?;
        let partials = lengths.into_iter().map(|(unit, length)| Some((unit, take(length)?)));
        let partials = partials.collect::<Option<_>>()?;
        bytes.is_empty().then_some(Self { about, partials })
    }
}

/// A worker's request for one round.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct GatherRequest {
    /// The worker's name, with a suffix that distinguishes its concurrent work units.
    pub member: String,
    pub round: u32,
    /// The origin of the worker's sequence of rounds. Partial results are shared only between workers with the same
    /// origin.
    pub from: Digest,
    /// The number of units in the round.
    pub units: u32,
    /// The unit that the worker starts with, unless it is assigned others.
    pub first: u32,
    /// The units whose partial results the worker has, including those in this request.
    pub has: Vec<u32>,
    /// The compute time per unit in this request, in microseconds.
    pub took_us: u64,
    /// True if the worker wants to checkpoint the state after this round.
    pub ends: bool,
    /// True if the round is unsuitable for an all-gather, so each worker should report its partial results
    /// separately. If they are included anyway, the round still completes provided that every unit has its own worker.
    pub apart: bool,
}

/// A db node's response to a [`GatherRequest`].
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct GatherResponse {
    /// True if the worker now has all partial results of the round.
    pub complete: bool,
    /// The units to compute next. They belong to the next round if this one is complete.
    pub todo: Vec<u32>,
    /// True if any worker wants to checkpoint the state after this round, in which case all do.
    pub ends: bool,
}
