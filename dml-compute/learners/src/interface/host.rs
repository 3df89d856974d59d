//! What a worker offers to a fit besides its rows: memory, a disk and other workers.
//!
//! None of it may affect a result, and a fit must be able to finish without the other workers.

use std::{any::Any, net::SocketAddr, sync::Arc, time::Duration};

use dml_core::Digest;
use serde::{Deserialize, Serialize};

use crate::WorkError;

/// The worker that runs a fit, or that assists with it.
pub trait FitHost: Sync {
    /// Removes and returns what the previous round passed to [`Self::keep_session`].
    fn take_session(&self) -> Option<Box<dyn Any + Send>>;

    /// Keeps a value for as long as this worker goes on with the fit. Unlike a cached one, it is never evicted.
    fn keep_session(&self, session: Box<dyn Any + Send>);

    /// Reserves up to `bytes` of memory for the whole work unit, and returns how much it now has.
    fn reserve(&self, bytes: u64) -> u64;

    /// Returns true if there is a place for this many bytes that do not fit in memory.
    fn can_spill(&self, bytes: u64) -> bool;

    /// Returns that place, to a fit that is about to use it.
    fn spill_store(&self) -> Option<Arc<dyn SpillStore>>;

    /// Returns this worker's recent speed, in millions of additions to a histogram per second.
    fn speed(&self) -> u32;

    /// Measures that speed again.
    fn measure_speed(&self);

    /// Returns the chunks that this worker need not download, in ascending order.
    fn cached_chunks(&self) -> Vec<usize>;

    /// Invites the workers that have no open invitation to assist. Each makes an [`Offer`] once it is idle.
    fn invite(&self);

    /// Returns true if an invited worker may still make an offer.
    fn awaits_offers(&self) -> bool;

    /// Removes and returns the offers that have arrived.
    fn take_offers(&self) -> Vec<Offer>;

    /// Records that a worker was left out because of the network.
    fn report_slow_network(&self);

    /// Connects two assistants, which must both call this with the same `epoch`.
    fn connect(&self, epoch: u64, peer: &Peer) -> Result<Box<dyn Connection>, WorkError>;

    /// Returns true if this assistant has other work to do.
    fn wants_to_leave(&self) -> bool;
}

/// A fit's host, and the memory that it has for the rows.
#[derive(Clone, Copy)]
pub struct Hosting<'a> {
    /// The worker.
    pub host: &'a dyn FitHost,
    /// The bytes for all data that grows with the rows, or `None` if the whole table fits.
    pub row_memory: Option<u64>,
    /// False if the fit may exceed the worker's memory even so. A coordinator was admitted, and runs anyway.
    pub has_room: bool,
    /// Identifies the fit's rows and their encoding.
    pub rows_key: Digest,
}

/// Another worker.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Peer {
    /// Its name, which a connection verifies.
    pub name: String,
    /// The address that it advertises.
    pub address: SocketAddr,
}

/// An idle worker's offer to assist with a fit. The first message on its connection accepts the offer.
pub struct Offer {
    /// The worker.
    pub peer: Peer,
    /// See [`FitHost::speed`].
    pub speed: u32,
    /// The measured round-trip time.
    pub round_trip: Duration,
    /// The measured bandwidth, in bytes per second.
    pub bandwidth: f64,
    /// The chunks that it need not download.
    pub cached_chunks: Vec<usize>,
    /// The connection to it.
    pub connection: Box<dyn Connection>,
}

/// An ordered stream of messages to and from another worker. A lost one gives [`WorkError::Unavailable`].
pub trait Connection: Send {
    /// Sends a message without waiting for the other side to read it.
    fn send(&mut self, message: &[u8]) -> Result<(), WorkError>;

    /// Returns the next message, or `None` if none arrives within `timeout`.
    fn receive(&mut self, timeout: Duration) -> Result<Option<Vec<u8>>, WorkError>;
}

/// Private disk space.
pub trait SpillStore: Send + Sync {
    /// Stores bytes until the result is dropped.
    fn write(&self, bytes: &[u8]) -> Result<Box<dyn Spilled>, WorkError>;
}

/// Bytes in a [`SpillStore`].
pub trait Spilled: Send + Sync {
    /// Reads the bytes, and checks them against their digest.
    fn read(&self) -> Result<Vec<u8>, WorkError>;
}
