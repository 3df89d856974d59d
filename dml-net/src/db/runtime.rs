//! The loop around the brain: waits for an event or the deadline, lets the brain decide, does what it says. Writes are
//! grouped: while one is on its way to the disk the next ones gather, and go together.

use std::{
    collections::{BTreeMap, HashMap},
    pin::Pin,
    sync::{
        Arc, Mutex,
        atomic::{AtomicU64, Ordering},
    },
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use dml_core::{
    Digest, Known, Node, NodeId, Record,
    node::{Assignment, Effect, Envelope, Event, Message as Said, Outcome, Request, Response, Ticket},
};
use dml_store::{Store, StoreError};
use tokio::{
    sync::{mpsc, oneshot, watch},
    time::Instant,
};

use super::{
    DbError, MEMBERS_KEY, disk_health::DiskHealth, membership::Change, messaging::MessageSender,
    metrics::DbMetrics, unwrap_join,
};
use crate::telemetry::trace::Trace;

/// How many requests may wait to be looked at; beyond that, askers wait.
const QUEUE: usize = 1024;

/// How often those who are about to ask come first before anything is done.
const GATHERED: usize = 4;

/// A blob that was put again so lately is about to be named. Longer than the minute that the brain waits after it lost its last
/// name ([`dml_core::node::Settings::blob_grace`]), so that what was put since then stays.
const GRACE: Duration = Duration::from_secs(90);

enum Message {
    Ask(Ticket, Box<Request>, Asker),
    Gone(Ticket),
    Letter(Box<Envelope>),
    Change(Change),
    Full(bool),
    Look(Box<dyn FnOnce(&Node) + Send>),
}

/// Who waits for an answer, and of which request that is a part.
struct Asker {
    reply: oneshot::Sender<Response>,
    trace: Option<Trace>,
}

/// Where requests, letters and news go.
pub(super) struct Inbox {
    sender: mpsc::Sender<Message>,
    tickets: AtomicU64,
}

impl Inbox {
    /// Asks the brain; none if it has stopped. Dropping the future withdraws the request if it still waits.
    pub(super) async fn ask(&self, request: Request) -> Option<Response> {
        let ticket = self.tickets.fetch_add(1, Ordering::Relaxed);
        let (reply, answer) = oneshot::channel();
        let asker = Asker { reply, trace: Trace::current() };
        self.sender.send(Message::Ask(ticket, Box::new(request), asker)).await.ok()?;
        let mut withdraw = Withdraw { ticket: Some(ticket), sender: self.sender.clone() };
        let answer = answer.await.ok();
        withdraw.ticket = None;
        answer
    }

    /// Hands over a letter of which the blobs are here.
    pub(super) async fn deliver(&self, letter: Envelope) {
        // After the end of the loop nobody reads.
        let _ = self.sender.send(Message::Letter(Box::new(letter))).await;
    }

    /// Tells which nodes are there.
    pub(super) async fn membership_changed(&self, change: Change) {
        let _ = self.sender.send(Message::Change(change)).await;
    }

    /// Tells whether the disk is full.
    pub(super) async fn set_disk_full(&self, full: bool) {
        let _ = self.sender.send(Message::Full(full)).await;
    }

    /// Looks at the brain; none if it has stopped.
    pub(super) async fn inspect<T: Send + 'static>(
        &self,
        at: impl FnOnce(&Node) -> T + Send + 'static,
    ) -> Option<T> {
        let (tell, told) = oneshot::channel();
        let look = move |node: &Node| {
            // Whoever asked may have gone.
            let _ = tell.send(at(node));
        };
        self.sender.send(Message::Look(Box::new(look))).await.ok()?;
        told.await.ok()
    }
}

/// Tells the brain that nobody waits for the answer any more.
struct Withdraw {
    ticket: Option<Ticket>,
    sender: mpsc::Sender<Message>,
}

impl Drop for Withdraw {
    fn drop(&mut self) {
        if let Some(ticket) = self.ticket {
            // With a full queue the request is answered in vain, when its wait is over.
            let _ = self.sender.try_send(Message::Gone(ticket));
        }
    }
}

/// Starts the loop. The watch tells why it ended, if it did because of a failure.
pub(super) fn spawn(
    node: Node,
    store: Arc<dyn Store>,
    post: Option<MessageSender>,
    metrics: Arc<DbMetrics>,
    disk_health: DiskHealth,
) -> (Inbox, watch::Receiver<Option<Arc<DbError>>>) {
    let (sender, receiver) = mpsc::channel(QUEUE);
    let (ended, end) = watch::channel(None);
    let state = Loop {
        node,
        store,
        post,
        metrics,
        disk_health,
        divergences: 0,
        start: Instant::now(),
        asked: HashMap::new(),
        gathered: Default::default(),
        members: Arc::default(),
        remembering: Arc::default(),
        writing: None,
    };
    tokio::spawn(async move {
        if let Err(error) = state.run(receiver).await {
            tracing::error!(%error, "this db node stops");
            ended.send_replace(Some(Arc::new(error)));
        }
    });
    (Inbox { sender, tickets: AtomicU64::new(1) }, end)
}

