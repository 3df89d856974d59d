//! The memory budget of a node. Whatever needs much memory reserves it here first.

mod policy;
mod reservation;
#[cfg(test)]
mod tests;

use std::{
    collections::BTreeMap,
    sync::{
        Arc, Mutex, MutexGuard, OnceLock, PoisonError,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
};

pub use dml_memory_limit::{child, meter::Purpose, unused_bytes};
use dml_net_protocol::problem::Problem;
use tokio::sync::Notify;

use self::policy::Holders;
pub use self::{policy::MemoryUse, reservation::Reservation};

/// The memory of a parsed JSON object: at least one node of a B-tree, and so much per member.
const NODE_BYTES: u64 = 640;
const MEMBER_BYTES: u64 = 96;

/// The memory of the machine that an overdraft must leave unused.
const OVERDRAFT_MARGIN: u64 = 256 << 20;

/// A function that takes a number of bytes.
pub type Hook = Box<dyn Fn(u64) + Send + Sync>;

/// Memory that reservations share. Clones refer to the same budget.
#[derive(Clone)]
pub struct MemoryBudget(Arc<Shared>);

struct Shared {
    holders: Mutex<Holders>,
    has_queue: bool,
    /// Notified when a waiter's decision may have changed.
    changed: Notify,
    next_id: AtomicU64,
    refusals: AtomicU64,
    lend: OnceLock<Hook>,
    evict: OnceLock<Hook>,
    unused: OnceLock<fn() -> u64>,
}

impl MemoryBudget {
    /// Creates a budget whose reservations wait for memory. Small ones may exceed it by 20 MiB in all.
    pub fn new(capacity: u64) -> Self {
        Self::create(capacity, true)
    }

    /// Creates a budget that refuses at once what does not fit.
    pub fn without_queue(capacity: u64) -> Self {
        Self::create(capacity, false)
    }

    fn create(capacity: u64, has_queue: bool) -> Self {
        Self(Arc::new(Shared {
            holders: Mutex::new(Holders { capacity, has_lanes: has_queue, by_id: BTreeMap::new() }),
            has_queue,
            changed: Notify::new(),
            next_id: AtomicU64::new(0),
            refusals: AtomicU64::new(0),
            lend: OnceLock::new(),
            evict: OnceLock::new(),
            unused: OnceLock::new(),
        }))
    }

    /// Lends the free memory to a cache, which `resize` must shrink before it returns. It must not use the budget.
    pub fn lend_free_memory(&self, resize: Hook) {
        self.0.lend.get_or_init(|| resize)(self.capacity());
    }

    /// Sets the function that releases this many bytes of [`MemoryUse::Cache`], as far as it can.
    pub fn on_shortage(&self, evict: Hook) {
        self.0.evict.get_or_init(|| evict);
    }

    /// Lets what could never fit into the budget run anyway, if the machine has enough `unused` bytes.
    pub fn allow_overdraft(&self, unused: fn() -> u64) {
        self.0.unused.get_or_init(|| unused);
    }

    /// Returns `true` if the machine can spare this much more, whatever has been reserved.
    pub fn can_overdraw(&self, bytes: u64) -> bool {
        self.0.unused.get().is_some_and(|unused| unused() >= bytes.saturating_add(OVERDRAFT_MARGIN))
    }

    /// Returns an empty reservation. Its place in the queue dates from this call.
    pub fn reservation(&self, purpose: MemoryUse) -> Reservation {
        Reservation::new(self.clone(), self.0.next_id.fetch_add(1, Relaxed), purpose)
    }

    /// Returns a reservation for a generous estimate; see [`Reservation::grow_toward`].
    pub async fn reserve_toward(&self, purpose: MemoryUse, bytes: u64) -> Result<Reservation, Problem> {
        let reservation = self.reservation(purpose);
        reservation.grow_toward(bytes).await?;
        Ok(reservation)
    }

    pub fn capacity(&self) -> u64 {
        self.lock().capacity
    }

    /// Returns the largest reservation that fits beside the deployed models.
    pub fn ceiling(&self, purpose: MemoryUse) -> u64 {
        self.lock().ceiling(purpose)
    }

    pub fn used(&self, purpose: MemoryUse) -> u64 {
        self.lock().sum(|holder| holder.purpose == purpose)
    }

    /// Returns the number of reservations that are waiting.
    pub fn waiting(&self) -> u64 {
        self.lock().waiters().count() as u64
    }

    /// Returns the number of times that memory was refused because others held it.
    pub fn refusals(&self) -> u64 {
        self.0.refusals.load(Relaxed)
    }

    fn lock(&self) -> MutexGuard<'_, Holders> {
        self.0.holders.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Announces memory to the reservation that [meters](Reservation::metered) this thread.
pub fn require(purpose: Purpose, bytes: u64) -> Result<(), Problem> {
    let required = dml_memory_limit::meter::require(purpose, bytes);
    required.map_err(|error| error.downcast().unwrap_or_else(|other| Problem::internal(other.to_string())))
}

/// Estimates the memory for a table as JSON values and as their text.
pub fn json_table_bytes(rows: usize, columns: usize) -> u64 {
    /// A member's name, and its name and value in a text that grows by doubling.
    const TEXT_BYTES: u64 = 80;
    rows as u64 * (NODE_BYTES.max(MEMBER_BYTES * columns as u64) + TEXT_BYTES * columns as u64)
}

/// Estimates the memory for parsing a JSON text, or a chunk of one, into a tree of values.
pub fn parsed_json_bytes(text: &[u8]) -> u64 {
    const VALUE_BYTES: u64 = 32;
    let count = |byte| memchr::memchr_iter(byte, text).count() as u64;
    let members = count(b':');
    let objects = (NODE_BYTES * count(b'{').min(members)).max(MEMBER_BYTES * members);
    2 * text.len() as u64 + VALUE_BYTES * count(b',').saturating_sub(members) + objects
}
