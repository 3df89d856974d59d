//! Lets the code that handles a request add to its event, without the event being passed through every call.

use std::sync::{Arc, Mutex};

use dml_net_protocol::view::AuditEvent;

tokio::task_local! {
    static CURRENT: RequestScope;
}

/// What has been found out about a request.
#[derive(Default)]
pub struct Findings {
    /// The event so far.
    pub event: AuditEvent,
    /// A resource that was reported as missing because the user may not see it.
    pub concealed: Option<String>,
}

/// Collects the findings of one request.
#[derive(Clone, Default)]
pub struct RequestScope(Arc<Mutex<Findings>>);

impl RequestScope {
    /// Makes this the current request while `handling` is polled.
    pub fn enter<F: Future>(self, handling: F) -> impl Future<Output = F::Output> {
        CURRENT.scope(self, handling)
    }

    /// Returns the findings, and resets them.
    pub fn take(&self) -> Findings {
        std::mem::take(&mut *self.0.lock().expect("lock poisoned"))
    }
}

/// Changes the findings of the current request, if there is one.
pub fn update(change: impl FnOnce(&mut Findings)) {
    let _ = CURRENT.try_with(|scope| change(&mut scope.0.lock().expect("lock poisoned")));
}

/// Adds a detail to the current request's event, unless it has one of this name. Never pass a secret or a row's value.
pub fn note(name: &str, value: impl ToString) {
    update(|findings| {
        findings.event.details.entry(name.into()).or_insert_with(|| value.to_string());
    });
}

/// States that `resource` is reported as missing because it is another owner's. If the current request then ends
/// with 404, it is recorded as refused.
pub fn conceal(resource: impl ToString) {
    update(|findings| findings.concealed = Some(resource.to_string()));
}
