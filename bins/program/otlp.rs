//! Exports spans for requests and work units to an OpenTelemetry collector (OTLP over HTTP).
//!
//! Spans must carry the IDs of [`Trace`], which appear in logs and are propagated between nodes. They are
//! therefore built directly, because an OpenTelemetry tracer would assign its own IDs.

use std::{
    error::Error,
    fmt::Debug,
    sync::OnceLock,
    time::{Duration, SystemTime},
};

use async_trait::async_trait;
use bytes::Bytes;
use dml_net::{discovery::dns::Resolver, telemetry::trace::Trace};
use http_body_util::{BodyExt, Full, Limited};
use hyper_rustls::{HttpsConnector, HttpsConnectorBuilder};
use hyper_util::{
    client::legacy::{Client, connect::HttpConnector},
    rt::TokioExecutor,
};
use opentelemetry::{
    InstrumentationScope, KeyValue, TraceFlags,
    trace::{Event as OtelEvent, SpanContext, SpanKind, Status, TraceState},
};
use opentelemetry_http::{HttpClient, HttpError, Request, Response};
use opentelemetry_otlp::{SpanExporter, WithHttpConfig};
use opentelemetry_sdk::{
    Resource,
    trace::{BatchSpanProcessor, SpanData, SpanEvents, SpanLinks, SpanProcessor},
};
use tokio::runtime::{Builder, Runtime};
use tracing::{
    Event, Level, Subscriber,
    field::{Field, Visit},
    span::{Attributes, Id},
};
use tracing_subscriber::{Layer, layer::Context, registry::LookupSpan};

/// Environment variables that enable the export.
const ENDPOINTS: [&str; 2] = ["OTEL_EXPORTER_OTLP_ENDPOINT", "OTEL_EXPORTER_OTLP_TRACES_ENDPOINT"];

const EXPORT_TIMEOUT: Duration = Duration::from_secs(10);

const MAX_RESPONSE_BYTES: usize = 1 << 16;

/// Maximum number of log events attached to a span.
const MAX_EVENTS_PER_SPAN: usize = 128;

/// The processor that batches spans and exports them on its own thread.
static PROCESSOR: OnceLock<BatchSpanProcessor> = OnceLock::new();

/// Returns the export layer, or `None` if no collector is configured or the exporter cannot be created.
pub(crate) fn layer() -> Option<OtlpLayer> {
    let is_set = |name| std::env::var_os(name).is_some_and(|value| !value.is_empty());
    if !ENDPOINTS.into_iter().any(is_set) {
        return None;
    }
    let built = build_processor();
    if let Err(error) = &built {
        #[expect(clippy::print_stderr, reason = "logging is not initialized yet")]
        {
            eprintln!("warning: span export is disabled: {error}");
        }
    }
    built.ok().map(|processor| OtlpLayer(PROCESSOR.get_or_init(|| processor)))
}

fn build_processor() -> Result<BatchSpanProcessor, Box<dyn Error>> {
    let exporter =
        SpanExporter::builder().with_http().with_http_client(BlockingHttpClient::new()?).build()?;
    let mut processor = BatchSpanProcessor::builder(exporter).build();
    processor.set_resource(&Resource::builder().build());
    Ok(processor)
}

/// Exports the remaining spans and shuts down the processor.
pub(crate) fn flush() {
    if let Some(processor) = PROCESSOR.get() {
        // The SDK logs export failures itself.
        let _ = processor.shutdown();
    }
}

