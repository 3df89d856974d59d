//! Trace context propagation with the `traceparent` header (W3C Trace Context).
//!
//! A request continues its caller's trace or starts a new one, and passes it on to the nodes that it calls. Its log lines
//! therefore have the same trace ID on every node. Messages between db nodes carry the trace when they forward a request.

use std::fmt;

use dml_net_protocol::random::random;
use hyper::{
    HeaderMap,
    header::{HeaderName, HeaderValue},
};
use tracing::{Instrument, Span};

/// The name of the trace context header.
#[doc(hidden)]
pub const HEADER: HeaderName = HeaderName::from_static("traceparent");

/// A request's trace and this node's span in it. It is displayed as the trace ID.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Trace {
    /// Trace ID, shared by all work done for the original request.
    pub id: u128,
    /// ID of this node's span, which becomes the `parent` on the nodes that it calls.
    pub span: u64,
    /// ID of the caller's span, or 0 if the trace starts here.
    pub parent: u64,
    /// Trace flags. The lowest bit marks the trace as sampled.
    pub flags: u8,
}

tokio::task_local! {
    static CURRENT: Trace;
}

impl Trace {
    /// Returns the trace of the current request or work unit.
    pub fn current() -> Option<Self> {
        CURRENT.try_with(|trace| *trace).ok()
    }

    /// Starts a new trace.
    #[doc(hidden)]
    pub fn new() -> Self {
        let id = u128::from(random()) << 64 | u128::from(random());
        Self { id: id.max(1), span: random().max(1), parent: 0, flags: 1 }
    }

    /// Continues a request's trace. Returns `None` if the header is missing or invalid.
    pub(crate) fn from_headers(headers: &HeaderMap) -> Option<Self> {
        Self::parse(headers.get(HEADER)?.to_str().ok()?)
    }

    /// Continues the trace in a `traceparent` value. Returns `None` if the value is invalid.
    #[doc(hidden)]
    pub fn parse(value: &str) -> Option<Self> {
        let mut parts = value.split('-');
        let mut part = |length: usize| {
            let text = parts.next().filter(|text| text.len() == length)?;
            let is_lowercase_hex = text.bytes().all(|b| b.is_ascii_digit() || (b'a'..=b'f').contains(&b));
            u128::from_str_radix(text, 16).ok().filter(|_| is_lowercase_hex)
        };
        let version = part(2)?;
        let id = part(32)?;
        let parent = part(16)?;
        let flags = part(2)?;
        // Later versions may append fields.
        let has_valid_length = version > 0 || parts.next().is_none();
        let is_valid = version != 0xff && id != 0 && parent != 0 && has_valid_length;
        is_valid.then(|| Self { id, span: random().max(1), parent: parent as u64, flags: flags as u8 })
    }

    /// Returns the header value for an outgoing request, if there is a current trace.
    #[doc(hidden)]
    pub fn outgoing_header() -> Option<HeaderValue> {
        Some(HeaderValue::try_from(Self::current()?.traceparent()).expect("the value is ASCII"))
    }

    /// Returns the `traceparent` value that makes this span the parent.
    #[doc(hidden)]
    pub fn traceparent(&self) -> String {
        let Self { id, span, flags, .. } = self;
        format!("00-{id:032x}-{span:016x}-{flags:02x}")
    }

    /// Runs `work` in this trace. The span is created inside the trace too, because the span exporter reads the current trace.
    #[doc(hidden)]
    pub async fn scope<F: Future>(self, span: impl FnOnce() -> Span, work: F) -> F::Output {
        let span = CURRENT.sync_scope(self, span);
        CURRENT.scope(self, work.instrument(span)).await
    }
}

/// Wraps a closure so that it runs in the current trace and span, even on another thread.
#[doc(hidden)]
pub fn propagate<T>(work: impl FnOnce() -> T) -> impl FnOnce() -> T {
    let trace = Trace::current();
    let span = Span::current();
    move || match trace {
        Some(trace) => CURRENT.sync_scope(trace, || span.in_scope(work)),
        None => work(),
    }
}

/// Wraps a future so that it runs in the current trace and span, even as a separate task.
#[doc(hidden)]
pub fn propagate_async<F: Future>(work: F) -> impl Future<Output = F::Output> {
    let trace = Trace::current();
    let span = Span::current();
    async move {
        match trace {
            Some(trace) => trace.scope(|| span, work).await,
            None => work.await,
        }
    }
}

impl fmt::Display for Trace {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:032x}", self.id)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn received(text: &str) -> Option<Trace> {
        Trace::from_headers(&HeaderMap::from_iter([(HEADER, HeaderValue::from_str(text).unwrap())]))
    }

    const ID: &str = "4bf92f3577b34da6a3ce929d0e0e4736";

    #[tokio::test]
    async fn a_trace_is_propagated_with_a_new_parent() {
        let trace = received(&format!("00-{ID}-00f067aa0ba902b7-01")).unwrap();
        assert_eq!((trace.to_string(), trace.parent, trace.flags), (ID.into(), 0x00f067aa0ba902b7, 1));
        let sent = trace.scope(Span::none, async { Trace::outgoing_header().unwrap() }).await;
        let next = received(sent.to_str().unwrap()).unwrap();
        assert_eq!((next.id, next.parent, next.flags), (trace.id, trace.span, 1));
        assert_ne!(next.span, trace.span, "the callee has its own span");
        let propagated =
            trace.scope(Span::none, async { propagate(|| Trace::outgoing_header().is_some()) }).await;
        assert!(std::thread::spawn(propagated).join().unwrap(), "the trace propagates to another thread");
        assert_eq!(Trace::outgoing_header(), None, "there is no current trace");
        assert_ne!(Trace::new(), Trace::new());
    }

    #[test]
    fn invalid_headers_are_ignored() {
        assert!(received(&format!("01-{ID}-00f067aa0ba902b7-01-more")).is_some(), "a later version");
        for bad in [
            "",
            "-",
            "00-1-2-3",
            &format!("ff-{ID}-00f067aa0ba902b7-01"),
            &format!("00-{}-00f067aa0ba902b7-01", "0".repeat(32)),
            &format!("00-{ID}-0000000000000000-01"),
            &format!("00-{ID}-00f067aa0ba902b7-01-more"),
            &format!("00-{}-00f067aa0ba902b7-01", ID.to_uppercase()),
            &format!("00-+{}-00f067aa0ba902b7-01", &ID[1..]),
        ] {
            assert_eq!(received(bad), None, "{bad}");
        }
    }
}
