//! Wire format of the all-gather through which workers exchange partial results.

use std::time::Duration;

use axum::body::Bytes;
use dml_core::Digest;
use serde::{Deserialize, Serialize, de::DeserializeOwned};

/// The path, without the job.
pub(crate) const PATH: &str = "/v1/allgather";

/// How many bytes of partials are kept; the oldest rounds go first.
pub(crate) const MAX_BYTES: usize = 32 << 20;

/// What is said with partials is no longer than this, nor is the name of who says it.
const MAX_HEADER_BYTES: usize = 256 << 10;

/// How long an answer may be kept back.
pub(crate) const MAX_WAIT: Duration = Duration::from_secs(1);

/// Partials by their units, with what is said of them.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct GatherFrame<T> {
    pub(crate) about: T,
    pub(crate) partials: Vec<(u32, Bytes)>,
}

impl<T: Serialize + DeserializeOwned> GatherFrame<T> {
    /// The length of a head in JSON, the head, and the partials one after the other: in pieces, as all wait while it is copied.
    pub(crate) fn encode(&self) -> Vec<Bytes> {
        let lengths: Vec<(u32, usize)> =
            self.partials.iter().map(|(unit, bytes)| (*unit, bytes.len())).collect();
        let head = serde_json::to_vec(&(&self.about, lengths)).expect("heads have string keys");
        let head = [&(head.len() as u32).to_le_bytes(), &head[..]].concat().into();
        std::iter::once(head).chain(self.partials.iter().map(|(_, bytes)| bytes.clone())).collect()
    }

    /// None if it is no such parcel.
    pub(crate) fn decode(mut packed: Bytes) -> Option<Self> {
        let mut take = |length: usize| (length <= packed.len()).then(|| packed.split_to(length));
        let length = u32::from_le_bytes(take(4)?.as_ref().try_into().ok()?) as usize;
        let said = take(length).filter(|said| said.len() <= MAX_HEADER_BYTES)?;
        let (about, lengths): (T, Vec<(u32, usize)>) = serde_json::from_slice(&said).ok()?;
        let partials = lengths.into_iter().map(|(unit, length)| Some((unit, take(length)?)));
        let partials = partials.collect::<Option<_>>()?;
        packed.is_empty().then_some(Self { about, partials })
    }
}

/// What a worker says of a round.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct GatherRequest {
    /// The worker, and what tells several pieces in its hands apart.
    pub(crate) member: String,
    pub(crate) round: u32,
    /// The origin of its rounds: partials may be for those alone who have the same.
    pub(crate) from: Digest,
    /// How many units the round has.
    pub(crate) units: u32,
    /// The unit that it begins with, if nothing else is known.
    pub(crate) first: u32,
    /// Of which units it has the partials, those that it sends among them.
    pub(crate) has: Vec<u32>,
    /// How long it took to compute one of those that it sends.
    pub(crate) took_us: u64,
    /// Whether it wants to bring the state that follows from this round.
    pub(crate) ends: bool,
    /// Whether this round is none to meet for: each had better report its partials.
    pub(crate) apart: bool,
}

/// What a worker is told.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct GatherResponse {
    /// Whether it has all partials of the round now.
    pub(crate) complete: bool,
    /// The units to compute next: of the next round if this one is complete.
    pub(crate) todo: Vec<u32>,
    /// Whether somebody wants to bring the state that follows from this round: all do then.
    pub(crate) ends: bool,
}
