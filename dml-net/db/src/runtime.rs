//! The event loop around the db node state machine: waits for an event or a deadline, passes it to the state
//! machine, and performs the effects.
//!
//! Writes use group commit: while one is in progress, the following ones accumulate and are committed
//! together.

use std::{
    collections::{BTreeMap, HashMap},
    pin::Pin,
    sync::{
        Arc, Mutex, Weak,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use dml_core::{
    Digest, Node, NodeId, Record,
    node::{
        Assignment, Authority, Call, Effect, Envelope, Event, Message, Remembered, Request, Response, Ticket,
        WorkOutcome,
    },
};
use dml_net_transport::telemetry::trace::Trace;
use dml_store::{Store, StoreError};
use tokio::{
    sync::{mpsc, oneshot, watch},
    task::{JoinHandle, unconstrained},
    time::Instant,
};

use crate::{
    DbError, MEMBERS_KEY, NAMES_KEY, REMOVED_KEY,
    admission::Admission,
    disk_health::DiskHealth,
    membership::{Change, Membership},
    messaging::MessageSender,
    metrics::DbMetrics,
    unwrap_join,
};

/// Capacity of the inbox. When it is full, senders wait.
const INBOX_CAPACITY: usize = 1024;

/// Interval at which a starting node checks whether it has reached its peers.
const JOIN_POLL_INTERVAL: Duration = Duration::from_millis(5);

/// Maximum number of times the loop yields to collect more messages before it acts.
const MAX_BATCHING_YIELDS: usize = 4;

/// The time after which the loop stops yielding. On an overloaded node, each yield waits for thousands of tasks.
const MAX_BATCHING_TIME: Duration = Duration::from_millis(5);

/// Maximum time for which the loop sleeps while there are leases. A longer gap between events reveals a stall.
const LEASE_TICK: Duration = Duration::from_millis(200);

/// The shortest delay that counts as a stall.
const MIN_STALL: Duration = Duration::from_millis(100);

/// A blob that was uploaded again this recently is not removed, because a record is about to reference it.
/// This is the minute that the state machine waits after a blob loses its last reference
/// ([`dml_core::node::Settings::blob_grace`]), so any blob uploaded since then is kept. With more, the
/// short-lived results of work units would all be left for the periodic collection.
const BLOB_GRACE: Duration = Duration::from_secs(60);

/// An input to the event loop.
enum InboxMessage {
    Request(Ticket, Box<Call>, PendingRequest),
    /// A request whose caller has stopped waiting, with any work that it was granted.
    Canceled(Ticket, Vec<Assignment>),
    PeerMessage(Box<Envelope>),
    Membership(Change),
    DiskFull(bool),
    Inspect(Box<dyn FnOnce(&Node) + Send>),
    Command(Box<dyn FnOnce(&mut Node) + Send>),
}

/// The reply channel of a request, and the trace that it belongs to.
struct PendingRequest {
    reply: oneshot::Sender<Response>,
    trace: Option<Trace>,
}

/// The event loop's queue of requests, peer messages and notifications.
pub(super) struct Inbox {
    sender: mpsc::Sender<InboxMessage>,
    tickets: AtomicU64,
}

impl Inbox {
    /// Like [`Self::call`], for a request of this node's own.
    pub(super) async fn ask(&self, request: Request) -> Option<Response> {
        self.call(Call::of_cluster(request)).await
    }

    /// Sends a request to the state machine. Returns `None` if the node has stopped. Dropping the future
    /// cancels the request if it is still pending.
    pub(super) async fn call(&self, call: Call) -> Option<Response> {
        let ticket = self.tickets.fetch_add(1, Ordering::Relaxed);
        let (reply, response) = oneshot::channel();
        let requester = PendingRequest { reply, trace: Trace::current() };
        self.sender.send(InboxMessage::Request(ticket, Box::new(call), requester)).await.ok()?;
        let mut guard = CancelOnDrop { ticket: Some(ticket), response, sender: self.sender.clone() };
        let response = (&mut guard.response).await.ok();
        guard.ticket = None;
        response
    }

    /// Delivers a peer's message. The blobs that it references must already be stored locally.
    pub(super) async fn deliver(&self, envelope: Envelope) {
        // One task delivers the requests of all of a peer's workers, so it needs more than one task's share of the runtime.
        // The send fails only if the loop has ended.
        let _ = unconstrained(self.sender.send(InboxMessage::PeerMessage(Box::new(envelope)))).await;
    }

    /// Notifies the state machine of a membership change.
    pub(super) async fn membership_changed(&self, change: Change) {
        let _ = self.sender.send(InboxMessage::Membership(change)).await;
    }

    /// Notifies the state machine that the disk is full or writable again.
    pub(super) async fn set_disk_full(&self, full: bool) {
        let _ = self.sender.send(InboxMessage::DiskFull(full)).await;
    }

    /// Runs a function on the state machine and returns its result, or `None` if the node has stopped.
    pub(super) async fn inspect<T: Send + 'static>(
        &self,
        read: impl FnOnce(&Node) -> T + Send + 'static,
    ) -> Option<T> {
        let (reply, result) = oneshot::channel();
        let inspect = move |node: &Node| {
            // The caller may have been canceled.
            let _ = reply.send(read(node));
        };
        self.sender.send(InboxMessage::Inspect(Box::new(inspect))).await.ok()?;
        result.await.ok()
    }

    /// Waits until the state machine can route requests to as many peers as `first_contact` counts, or has stopped.
    pub(super) async fn wait_for_peers(inbox: Weak<Self>, first_contact: impl Future<Output = usize>) {
        let peers = first_contact.await;
        let has_joined = move |node: &Node| {
            node.members().filter(|(_, is_active)| *is_active).count() >= peers && node.has_all_rows()
        };
        while let Some(inbox) = inbox.upgrade()
            && inbox.inspect(has_joined).await == Some(false)
        {
            tokio::time::sleep(JOIN_POLL_INTERVAL).await;
        }
    }

    /// Changes a setting of the state machine, without waiting for that.
    pub(super) fn configure(&self, change: fn(&mut Node)) {
        send_soon(&self.sender, InboxMessage::Command(Box::new(change)));
    }

    /// Like [`Self::inspect`], for a function that changes the state machine. The loop then performs the effects.
    pub(super) async fn command<T: Send + 'static>(
        &self,
        change: impl FnOnce(&mut Node) -> T + Send + 'static,
    ) -> Option<T> {
        let (reply, result) = oneshot::channel();
        let command = move |node: &mut Node| drop(reply.send(change(node)));
        self.sender.send(InboxMessage::Command(Box::new(command))).await.ok()?;
        result.await.ok()
    }
}