struct Loop {
    node: Node,
    store: Arc<dyn Store>,
    post: Option<MessageSender>,
    metrics: Arc<DbMetrics>,
    disk_health: DiskHealth,
    divergences: u64,
    start: Instant,
    asked: HashMap<Ticket, Asker>,
    /// The numbers of the writes that wait for the one on its way, and what they write: records, and none where one is to go.
    /// One that was changed several times is written once, and kept once while a disk is full.
    gathered: (Vec<u64>, BTreeMap<Digest, Option<Record>>),
    /// Who the other db nodes are, as it is to be written down.
    members: Arc<Mutex<Vec<Known>>>,
    /// Held while they are written down, so that none writes what is older after what is newer.
    remembering: Arc<Mutex<()>>,
    /// The write on its way, and the numbers of those that it makes durable.
    writing: Option<(Vec<u64>, Write)>,
}

/// A write that is being made durable.
type Write = Pin<Box<dyn Future<Output = Result<(), StoreError>> + Send>>;

impl Loop {
    async fn run(mut self, mut inbox: mpsc::Receiver<Message>) -> Result<(), DbError> {
        loop {
            let deadline = self.node.deadline(self.start.elapsed());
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
                    self.take(message)?;
                }
                result = written => {
                    result?;
                    let (writes, _) = self.writing.take().expect("it has just ended");
                    writes.into_iter().for_each(|write| self.hear(Event::Persisted(write)));
                }
                () = sleep => self.hear(Event::Tick),
            }
            // What else arrives goes into the same write: whoever is about to ask comes first.
            for _ in 0..GATHERED {
                tokio::task::yield_now().await;
                let Ok(message) = inbox.try_recv() else { break };
                self.take(message)?;
                for _ in 0..QUEUE {
                    let Ok(message) = inbox.try_recv() else { break };
                    self.take(message)?;
                }
            }
            self.act();
            self.write();
        }
    }

    /// Nobody can ask any more: the last writes are carried out.
    async fn finish(mut self) -> Result<(), DbError> {
        while let Some((_, write)) = self.writing.take() {
            write.await?;
            self.write();
        }
        Ok(())
    }

    fn take(&mut self, message: Message) -> Result<(), DbError> {
        match message {
            Message::Ask(ticket, request, asker) => {
                self.asked.insert(ticket, asker);
                let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
                self.hear(Event::Request { ticket, request: *request, time_ms: now.as_millis() as u64 });
            }
            Message::Gone(ticket) => {
                self.asked.remove(&ticket);
                self.hear(Event::Gone(ticket));
            }
            Message::Letter(letter) => self.hear(Event::Letter(*letter)),
            Message::Change(Change::Active(member)) => {
                if let Some(post) = &self.post {
                    post.connect(member);
                }
                self.hear(Event::Active(member));
            }
            Message::Change(Change::Inactive { id, .. }) => {
                if let Some(post) = &self.post {
                    post.disconnect(id);
                }
                self.hear(Event::Inactive(id));
            }
            Message::Change(Change::Copied(original)) => return Err(DbError::Copied(original.address)),
            Message::Full(full) => self.hear(Event::Full(full)),
            Message::Look(look) => look(&self.node),
        }
        Ok(())
    }

    fn hear(&mut self, event: Event) {
        self.node.ingest(self.start.elapsed(), event);
    }

    /// Does what follows from all that was heard.
    fn act(&mut self) {
        let mut letters: BTreeMap<NodeId, Vec<Envelope>> = BTreeMap::new();
        let mut effects = self.node.act();
        while !effects.is_empty() {
            let mut unheard = Vec::new();
            for effect in effects {
                match effect {
                    Effect::Persist { write, records } => {
                        self.gathered.0.push(write);
                        self.gathered.1.extend(records);
                    }
                    Effect::Reply(ticket, response) => unheard.extend(self.reply(ticket, response)),
                    Effect::Discard(blobs) => self.discard(blobs),
                    Effect::Remember(members) => self.remember(members),
                    Effect::Send { to, mut letter } => {
                        letter.trace = self.trace(&letter).map(|trace| trace.traceparent());
                        letters.entry(to).or_default().push(letter);
                    }
                }
            }
            effects = self.take_back(unheard);
        }
        if let Some(post) = &self.post {
            letters.into_iter().for_each(|(to, letters)| post.send(to, letters));
        }
        if self.node.divergences() > self.divergences {
            self.divergences = self.node.divergences();
            tracing::error!(
                count = self.divergences,
                "two results of the same work differ: a machine computes wrong, or a disk or a learner is at fault"
            );
        }
    }

    /// That of the request which a letter hands on.
    fn trace(&self, letter: &Envelope) -> Option<Trace> {
        let Said::Ask { ticket, .. } = &letter.message else { return None };
        self.asked.get(&self.node.originating_ticket(*ticket)?)?.trace
    }

    /// Answers. Gives the work that nobody waits for any more.
    fn reply(&mut self, ticket: Ticket, response: Response) -> Vec<Assignment> {
        let unheard = match self.asked.remove(&ticket) {
            Some(asker) => asker.reply.send(response).err(),
            None => Some(response),
        };
        if let Some(Response::Work(work)) = unheard { work } else { Vec::new() }
    }

    fn take_back(&mut self, work: Vec<Assignment>) -> Vec<Effect> {
        if work.is_empty() {
            return Vec::new();
        }
        for assignment in work {
            let outcome = Outcome::Released { pause_ms: 0 };
            let request = Request::Report { lease: assignment.lease, outcome };
            self.hear(Event::Request { ticket: 0, request, time_ms: 0 });
        }
        self.node.act()
    }

    /// Starts the next write, if none is on its way.
    fn write(&mut self) {
        if self.writing.is_some() || self.gathered.0.is_empty() {
            return;
        }
        let (writes, latest) = std::mem::take(&mut self.gathered);
        let batch: Vec<_> =
            latest.into_iter().map(|(id, record)| (id, record.map(|record| record.to_bytes()))).collect();
        let write =
            commit(self.store.clone(), Arc::new(batch), self.metrics.clone(), self.disk_health.clone());
        self.writing = Some((writes, Box::pin(write)));
    }

    /// Writes down who the db nodes are. A failure is no more than a longer way to them after the next start.
    fn remember(&self, members: Vec<Known>) {
        let (store, latest, turn) = (self.store.clone(), self.members.clone(), self.remembering.clone());
        *latest.lock().expect("nobody panics while holding it") = members;
        tokio::task::spawn_blocking(move || {
            // Who comes second writes the same or what is newer. The brain does not wait for a disk, as it would for `latest`.
            let _turn = turn.lock().expect("nobody panics while holding it");
            let members = latest.lock().expect("nobody panics while holding it").clone();
            let bytes = serde_json::to_vec(&members).expect("members have no maps");
            if let Err(error) = store.set_setting(MEMBERS_KEY, &bytes) {
                tracing::warn!(%error, "who is in the cluster could not be written down");
            }
        });
    }

    /// Removes blobs that nothing refers to. A failure leaves garbage, which the sweep at the next start finds.
    fn discard(&self, blobs: Vec<Digest>) {
        let (store, decided) = (self.store.clone(), Instant::now());
        tokio::task::spawn_blocking(move || {
            for blob in blobs {
                // What has been touched since then may have a record again.
                if let Err(error) = store.remove_blob(blob, GRACE + decided.elapsed()) {
                    tracing::warn!(%blob, %error, "a blob could not be removed");
                }
            }
        });
    }
}

