//! The activity that one db node keeps in memory: its own usage, and what workers have reported to it.

use std::{
    collections::{BTreeMap, VecDeque},
    sync::{Arc, Mutex, MutexGuard, Weak},
    time::Duration,
};

use dml_net_protocol::{
    format::abbreviate,
    view::{CertificateValidity, NodeUsage, UsageSample},
};
use dml_store::Store;
use tokio::time::Instant;

use super::{
    job_history::{JobHistory, elapsed_ms},
    sampler::{SAMPLE_INTERVAL, Sampler},
    wire::{ActivityQuery, ActivityReport, ActivityResult},
};
use crate::identity::Identity;

/// Time for which samples are kept.
pub(super) const USAGE_WINDOW: Duration = Duration::from_secs(15 * 60);

/// Maximum number of samples per node.
pub(super) const MAX_SAMPLES: usize = (USAGE_WINDOW.as_secs() / SAMPLE_INTERVAL.as_secs()) as usize;

/// Maximum number of nodes whose samples are kept.
const MAX_NODES: usize = 2_000;

/// Maximum number of characters that are kept of a name or a role.
const MAX_TEXT_CHARS: usize = 256;

/// A db node's part of the cluster's activity.
#[derive(Default)]
pub struct ActivityStore(Mutex<History>);

#[derive(Default)]
struct History {
    nodes: BTreeMap<String, NodeSamples>,
    jobs: JobHistory,
}

#[derive(Default)]
struct NodeSamples {
    cpus: u32,
    memory_limit: Option<u64>,
    certificate: Option<CertificateValidity>,
    /// The samples, oldest first, each with the time of receipt.
    samples: VecDeque<(Instant, UsageSample)>,
}

impl ActivityStore {
    /// Creates the store of a db node, and samples that node until the store is dropped.
    pub fn start(node: String, identity: Option<Identity>, data: Weak<dyn Store>) -> Arc<Self> {
        let activity = Arc::new(Self::default());
        let weak = Arc::downgrade(&activity);
        tokio::spawn(async move {
            let mut sampler = Sampler::new(node.clone(), identity, move || data.upgrade()?.room().ok()?);
            loop {
                let usage = sampler.sample().await;
                let Some(activity) = weak.upgrade() else { return };
                activity.record(ActivityReport { worker: node.clone(), usage, spans: Vec::new() });
            }
        });
        activity
    }

    fn lock(&self) -> MutexGuard<'_, History> {
        self.0.lock().expect("mutex is not poisoned")
    }

    /// Stores a report. Everything in it is attributed to its sender.
    pub fn record(&self, report: ActivityReport) {
        let ActivityReport { worker, usage, mut spans } = report;
        let sender = abbreviate(&worker, MAX_TEXT_CHARS);
        for (_, span) in &mut spans {
            span.worker.clone_from(&sender);
            span.role = abbreviate(&span.role, MAX_TEXT_CHARS);
        }
        let mut history = self.lock();
        if !spans.is_empty() {
            history.jobs.record(spans);
        }
        if let Some(usage) = usage {
            history.record_usage(sender, usage);
        }
    }

    /// Answers a query from this node's history. [`ActivityResult::merge`] puts the result in order.
    pub fn query(&self, query: &ActivityQuery) -> ActivityResult {
        let history = self.lock();
        let mut result = ActivityResult::default();
        match query {
            ActivityQuery::LatestUsage => result.usage = history.usage(1, |_| true),
            ActivityQuery::UsageHistory(nodes) => {
                result.usage = history.usage(MAX_SAMPLES, |node| nodes.contains(node))
            }
            ActivityQuery::Timings(limit) => result.timings = history.jobs.timings(*limit),
            ActivityQuery::Timeline(id) => {
                let (timing, spans) = history.jobs.timeline(*id);
                result.timings.extend(timing);
                result.spans = spans;
            }
        }
        result
    }
}

fn is_recent((received, _): &(Instant, UsageSample)) -> bool {
    received.elapsed() <= USAGE_WINDOW
}

impl History {
    fn record_usage(&mut self, node: String, usage: NodeUsage) {
        if !self.nodes.contains_key(&node) {
            self.nodes.retain(|_, known| known.samples.back().is_some_and(is_recent));
            if self.nodes.len() >= MAX_NODES {
                return;
            }
        }
        let known = self.nodes.entry(node).or_default();
        known.cpus = usage.cpus;
        known.memory_limit = usage.memory_limit;
        known.certificate = usage.certificate;
        known.samples.extend(usage.samples.last().map(|sample| (Instant::now(), *sample)));
        if known.samples.len() > MAX_SAMPLES {
            known.samples.pop_front();
        }
    }

    /// Returns up to `count` of the latest samples of each selected node that has any.
    fn usage(&self, count: usize, is_selected: impl Fn(&String) -> bool) -> Vec<NodeUsage> {
        let aged = |(received, sample): &(Instant, UsageSample)| UsageSample {
            age_ms: sample.age_ms.saturating_add(elapsed_ms(*received)),
            ..*sample
        };
        let view = |(node, known): (&String, &NodeSamples)| NodeUsage {
            node: node.clone(),
            cpus: known.cpus,
            memory_limit: known.memory_limit,
            certificate: known.certificate,
            samples: known
                .samples
                .iter()
                .rev()
                .take(count)
                .filter(|sample| is_recent(sample))
                .map(aged)
                .collect(),
        };
        let selected = self.nodes.iter().filter(|(node, _)| is_selected(node));
        selected.map(view).filter(|usage| !usage.samples.is_empty()).collect()
    }
}
