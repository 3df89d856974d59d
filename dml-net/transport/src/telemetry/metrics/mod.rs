//! Prometheus metrics, served at `GET /metrics` in text format 0.0.4.
//!
//! Names and units follow the conventions that `promtool check metrics` enforces. Counters and histograms are updated
//! as events occur. Gauges are read when a scrape builds its [`MetricsPage`].

mod page;
mod process;
mod requests;

use std::time::Duration;

pub use page::MetricsPage;
pub use process::{add_certificate_metrics, add_process_metrics};
pub use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::histogram;
pub(crate) use requests::{REQUEST_ID, request_id};
pub use requests::{RequestMetrics, instrument};

/// Upper bounds of the buckets of a [`DurationHistogram`], in seconds. A `+Inf` bucket follows them.
const BUCKETS: [f64; 13] =
    [0.000_5, 0.001, 0.002_5, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 5.0, 30.0];

/// A histogram of durations.
#[derive(Debug)]
pub struct DurationHistogram(histogram::Histogram);

impl Default for DurationHistogram {
    fn default() -> Self {
        Self(histogram::Histogram::new(BUCKETS))
    }
}

impl DurationHistogram {
    pub fn observe(&self, duration: Duration) {
        self.0.observe(duration.as_secs_f64());
    }
}

/// A function that adds the metrics of another node in the same process.
pub type MetricsSource =
    Box<dyn Fn(&mut MetricsPage) -> futures_util::future::BoxFuture<'_, ()> + Send + Sync>;
