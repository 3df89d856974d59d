//! A simulated machine: its db node while it is running, its disk and its clocks.

use alloc::{boxed::Box, collections::BTreeMap, vec::Vec};
use core::{net::SocketAddr, time::Duration};

use super::disk::SimulatedDisk;
use crate::{
    member::{KnownMember, Member, NodeId},
    node::{Event, NameDigests, Node},
    seeded_rng::SeededRng,
};

/// A node's clocks. The monotonic clock counts from the node's start and drifts by `ppm` parts per million.
#[derive(Default)]
pub(super) struct Clock {
    started: Duration,
    ppm: i64,
    /// Error of the wall clock in milliseconds.
    pub(super) wall_offset_ms: i64,
}

impl Clock {
    /// Converts simulation time to the node's monotonic time.
    pub(super) fn read(&self, now: Duration) -> Duration {
        let elapsed = (now - self.started).as_micros() as i64;
        Duration::from_micros((elapsed + elapsed * self.ppm / 1_000_000) as u64)
    }

    /// Returns a simulation time by which the node's monotonic clock has reached `local`.
    pub(super) fn to_global(&self, local: Duration) -> Duration {
        let local = local.as_micros() as i128;
        let elapsed = local * 1_000_000 / i128::from(1_000_000 + self.ppm) + 2;
        self.started + Duration::from_micros(elapsed as u64)
    }

    /// Leaves a period that has just ended out of the monotonic time.
    pub(super) fn skip(&mut self, period: Duration) {
        self.started += period;
    }

    /// Returns the node's wall clock time in milliseconds since the Unix epoch.
    pub(super) fn wall(&self, now: Duration) -> u64 {
        1_800_000_000_000_u64.saturating_add_signed(now.as_millis() as i64 + self.wall_offset_ms)
    }
}

/// An event that is queued until a paused node resumes.
pub(super) struct DeferredEvent {
    pub(super) event: Box<Event>,
    pub(super) from: Option<usize>,
    pub(super) fetched: bool,
}

/// A simulated machine.
pub(super) struct Host {
    pub(super) node: Option<Node>,
    pub(super) me: Member,
    /// A counter that changes with every start and stop, even across disk loss. Used to drop events for an earlier
    /// process.
    pub(super) incarnation: u64,
    pub(super) disk: SimulatedDisk,
    pub(super) clock: Clock,
    /// The time at which the process was paused, if it is.
    pub(super) paused_since: Option<Duration>,
    pub(super) inbox: Vec<DeferredEvent>,
    /// The peers that have been reported to this node as active.
    pub(super) view: BTreeMap<NodeId, Member>,
    /// All members that this node has ever known, including itself. The runtime persists them.
    pub(super) known_members: Vec<KnownMember>,
    /// The removed nodes that the runtime has persisted.
    pub(super) removed: Vec<NodeId>,
    /// The names that the runtime has persisted.
    pub(super) names: Vec<NameDigests>,
    /// The time until which all messages from other db nodes are lost.
    pub(super) loses_messages_until: Duration,
    /// The time of the next scheduled tick.
    pub(super) tick_at: Option<Duration>,
    /// Number of consecutive ticks that requested another tick immediately. See `MAX_IDLE_TICKS`.
    pub(super) idle_ticks: u32,
    /// Number of events ingested since the node last acted.
    pub(super) ingested: u32,
    /// `true` if those events include a response from another node.
    pub(super) is_relaying: bool,
    /// The last time that the runtime reported the disk as full, as slow or as healthy again.
    pub(super) full_at: Option<Duration>,
    /// If set, the process crashes during its next write. `true` means that the write is torn.
    pub(super) crash_on_write: Option<bool>,
}

impl Host {
    /// Creates a host that has not started yet.
    pub(super) fn new(rng: &mut SeededRng, address: SocketAddr) -> Self {
        Self {
            node: None,
            me: Member { id: NodeId::new(rng.next_u64()), address, generation: 0 },
            incarnation: 0,
            disk: SimulatedDisk::default(),
            clock: Clock::default(),
            paused_since: None,
            inbox: Vec::new(),
            view: BTreeMap::new(),
            known_members: Vec::new(),
            removed: Vec::new(),
            names: Vec::new(),
            loses_messages_until: Duration::ZERO,
            tick_at: None,
            idle_ticks: 0,
            ingested: 0,
            is_relaying: false,
            full_at: None,
            crash_on_write: None,
        }
    }

    /// Sets the drift of the monotonic clock. Call it before the node starts.
    pub(super) fn set_drift(&mut self, ppm: i64) {
        self.clock.ppm = ppm;
    }

    /// Creates the node `me` from the durable state.
    pub(super) fn load(&self, me: Member, settings: &crate::node::Settings) -> Node {
        let records = self.disk.keys().iter().map(|(id, record)| (*id, record.clone()));
        let mut node = Node::new(settings.clone(), me, records);
        node.restore_removed(self.removed.iter().copied());
        node.restore_members(self.known_members.iter().copied());
        node.restore_names(self.names.clone());
        node
    }

    /// Starts the node from its durable state.
    pub(super) fn start(&mut self, now: Duration, settings: &crate::node::Settings) {
        self.me.generation += 1;
        self.incarnation += 1;
        self.clock.started = now;
        self.node = Some(self.load(self.me, settings));
        self.tick_at = None;
        self.paused_since = None;
        self.crash_on_write = None;
        self.idle_ticks = 0;
        self.ingested = 0;
        self.is_relaying = false;
    }

    /// Crashes the process. Only the first `kept` pending writes become durable.
    pub(super) fn stop(&mut self, kept: usize) {
        self.disk.crash(kept);
        self.node = None;
        self.inbox.clear();
        self.view.clear();
        self.paused_since = None;
        self.crash_on_write = None;
        self.incarnation += 1;
    }

    /// Installs an empty disk, which gives the node a new ID. Returns the old disk.
    pub(super) fn replace_disk(&mut self, rng: &mut SeededRng) -> SimulatedDisk {
        self.me = Member { id: NodeId::new(rng.next_u64()), generation: 0, ..self.me };
        self.known_members.clear();
        self.removed.clear();
        self.names.clear();
        core::mem::take(&mut self.disk)
    }

    /// Returns `true` if the node is running and not paused.
    pub(super) fn is_up(&self) -> bool {
        self.node.is_some() && self.paused_since.is_none()
    }

    /// Converts simulation time to the node's monotonic time.
    pub(super) fn now(&self, now: Duration) -> Duration {
        self.clock.read(now)
    }
}
