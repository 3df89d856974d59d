//! The order in which a request's tasks start, and the worker that gets each.
//!
//! A worker gets the next task when it finishes one, so a faster worker does more. When this worker has nothing else to
//! do, it repeats the oldest delegated task. A delegate that stalls therefore needs no timeout.

use std::{collections::VecDeque, io, ops::Range};

use axum::body::Bytes;
use futures_util::{FutureExt, StreamExt, future::BoxFuture, stream::FuturesUnordered};
use tokio::sync::mpsc;

/// The number of tasks that a worker has at a time, so that it computes one while it fetches another.
const TASKS_PER_WORKER: usize = 2;

/// The size of the waiting results from which only the oldest task may start.
const MAX_WAITING_BYTES: usize = 32 << 20;

/// Starts a task on a delegate, or on this worker for `None`.
type Start = Box<dyn Fn(Option<usize>, usize) -> BoxFuture<'static, io::Result<Bytes>> + Send>;

enum TaskState {
    Queued,
    Delegated,
    Local,
    Done(io::Result<Bytes>),
}

struct Schedule {
    /// The tasks whose results have not been passed on.
    remaining: Range<usize>,
    /// The states of the first of those.
    window: VecDeque<TaskState>,
    max_window: usize,
    /// Each delegate, once for each further task that it may get.
    idle: VecDeque<usize>,
    local_tasks: usize,
}

impl Schedule {
    fn new(remaining: Range<usize>, delegates: usize) -> Self {
        Self {
            remaining,
            window: VecDeque::new(),
            max_window: 2 * TASKS_PER_WORKER * (delegates + 1),
            idle: (0..TASKS_PER_WORKER).flat_map(|_| 0..delegates).collect(),
            local_tasks: 0,
        }
    }

    /// Returns the worker and the index of a task that should start now.
    fn assign(&mut self) -> Option<(Option<usize>, usize)> {
        self.window.resize_with(self.max_window.min(self.remaining.len()), || TaskState::Queued);
        let sizes = self.window.iter().map(|state| match state {
            TaskState::Done(Ok(bytes)) => bytes.len(),
            TaskState::Done(Err(_)) | TaskState::Queued | TaskState::Delegated | TaskState::Local => 0,
        });
        let limit = if sizes.sum::<usize>() < MAX_WAITING_BYTES { self.max_window } else { 1 };
        let queued = self.window.iter().take(limit).position(|state| matches!(state, TaskState::Queued));
        let delegated = self.window.iter().position(|state| matches!(state, TaskState::Delegated));
        let (delegate, at) = match queued {
            Some(at) if self.local_tasks == 0 => (None, at),
            Some(at) if !self.idle.is_empty() => (self.idle.pop_front(), at),
            Some(at) if self.local_tasks < TASKS_PER_WORKER => (None, at),
            None if self.local_tasks == 0 => (None, delegated?),
            Some(_) | None => return None,
        };
        self.window[at] = if delegate.is_some() { TaskState::Delegated } else { TaskState::Local };
        self.local_tasks += usize::from(delegate.is_none());
        Some((delegate, self.remaining.start + at))
    }

    fn finish(&mut self, delegate: Option<usize>, index: usize, result: io::Result<Bytes>) {
        let state = index.checked_sub(self.remaining.start).and_then(|at| self.window.get_mut(at));
        match (delegate, &result) {
            (None, _) => self.local_tasks -= 1,
            (Some(delegate), Ok(_)) => self.idle.push_back(delegate),
            // The delegate does not become idle again, so a dead or busy one is soon left out.
            (Some(_), Err(error)) => {
                tracing::debug!(%error, "another worker did not take a chunk");
                if let Some(state @ TaskState::Delegated) = state {
                    *state = TaskState::Queued;
                }
                return;
            }
        }
        if let Some(state) = state.filter(|state| !matches!(state, TaskState::Done(_))) {
            *state = TaskState::Done(result);
        }
    }

