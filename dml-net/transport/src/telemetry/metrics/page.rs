//! Builds the response to one Prometheus scrape.

use std::fmt;

use axum::{
    http::header,
    response::{IntoResponse, Response},
};
use prometheus_client::{
    encoding::{EncodeMetric, MetricEncoder, prometheus_text},
    metrics::{MetricType, TypedMetric, counter::ConstCounter, gauge::ConstGauge},
    registry::{Metric, Registry},
};

use super::DurationHistogram;

/// The label names and values of one series.
type Labels<'a, const N: usize> = [(&'static str, &'a str); N];

/// The metrics of one scrape.
///
/// Help texts have no final period, because the registry appends one. Counts are integers, so that they are written
/// without a decimal point.
#[derive(Debug, Default)]
pub struct MetricsPage(Registry);

impl MetricsPage {
    /// Adds a gauge without labels.
    pub fn gauge(&mut self, name: &str, help: &str, value: u64) {
        self.gauges(name, help, [([], value)]);
    }

    /// Adds a counter without labels. Its name must end in `_total`.
    pub fn counter(&mut self, name: &str, help: &str, value: u64) {
        self.counters(name, help, [([], value)]);
    }

    /// Adds a family of gauges.
    pub fn gauges<'a, const N: usize>(
        &mut self,
        name: &str,
        help: &str,
        series: impl IntoIterator<Item = (Labels<'a, N>, u64)>,
    ) {
        self.0.register(name, help, OrderedFamily::new(series, ConstGauge::new));
    }

    /// Adds a family of gauges whose values have fractions.
    pub fn float_gauges<'a, const N: usize>(
        &mut self,
        name: &str,
        help: &str,
        series: impl IntoIterator<Item = (Labels<'a, N>, f64)>,
    ) {
        self.0.register(name, help, OrderedFamily::new(series, ConstGauge::new));
    }

    /// Adds a family of counters. Its name must end in `_total`.
    pub fn counters<'a, const N: usize>(
        &mut self,
        name: &str,
        help: &str,
        series: impl IntoIterator<Item = (Labels<'a, N>, u64)>,
    ) {
        // The encoder appends the suffix. Callers pass the full name so that a search for it finds them.
        let name = name.strip_suffix("_total").expect("counter names end in _total");
        self.0.register(name, help, OrderedFamily::new(series, ConstCounter::new));
    }

    /// Adds a family of histograms.
    pub fn histograms<'a, const N: usize>(
        &mut self,
        name: &str,
        help: &str,
        series: impl IntoIterator<Item = (Labels<'a, N>, &'a DurationHistogram)>,
    ) {
        self.0.register(name, help, OrderedFamily::new(series, |histogram| histogram.0.clone()));
    }

    /// Encodes the page in text format 0.0.4. OpenMetrics would change series that scrapers have stored, for example
    /// from `le="1"` to `le="1.0"`.
    pub(super) fn encode(&self) -> String {
        let mut text = String::new();
        prometheus_text::encode(&mut text, &self.0).expect("writing to a string cannot fail");
        text
    }
}

impl IntoResponse for MetricsPage {
    fn into_response(self) -> Response {
        ([(header::CONTENT_TYPE, prometheus_text::CONTENT_TYPE)], self.encode()).into_response()
    }
}

/// A metric family. Unlike the library's `Family`, it keeps its series in order and is declared even if it has none.
#[derive(Debug)]
struct OrderedFamily<M>(Vec<(Vec<(&'static str, String)>, M)>);

impl<M> OrderedFamily<M> {
    fn new<'a, const N: usize, V>(
        series: impl IntoIterator<Item = (Labels<'a, N>, V)>,
        to_metric: impl Fn(V) -> M,
    ) -> Self {
        let to_owned = |labels: Labels<'a, N>| labels.map(|(name, value)| (name, value.to_string())).to_vec();
        Self(series.into_iter().map(|(labels, value)| (to_owned(labels), to_metric(value))).collect())
    }
}

impl<M: Metric + TypedMetric> EncodeMetric for OrderedFamily<M> {
    fn encode(&self, mut encoder: MetricEncoder<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|(labels, metric)| metric.encode(encoder.encode_family(labels)?))
    }

    fn metric_type(&self) -> MetricType {
        M::TYPE
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn encoding_matches_golden_text() {
        let mut page = MetricsPage::default();
        page.gauge("free_bytes", "A \\ and\na line", 1_500_000_000);
        page.counters("seen_total", "Seen", [([("who", "a \"b\"\\\n"), ("how", "well")], 3)]);
        let took = DurationHistogram::default();
        for micros in [0, 500, 501, 40_000_000] {
            took.observe(Duration::from_micros(micros));
        }
        page.histograms("took_seconds", "Took", [([("what", "x")], &took)]);
        let mut expected = String::from(concat!(
            "# HELP free_bytes A \\\\ and\\na line.\n# TYPE free_bytes gauge\nfree_bytes 1500000000\n",
            "# HELP seen_total Seen.\n# TYPE seen_total counter\n",
            "seen_total{who=\"a \\\"b\\\"\\\\\\n\",how=\"well\"} 3\n",
            "# HELP took_seconds Took.\n# TYPE took_seconds histogram\n",
            "took_seconds_bucket{what=\"x\",le=\"0.0005\"} 2\n",
        ));
        for bound in "0.001 0.0025 0.005 0.01 0.025 0.05 0.1 0.25 0.5 1 5 30".split(' ') {
            expected += &format!("took_seconds_bucket{{what=\"x\",le=\"{bound}\"}} 3\n");
        }
        expected += "took_seconds_bucket{what=\"x\",le=\"+Inf\"} 4\n";
        expected += "took_seconds_sum{what=\"x\"} 40.001001\ntook_seconds_count{what=\"x\"} 4\n";
        assert_eq!(page.encode(), expected);
        assert_eq!(
            page.into_response().headers()[header::CONTENT_TYPE],
            "text/plain; version=0.0.4; charset=utf-8"
        );
    }
}