/// A guard that cancels a pending request when it is dropped.
struct CancelOnDrop {
    ticket: Option<Ticket>,
    response: oneshot::Receiver<Response>,
    sender: mpsc::Sender<InboxMessage>,
}

impl Drop for CancelOnDrop {
    fn drop(&mut self) {
        let Some(ticket) = self.ticket else { return };
        // From here on, the loop sees that a response is undeliverable. It may have sent one already.
        self.response.close();
        let canceled = InboxMessage::Canceled(ticket, assignments(self.response.try_recv().ok()));
        send_soon(&self.sender, canceled);
    }
}

/// Queues a message without waiting, even if the inbox is full.
fn send_soon(sender: &mpsc::Sender<InboxMessage>, message: InboxMessage) {
    if let Err(mpsc::error::TrySendError::Full(message)) = sender.try_send(message)
        && let Ok(runtime) = tokio::runtime::Handle::try_current()
    {
        let sender = sender.clone();
        runtime.spawn(async move { drop(sender.send(message).await) });
    }
}

/// Returns the work that a response grants.
fn assignments(response: Option<Response>) -> Vec<Assignment> {
    if let Some(Response::Work(work)) = response { work } else { Vec::new() }
}

/// Starts the event loop. If the loop fails, the watch channel receives the error.
pub(super) fn spawn(
    node: Node,
    store: Arc<dyn Store>,
    membership: Option<Membership>,
    message_sender: Option<MessageSender>,
    metrics: Arc<DbMetrics>,
    disk_health: DiskHealth,
    admission: Arc<Admission>,
) -> (Inbox, watch::Receiver<Option<Arc<DbError>>>) {
    let (sender, receiver) = mpsc::channel(INBOX_CAPACITY);
    let (error_sender, fatal_error) = watch::channel(None);
    if let Some(membership) = &membership {
        membership.add_removed(node.removed().iter().copied());
    }
    let state = EventLoop {
        node,
        store,
        membership,
        message_sender,
        metrics,
        disk_health,
        admission,
        divergences: 0,
        start: Instant::now(),
        last_event: Duration::ZERO,
        congested: Duration::ZERO,
        last_forwarded: 0,
        pending_requests: HashMap::new(),
        queued_writes: Default::default(),
        members: Arc::default(),
        members_write_lock: Arc::default(),
        members_write: None,
        writing: None,
    };
    tokio::spawn(async move {
        if let Err(error) = state.run(receiver).await {
            if matches!(error, DbError::Removed) {
                tracing::info!("db node is stopping, because it has been removed from the cluster");
            } else {
                tracing::error!(%error, "db node is stopping on a fatal error");
            }
            error_sender.send_replace(Some(Arc::new(error)));
        }
    });
    (Inbox { sender, tickets: AtomicU64::new(1) }, fatal_error)
}

