//! Searches for members whose addresses have changed: by their host names, and on the local network.
//!
//! The results are only candidates. They get no credential before their TLS handshake has succeeded.

use std::{
    net::{IpAddr, Ipv4Addr, SocketAddr},
    path::Path,
};

use dml_net::{
    discovery::{SeedAddress, address_cache::is_valid_node_address, dns},
    transport::{handshake::ClusterId, multicast},
};
use futures_util::{FutureExt, Stream, StreamExt, stream::FuturesUnordered};
use program::listen;

use super::{Machine, cluster_id, keys};

impl Machine {
    /// Searches from this machine's address `own`. Yields addresses of db nodes as each source responds.
    pub(crate) fn search(&self, cluster: ClusterId, own: IpAddr) -> impl Stream<Item = Vec<SocketAddr>> {
        let mut sources = FuturesUnordered::new();
        if !own.is_loopback() {
            sources.push(browse(cluster, own).boxed());
            sources.extend(self.hosts.iter().map(|host| resolve(host).boxed()));
        }
        let is_remote = |address: &SocketAddr| is_valid_node_address(*address) && !address.ip().is_loopback();
        sources.map(move |found| found.into_iter().filter(is_remote).collect())
    }

    /// Returns the address of a member's worker that has passed the handshake.
    pub(crate) async fn find_worker(&self, data: &Path) -> Option<SocketAddr> {
        let seeds = Vec::from_iter(self.dbs.iter().copied().map(SeedAddress::Address));
        let own = listen::advertised_address(None, (Ipv4Addr::UNSPECIFIED, 0).into(), &seeds).await;
        // Host names also work on a network without IPv4.
        let own = own.map_or(Ipv4Addr::UNSPECIFIED.into(), |own| own.ip());
        let mut search = self.search(cluster_id(data).ok()?, own);
        while let Some(dbs) = search.next().await {
            let probe = async |db: SocketAddr| {
                keys::accept_introduction(data, db).await.ok()?;
                let worker = SocketAddr::new(db.ip(), db.port() - 1);
                let candidate = Self { workers: vec![worker], loopback: None, ..self.clone() };
                candidate.client(data).ok()?.alive().await.ok().map(|()| worker)
            };
            let mut probes = FuturesUnordered::from_iter(dbs.into_iter().map(|db| probe(db).boxed_local()));
            while let Some(worker) = probes.next().await {
                if worker.is_some() {
                    return worker;
                }
            }
        }
        None
    }
}

async fn browse(cluster: ClusterId, own: IpAddr) -> Vec<SocketAddr> {
    let IpAddr::V4(own) = own else { return Vec::new() };
    let found = multicast::search(cluster, own).await;
    found.inspect_err(|error| tracing::debug!(%error, "cannot search the local network")).unwrap_or_default()
}

/// Many networks do not resolve their machines' names, so a failure is not reported.
async fn resolve(host: &str) -> Vec<SocketAddr> {
    let Ok(SeedAddress::Name { name, port }) = host.parse() else { return Vec::new() };
    dns::look_up(&name).await.into_iter().flatten().map(|ip| SocketAddr::new(ip, port)).collect()
}
