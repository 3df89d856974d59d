//! Discovery of candidate node addresses.
//!
//! Only the handshake shows whether a node is at an address, and whether it is this node itself.

#[doc(hidden)]
pub mod address_cache;
#[doc(hidden)]
pub mod dns;

use std::{
    collections::BTreeMap,
    io,
    net::{IpAddr, SocketAddr},
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use async_trait::async_trait;
use dml_net_protocol::compile_once;
use futures_util::future::join_all;
use tokio::time::Instant;

use self::address_cache::{AddressCache, is_valid_node_address};

/// A source of addresses.
#[async_trait]
pub trait Discover: Send + Sync + 'static {
    /// Returns the current addresses, or an empty list if the source is failing.
    async fn addresses(&self) -> Vec<SocketAddr>;

    /// Returns the addresses that need no lookup. They are added to the address cache at startup.
    fn fixed(&self) -> &[SocketAddr] {
        &[]
    }
}

/// A fixed list of addresses.
pub struct StaticAddresses(pub Vec<SocketAddr>);

#[async_trait]
impl Discover for StaticAddresses {
    async fn addresses(&self) -> Vec<SocketAddr> {
        self.0.clone()
    }

    fn fixed(&self) -> &[SocketAddr] {
        &self.0
    }
}

/// A fixed list of addresses, and further ones that any clone can replace.
#[derive(Clone, Default)]
#[doc(hidden)]
pub struct SharedAddresses {
    fixed: Vec<SocketAddr>,
    further: Arc<Mutex<Vec<SocketAddr>>>,
}

impl SharedAddresses {
    /// Returns a clone with other fixed addresses.
    pub fn with_fixed(&self, fixed: Vec<SocketAddr>) -> Self {
        Self { fixed, further: self.further.clone() }
    }

    /// Returns the further addresses.
    pub fn get(&self) -> Vec<SocketAddr> {
        self.further.lock().expect("lock poisoned").clone()
    }

    /// Replaces the further addresses.
    pub fn set(&self, addresses: Vec<SocketAddr>) {
        *self.further.lock().expect("lock poisoned") = addresses;
    }
}

#[async_trait]
impl Discover for SharedAddresses {
    async fn addresses(&self) -> Vec<SocketAddr> {
        [self.fixed.clone(), self.get()].concat()
    }

    fn fixed(&self) -> &[SocketAddr] {
        &self.fixed
    }
}

/// A source that resolves a host name to all of its addresses.
pub struct Dns {
    name: String,
    port: u16,
    /// True if the last lookup failed. Consecutive failures are logged only once.
    is_failing: AtomicBool,
}

impl Dns {
    /// Creates a source for the addresses of `name`. Address records have no port, so all nodes must use `port`.
    pub fn new(name: impl Into<String>, port: u16) -> Self {
        Self { name: name.into(), port, is_failing: AtomicBool::default() }
    }

    /// Converts a lookup result to socket addresses. A failure is not fatal, because the name may resolve once the other
    /// nodes have started.
    fn handle_lookup(&self, result: io::Result<Vec<IpAddr>>) -> Vec<SocketAddr> {
        let was_failing = self.is_failing.swap(result.is_err(), Ordering::Relaxed);
        match result {
            Ok(found) => found.into_iter().map(|ip| SocketAddr::new(ip, self.port)).collect(),
            Err(why) => {
                if !was_failing {
                    tracing::warn!(name = %self.name, %why, "cannot resolve the db nodes' host name; will retry");
                }
                Vec::new()
            }
        }
    }
}

#[async_trait]
impl Discover for Dns {
    async fn addresses(&self) -> Vec<SocketAddr> {
        // The lookup has its own timeout. A shorter one here would cut off failover to the next name server.
        self.handle_lookup(dns::look_up(&self.name).await)
    }
}

/// The default port of db nodes.
pub const PORT: u16 = 7301;

/// The address or host name of db nodes: a parsed `--join` argument.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum SeedAddress {
    /// The address of one node.
    Address(SocketAddr),
    /// A host name, which may resolve to several nodes.
    Name {
        /// The host name.
        name: String,
        /// The port of all these nodes.
        port: u16,
    },
}

