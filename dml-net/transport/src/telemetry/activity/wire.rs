//! The messages that carry activity between nodes.

use std::{collections::BTreeMap, time::Duration};

use dml_core::Digest;
use dml_net_protocol::view::{JobTiming, NodeUsage, UnitSpan};
use serde::{Deserialize, Serialize};

/// A db node's route that accepts an [`ActivityReport`].
pub const REPORT_PATH: &str = "/v1/activity/report";

/// A db node's route that answers an [`ActivityQuery`] for the cluster or, with `?here=true`, for itself.
pub const QUERY_PATH: &str = "/v1/activity/query";

/// Timeout for another db node's part of a result.
pub const QUERY_TIMEOUT: Duration = Duration::from_secs(1);

/// A worker's activity since its previous report. Sending it twice has no further effect on the spans.
#[derive(Debug, Serialize, Deserialize)]
pub struct ActivityReport {
    pub worker: String,
    pub usage: Option<NodeUsage>,
    /// The running and the newly finished work units, each with the ID of its resource.
    pub spans: Vec<(Digest, UnitSpan)>,
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ActivityQuery {
    /// The latest sample of every node.
    LatestUsage,
    /// All samples of these nodes.
    UsageHistory(Vec<String>),
    /// The totals of this many of the most recently active jobs.
    Timings(usize),
    /// The totals and the spans of one job.
    Timeline(Digest),
}

#[derive(Debug, Default, Serialize, Deserialize)]
pub struct ActivityResult {
    pub usage: Vec<NodeUsage>,
    pub timings: Vec<JobTiming>,
    pub spans: Vec<UnitSpan>,
}

impl ActivityResult {
    /// Merges the results of several db nodes. They overlap if a worker has moved from one to another.
    pub fn merge(query: &ActivityQuery, parts: impl IntoIterator<Item = Self>) -> Self {
        let mut usage: BTreeMap<String, NodeUsage> = BTreeMap::new();
        let mut timings: BTreeMap<Digest, JobTiming> = BTreeMap::new();
        let mut spans = Vec::new();
        for part in parts {
            for node in part.usage {
                let merged = usage.entry(node.node.clone());
                let add = |merged: &mut NodeUsage| {
                    merged.samples.extend(&node.samples);
                    merged.certificate = merged.certificate.max(node.certificate);
                };
                merged.and_modify(add).or_insert(node);
            }
            for timing in part.timings {
                timings.entry(timing.id).and_modify(|merged| merged.add(&timing)).or_insert(timing);
            }
            spans.extend(part.spans);
        }
        for NodeUsage { samples, .. } in usage.values_mut() {
            samples.sort_by_key(|sample| std::cmp::Reverse(sample.age_ms));
            if matches!(query, ActivityQuery::LatestUsage) {
                samples.drain(..samples.len().saturating_sub(1));
            }
        }
        let mut timings: Vec<JobTiming> = timings.into_values().collect();
        timings.sort_by_key(JobTiming::idle_ms);
        if let ActivityQuery::Timings(limit) = query {
            timings.truncate(*limit);
        }
        // Of two reports on one span, the later has the longer duration.
        spans.sort_by(|a, b| (&a.worker, a.number, b.duration_ms).cmp(&(&b.worker, b.number, a.duration_ms)));
        spans.dedup_by(|a, b| a.worker == b.worker && a.number == b.number);
        spans.sort_by_key(|span| std::cmp::Reverse(span.age_ms));
        Self { usage: usage.into_values().collect(), timings, spans }
    }
}
