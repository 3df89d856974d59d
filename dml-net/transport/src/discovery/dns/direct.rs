//! Name resolution without the C library: `/etc/hosts`, then the name servers in `/etc/resolv.conf`.
//!
//! `hickory-resolver` implements the protocol, including retransmission and the TCP fallback for truncated responses.
//! This module decides which queries to send, because hickory's own policy differs from a C library's:
//!
//! - Its server pool either spends the whole timeout on the first server, or races the servers, in which case a public
//!   fallback server can answer NXDOMAIN for a private name.
//! - It waits for both the A and the AAAA response in every search domain.
//! - It queries DNS for the other address family of a name that is in `/etc/hosts`.
//! - It rejects a `resolv.conf` that lists no name server.

use std::{
    io,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr},
    pin::pin,
    sync::atomic::{AtomicUsize, Ordering},
    time::Duration,
};

use futures_util::future::{Either, select};
use hickory_resolver::{
    TokioResolver,
    config::{NameServerConfig, ResolveHosts, ResolverConfig},
    net::{NetError, runtime::TokioRuntimeProvider},
    proto::rr::{Name, RecordType},
};
use tokio::time::timeout;

/// Time that a name server has to respond before the next one is queried.
const SERVER_TIMEOUT: Duration = Duration::from_secs(1);

/// Number of times that each name server is tried.
const ATTEMPTS: usize = 2;

/// Time to wait for the second address family once the first has given a result. It allows for one retransmission,
/// which hickory sends after 333 ms.
const SECOND_FAMILY_TIMEOUT: Duration = Duration::from_millis(500);

/// Maximum number of name servers, as in C libraries.
const MAX_SERVERS: usize = 3;

/// The supported settings of `/etc/resolv.conf`.
#[derive(Debug)]
pub(super) struct ResolvConf {
    pub(super) servers: Vec<SocketAddr>,
    /// Search domains.
    pub(super) search: Vec<String>,
    /// Minimum number of dots for a name to be tried as it is before the search domains.
    pub(super) ndots: usize,
}

impl ResolvConf {
    /// Parses the file. Like C libraries, it skips invalid lines and defaults to a name server on localhost.
    pub(super) fn parse(text: &str) -> Self {
        let mut config = Self { servers: Vec::new(), search: Vec::new(), ndots: 1 };
        for line in text.lines() {
            let mut words = line.split_whitespace();
            match words.next() {
                Some("nameserver") if config.servers.len() < MAX_SERVERS => {
                    let server = words.next().and_then(|server| server.parse().ok());
                    config.servers.extend(server.map(|server: IpAddr| SocketAddr::new(server, 53)));
                }
                Some("search" | "domain") => {
                    let domains = words.map(|domain| domain.trim_end_matches('.'));
                    config.search = domains.filter(|domain| !domain.is_empty()).map(Into::into).collect();
                }
                Some("options") => {
                    let ndots =
                        words.filter_map(|word| word.strip_prefix("ndots:")?.parse().ok()).next_back();
                    config.ndots = ndots.unwrap_or(config.ndots);
                }
                _ => {}
            }
        }
        if config.servers.is_empty() {
            config.servers.push((Ipv4Addr::LOCALHOST, 53).into());
        }
        config
    }

    /// Returns the fully qualified names to try for `name`, in order.
    pub(super) fn candidates(&self, name: &str) -> Vec<String> {
        if let Some(absolute) = name.strip_suffix('.') {
            return vec![absolute.into()];
        }
        let mut names: Vec<String> = self.search.iter().map(|domain| format!("{name}.{domain}")).collect();
        let is_short = name.matches('.').count() < self.ndots;
        names.insert(if is_short { names.len() } else { 0 }, name.into());
        names
    }
}

/// Returns all addresses of `name`, or an empty list if it does not exist. `hosts` is the text of `/etc/hosts`.
pub(super) async fn look_up(name: &str, hosts: &str, config: &ResolvConf) -> io::Result<Vec<IpAddr>> {
    let bare = name.strip_suffix('.').unwrap_or(name);
    let listed = look_up_in_hosts(bare, hosts);
    if !listed.is_empty() {
        return Ok(listed);
    }
    // RFC 6761, section 6.3.
    if bare.rsplit('.').next().is_some_and(|last| last.eq_ignore_ascii_case("localhost")) {
        return Ok(vec![Ipv4Addr::LOCALHOST.into(), Ipv6Addr::LOCALHOST.into()]);
    }
    let servers = NameServers::new(&config.servers).map_err(io::Error::other)?;
    let mut outcome = Ok(Vec::new());
    for candidate in config.candidates(name) {
        match servers.addresses(&candidate).await {
            Ok(found) if found.is_empty() => {}
            Ok(found) => return Ok(found),
            Err(error) => outcome = Err(error),
        }
    }
    outcome
}