/// An error from parsing a [`SeedAddress`].
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ParseSeedAddressError {
    /// The string is neither an address nor a host name.
    #[error("this is neither an address nor a host name: use {EXAMPLES}")]
    Text,
    /// The text after the last colon is not a valid port.
    #[error("'{0}' is not a valid port (1 to 65535): use {EXAMPLES}")]
    Port(String),
    /// The address cannot identify a node: for example, it is a wildcard or link-local address.
    #[error(
        "{0} is an address for listening or a link-local address: use one at which other machines can reach the node"
    )]
    Nowhere(SocketAddr),
}

const EXAMPLES: &str = "10.0.0.5:7301, [fd00::5]:7301 or db.example.org:7301 (the default port is 7301)";

impl std::str::FromStr for SeedAddress {
    type Err = ParseSeedAddressError;

    /// Parses `ADDRESS:PORT`, `NAME:PORT`, or either without a port, all with or without `http://`.
    fn from_str(text: &str) -> Result<Self, ParseSeedAddressError> {
        let text = text.trim();
        let text = text.strip_prefix("http://").unwrap_or(text);
        let text = text.strip_suffix('/').unwrap_or(text);
        let bare = text.strip_prefix('[').and_then(|text| text.strip_suffix(']')).unwrap_or(text);
        let with_default_port = || Some(SocketAddr::new(bare.parse().ok()?, PORT));
        if let Some(address) = text.parse().ok().or_else(with_default_port) {
            return if is_valid_node_address(address) {
                Ok(Self::Address(address))
            } else {
                Err(ParseSeedAddressError::Nowhere(address))
            };
        }
        let (name, port) = text.rsplit_once(':').map_or((text, None), |(name, port)| (name, Some(port)));
        if !is_host_name(name) {
            return Err(ParseSeedAddressError::Text);
        }
        let port = match port {
            None => PORT,
            Some(digits) => digits
                .parse()
                .ok()
                .filter(|port| *port != 0)
                .ok_or(ParseSeedAddressError::Port(digits.into()))?,
        };
        Ok(Self::Name { name: name.into(), port })
    }
}

/// Returns true if `name` is a valid host name (RFC 1123). Underscores are allowed, because service names contain them. A
/// name whose last label is all digits is rejected as a mistyped address.
fn is_host_name(name: &str) -> bool {
    let name = name.strip_suffix('.').unwrap_or(name);
    let is_valid_byte = |byte: u8| byte.is_ascii_alphanumeric() || b"-_".contains(&byte);
    let is_valid_label = |label: &str| {
        (1..=63).contains(&label.len())
            && label.bytes().all(is_valid_byte)
            && !label.starts_with('-')
            && !label.ends_with('-')
    };
    let last = name.rsplit('.').next().unwrap_or_default();
    name.len() <= 253
        && name.split('.').all(is_valid_label)
        && !last.bytes().all(|byte| byte.is_ascii_digit())
}

impl std::fmt::Display for SeedAddress {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Address(address) => write!(f, "{address}"),
            Self::Name { name, port } => write!(f, "{name}:{port}"),
        }
    }
}

impl SeedAddress {
    /// Returns the discovery source for this address or name.
    pub fn source(&self) -> Box<dyn Discover> {
        match self {
            Self::Address(address) => Box::new(StaticAddresses(vec![*address])),
            Self::Name { name, port } => Box::new(Dns::new(name, *port)),
        }
    }
}

/// A callback that stores the serialized address cache. It runs on a thread that may block.
pub type Save = Box<dyn Fn(&[u8]) -> io::Result<()> + Send + Sync>;

/// A set of address sources, with an address cache as the fallback. It is cheap to clone.
#[derive(Clone)]
pub struct Discovery {
    shared: Arc<DiscoveryInner>,
}

struct DiscoveryInner {
    sources: Vec<Box<dyn Discover>>,
    save: Option<Arc<Save>>,
    start: Instant,
    state: Mutex<DiscoveryState>,
}