struct EventLoop {
    node: Node,
    store: Arc<dyn Store>,
    membership: Option<Membership>,
    message_sender: Option<MessageSender>,
    metrics: Arc<DbMetrics>,
    disk_health: DiskHealth,
    admission: Arc<Admission>,
    divergences: u64,
    start: Instant,
    /// The time of the last event, since `start`.
    last_event: Duration,
    /// The time in which renewals may have been held up, and by which the leases have yet to be extended.
    congested: Duration,
    /// The highest ticket of a request to a peer.
    last_forwarded: Ticket,
    pending_requests: HashMap<Ticket, PendingRequest>,
    /// Writes queued behind the one in progress: their sequence numbers, and the records to write (`None` to
    /// delete). A record that changed several times is written once, and buffered once while the disk is
    /// full.
    queued_writes: (Vec<u64>, BTreeMap<Digest, Option<Record>>),
    /// The latest members to persist, with the removed nodes and the names.
    members: Arc<Mutex<Remembered>>,
    /// Lock held while the member list is written, so that an older list never overwrites a newer one.
    members_write_lock: Arc<Mutex<()>>,
    /// The latest write of the member list.
    members_write: Option<JoinHandle<()>>,
    /// The commit in progress, and the sequence numbers of the writes that it makes durable.
    writing: Option<(Vec<u64>, CommitFuture)>,
}

/// A commit in progress.
type CommitFuture = Pin<Box<dyn Future<Output = Result<(), StoreError>> + Send>>;

impl EventLoop {
    async fn run(mut self, mut inbox: mpsc::Receiver<InboxMessage>) -> Result<(), DbError> {
        loop {
            let lease_tick = self.node.has_leases().then_some(self.last_event + LEASE_TICK);
            let deadline = self.node.deadline(self.start.elapsed()).into_iter().chain(lease_tick).min();
            let sleep = async {
                match deadline {
                    Some(at) => tokio::time::sleep_until(self.start + at).await,
                    None => std::future::pending().await,
                }
            };
            let written = async {
                match &mut self.writing {
                    Some((_, write)) => write.await,
                    None => std::future::pending().await,
                }
            };
            tokio::select! {
                message = inbox.recv() => {
                    let Some(message) = message else { return self.finish().await };
                    self.handle_message(message)?;
                }
                result = written => {
                    result?;
                    let (writes, _) = self.writing.take().expect("a commit has just finished");
                    writes.into_iter().for_each(|write| self.ingest(Event::Persisted(write)));
                }
                () = sleep => self.ingest(Event::Tick),
            }
            // Yield to tasks that are about to send, so that their requests join the same commit.
            let batch_start = Instant::now();
            for _ in
                (0..MAX_BATCHING_YIELDS).take_while(|n| *n == 0 || batch_start.elapsed() < MAX_BATCHING_TIME)
            {
                tokio::task::yield_now().await;
                let Ok(message) = inbox.try_recv() else { break };
                self.handle_message(message)?;
                for _ in 0..INBOX_CAPACITY {
                    let Ok(message) = inbox.try_recv() else { break };
                    self.handle_message(message)?;
                }
            }
            self.act();
            self.write();
            if self.node.is_removed() {
                // Once the removal is stored, the node refuses to start again.
                if let Some(write) = self.members_write.take() {
                    unwrap_join(write.await).await;
                }
                return Err(DbError::Removed);
            }
        }
    }

    /// Completes the remaining writes after the inbox has closed.
    async fn finish(mut self) -> Result<(), DbError> {
        while let Some((_, write)) = self.writing.take() {
            write.await?;
            self.write();
        }
        Ok(())
    }

