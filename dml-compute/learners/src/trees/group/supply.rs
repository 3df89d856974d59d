//! Collects binned chunks from other workers, for a coordinator that will boost alone.
//!
//! A network that is too slow for a group is also slow to carry the table. Other workers have read most chunks for earlier jobs,
//! and a binned chunk has about a sixth of the bytes. The coordinator goes on binning too, so it depends on none of them.

use std::time::{Duration, Instant};

use super::{
    exchange::{Command, Ready, Welcome, decode, encode, unexpected},
    placement::Workload,
};
use crate::{
    WorkError,
    interface::host::{Connection, FitHost, Offer},
    trees::{
        binning::binned::chunks::{BinnedChunk, BinnedChunks},
        boosting::gradient_boosting::BoostingContext,
    },
};

/// The number of chunks that a supplier has at a time, so that it bins one while it sends another.
const CHUNKS_IN_FLIGHT: usize = 2;

const POLL_INTERVAL: Duration = Duration::from_millis(2);

/// A worker that bins chunks for the coordinator.
pub(super) struct Supplier {
    connection: Box<dyn Connection>,
    byte_time: f64,
    /// The chunks that it has binned or cached.
    held: Vec<usize>,
    /// The chunks that it has yet to send, in order.
    requested: Vec<usize>,
    /// False until its [`Ready`] has been read.
    is_ready: bool,
}

impl Supplier {
    /// Returns the supplier for an assistant that is ready, and has `binned` chunks.
    pub(super) fn of_assistant(offer: Offer, binned: Vec<usize>) -> Self {
        Self {
            connection: offer.connection,
            byte_time: 1.0 / offer.bandwidth,
            held: [binned, offer.cached_chunks].concat(),
            requested: Vec::new(),
            is_ready: true,
        }
    }

    /// Accepts an offer, if the worker has any chunks.
    pub(super) fn accept(context: BoostingContext, mut offer: Offer) -> Option<Self> {
        offer.cached_chunks.first()?;
        offer.connection.send(&[]).ok()?;
        offer.connection.send(&encode(&Welcome { bins: context.bins, chunks: 0 })).ok()?;
        Some(Self { is_ready: false, ..Self::of_assistant(offer, Vec::new()) })
    }

    /// Requests more of the `unassigned` chunks, and removes them from that list.
    fn request(&mut self, unassigned: &mut Vec<usize>) -> Result<(), WorkError> {
        while self.requested.len() < CHUNKS_IN_FLIGHT
            && let Some(at) = unassigned.iter().rposition(|chunk| self.held.contains(chunk))
        {
            let chunk = unassigned.remove(at);
            self.requested.push(chunk);
            self.connection.send(&encode(&Command::Bin(chunk)))?;
        }
        Ok(())
    }

    /// Adds the chunks that have arrived, and returns their number.
    fn receive(&mut self, width: usize, chunks: &mut BinnedChunks) -> Result<usize, WorkError> {
        let mut count = 0;
        while let Some(message) = self.connection.receive(Duration::ZERO)? {
            if !self.is_ready {
                decode::<Ready>(&message)?;
                self.is_ready = true;
                continue;
            }
            let binned: BinnedChunk = decode(&message)?;
            if self.requested.is_empty() || !binned.has_width(width) {
                return Err(unexpected());
            }
            chunks.insert(self.requested.remove(0), binned);
            count += 1;
        }
        Ok(count)
    }
}

/// Completes `chunks`, or returns once no supplier is left. `recruit` returns further suppliers.
pub(super) fn collect(
    context: BoostingContext,
    host: &dyn FitHost,
    workload: &Workload,
    recruit: &mut dyn FnMut() -> Vec<Supplier>,
    chunks: &mut BinnedChunks,
) -> Result<(), WorkError> {
    let BoostingContext { fit, bins, .. } = context;
    let mut suppliers = recruit();
    let binners = bins.binners();
    let cached = host.cached_chunks();
    let mut own_seconds = 0.0;
    let mut waiting_since = Instant::now();
    while !suppliers.is_empty() {
        fit.check_interrupt()?;
        suppliers.extend(recruit());
        let mut arrived = 0;
        suppliers.retain_mut(|supplier| {
            supplier.receive(bins.width(), chunks).map(|count| arrived += count).is_ok()
        });
        let missing = Vec::from_iter((0..workload.chunks).filter(|chunk| !chunks.contains(*chunk)));
        if missing.is_empty() {
            break;
        }

        let is_requested =
            |chunk: &usize| suppliers.iter().any(|supplier| supplier.requested.contains(chunk));
        let mut unassigned = Vec::from_iter(missing.iter().copied().filter(|chunk| !is_requested(chunk)));
        suppliers.retain_mut(|supplier| supplier.request(&mut unassigned).is_ok());

        // A connection delivers little unless it is read, so reading gets the time that the requests need on the network.
        if arrived > 0 {
            waiting_since = Instant::now();
        }
        if waiting_since.elapsed() < reading_time(&suppliers, workload, own_seconds) {
            std::thread::sleep(POLL_INTERVAL);
            continue;
        }

        let mut window = if unassigned.is_empty() { missing } else { unassigned };
        let is_held = |chunk: &usize| suppliers.iter().any(|supplier| supplier.held.contains(chunk));
        window.sort_by_cached_key(|chunk| (!cached.contains(chunk), is_held(chunk)));
        window.truncate(rayon::current_num_threads());
        let started = Instant::now();
        chunks.bin(fit.rows, &binners, &window, false)?;
        own_seconds = started.elapsed().as_secs_f64() / window.len() as f64;
        waiting_since = Instant::now();
    }
    Ok(())
}

/// Returns the time for a chunk from each busy supplier that can send one in less than the coordinator's `own_seconds`.
fn reading_time(suppliers: &[Supplier], workload: &Workload, own_seconds: f64) -> Duration {
    let busy = suppliers.iter().filter(|supplier| !supplier.requested.is_empty());
    let transfers = busy.map(|supplier| workload.binned_chunk_bytes * supplier.byte_time);
    Duration::from_secs_f64(
        transfers.filter(|seconds| *seconds < own_seconds).fold(0.0, |sum, seconds| sum + seconds),
    )
}