#[derive(Default)]
struct DiscoveryState {
    cache: AddressCache,
    /// Addresses from the last refresh of the sources.
    found: Vec<SocketAddr>,
    /// Time at which those addresses last changed or a source last failed.
    last_change: Option<Duration>,
    /// This node's own addresses, with the time at which each was detected.
    own: BTreeMap<SocketAddr, Duration>,
}

/// A summary of the last refresh of the sources, without the cached addresses.
#[derive(Debug, Clone, Copy, Default)]
#[doc(hidden)]
pub struct Discovered {
    /// The number of addresses other than this node's own.
    pub others: usize,
    /// Set if there are sources, and they returned no address at all.
    pub is_unresolved: bool,
}

/// Refresh interval after a recent change or failure.
const FAST_REFRESH: Duration = Duration::from_secs(5);

/// Refresh interval once the addresses are stable.
const SLOW_REFRESH: Duration = Duration::from_secs(10);

/// Time without a change or failure after which the addresses count as stable.
const STABLE_AFTER: Duration = Duration::from_secs(60);

/// Time for which this node's own address is skipped. It is then tried again, because it may have been reassigned.
const OWN_ADDRESS_TTL: Duration = Duration::from_secs(60);

#[compile_once]
impl Discovery {
    /// Creates a discovery whose cache is kept only in memory.
    pub fn new(sources: Vec<Box<dyn Discover>>) -> Self {
        Self::start(sources, AddressCache::default(), None)
    }

    /// Creates a discovery with a persistent cache, which is loaded from `saved` and stored with `save`. An invalid saved
    /// cache is ignored and rebuilt.
    pub fn with_cache(sources: Vec<Box<dyn Discover>>, saved: Option<&[u8]>, save: Save) -> Self {
        let mut cache = AddressCache::default();
        if let Some(bytes) = saved
            && let Err(error) = cache.load(bytes)
        {
            tracing::warn!(%error, "ignoring the saved addresses of other nodes");
        }
        Self::start(sources, cache, Some(Arc::new(save)))
    }

    fn start(sources: Vec<Box<dyn Discover>>, mut cache: AddressCache, save: Option<Arc<Save>>) -> Self {
        sources.iter().flat_map(|source| source.fixed()).for_each(|address| cache.add(*address));
        let state = Mutex::new(DiscoveryState { cache, ..DiscoveryState::default() });
        Self { shared: Arc::new(DiscoveryInner { sources, save, start: Instant::now(), state }) }
    }

    /// Queries the sources and returns the addresses to try now. Cached addresses are included if a source fails or no
    /// discovered address is known to respond. Saves the cache if it has changed. DNS sources take at most five seconds.
    pub async fn refresh(&self) -> Vec<SocketAddr> {
        let results = join_all(self.shared.sources.iter().map(|source| source.addresses())).await;
        let failing = results.iter().any(Vec::is_empty);
        let mut found: Vec<SocketAddr> =
            results.into_iter().flatten().filter(|address| is_valid_node_address(*address)).collect();
        found.sort_unstable();
        found.dedup();
        self.save();
        let now = self.shared.start.elapsed();
        let mut state = self.lock();
        if failing || state.found != found {
            state.last_change = Some(now);
        }
        state.found.clone_from(&found);
        if failing || !found.iter().any(|address| state.cache.answers(*address)) {
            found.extend(state.cache.iter());
            found.sort_unstable();
            found.dedup();
        }
        state.own.retain(|_, since| now < *since + OWN_ADDRESS_TTL);
        found.retain(|address| !state.own.contains_key(address));
        found
    }

    /// Summarizes the last refresh, for the node at the address `own`.
    #[doc(hidden)]
    pub fn discovered(&self, own: SocketAddr) -> Discovered {
        let state = self.lock();
        let others =
            state.found.iter().filter(|address| **address != own && !state.own.contains_key(address));
        Discovered {
            others: others.count(),
            is_unresolved: !self.shared.sources.is_empty() && state.found.is_empty(),
        }
    }

    /// Returns the time to wait before the next [`Discovery::refresh`].
    pub fn pause(&self) -> Duration {
        let now = self.shared.start.elapsed();
        let is_unstable = self.lock().last_change.is_none_or(|since| now < since + STABLE_AFTER);
        if is_unstable { FAST_REFRESH } else { SLOW_REFRESH }
    }

