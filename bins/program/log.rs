//! Logging setup. Events go to stderr, one per line, which leaves stdout for results.

use std::{
    fmt::{Debug, Write},
    io::{IsTerminal, stderr},
    sync::Arc,
};

use clap::ValueEnum;
use dml_net::telemetry::logs::{Level, LogBuffer};
use tracing::{
    Event, Subscriber,
    field::{Field, Visit},
};
use tracing_subscriber::{
    Layer,
    filter::{LevelFilter, Targets},
    fmt,
    layer::{Context, SubscriberExt},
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
    let logs = Arc::new(LogBuffer::default());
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

/// Flushes pending spans to the OpenTelemetry collector, if one is configured.
pub fn flush() {
    #[cfg(feature = "otlp")]
    crate::otlp::flush();
}

fn targets(level: LevelFilter) -> Targets {
    let third_party = if level == LevelFilter::TRACE { level } else { level.min(LevelFilter::WARN) };
    let ours = ["dml_core", "dml_store", "dml_compute", "dml_net", "program", "dml", "db", "worker"];
    ours.iter()
        .fold(Targets::new().with_default(third_party), |targets, ours| targets.with_target(*ours, level))
}

/// A layer that records events in the buffer of recent log lines.
struct BufferLayer(Arc<LogBuffer>);

impl<S: Subscriber> Layer<S> for BufferLayer {
    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        let meta = event.metadata();
        let level = match *meta.level() {
            tracing::Level::ERROR => Level::Error,
            tracing::Level::WARN => Level::Warn,
            tracing::Level::INFO => Level::Info,
            tracing::Level::DEBUG | tracing::Level::TRACE => Level::Debug,
        };
        let mut text = EventText::default();
        event.record(&mut text);
        self.0.keep(level, meta.target(), text.message + &text.fields);
    }
}

/// An event's message and its formatted fields.
#[derive(Default)]
struct EventText {
    message: String,
    fields: String,
}

impl Visit for EventText {
    fn record_debug(&mut self, field: &Field, value: &dyn Debug) {
        // Writing to a `String` cannot fail.
        let _ = match field.name() {
            "message" => write!(self.message, "{value:?}"),
            name => write!(self.fields, " {name}={value:?}"),
        };
    }
}