fn look_up_in_hosts(name: &str, hosts: &str) -> Vec<IpAddr> {
    let matching_address = |line: &str| {
        let mut words = line.split('#').next()?.split_whitespace();
        let address = words.next()?.parse().ok()?;
        words.any(|host| host.eq_ignore_ascii_case(name)).then_some(address)
    };
    hosts.lines().filter_map(matching_address).collect()
}

/// The name servers of one lookup, each with its own resolver.
struct NameServers {
    resolvers: Vec<(IpAddr, TokioResolver)>,
    /// Index of the server that responded last, which is queried first.
    preferred: AtomicUsize,
}

/// A name server's response to a query for one address family.
#[derive(Default)]
struct AddressRecords {
    addresses: Vec<IpAddr>,
    /// True if the name has no records of any type.
    is_nxdomain: bool,
}

impl NameServers {
    fn new(servers: &[SocketAddr]) -> Result<Self, NetError> {
        let mut resolvers = Vec::new();
        for address in servers {
            let mut server = NameServerConfig::udp_and_tcp(address.ip());
            for connection in &mut server.connections {
                connection.port = address.port();
            }
            let config = ResolverConfig::from_name_servers(vec![server]);
            let mut builder = TokioResolver::builder_with_config(config, TokioRuntimeProvider::default());
            let options = builder.options_mut();
            options.cache_size = 0;
            options.use_hosts_file = ResolveHosts::Never;
            // `query` does the retrying, so that it can move on to the next server.
            options.attempts = 0;
            // Some servers reject EDNS, and hickory does not retry without it.
            options.edns0 = false;
            resolvers.push((address.ip(), builder.build()?));
        }
        Ok(Self { resolvers, preferred: AtomicUsize::new(0) })
    }

    /// Returns the IPv4 and IPv6 addresses of a fully qualified name.
    async fn addresses(&self, name: &str) -> io::Result<Vec<IpAddr>> {
        let name = Name::from_labels(name.split('.').map(str::as_bytes))
            .map_err(|_| io::Error::new(io::ErrorKind::InvalidInput, "invalid host name"))?;
        let v4 = pin!(self.query(&name, RecordType::A));
        let v6 = pin!(self.query(&name, RecordType::AAAA));
        let (first, is_v4, pending) = match select(v4, v6).await {
            Either::Left((first, pending)) => (first, true, pending),
            Either::Right((first, pending)) => (first, false, pending),
        };
        // Some servers and firewalls drop AAAA queries, so a conclusive result limits the wait for the other family.
        // NXDOMAIN is conclusive only for A, because some servers wrongly return it for AAAA (RFC 4074, section 4.2).
        let is_conclusive =
            first.as_ref().is_ok_and(|first| !first.addresses.is_empty() || (is_v4 && first.is_nxdomain));
        let second = if is_conclusive {
            timeout(SECOND_FAMILY_TIMEOUT, pending).await.unwrap_or_else(|_| Ok(AddressRecords::default()))
        } else {
            pending.await
        };
        match (first, second) {
            (Ok(first), Ok(second)) => Ok([first.addresses, second.addresses].concat()),
            (Ok(found), Err(_)) | (Err(_), Ok(found)) if !found.addresses.is_empty() => Ok(found.addresses),
            (Err(error), _) | (_, Err(error)) => Err(error),
        }
    }

    /// Queries the servers in order, and returns the first response that is not a server error.
    async fn query(&self, name: &Name, record_type: RecordType) -> io::Result<AddressRecords> {
        let first = self.preferred.load(Ordering::Relaxed);
        let count = self.resolvers.len();
        let mut failure = String::new();
        for index in (first..first + ATTEMPTS * count).map(|n| n % count) {
            let (server, resolver) = &self.resolvers[index];
            let records = match timeout(SERVER_TIMEOUT, resolver.lookup(name.clone(), record_type)).await {
                Ok(Ok(lookup)) => {
                    let addresses = lookup.answers().iter().filter_map(|record| record.data.ip_addr());
                    AddressRecords { addresses: addresses.collect(), is_nxdomain: false }
                }
                Ok(Err(error)) if error.is_no_records_found() => {
                    AddressRecords { addresses: Vec::new(), is_nxdomain: error.is_nx_domain() }
                }
                Ok(Err(error)) => {
                    failure = format!("name server {server} failed: {error}");
                    continue;
                }
                Err(_) => {
                    failure = format!("name server {server} did not respond");
                    continue;
                }
            };
            self.preferred.store(index, Ordering::Relaxed);
            return Ok(records);
        }
        Err(io::Error::other(failure))
    }
}
