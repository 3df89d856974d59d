//! Lets code that learns its memory needs from the data, such as a parser, announce them to the thread's caller.
//!
//! On a thread without a [`Meter`], every announcement succeeds.

use std::{
    cell::RefCell,
    fmt, io,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
};

thread_local! {
    static CURRENT: RefCell<Option<Arc<Meter>>> = const { RefCell::new(None) };
}

/// The purpose of some memory. A meter adds up the peaks of all purposes.
#[derive(Debug, Clone, Copy)]
pub enum Purpose {
    /// The chunks on their way through a table reader. Unlike the others, this is a generous estimate.
    Buffers,
    /// What a format keeps in memory, such as pages or shared strings.
    Decoder,
    /// Footers and dictionaries.
    Metadata,
    /// Decoded rows or values.
    Rows,
    /// Intermediate results.
    Computation,
    /// A tree of JSON values.
    Json,
    /// The encoded result.
    Output,
}

/// The memory that a computation needs in all.
#[derive(Debug, Clone, Copy)]
pub struct Demand {
    /// The bytes for [`Purpose::Buffers`].
    pub buffers: u64,
    /// The bytes for all other purposes.
    pub data: u64,
    /// `false` on a thread of a shared pool, which must not block.
    pub can_wait: bool,
}

/// Reserves memory, or returns the reason why it cannot.
pub type Reserve = Box<dyn Fn(Demand) -> io::Result<()> + Send + Sync>;

/// The announced memory of one computation.
pub struct Meter {
    reserve: Reserve,
    peaks: [AtomicU64; Purpose::Output as usize + 1],
}

impl Meter {
    /// Runs `work`, and calls `reserve` whenever it needs more memory than before.
    pub fn run<T>(reserve: Reserve, work: impl FnOnce() -> T) -> T {
        struct Restore(Option<Arc<Meter>>);
        impl Drop for Restore {
            fn drop(&mut self) {
                CURRENT.set(self.0.take());
            }
        }
        let _restore = Restore(CURRENT.replace(Some(Arc::new(Self { reserve, peaks: Default::default() }))));
        work()
    }

    /// Returns this thread's meter, for use on other threads.
    pub fn current() -> Option<Arc<Self>> {
        CURRENT.with_borrow(Clone::clone)
    }

    /// Like [`require`], but never blocks.
    pub fn try_require(&self, purpose: Purpose, bytes: u64) -> io::Result<()> {
        self.raise(purpose, bytes, false)
    }

    fn raise(&self, purpose: Purpose, bytes: u64, can_wait: bool) -> io::Result<()> {
        let mut peaks = self.peaks.each_ref().map(|peak| peak.load(Relaxed));
        if bytes > peaks[purpose as usize] {
            peaks[purpose as usize] = bytes;
            let [buffers, data @ ..] = peaks;
            (self.reserve)(Demand {
                buffers,
                data: data.into_iter().fold(0, u64::saturating_add),
                can_wait,
            })?;
            self.peaks[purpose as usize].fetch_max(bytes, Relaxed);
        }
        Ok(())
    }
}

impl fmt::Debug for Meter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Meter").field("peaks", &self.peaks).finish_non_exhaustive()
    }
}

/// Announces that this thread is about to hold `bytes` for `purpose`. It may block until they are free.
pub fn require(purpose: Purpose, bytes: u64) -> io::Result<()> {
    Meter::current().map_or(Ok(()), |meter| meter.raise(purpose, bytes, true))
}