/// Makes a batch durable. While the disk is full it waits for space: those who ask wait with it, and nothing is lost.
async fn commit(
    store: Arc<dyn Store>,
    batch: Arc<Vec<(Digest, Option<Vec<u8>>)>>,
    metrics: Arc<DbMetrics>,
    disk_health: DiskHealth,
) -> Result<(), StoreError> {
    let start = Instant::now();
    loop {
        let (store, batch) = (store.clone(), batch.clone());
        let write =
            async move { unwrap_join(tokio::task::spawn_blocking(move || store.commit(&batch)).await).await };
        match disk_health.monitor(write).await {
            Err(error @ StoreError::Full { .. }) => {
                tracing::warn!(%error, "records wait for space");
                tokio::time::sleep(FULL).await;
            }
            done => {
                metrics.records.observe(start.elapsed());
                return done;
            }
        }
    }
}

/// How long to wait before a full disk is tried again.
const FULL: Duration = Duration::from_secs(1);

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn who_asks_while_the_queue_is_full_waits() {
        let (sender, mut messages) = mpsc::channel(QUEUE);
        let inbox = Arc::new(Inbox { sender, tickets: AtomicU64::new(1) });
        let ask = |_| {
            let inbox = inbox.clone();
            tokio::spawn(async move { inbox.ask(Request::Workers).await })
        };
        let asked: Vec<_> = (0..QUEUE + 10).map(ask).collect();
        while messages.len() < QUEUE {
            tokio::task::yield_now().await;
        }
        for _ in &asked {
            let Some(Message::Ask(_, _, asker)) = messages.recv().await else { panic!("somebody waits") };
            asker.reply.send(Response::Done).expect("it waits for the answer");
        }
        for asked in asked {
            assert_eq!(asked.await.expect("no panic"), Some(Response::Done));
        }
    }
}