    fn handle_message(&mut self, message: InboxMessage) -> Result<(), DbError> {
        match message {
            InboxMessage::Request(ticket, call, requester) => {
                self.pending_requests.insert(ticket, requester);
                let time_ms = dml_net_protocol::clock::cluster_time().as_millis() as u64;
                let Call { authority, request } = *call;
                self.ingest(Event::Request { ticket, request, authority, time_ms });
            }
            InboxMessage::Canceled(ticket, work) => {
                self.pending_requests.remove(&ticket);
                self.ingest(Event::Gone(ticket));
                self.release(work);
            }
            InboxMessage::PeerMessage(envelope) => {
                if envelope.is_congested {
                    self.admission.on_peer_congested();
                }
                self.ingest(Event::Letter(*envelope));
            }
            InboxMessage::Membership(Change::Active(member)) => {
                if let Some(message_sender) = &self.message_sender {
                    message_sender.connect(member);
                }
                self.ingest(Event::Active(member));
            }
            InboxMessage::Membership(Change::Inactive { id, .. }) => {
                if let Some(message_sender) = &self.message_sender {
                    message_sender.disconnect(id);
                }
                self.ingest(Event::Inactive(id));
            }
            InboxMessage::Membership(Change::Copied(original)) => {
                return Err(DbError::Copied(original.address));
            }
            InboxMessage::DiskFull(full) => self.ingest(Event::Full(full)),
            InboxMessage::Inspect(inspect) => inspect(&self.node),
            InboxMessage::Command(command) => {
                // The tick gives the state machine the current time.
                self.ingest(Event::Tick);
                command(&mut self.node);
            }
        }
        Ok(())
    }

    fn ingest(&mut self, event: Event) {
        let now = self.start.elapsed();
        let delay = now.saturating_sub(self.last_event + LEASE_TICK);
        if delay >= MIN_STALL {
            self.node.on_stall(now, delay);
        }
        if self.admission.may_miss_workers() {
            self.congested += now - self.last_event - delay;
        }
        if self.congested >= MIN_STALL {
            self.node.on_congestion(now, std::mem::take(&mut self.congested));
        }
        self.last_event = now;
        self.node.ingest(now, event);
    }

    /// Performs the effects of all events ingested so far.
    fn act(&mut self) {
        let mut outgoing: BTreeMap<NodeId, Vec<Envelope>> = BTreeMap::new();
        let mut effects = self.node.act();
        while !effects.is_empty() {
            let mut undelivered = Vec::new();
            for effect in effects {
                match effect {
                    Effect::Persist { write, records } => {
                        self.queued_writes.0.push(write);
                        self.queued_writes.1.extend(records);
                    }
                    Effect::Reply(ticket, response) => undelivered.extend(self.reply(ticket, response)),
                    Effect::Discard(blobs) => self.discard(blobs),
                    Effect::Remember(remembered) => self.persist_members(remembered),
                    Effect::Send { to, letter: mut envelope } => {
                        envelope.is_congested =
                            matches!(envelope.message, Message::Ask { .. } | Message::Answer { .. })
                                && self.admission.sees_delays();
                        // Under congestion, the first copy is probably still queued. If not, the worker retries.
                        if repeats_worker_request(&envelope.message, &mut self.last_forwarded)
                            && self.admission.is_congested()
                        {
                            continue;
                        }
                        envelope.trace = self.trace(&envelope).map(|trace| trace.traceparent());
                        outgoing.entry(to).or_default().push(envelope);
                    }
                }
            }
            if undelivered.is_empty() {
                break;
            }
            // Releasing undelivered work can produce further effects, hence the loop.
            self.release(undelivered);
            effects = self.node.act();
        }
        if let Some(message_sender) = &self.message_sender {
            outgoing.into_iter().for_each(|(to, outgoing)| message_sender.send(to, outgoing));
        }
        if self.node.divergences() > self.divergences {
            self.divergences = self.node.divergences();
            tracing::error!(
                count = self.divergences,
                "two results of the same work unit differ: a machine, a disk or a learner is faulty"
            );
        }
    }

    /// Returns the trace of the request that a message forwards.
    fn trace(&self, envelope: &Envelope) -> Option<Trace> {
        let Message::Ask { ticket, .. } = &envelope.message else { return None };
        self.pending_requests.get(&self.node.originating_ticket(*ticket)?)?.trace
    }

    /// Sends a response. Returns the assignments in it if the caller is no longer waiting.
    fn reply(&mut self, ticket: Ticket, response: Response) -> Vec<Assignment> {
        let undelivered = match self.pending_requests.remove(&ticket) {
            Some(requester) => requester.reply.send(response).err(),
            None => Some(response),
        };
        assignments(undelivered)
    }

    /// Releases the leases of undelivered assignments.
    fn release(&mut self, work: Vec<Assignment>) {
        for assignment in work {
            let outcome = WorkOutcome::Released { pause_ms: 0 };
            let request = Request::report(assignment.lease, outcome);
            self.ingest(Event::Request { ticket: 0, request, authority: Authority::Cluster, time_ms: 0 });
        }
    }

