//! Logging setup. Events go to stderr, one per line, which leaves stdout for results.

use std::{
    io::{IsTerminal, stderr},
    sync::{Arc, OnceLock},
    time::Duration,
};

use clap::ValueEnum;
use dml_net::telemetry::logs::{Level, LogBuffer, LogFields};
use tracing::{
    Event, Subscriber,
    span::{Attributes, Id},
};
use tracing_subscriber::{
    Layer,
    filter::{LevelFilter, Targets},
    fmt,
    layer::{Context, SubscriberExt},
    registry::LookupSpan,
    util::SubscriberInitExt,
};

/// The log output format.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Format {
    /// Human-readable lines.
    Text,
    /// One JSON object per line, with `timestamp`, `level`, `message`, the event's fields, and the request as
    /// `span`.
    Json,
}

/// The buffer of the global subscriber.
static BUFFER: OnceLock<Arc<LogBuffer>> = OnceLock::new();

/// Maximum time to wait at exit for the log files to be written.
const FLUSH_TIMEOUT: Duration = Duration::from_millis(500);

/// Installs the global subscriber and returns the buffer of recent log lines.
///
/// Events at `level` and above are printed. Third-party crates are limited to `warn` unless `level` is
/// `trace`. The buffer always records `info` and above.
pub fn init(level: LevelFilter, format: Format) -> Arc<LogBuffer> {
    let color = stderr().is_terminal() && std::env::var_os("NO_COLOR").is_none_or(|value| value.is_empty());
    let layer = fmt::layer().with_writer(stderr);
    let layer = match format {
        Format::Text => layer.with_ansi(color).with_target(false).boxed(),
        Format::Json => layer.json().flatten_event(true).with_span_list(false).boxed(),
    };
    let logs = BUFFER.get_or_init(Arc::default).clone();
    let buffer =
        BufferLayer(logs.clone()).with_filter(targets(level.clamp(LevelFilter::INFO, LevelFilter::DEBUG)));
    let subscriber = tracing_subscriber::registry().with(layer.with_filter(targets(level))).with(buffer);
    #[cfg(feature = "otlp")]
    let subscriber =
        subscriber.with(crate::otlp::layer().map(|spans| spans.with_filter(targets(LevelFilter::DEBUG))));
    // If a subscriber is already installed, it stays.
    let _ = subscriber.try_init();
    logs
}

/// Records the error that ends the program, so that it can be searched after a restart.
pub(crate) fn keep_fatal_error(error: &dyn std::error::Error) {
    if let Some(logs) = BUFFER.get() {
        logs.keep(Level::Error, "program", format!("exiting: {error}"));
    }
}

/// Flushes pending lines to the log files, and pending spans to the OpenTelemetry collector if one is configured.
pub fn flush() {
    if let Some(logs) = BUFFER.get() {
        logs.flush(FLUSH_TIMEOUT);
    }
    #[cfg(feature = "otlp")]
    crate::otlp::flush();
}

fn targets(level: LevelFilter) -> Targets {
    let third_party = if level == LevelFilter::TRACE { level } else { level.min(LevelFilter::WARN) };
    let ours = ["dml_core", "dml_store", "dml_compute", "dml_net", "program", "dml", "db", "worker"];
    // openraft reports routine events as warnings and errors. The ledger logs the ones that matter.
    let raft = if level == LevelFilter::TRACE { level } else { LevelFilter::OFF };
    ours.iter()
        .fold(Targets::new().with_default(third_party).with_target("openraft", raft), |targets, ours| {
            targets.with_target(*ours, level)
        })
}

/// A layer that records events in the buffer of recent log lines.
struct BufferLayer(Arc<LogBuffer>);

impl<S: Subscriber + for<'a> LookupSpan<'a>> Layer<S> for BufferLayer {
    fn on_new_span(&self, attributes: &Attributes<'_>, id: &Id, context: Context<'_, S>) {
        let Some(span) = context.span(id) else { return };
        let mut fields = LogFields::default();
        attributes.record(&mut fields);
        span.extensions_mut().insert(fields);
    }

    fn on_event(&self, event: &Event<'_>, context: Context<'_, S>) {
        let span = context.event_span(event);
        let extensions = span.as_ref().map(|span| span.extensions());
        self.0.keep_event(event, extensions.as_ref().and_then(|extensions| extensions.get()));
    }
}
