//! A TCP proxy that breaks one connection at a chosen point.

use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering},
};

use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream},
    sync::Notify,
};

/// The failure. Patterns are matched in the bytes from the client.
#[derive(Debug, Clone, Copy)]
pub(super) enum Fault {
    /// The server never gets the request.
    LoseRequest(&'static [u8]),
    /// The server handles the request, but the client gets no response.
    LoseResponse(&'static [u8]),
    /// The client is disconnected, and the server gets the request only after another client has sent `until`.
    DelayRequest { request: &'static [u8], until: &'static [u8] },
    /// The server gets the request only after [`Proxy::resume`].
    Pause(&'static [u8]),
    /// The client gets only about this many bytes.
    CutAfter(usize),
}

pub(super) struct Proxy {
    pub(super) port: String,
    state: Arc<State>,
}

#[derive(Default)]
struct State {
    has_fired: AtomicBool,
    release: Notify,
    resume: Notify,
}

impl Proxy {
    pub(super) async fn start(server_port: &str, fault: Fault) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let proxy = Self { port: listener.local_addr().unwrap().port().to_string(), state: Arc::default() };
        let state = Arc::clone(&proxy.state);
        let server = format!("127.0.0.1:{server_port}");
        tokio::spawn(async move {
            while let Ok((client, _)) = listener.accept().await {
                tokio::spawn(relay(
                    client,
                    TcpStream::connect(&server).await.unwrap(),
                    fault,
                    Arc::clone(&state),
                ));
            }
        });
        proxy
    }

    /// Waits until no connection is open.
    pub(super) async fn idle(&self) {
        // The proxy and its listener hold one reference each, and every connection one more.
        while Arc::strong_count(&self.state) > 2 {
            tokio::time::sleep(std::time::Duration::from_millis(10)).await;
        }
    }

    pub(super) fn resume(&self) {
        self.state.resume.notify_one();
    }

    pub(super) fn has_fired(&self) -> bool {
        self.state.has_fired.load(Ordering::SeqCst)
    }
}

async fn relay(
    mut client: TcpStream,
    mut server: TcpStream,
    fault: Fault,
    state: Arc<State>,
) -> std::io::Result<()> {
    let fire = || !state.has_fired.swap(true, Ordering::SeqCst);
    let mut request = vec![0; 64 << 10];
    let mut response = vec![0; 64 << 10];
    let mut relayed = 0;
    let mut loses_response = false;
    loop {
        tokio::select! {
            read = client.read(&mut request) => {
                let bytes = &request[..read?];
                let has = |pattern: &[u8]| bytes.windows(pattern.len()).any(|window| window == pattern);
                match fault {
                    _ if bytes.is_empty() => return Ok(()),
                    Fault::LoseRequest(pattern) if has(pattern) && fire() => return Ok(()),
                    Fault::LoseResponse(pattern) if has(pattern) && fire() => loses_response = true,
                    Fault::DelayRequest { request, .. } if has(request) && fire() => {
                        client.shutdown().await?;
                        state.release.notified().await;
                        server.write_all(bytes).await?;
                        return server.read_u8().await.map(drop);
                    }
                    Fault::DelayRequest { until, .. } if has(until) => state.release.notify_waiters(),
                    Fault::Pause(pattern) if has(pattern) && fire() => state.resume.notified().await,
                    _ => {}
                }
                server.write_all(bytes).await?;
            }
            read = server.read(&mut response) => {
                let bytes = &response[..read?];
                relayed += bytes.len();
                let is_cut = matches!(fault, Fault::CutAfter(limit) if relayed > limit && fire());
                if loses_response {
                    // These bytes may answer an earlier, pipelined message. Closing the socket now would reset the
                    // connection before the server has handled the request.
                    server.shutdown().await?;
                    return tokio::io::copy(&mut server, &mut tokio::io::sink()).await.map(drop);
                }
                if bytes.is_empty() || is_cut {
                    return Ok(());
                }
                client.write_all(bytes).await?;
            }
        }
    }
}
