//! Middleware that counts HTTP requests and logs them under their trace.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex},
    time::Duration,
};

use axum::{
    Router,
    extract::{MatchedPath, Request, State},
    middleware::{Next, from_fn_with_state},
    response::Response,
};
use hyper::{
    Method, StatusCode,
    header::{HeaderName, HeaderValue},
};
use tokio::time::Instant;

use super::{DurationHistogram, MetricsPage};
use crate::telemetry::trace::Trace;

/// Request counts and durations by route and method. Routes are identified by their patterns, which bounds the number
/// of series.
#[derive(Debug, Default)]
pub struct RequestMetrics(Mutex<BTreeMap<(String, &'static str), RouteMetrics>>);

/// The metrics of one route and method.
#[derive(Debug, Default)]
struct RouteMetrics {
    counts: BTreeMap<StatusCode, u64>,
    durations: DurationHistogram,
}

impl RequestMetrics {
    fn record(&self, route: &str, method: &Method, status: StatusCode, duration: Duration) {
        let mut routes = self.0.lock().expect("the lock is not poisoned");
        let metrics = routes.entry((route.into(), method_label(method))).or_default();
        *metrics.counts.entry(status).or_default() += 1;
        metrics.durations.observe(duration);
    }

    pub fn add_to(&self, page: &mut MetricsPage) {
        let routes = self.0.lock().expect("the lock is not poisoned");
        let mut counts = Vec::new();
        let mut durations = Vec::new();
        for ((route, method), metrics) in &*routes {
            let route = ("route", route.as_str());
            let method = ("method", *method);
            for (status, count) in &metrics.counts {
                counts.push(([route, method, ("status", status.as_str())], *count));
            }
            durations.push(([route, method], &metrics.durations));
        }
        page.counters("dml_requests_total", "HTTP requests served", counts);
        page.histograms(
            "dml_request_duration_seconds",
            "Time until the response headers, including long-poll waits",
            durations,
        );
    }
}

/// Returns the label value for a method. Unknown methods share one value, so that clients cannot create new series.
fn method_label(method: &Method) -> &'static str {
    let known = ["GET", "POST", "PUT", "DELETE", "HEAD", "OPTIONS", "PATCH"];
    known.into_iter().find(|known| *known == method.as_str()).unwrap_or("other")
}

/// Wraps `router` so that its requests are counted and logged, and its responses carry a `REQUEST_ID`.
pub fn instrument(router: Router, requests: Arc<RequestMetrics>) -> Router {
    router.layer(from_fn_with_state(requests, observe))
}

/// The response header with the trace ID, which identifies the request in the logs.
pub(crate) const REQUEST_ID: HeaderName = HeaderName::from_static("x-request-id");

/// Returns the value of [`REQUEST_ID`] for a trace.
pub(crate) fn request_id(trace: &Trace) -> HeaderValue {
    HeaderValue::try_from(trace.to_string()).expect("a trace ID is hexadecimal")
}

async fn observe(State(requests): State<Arc<RequestMetrics>>, request: Request, next: Next) -> Response {
    let method = request.method().clone();
    let route = request.extensions().get::<MatchedPath>().cloned();
    let route = route.as_ref().map_or("none", MatchedPath::as_str);
    let trace = Trace::from_headers(request.headers()).unwrap_or_else(Trace::new);
    let span = || tracing::info_span!("request", %trace, %method, route);
    let respond = async {
        let start = Instant::now();
        let mut response = next.run(request).await;
        response.headers_mut().insert(REQUEST_ID, request_id(&trace));
        let status = response.status();
        let took = start.elapsed();
        requests.record(route, &method, status, took);
        if status == StatusCode::INTERNAL_SERVER_ERROR {
            tracing::error!(%status, ?took, "answered");
        } else {
            tracing::debug!(%status, ?took, "answered");
        }
        response
    };
    trace.scope(span, respond).await
}

#[cfg(test)]
mod tests {
    use axum::{body::Body, routing::get};

    use super::*;
    use crate::peer::Peer;

    #[tokio::test]
    async fn requests_are_counted_by_route_not_by_path() {
        let requests = Arc::new(RequestMetrics::default());
        let router = Router::new().route("/items/{id}", get(async || "here"));
        let peer = Peer::router(instrument(router, requests.clone()));
        let methods = [("GET", "/items/1"), ("GET", "/items/2"), ("BREW", "/items/3"), ("GET", "/else")];
        for (method, path) in methods {
            let request = Request::builder().method(method).uri(path).body(Body::empty()).unwrap();
            peer.call(request).await.unwrap();
        }
        let mut page = MetricsPage::default();
        requests.add_to(&mut page);
        let page = page.encode();
        let counts: Vec<&str> = page.lines().filter(|line| line.starts_with("dml_requests_total")).collect();
        assert_eq!(
            counts,
            [
                r#"dml_requests_total{route="/items/{id}",method="GET",status="200"} 2"#,
                r#"dml_requests_total{route="/items/{id}",method="other",status="405"} 1"#,
                r#"dml_requests_total{route="none",method="GET",status="404"} 1"#,
            ]
        );
        let count = r#"dml_request_duration_seconds_count{route="/items/{id}",method="GET"} 2"#;
        assert!(page.contains(count), "{page}");
    }
}
