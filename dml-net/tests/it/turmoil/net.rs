//! Adapters that run the HTTP client and server on turmoil's simulated network and clock.

use std::{
    io,
    net::SocketAddr,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
    time::Duration,
};

use axum::Router;
use dml_net::transport::peer::{self, Dialer, Peer};
use hyper::{Uri, server::conn::http1};
use hyper_util::{
    client::legacy::connect::{Connect, Connected, Connection},
    rt::{TokioIo, TokioTimer},
    service::TowerToHyperService,
};
use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    sync::Notify,
    time::Instant,
};
use turmoil::net::{TcpListener, TcpStream};

/// Connection timeout, as for real TCP.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);

/// Timeout for reading request headers.
const HEADER_TIMEOUT: Duration = Duration::from_secs(30);

/// Returns a dialer for the simulated network.
pub(crate) fn dial() -> Dialer {
    peer::over(connector())
}

/// Returns the peer at this address.
pub(crate) fn peer(address: SocketAddr) -> Peer {
    Peer::with_connector(&address.to_string(), connector()).expect("a socket address is a valid peer address")
}

fn connector() -> impl Connect + Clone + Send + Sync + 'static {
    tower::service_fn(|uri| Box::pin(connect(uri)))
}

async fn connect(uri: Uri) -> io::Result<TokioIo<ClientStream>> {
    let address = uri.authority().and_then(|authority| authority.as_str().parse().ok());
    let address: SocketAddr = address.ok_or(io::ErrorKind::InvalidInput)?;
    // Spawn a task: only the host's own thread is part of the simulation, and the caller may be a compute thread.
    let connecting = tokio::spawn(async move {
        let end = Instant::now() + CONNECT_TIMEOUT;
        match tokio::time::timeout_at(end, TcpStream::connect(address)).await {
            // Turmoil reports a dropped connection attempt as refused. On a real network it would time out.
            Ok(Err(error)) if error.kind() == io::ErrorKind::ConnectionRefused => {
                tokio::time::sleep_until(end).await;
                Err(io::ErrorKind::TimedOut.into())
            }
            Ok(connected) => connected,
            Err(_) => Err(io::ErrorKind::TimedOut.into()),
        }
    });
    Ok(TokioIo::new(ClientStream(connecting.await.map_err(io::Error::other)??)))
}

/// The client side of a connection.
struct ClientStream(TcpStream);

impl Connection for ClientStream {
    fn connected(&self) -> Connected {
        Connected::new()
    }
}

impl AsyncRead for ClientStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_read(context, buffer)
    }
}

impl AsyncWrite for ClientStream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.0).poll_write(context, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_shutdown(context)
    }
}

/// Serves a router on this host forever.
pub(crate) async fn serve(port: u16, router: Router) -> turmoil::Result {
    let listener = TcpListener::bind(("0.0.0.0", port)).await?;
    loop {
        let (stream, _) = listener.accept().await?;
        let connection = http1::Builder::new()
            .timer(TokioTimer::new())
            .header_read_timeout(HEADER_TIMEOUT)
            .serve_connection(TokioIo::new(stream), TowerToHyperService::new(router.clone()));
        // Connection errors are expected under injected faults.
        tokio::spawn(async move { drop(connection.await) });
    }
}

/// Maximum real time per simulated millisecond.
const PULSE: Duration = Duration::from_micros(100);

/// Keeps simulated time advancing on a host whose threads block on the network. Simulated time stands still while a
/// blocking task runs. That suits disk I/O, but a thread that waits for a response would never receive it.
pub(crate) async fn drive_clock() {
    let pulse = Arc::new(Notify::new());
    let weak_pulse = Arc::downgrade(&pulse);
    std::thread::spawn(move || {
        while let Some(pulse) = weak_pulse.upgrade() {
            pulse.notify_one();
            drop(pulse);
            std::thread::sleep(PULSE);
        }
    });
    loop {
        let before = Instant::now();
        pulse.notified().await;
        if Instant::now() == before {
            tokio::time::advance(Duration::from_millis(1)).await;
        }
    }
}
