//! Group commit for commands: while one batch is in flight, the following commands accumulate into the next.

use dml_core::ledger::{Command, Outcome};
use dml_net_protocol::problem::Problem;
use tokio::sync::{mpsc, oneshot};

/// The size above which no further command is added to a batch.
const MAX_BATCH_BYTES: u64 = 128 << 10;

/// The capacity of the queue. When it is full, callers wait.
const QUEUE_CAPACITY: usize = 1024;

pub(super) type BatchResult = Result<Vec<Outcome>, Problem>;

struct Submission {
    commands: Vec<Command>,
    reply: oneshot::Sender<BatchResult>,
}

/// The sending side of a queue of commands.
pub(super) struct Batcher(mpsc::Sender<Submission>);

/// The receiving side of a [`Batcher`].
pub(super) struct BatchQueue(mpsc::Receiver<Submission>);

impl Batcher {
    pub(super) fn new() -> (Self, BatchQueue) {
        let (sender, receiver) = mpsc::channel(QUEUE_CAPACITY);
        (Self(sender), BatchQueue(receiver))
    }

    /// Queues commands and returns their outcomes. If the future is dropped in time, they are not submitted.
    pub(super) async fn submit(&self, commands: Vec<Command>) -> BatchResult {
        let stopped = || Problem::unavailable("this db node has stopped");
        let (reply, outcomes) = oneshot::channel();
        self.0.send(Submission { commands, reply }).await.map_err(|_| stopped())?;
        outcomes.await.map_err(|_| stopped())?
    }
}

impl BatchQueue {
    /// Passes batches to `submit`, one at a time.
    pub(super) async fn run<F: Future<Output = BatchResult>>(mut self, submit: impl Fn(Vec<Command>) -> F) {
        while let Some(first) = self.0.recv().await {
            let mut commands = Vec::new();
            let mut replies = Vec::new();
            let mut bytes = 0;
            let mut next = Some(first);
            while let Some(submission) = next {
                if !submission.reply.is_closed() {
                    bytes += submission.commands.iter().map(Command::bytes).sum::<u64>();
                    replies.push((submission.commands.len(), submission.reply));
                    commands.extend(submission.commands);
                }
                next = if bytes < MAX_BATCH_BYTES { self.0.try_recv().ok() } else { None };
            }
            if replies.is_empty() {
                continue;
            }
            let mut outcomes = submit(commands).await.map(Vec::into_iter);
            for (count, reply) in replies {
                let own = outcomes.as_mut().map(|outcomes| outcomes.take(count).collect());
                // The caller may have timed out.
                let _ = reply.send(own.map_err(|problem| problem.clone()));
            }
        }
    }
}