    /// Records that a node responded at `address`.
    pub fn answered(&self, address: SocketAddr) {
        let now = self.shared.start.elapsed();
        self.lock().cache.answered(address, now);
    }

    /// Records that no node responded at `address`.
    pub fn failed(&self, address: SocketAddr) {
        let now = self.shared.start.elapsed();
        self.lock().cache.failed(address, now);
    }

    /// Records that `address` is this node's own, so that refreshes skip it for a minute.
    pub fn mark_self(&self, address: SocketAddr) {
        let now = self.shared.start.elapsed();
        let mut state = self.lock();
        state.cache.remove(address);
        state.own.insert(address, now);
    }

    /// Saves the cache if it has changed, without waiting for the disk.
    fn save(&self) {
        let Some(save) = &self.shared.save else { return };
        let Some(bytes) = self.lock().cache.unsaved() else { return };
        let save = save.clone();
        let discovery = self.clone();
        tokio::task::spawn_blocking(move || {
            if let Err(error) = save(&bytes) {
                tracing::warn!(%error, "the addresses of other nodes could not be saved");
                discovery.lock().cache.not_saved();
            }
        });
    }

    fn lock(&self) -> std::sync::MutexGuard<'_, DiscoveryState> {
        self.shared.state.lock().expect("the lock is not poisoned")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(n: u8) -> SocketAddr {
        ([10, 0, 0, n], 7301).into()
    }

    /// A source whose addresses can be changed.
    #[derive(Clone, Default)]
    struct MockSource(Arc<Mutex<Vec<SocketAddr>>>);

    impl MockSource {
        fn set(&self, addresses: &[SocketAddr]) {
            *self.0.lock().expect("no panic") = addresses.to_vec();
        }
    }

    #[async_trait]
    impl Discover for MockSource {
        async fn addresses(&self) -> Vec<SocketAddr> {
            self.0.lock().expect("no panic").clone()
        }
    }

    fn parse(text: &str) -> Result<SeedAddress, ParseSeedAddressError> {
        text.parse()
    }

    #[test]
    fn names_and_addresses_are_parsed() {
        let local = SeedAddress::Address(SocketAddr::from(([127, 0, 0, 1], PORT)));
        for text in ["127.0.0.1", "127.0.0.1:7301", "http://127.0.0.1:7301/", " 127.0.0.1 "] {
            assert_eq!(parse(text), Ok(local.clone()), "{text}");
        }
        for text in ["::1", "[::1]", "[::1]:7301"] {
            assert_eq!(parse(text).map(|seed| seed.to_string()), Ok("[::1]:7301".into()), "{text}");
        }
        for (text, name, port) in [("tasks.db", "tasks.db", PORT), ("db_1.example.:99", "db_1.example.", 99)]
        {
            assert_eq!(parse(text), Ok(SeedAddress::Name { name: name.into(), port }), "{text}");
        }
    }

    #[test]
    fn invalid_seed_addresses_are_rejected_with_examples() {
        for text in [
            "",
            ":",
            "http://",
            "a b",
            "a//b",
            "https://a:1",
            "a:1:2",
            "-a",
            "10.0.0.5.6",
            "10.0.0.256:1",
            "ü",
        ] {
            assert_eq!(parse(text), Err(ParseSeedAddressError::Text), "{text}");
        }
        for (text, port) in
            [("db:port", "port"), ("db:", ""), ("db:0", "0"), ("db:65536", "65536"), ("db:-1", "-1")]
        {
            assert_eq!(parse(text), Err(ParseSeedAddressError::Port(port.into())), "{text}");
        }
        for text in ["0.0.0.0", "0.0.0.0:7301", "[::]:7301", "127.0.0.1:0", "255.255.255.255:1"] {
            assert!(matches!(parse(text), Err(ParseSeedAddressError::Nowhere(_))), "{text}");
        }
        assert!(parse("a b").expect_err("a space is invalid").to_string().contains("10.0.0.5:7301"));
    }

