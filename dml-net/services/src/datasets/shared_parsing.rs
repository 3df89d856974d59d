//! Parsing of an upload's text on several workers.
//!
//! Plain numbers parse faster than most networks carry them, and formatted values do not. The upload therefore measures both
//! ways, and uses the faster one. The table is the same in either case.

mod policy;

use std::{sync::Arc, time::Instant};

use bytes::Bytes;
use dml_compute::table::{self, BlockBatch};
use dml_net_protocol::problem::Problem;
use dml_net_transport::{
    memory::MemoryUse,
    telemetry::trace::{propagate, propagate_async},
};
use dml_net_worker::{Delegate, Delegates, WorkerState};
use tokio::{
    runtime::Handle,
    sync::oneshot,
    task::{JoinSet, spawn_blocking},
    time::timeout_at,
};

use self::policy::{Period, SharingPolicy};
use crate::{Context, lookup::internal_error};

pub(crate) const TASK_KIND: &str = "parse";

/// The text after which the choice is made again.
const PERIOD_BYTES: usize = 8 << 20;

/// The size of the largest request. Very wide tables and huge rows exceed it, and are parsed here.
const MAX_REQUEST_BYTES: usize = 1 << 20;

/// The memory for parsing one byte of a request.
const MEMORY_PER_BYTE: u64 = 24;

/// Parses a block for another worker. The response is empty if that worker must do so itself.
pub(crate) async fn serve(cx: &Context, request: Bytes) -> Result<Bytes, Problem> {
    let memory = cx.worker.memory.reservation(MemoryUse::Request);
    memory.try_grow_to(MEMORY_PER_BYTE * request.len() as u64)?;
    let parse = move || {
        // The thread outlives a request that is dropped.
        let _memory = memory;
        Bytes::from(table::parse_block(&request).unwrap_or_default())
    };
    spawn_blocking(propagate(parse)).await.map_err(internal_error)
}

/// Another worker, with its unfinished requests. Each of those ends with true if the worker has responded.
struct Parser {
    delegate: Delegate,
    requests: JoinSet<bool>,
}

/// Chooses the workers that parse the blocks of one upload.
pub(super) struct SharedParsing<'a> {
    worker: &'a Arc<WorkerState>,
    runtime: &'a Handle,
    /// Empty while this worker parses alone.
    parsers: Vec<Parser>,
    policy: SharingPolicy,
    period: Period,
    period_start: Instant,
}

impl<'a> SharedParsing<'a> {
    pub(super) fn new(worker: &'a Arc<WorkerState>, runtime: &'a Handle) -> Self {
        Self {
            worker,
            runtime,
            parsers: Vec::new(),
            policy: SharingPolicy::default(),
            period: Period::default(),
            period_start: Instant::now(),
        }
    }

    /// Parses a batch. Blocks.
    pub(super) fn parse(&mut self, batch: &mut dyn BlockBatch) {
        let started = Instant::now();
        self.share(batch);
        self.period.parsing += started.elapsed();
        self.period.bytes += batch.texts().iter().map(|text| text.len()).sum::<usize>();
        if self.period.bytes >= PERIOD_BYTES {
            self.end_period();
        }
    }

    fn end_period(&mut self) {
        let period = std::mem::take(&mut self.period);
        if !self.policy.shares_after(&period, self.period_start.elapsed()) {
            self.parsers.clear();
        } else if self.parsers.is_empty() {
            let delegates = self.runtime.block_on(self.worker.clone().delegates(usize::MAX));
            let delegates = delegates.iter().flat_map(Delegates::each);
            self.parsers = delegates.map(|delegate| Parser { delegate, requests: JoinSet::new() }).collect();
        }
        self.period_start = Instant::now();
    }

    /// Parses the first blocks while idle workers parse the others. Whatever is late or fails is parsed here too.
    fn share(&mut self, batch: &mut dyn BlockBatch) {
        self.parsers.retain_mut(Parser::has_not_failed);
        let mut idle = Vec::from_iter(self.parsers.iter_mut().filter(|parser| parser.requests.is_empty()));
        let texts = batch.texts();
        let own_blocks = texts.len().div_ceil(idle.len() + 1);
        if own_blocks == texts.len() {
            return table::parse_locally(batch);
        }
        let instructions = batch.instructions();
        if texts.iter().any(|text| instructions.len() + text.len() > MAX_REQUEST_BYTES) {
            return table::parse_locally(batch);
        }

        let started = Instant::now();
        let mut responses = Vec::new();
        for (at, text) in texts[own_blocks..].iter().enumerate() {
            let turn = at % idle.len();
            responses.push(idle[turn].send([&instructions, *text].concat(), self.runtime));
        }
        batch.parse(0..own_blocks);
        // The others have as much to do, and get twice the time.
        let deadline = Instant::now() + started.elapsed();
        for (block, response) in (own_blocks..).zip(responses) {
            let response = self.runtime.block_on(async { timeout_at(deadline.into(), response).await });
            if !response.ok().and_then(Result::ok).is_some_and(|bytes| batch.accept(block, bytes)) {
                batch.parse(block..block + 1);
            }
        }
    }
}

impl Parser {
    fn has_not_failed(&mut self) -> bool {
        std::iter::from_fn(|| self.requests.try_join_next()).all(|ended| ended.unwrap_or(false))
    }

    fn send(&mut self, request: Vec<u8>, runtime: &Handle) -> oneshot::Receiver<Bytes> {
        let (sender, receiver) = oneshot::channel();
        let delegate = self.delegate.clone();
        let call = async move {
            let Ok(response) = delegate.call(TASK_KIND, request).await else { return false };
            // Nobody waits for a late response.
            sender.send(response).ok();
            true
        };
        self.requests.spawn_on(propagate_async(call), runtime);
        receiver
    }
}