    /// Starts the next commit, unless one is in progress.
    fn write(&mut self) {
        if self.writing.is_some() || self.queued_writes.0.is_empty() {
            return;
        }
        let (writes, latest) = std::mem::take(&mut self.queued_writes);
        let batch: Vec<_> =
            latest.into_iter().map(|(id, record)| (id, record.map(|record| record.to_bytes()))).collect();
        let write =
            commit(self.store.clone(), Arc::new(batch), self.metrics.clone(), self.disk_health.clone());
        self.writing = Some((writes, Box::pin(write)));
    }

    /// Persists the members, the removed nodes and the names. After a failure, other nodes supply them at the next start.
    fn persist_members(&mut self, remembered: Remembered) {
        if let Some(membership) = &self.membership {
            for id in remembered.removed.iter().filter(|id| !membership.is_removed(**id)) {
                tracing::info!(%id, "a db node is no longer a member");
            }
            membership.add_removed(remembered.removed.iter().copied());
        }
        let store = self.store.clone();
        let latest = self.members.clone();
        let write_lock = self.members_write_lock.clone();
        *latest.lock().expect("lock poisoned") = remembered;
        self.members_write = Some(tokio::task::spawn_blocking(move || {
            // A later writer reads the same list or a newer one. The lock is separate from `latest`, so that
            // the event loop never waits for the disk.
            let _guard = write_lock.lock().expect("lock poisoned");
            let Remembered { removed, members, names } = latest.lock().expect("lock poisoned").clone();
            // The removals go first, so that a node is never in neither list.
            let written = save_list(&*store, REMOVED_KEY, &removed)
                .and_then(|()| save_list(&*store, MEMBERS_KEY, &members))
                .and_then(|()| save_list(&*store, NAMES_KEY, &names));
            if let Err(error) = written {
                tracing::warn!(%error, "failed to persist the member list");
            }
        }));
    }

    /// Removes unreferenced blobs. A failure leaves garbage for a later garbage collection.
    fn discard(&self, blobs: Vec<Digest>) {
        let store = self.store.clone();
        let decided = Instant::now();
        tokio::task::spawn_blocking(move || {
            for blob in blobs {
                // A blob that was touched since the decision may be referenced again.
                if let Err(error) = store.remove_blob(blob, BLOB_GRACE + decided.elapsed()) {
                    tracing::warn!(%blob, %error, "failed to remove a blob");
                }
            }
        });
    }
}

/// Returns `true` for a report or a renewal that has been sent before. Keeps the highest ticket in `last_ticket`.
fn repeats_worker_request(message: &Message, last_ticket: &mut Ticket) -> bool {
    let Message::Ask { ticket, request, .. } = message else { return false };
    let is_repeated = *ticket <= *last_ticket;
    *last_ticket = (*ticket).max(*last_ticket);
    is_repeated && matches!(**request, Request::Report(_) | Request::Renew { .. })
}

/// Stores a list as a setting, unless it is unchanged.
fn save_list(store: &dyn Store, key: &str, list: &[impl serde::Serialize]) -> Result<(), StoreError> {
    let json = serde_json::to_vec(list).expect("the list is plain data");
    if store.setting(key)?.map_or(list.is_empty(), |saved| saved == json) {
        return Ok(());
    }
    store.set_setting(key, &json)
}

/// Makes a batch durable. While the disk is full it retries, so callers wait and nothing is lost.
pub(super) async fn commit(
    store: Arc<dyn Store>,
    batch: Arc<Vec<(Digest, Option<Vec<u8>>)>>,
    metrics: Arc<DbMetrics>,
    disk_health: DiskHealth,
) -> Result<(), StoreError> {
    let start = Instant::now();
    loop {
        let store = store.clone();
        let batch = batch.clone();
        let write =
            async move { unwrap_join(tokio::task::spawn_blocking(move || store.commit(&batch)).await).await };
        match disk_health.monitor(write).await {
            Err(error @ StoreError::Full { .. }) => {
                tracing::warn!(%error, "disk is full; waiting for space to write records");
                tokio::time::sleep(DISK_FULL_RETRY_DELAY).await;
            }
            done => {
                metrics.records.observe(start.elapsed());
                return done;
            }
        }
    }
}

/// Delay before a write to a full disk is retried.
const DISK_FULL_RETRY_DELAY: Duration = Duration::from_secs(1);

#[cfg(test)]
mod tests;
