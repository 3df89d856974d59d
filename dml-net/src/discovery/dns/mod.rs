//! Names of hosts. A program that is linked statically cannot ask the C library for them: it would load modules of the machine
//! on which it runs, made for another version of the library, and abort. So such a program asks the same places without it.
//!
//! Nothing is kept: who asks again wants to know what has changed.

#[cfg(any(test, all(unix, target_feature = "crt-static")))]
mod stub;

use std::{
    io,
    net::{IpAddr, SocketAddr},
    pin::Pin,
    task::{Context, Poll},
    time::Duration,
};

use hyper_util::client::legacy::connect::dns::Name;
use tower::Service;

/// How long a lookup may take.
const PATIENCE: Duration = Duration::from_secs(5);

/// All addresses behind a name, in order; an error if there are none.
pub async fn look_up(name: &str) -> io::Result<Vec<IpAddr>> {
    let found = tokio::time::timeout(PATIENCE, ask(name)).await;
    let mut found = found.unwrap_or_else(|late| Err(io::Error::new(io::ErrorKind::TimedOut, late)))?;
    found.sort_unstable();
    found.dedup();
    if found.is_empty() {
        Err(io::Error::new(io::ErrorKind::NotFound, "there is no such name"))
    } else {
        Ok(found)
    }
}

#[cfg(all(unix, target_feature = "crt-static"))]
async fn ask(name: &str) -> io::Result<Vec<IpAddr>> {
    let read = async |path| tokio::fs::read_to_string(path).await.unwrap_or_default();
    let settings = stub::Settings::read(&read("/etc/resolv.conf").await);
    stub::look_up(name, &read("/etc/hosts").await, &settings).await
}

#[cfg(not(all(unix, target_feature = "crt-static")))]
async fn ask(name: &str) -> io::Result<Vec<IpAddr>> {
    Ok(tokio::net::lookup_host((name, 0)).await?.map(|found| found.ip()).collect())
}

/// Tells the connectors of hyper where hosts are.
#[derive(Debug, Clone, Copy, Default)]
pub struct Resolver;

impl Service<Name> for Resolver {
    type Response = std::vec::IntoIter<SocketAddr>;
    type Error = io::Error;
    type Future = Pin<Box<dyn Future<Output = io::Result<Self::Response>> + Send>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, name: Name) -> Self::Future {
        Box::pin(async move {
            let found = look_up(name.as_str()).await?;
            // The connector knows the port.
            Ok(found.into_iter().map(|ip| SocketAddr::new(ip, 0)).collect::<Vec<_>>().into_iter())
        })
    }
}