/// A layer that converts sampled `tracing` spans and their events to OpenTelemetry spans.
pub(crate) struct OtlpLayer(&'static BatchSpanProcessor);

impl<S: Subscriber + for<'a> LookupSpan<'a>> Layer<S> for OtlpLayer {
    fn on_new_span(&self, attributes: &Attributes<'_>, id: &Id, context: Context<'_, S>) {
        let Some(trace) = Trace::current().filter(|trace| trace.flags & 1 == 1) else { return };
        let Some(span) = context.span(id) else { return };
        let flags = TraceFlags::new(trace.flags);
        let state = TraceState::default();
        let mut values = OtelAttributes::default();
        attributes.record(&mut values);
        let (name, span_kind) = match (values.get("http.request.method"), values.get("http.route")) {
            (Some(method), Some(route)) => (format!("{method} {route}"), SpanKind::Server),
            _ => (span.name().into(), SpanKind::Internal),
        };
        let now = SystemTime::now();
        span.extensions_mut().insert(SpanData {
            span_context: SpanContext::new(trace.id.into(), trace.span.into(), flags, false, state),
            parent_span_id: trace.parent.into(),
            parent_span_is_remote: trace.parent != 0,
            span_kind,
            name: name.into(),
            start_time: now,
            end_time: now,
            attributes: values.0,
            dropped_attributes_count: 0,
            events: SpanEvents::default(),
            links: SpanLinks::default(),
            status: Status::Unset,
            instrumentation_scope: InstrumentationScope::builder("dml").build(),
        });
    }

    fn on_event(&self, event: &Event<'_>, context: Context<'_, S>) {
        let Some(span) = context.event_span(event) else { return };
        let mut extensions = span.extensions_mut();
        let Some(data) = extensions.get_mut::<SpanData>() else { return };
        let mut values = OtelAttributes::default();
        event.record(&mut values);
        let message = values.get("message").unwrap_or_default();
        if *event.metadata().level() == Level::ERROR {
            data.status = Status::error(message.clone());
        }
        if data.events.len() < MAX_EVENTS_PER_SPAN {
            values.0.retain(|value| value.key.as_str() != "message");
            data.events.events.push(OtelEvent::new(message, SystemTime::now(), values.0, 0));
        } else {
            data.events.dropped_count += 1;
        }
    }

    fn on_close(&self, id: Id, context: Context<'_, S>) {
        let data = context.span(&id).and_then(|span| span.extensions_mut().remove::<SpanData>());
        if let Some(data) = data {
            self.0.on_end(SpanData { end_time: SystemTime::now(), ..data });
        }
    }
}

/// The fields of a span or event, renamed to OpenTelemetry's semantic conventions.
#[derive(Default)]
struct OtelAttributes(Vec<KeyValue>);

impl OtelAttributes {
    fn get(&self, name: &str) -> Option<String> {
        self.0.iter().find(|value| value.key.as_str() == name).map(|value| value.value.to_string())
    }
}

impl Visit for OtelAttributes {
    fn record_debug(&mut self, field: &Field, value: &dyn Debug) {
        let name = match field.name() {
            // Already part of the span context.
            "trace" => return,
            "method" => "http.request.method",
            "route" => "http.route",
            other => other,
        };
        self.0.push(KeyValue::new(name, format!("{value:?}")));
    }

    fn record_str(&mut self, field: &Field, value: &str) {
        self.record_debug(field, &format_args!("{value}"));
    }
}

/// The exporter's HTTP client. It blocks the processor's thread, which has no other work.
#[derive(Debug)]
struct BlockingHttpClient {
    client: Client<HttpsConnector<HttpConnector<Resolver>>, Full<Bytes>>,
    runtime: Runtime,
}

impl BlockingHttpClient {
    fn new() -> std::io::Result<Self> {
        let mut tcp = HttpConnector::new_with_resolver(Resolver);
        tcp.enforce_http(false);
        let tls = HttpsConnectorBuilder::new().with_native_roots()?.https_or_http();
        let connector = tls.enable_http1().wrap_connector(tcp);
        let client = Client::builder(TokioExecutor::new()).build(connector);
        Ok(Self { client, runtime: Builder::new_current_thread().enable_all().build()? })
    }
}

#[async_trait]
impl HttpClient for BlockingHttpClient {
    async fn send_bytes(&self, request: Request<Bytes>) -> Result<Response<Bytes>, HttpError> {
        let exchange = async {
            let (head, body) = self.client.request(request.map(Full::new)).await?.into_parts();
            let body = Limited::new(body, MAX_RESPONSE_BYTES).collect().await?;
            Ok(Response::from_parts(head, body.to_bytes()))
        };
        self.runtime.block_on(async { tokio::time::timeout(EXPORT_TIMEOUT, exchange).await? })
    }
}
