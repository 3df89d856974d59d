//! Host name resolution.
//!
//! A statically linked program cannot use the C library's resolver: it would load the host's NSS modules, which were
//! built for another version of the library, and abort. Such a program reads the same configuration and queries the
//! name servers directly. Other programs use the C library, and query directly only if it stalls.
//!
//! Nothing is cached, because callers repeat a lookup to detect changes.

#[cfg(unix)]
mod direct;
#[cfg(test)]
#[cfg(unix)]
mod tests;

use std::{
    io,
    net::{IpAddr, SocketAddr},
    pin::Pin,
    task::{Context, Poll},
    time::Duration,
};

use hyper_util::client::legacy::connect::dns::Name;
use tower::Service;

/// Time limit for a lookup. It is long enough to fail over to the last name server, so callers should not set a shorter
/// one.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(5);

/// Time that the C library has to respond before the name servers are also queried directly. By default it waits 5 s for
/// a silent server or a dropped AAAA query, which would use up [`LOOKUP_TIMEOUT`].
#[cfg(unix)]
const HEDGE_DELAY: Duration = Duration::from_secs(1);

/// Returns all addresses of `name` in sorted order, or an error if it has none. Takes at most five seconds.
pub async fn look_up(name: &str) -> io::Result<Vec<IpAddr>> {
    complete(query(name)).await
}

/// Runs `lookup` with the time limit, then sorts and deduplicates its result. An empty result is an error.
async fn complete(lookup: impl Future<Output = io::Result<Vec<IpAddr>>>) -> io::Result<Vec<IpAddr>> {
    let result = tokio::time::timeout(LOOKUP_TIMEOUT, lookup).await;
    let mut addresses = result.map_err(|elapsed| io::Error::new(io::ErrorKind::TimedOut, elapsed))??;
    addresses.sort_unstable();
    addresses.dedup();
    if addresses.is_empty() {
        return Err(io::Error::new(io::ErrorKind::NotFound, "no such host"));
    }
    Ok(addresses)
}

#[cfg(unix)]
async fn query(name: &str) -> io::Result<Vec<IpAddr>> {
    let direct = async {
        let read = async |path| tokio::fs::read_to_string(path).await.unwrap_or_default();
        let config = direct::ResolvConf::parse(&read("/etc/resolv.conf").await);
        direct::look_up(name, &read("/etc/hosts").await, &config).await
    };
    // Boxing keeps the resolver's large future out of every caller's.
    let direct = Box::pin(direct);
    #[cfg(target_feature = "crt-static")]
    return direct.await;
    #[cfg(not(target_feature = "crt-static"))]
    hedge(query_system(name), direct).await
}

#[cfg(not(unix))]
async fn query(name: &str) -> io::Result<Vec<IpAddr>> {
    query_system(name).await
}

#[cfg(not(all(unix, target_feature = "crt-static")))]
async fn query_system(name: &str) -> io::Result<Vec<IpAddr>> {
    Ok(tokio::net::lookup_host((name, 0)).await?.map(|address| address.ip()).collect())
}

/// Returns the result of `system`, unless `direct`, which starts after [`HEDGE_DELAY`], finds addresses first.
///
/// A negative result from `direct` is ignored, because the system may have other sources, such as mDNS.
#[cfg(unix)]
#[cfg_attr(target_feature = "crt-static", allow(dead_code, reason = "static builds have no system resolver"))]
async fn hedge(
    system: impl Future<Output = io::Result<Vec<IpAddr>>>,
    direct: impl Future<Output = io::Result<Vec<IpAddr>>>,
) -> io::Result<Vec<IpAddr>> {
    let delayed = async {
        tokio::time::sleep(HEDGE_DELAY).await;
        direct.await.ok().filter(|addresses| !addresses.is_empty())
    };
    tokio::select! {
        biased;
        result = system => result,
        Some(addresses) = delayed => Ok(addresses),
    }
}

/// A resolver for hyper's connectors that uses [`look_up`].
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
            // The connector fills in the port.
            Ok(found.into_iter().map(|ip| SocketAddr::new(ip, 0)).collect::<Vec<_>>().into_iter())
        })
    }
}