    #[test]
    fn a_lookup_yields_addresses_with_the_port_or_none() {
        let source = Dns::new("db.example", PORT);
        assert_eq!(source.handle_lookup(Err(io::ErrorKind::NotFound.into())), []);
        assert_eq!(source.handle_lookup(Ok(vec![at(1).ip(), at(2).ip()])), [at(1), at(2)]);
    }

    #[tokio::test]
    async fn the_cache_is_used_when_a_source_fails_or_is_stale() {
        let dns = MockSource::default();
        let discovery = Discovery::new(vec![Box::new(dns.clone())]);
        assert_eq!(discovery.refresh().await, []);
        discovery.answered(at(1));
        assert_eq!(discovery.refresh().await, [at(1)], "the source fails");
        dns.set(&[at(2), at(2), SocketAddr::from(([0, 0, 0, 0], 1))]);
        assert_eq!(discovery.refresh().await, [at(1), at(2)], "the new address has not responded yet");
        discovery.answered(at(2));
        assert_eq!(discovery.refresh().await, [at(2)]);
        discovery.failed(at(2));
        assert_eq!(discovery.refresh().await, [at(1), at(2)], "the new address has stopped responding");
    }

    #[tokio::test(start_paused = true)]
    async fn sources_are_queried_less_often_when_nothing_changes() {
        let dns = MockSource::default();
        let discovery = Discovery::new(vec![Box::new(dns.clone())]);
        dns.set(&[at(1)]);
        discovery.refresh().await;
        assert_eq!(discovery.pause(), FAST_REFRESH);
        tokio::time::advance(STABLE_AFTER).await;
        discovery.refresh().await;
        assert_eq!(discovery.pause(), SLOW_REFRESH);
        dns.set(&[at(2)]);
        discovery.refresh().await;
        assert_eq!(discovery.pause(), FAST_REFRESH);
    }

    #[tokio::test(start_paused = true)]
    async fn a_node_does_not_discover_itself() {
        let discovery = Discovery::new(vec![Box::new(StaticAddresses(vec![at(1), at(2)]))]);
        discovery.mark_self(at(1));
        assert_eq!(discovery.refresh().await, [at(2)]);
        tokio::time::advance(OWN_ADDRESS_TTL).await;
        assert_eq!(discovery.refresh().await, [at(1), at(2)], "the address may have been reassigned");
    }

    #[tokio::test]
    async fn fixed_addresses_and_learned_ones_survive_a_restart_without_sources() {
        let disk = Arc::new(Mutex::new(None::<Vec<u8>>));
        let save = |disk: &Arc<Mutex<Option<Vec<u8>>>>| -> Save {
            let disk = disk.clone();
            Box::new(move |bytes| {
                *disk.lock().expect("no panic") = Some(bytes.to_vec());
                Ok(())
            })
        };
        let first = Discovery::with_cache(vec![Box::new(StaticAddresses(vec![at(1)]))], None, save(&disk));
        first.answered(at(2));
        first.refresh().await;
        let on_disk = || disk.lock().expect("no panic").clone();
        while on_disk().is_none() {
            tokio::task::yield_now().await;
        }
        let saved = on_disk().expect("it has been saved");
        let second = Discovery::with_cache(Vec::new(), Some(&saved), save(&disk));
        assert_eq!(second.refresh().await, [at(1), at(2)]);
        let corrupt = Discovery::with_cache(Vec::new(), Some(b"{\"v\":1"), save(&disk));
        assert_eq!(corrupt.refresh().await, []);
    }

    #[tokio::test]
    async fn a_failed_save_is_retried() {
        let tries = Arc::new(Mutex::new(0));
        let counted = tries.clone();
        let save: Save = Box::new(move |_| {
            *counted.lock().expect("no panic") += 1;
            Err(io::Error::other("the disk is full"))
        });
        let discovery = Discovery::with_cache(vec![Box::new(StaticAddresses(vec![at(1)]))], None, save);
        while *tries.lock().expect("no panic") < 2 {
            discovery.refresh().await;
            tokio::task::yield_now().await;
        }
    }
}
