//! The holder's side of the endpoint: an HTTP server for one request per connection.

use std::{
    fs, io,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use axum::{
    Router,
    body::Body,
    response::{IntoResponse, Response},
};
use dml_net::{
    Peer,
    transport::{
        identity::{Caller, Principal},
        peer::PeerError,
        server::PathPrefix,
    },
};
use hyper::{
    Method, Request, StatusCode, body::Incoming, header, http::request::Parts, server::conn::http1,
    service::service_fn,
};
use hyper_util::rt::TokioIo;
use tokio::{
    sync::{Notify, watch},
    task::{JoinHandle, JoinSet},
    time::sleep,
};

use super::{Profile, profile, socket};

/// The route that shows whether the holder is running.
pub(super) const PING: &str = "/attach/ping";

/// The route that asks the holder to close the directory and to attach to the next one.
pub(super) const HAND_OVER: &str = "/attach/hand-over";

/// The header of a request whose body is too large to be sent again.
pub(super) const UNREPEATABLE: &str = "dml-unrepeatable";

/// Time that requests have to finish once the endpoint closes.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(5);

/// Returns `true` for a long poll or an event stream, which can be cut off at any time.
pub(super) fn only_waits(request: &Parts) -> bool {
    let is_long_poll =
        request.uri.query().is_some_and(|query| query.split('&').any(|pair| pair.starts_with("wait=")));
    let is_event_stream =
        request.headers.get(header::ACCEPT).is_some_and(|accept| accept == "text/event-stream");
    request.method == Method::GET && (is_long_poll || is_event_stream)
}

/// A running endpoint.
pub(super) struct Endpoint {
    data: PathBuf,
    socket: String,
    shared: Arc<Shared>,
    server: JoinHandle<()>,
    /// Dropped to close the endpoint.
    open: watch::Sender<()>,
}

struct Shared {
    worker: Peer,
    /// An administrator, because access to the socket implies read and write access to the directory.
    caller: Caller,
    hand_over: Arc<Notify>,
    /// Each unrepeatable request in progress has a receiver.
    uploads: watch::Sender<()>,
}

impl Endpoint {
    pub(super) fn start(data: &Path, router: Router, profile: &Profile) -> io::Result<Self> {
        let socket = profile.socket();
        let listener = socket::bind(&profile::directory(data), &socket)?;
        profile.write(data)?;
        let shared = Arc::new(Shared {
            worker: Peer::router(router),
            caller: Caller(Some(Principal::admin())),
            hand_over: Arc::default(),
            uploads: watch::Sender::new(()),
        });
        let (open, closed) = watch::channel(());
        let server = tokio::spawn(serve(listener, shared.clone(), closed));
        Ok(Self { data: data.into(), socket, shared, server, open })
    }

    /// Returns the signal that another process has asked for the directory.
    pub(super) fn hand_over_request(&self) -> Arc<Notify> {
        self.shared.hand_over.clone()
    }

    /// Returns `true` while a request is in progress that its sender could not repeat.
    pub(super) fn has_uploads(&self) -> bool {
        !self.shared.uploads.is_closed()
    }

    /// Waits for the unrepeatable requests, or for a signal, and then drains the others.
    pub(super) async fn close(self) {
        if self.has_uploads() {
            tokio::select! {
                () = self.shared.uploads.closed() => {}
                () = program::signal::shutdown() => {}
            }
        }
        let directory = profile::directory(&self.data);
        // The socket is missing if the data directory has been replaced. It may then have another holder.
        let is_ours = fs::remove_file(directory.join(&self.socket)).is_ok();
        let remains = is_ours && fs::remove_dir_all(&directory).is_err();
        drop(self.open);
        let _ = self.server.await;
        // Windows may keep a deleted file until it is closed, which the listener's marker now is.
        if remains {
            let _ = fs::remove_dir_all(directory);
        }
    }
}

async fn serve(mut listener: socket::Listener, shared: Arc<Shared>, mut closed: watch::Receiver<()>) {
    let mut connections = JoinSet::new();
    loop {
        let accepted = tokio::select! {
            accepted = socket::accept(&mut listener) => accepted,
            Some(_) = connections.join_next() => continue,
            _ = closed.changed() => break,
        };
        match accepted {
            Ok(stream) => drop(connections.spawn(connection(stream, shared.clone(), closed.clone()))),
            // Most likely out of file descriptors. Wait for other connections to close.
            Err(_) => sleep(Duration::from_millis(100)).await,
        }
    }
    drop(listener);
    let drained = async { while connections.join_next().await.is_some() {} };
    let _ = tokio::time::timeout(DRAIN_TIMEOUT, drained).await;
    connections.shutdown().await;
}

async fn connection(mut stream: socket::Accepted, shared: Arc<Shared>, mut closed: watch::Receiver<()>) {
    let is_waiting = Notify::new();
    let exchange = async {
        let service = service_fn(|request| respond(request, &shared, &is_waiting));
        let mut server = http1::Builder::new();
        if server.keep_alive(false).serve_connection(TokioIo::new(&mut stream), service).await.is_ok() {
            // A client that is still sending its body would get a broken pipe instead of an early response.
            let _ = tokio::io::copy(&mut stream, &mut tokio::io::sink()).await;
        }
    };
    let cut_off = async {
        let _ = closed.changed().await;
        is_waiting.notified().await;
    };
    tokio::select! {
        () = exchange => {}
        () = cut_off => {}
    }
}

async fn respond(
    request: Request<Incoming>,
    shared: &Shared,
    is_waiting: &Notify,
) -> Result<Response, PeerError> {
    let (mut head, body) = request.into_parts();
    if head.uri.path() == HAND_OVER {
        shared.hand_over.notify_one();
    }
    if [PING, HAND_OVER].contains(&head.uri.path()) {
        return Ok(StatusCode::NO_CONTENT.into_response());
    }
    if only_waits(&head) {
        is_waiting.notify_one();
    }
    let _upload = head.headers.contains_key(UNREPEATABLE).then(|| shared.uploads.subscribe());
    head.extensions.insert(shared.caller);
    // A relaying `dml up` names the path of its URL in a header.
    PathPrefix::default().apply(&mut head);
    shared.worker.call(Request::from_parts(head, Body::new(body))).await
}