    fn has_result(&self) -> bool {
        matches!(self.window.front(), Some(TaskState::Done(_)))
    }

    fn take_result(&mut self) -> io::Result<Bytes> {
        self.remaining.start += 1;
        let Some(TaskState::Done(result)) = self.window.pop_front() else {
            unreachable!("the oldest task has a result");
        };
        result
    }
}

/// Sends the results of the tasks in order, until the receiver is dropped.
pub(super) async fn run(
    indices: Range<usize>,
    delegates: usize,
    start: Start,
    results: mpsc::Sender<io::Result<Bytes>>,
) {
    let mut schedule = Schedule::new(indices, delegates);
    let mut running = FuturesUnordered::new();
    while !schedule.remaining.is_empty() {
        while let Some((delegate, index)) = schedule.assign() {
            running.push(start(delegate, index).map(move |result| (delegate, index, result)));
        }
        tokio::select! {
            Some((delegate, index, result)) = running.next() => schedule.finish(delegate, index, result),
            Ok(permit) = results.reserve(), if schedule.has_result() => permit.send(schedule.take_result()),
            () = results.closed() => return,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::time::{Instant, sleep};

    use super::*;

    const TASKS: Range<usize> = 3..99;

    /// Returns the seconds for all tasks, after checking their order. A task takes one second here. On a delegate, it
    /// takes the seconds that `delegated` returns for the delegate and the index, or fails.
    async fn seconds(delegates: usize, delegated: fn(usize, usize) -> Option<u64>) -> u64 {
        let start = move |delegate: Option<usize>, index: usize| {
            let seconds = delegate.map_or(Some(1), |delegate| delegated(delegate, index));
            let task = async move {
                sleep(Duration::from_secs(seconds.ok_or(io::ErrorKind::ConnectionReset)?)).await;
                io::Result::Ok(Bytes::from(index.to_string()))
            };
            task.boxed()
        };
        let started = Instant::now();
        let (sender, mut receiver) = mpsc::channel(1);
        tokio::spawn(run(TASKS, delegates, Box::new(start), sender));
        for index in TASKS {
            assert_eq!(receiver.recv().await.unwrap().unwrap(), index.to_string());
        }
        assert!(receiver.recv().await.is_none());
        started.elapsed().as_secs()
    }

    #[tokio::test(start_paused = true)]
    async fn delegates_divide_the_time_and_none_can_hold_up_the_rest() {
        assert_eq!(seconds(0, |_, _| None).await, 48);
        assert_eq!(seconds(7, |_, _| Some(1)).await, 6);
        assert!(seconds(7, |delegate, _| Some(if delegate == 0 { 3600 } else { 1 })).await <= 12);
        assert!(seconds(7, |delegate, index| (delegate > 0 || index < 40).then_some(1)).await <= 8);
        assert_eq!(seconds(7, |_, _| None).await, 48);
        assert!(seconds(2, |_, _| Some(3600)).await <= 56);
    }

    #[test]
    fn only_the_oldest_task_starts_while_many_bytes_wait() {
        let mut schedule = Schedule::new(0..100, 1);
        let started = Vec::from_iter(std::iter::from_fn(|| schedule.assign()));
        assert_eq!(started, [(None, 0), (Some(0), 1), (Some(0), 2), (None, 3)]);
        schedule.finish(Some(0), 2, Ok(vec![0; MAX_WAITING_BYTES].into()));
        assert_eq!(schedule.assign(), None);
        // A delegate's error is never the result, but this worker's is.
        schedule.finish(Some(0), 1, Err(io::ErrorKind::ConnectionReset.into()));
        schedule.finish(None, 0, Err(io::ErrorKind::InvalidData.into()));
        assert_eq!(schedule.take_result().unwrap_err().kind(), io::ErrorKind::InvalidData);
        assert!(!schedule.has_result());
        assert_eq!((schedule.assign(), schedule.assign()), (Some((Some(0), 1)), None));
    }
}
