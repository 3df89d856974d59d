//! Which request all this is for: the `traceparent` header (W3C Trace Context), taken over from whoever asks, or begun
//! here, and passed on to the nodes that are asked on its behalf. So the lines that one request leaves in the logs of
//! many nodes have the same trace. Letters between db nodes carry it if they hand a request on.

use std::fmt;

use hyper::{
    HeaderMap,
    header::{HeaderName, HeaderValue},
};
use tracing::{Instrument, Span};

use crate::protocol::random::random;

/// The header.
pub(crate) const HEADER: HeaderName = HeaderName::from_static("traceparent");

/// The trace of a request, and where in it this node is. It is shown as its id.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Trace {
    /// What all have in common that is done for the request that began it.
    pub id: u128,
    /// What this node does of it. Whoever it asks has it as `parent`.
    pub span: u64,
    /// What it is done for; 0 if the trace begins here.
    pub parent: u64,
    /// The lowest bit asks those who collect traces to keep it.
    pub flags: u8,
}

tokio::task_local! {
    static CURRENT: Trace;
}

impl Trace {
    /// That of the request which is being answered, or of the piece of work which is being done.
    pub fn current() -> Option<Self> {
        CURRENT.try_with(|trace| *trace).ok()
    }

    /// One that begins here.
    pub(crate) fn new() -> Self {
        let id = u128::from(random()) << 64 | u128::from(random());
        Self { id: id.max(1), span: random().max(1), parent: 0, flags: 1 }
    }

    /// The one that a request is part of; none if it says nothing, or nothing that can be understood.
    pub(crate) fn from_headers(headers: &HeaderMap) -> Option<Self> {
        Self::parse(headers.get(HEADER)?.to_str().ok()?)
    }

    /// The same from the words of the header.
    pub(crate) fn parse(words: &str) -> Option<Self> {
        let mut parts = words.split('-');
        let mut part = |length: usize| {
            let text = parts.next().filter(|text| text.len() == length)?;
            let plain = text.bytes().all(|b| b.is_ascii_digit() || (b'a'..=b'f').contains(&b));
            u128::from_str_radix(text, 16).ok().filter(|_| plain)
        };
        let (version, id, parent, flags) = (part(2)?, part(32)?, part(16)?, part(2)?);
        // Later versions may say more at the end.
        let is_whole = version > 0 || parts.next().is_none();
        let is_valid = version != 0xff && id != 0 && parent != 0 && is_whole;
        is_valid.then(|| Self { id, span: random().max(1), parent: parent as u64, flags: flags as u8 })
    }

    /// What is sent with a request that is made on behalf of the current one, if there is one.
    pub(crate) fn outgoing_header() -> Option<HeaderValue> {
        Some(HeaderValue::try_from(Self::current()?.traceparent()).expect("they are plain letters"))
    }

    /// The words of the header for whoever is asked on behalf of this request.
    pub(crate) fn traceparent(&self) -> String {
        let Self { id, span, flags, .. } = self;
        format!("00-{id:032x}-{span:016x}-{flags:02x}")
    }

    /// Does something on behalf of this request. Its span is made within the trace, which whoever exports spans looks at.
    pub(crate) async fn scope<F: Future>(self, span: impl FnOnce() -> Span, doing: F) -> F::Output {
        let span = CURRENT.sync_scope(self, span);
        CURRENT.scope(self, doing.instrument(span)).await
    }
}

/// A function that is to run in a thread of its own, on behalf of the request for which it is made.
pub(crate) fn propagate<T>(doing: impl FnOnce() -> T) -> impl FnOnce() -> T {
    let (trace, span) = (Trace::current(), Span::current());
    move || match trace {
        Some(trace) => CURRENT.sync_scope(trace, || span.in_scope(doing)),
        None => doing(),
    }
}

/// Something that is to go on as a task of its own, on behalf of the request for which it is made.
pub(crate) fn propagate_async<F: Future>(doing: F) -> impl Future<Output = F::Output> {
    let (trace, span) = (Trace::current(), Span::current());
    async move {
        match trace {
            Some(trace) => trace.scope(|| span, doing).await,
            None => doing.await,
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
    async fn a_trace_is_passed_on_with_a_new_parent() {
        let trace = received(&format!("00-{ID}-00f067aa0ba902b7-01")).unwrap();
        assert_eq!((trace.to_string(), trace.parent, trace.flags), (ID.into(), 0x00f067aa0ba902b7, 1));
        let sent = trace.scope(Span::none, async { Trace::outgoing_header().unwrap() }).await;
        let next = received(sent.to_str().unwrap()).unwrap();
        assert_eq!((next.id, next.parent, next.flags), (trace.id, trace.span, 1));
        assert_ne!(next.span, trace.span, "whoever is asked does something else");
        let elsewhere =
            trace.scope(Span::none, async { propagate(|| Trace::outgoing_header().is_some()) }).await;
        assert!(std::thread::spawn(elsewhere).join().unwrap(), "also from another thread");
        assert_eq!(Trace::outgoing_header(), None, "nobody asks");
        assert_ne!(Trace::new(), Trace::new());
    }

    #[test]
    fn what_is_no_trace_is_left() {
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
