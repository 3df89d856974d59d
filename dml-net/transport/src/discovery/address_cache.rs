//! A cache of node addresses, used when DNS is unavailable.
//!
//! An address is added when it is configured or a node responds at it, and evicted after repeated failures. The cache
//! itself does no I/O: callers pass in the time and store the serialized bytes.

use std::{
    collections::BTreeMap,
    io::{self, Write},
    net::{IpAddr, SocketAddr},
    path::Path,
    time::Duration,
};

use serde::{Deserialize, Serialize};

/// Maximum number of cached addresses.
pub const MAX_ENTRIES: usize = 1024;

/// Minimum number of consecutive failures before an address is evicted.
const EVICTION_FAILURES: u32 = 5;

/// Minimum time that an address must have been failing before it is evicted, so that it survives a node restart.
const EVICTION_DELAY: Duration = Duration::from_secs(30);

/// Version of the serialized format.
const VERSION: u32 = 1;

/// Maximum size of a serialized cache.
const MAX_BYTES: usize = 128 << 10;

/// A bounded set of node addresses, with the recent failures of each.
#[derive(Debug, Default)]
pub struct AddressCache {
    entries: BTreeMap<SocketAddr, AddressHealth>,
    is_dirty: bool,
}

#[derive(Debug, Default)]
struct AddressHealth {
    /// Failures since the last response.
    failures: u32,
    failing_since: Duration,
    last_response: Option<Duration>,
}

/// An error from loading a saved address cache.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum AddressCacheError {
    /// The data is not JSON of the expected shape.
    #[error("not a valid address list: {0}")]
    Garbled(#[from] serde_json::Error),
    /// The data exceeds the size limit.
    #[error("the address list is too large ({0} bytes)")]
    TooLong(usize),
    /// The data was written by a newer version of the program.
    #[error("the address list has format version {0}, but this program supports version {VERSION}")]
    Version(u32),
}

#[derive(Serialize, Deserialize)]
struct SavedAddresses {
    v: u32,
    addresses: Vec<SocketAddr>,
}

impl AddressCache {
    /// Adds the addresses from a saved cache, skipping those that are not valid node addresses.
    pub fn load(&mut self, bytes: &[u8]) -> Result<(), AddressCacheError> {
        if bytes.len() > MAX_BYTES {
            return Err(AddressCacheError::TooLong(bytes.len()));
        }
        let saved: SavedAddresses = serde_json::from_slice(bytes)?;
        if saved.v != VERSION {
            return Err(AddressCacheError::Version(saved.v));
        }
        // Loaded addresses are already on disk, so they do not make the cache dirty.
        let was_dirty = self.is_dirty;
        saved.addresses.into_iter().for_each(|address| self.add(address));
        self.is_dirty = was_dirty;
        Ok(())
    }

    /// Adds a configured address.
    pub fn add(&mut self, address: SocketAddr) {
        if !is_valid_node_address(address) || self.entries.contains_key(&address) {
            return;
        }
        self.entries.insert(address, AddressHealth::default());
        self.is_dirty = true;
        if self.entries.len() > MAX_ENTRIES {
            self.evict_one(address);
        }
    }

    /// Records that a node responded at `address`.
    pub fn answered(&mut self, address: SocketAddr, now: Duration) {
        self.add(address);
        if let Some(entry) = self.entries.get_mut(&address) {
            *entry = AddressHealth { last_response: Some(now), ..AddressHealth::default() };
        }
    }

    /// Records that no node responded at `address`. The last address is never evicted, because it may be the only way to
    /// rejoin the cluster.
    pub fn failed(&mut self, address: SocketAddr, now: Duration) {
        let is_last = self.entries.len() <= 1;
        let Some(entry) = self.entries.get_mut(&address) else { return };
        if entry.failures == 0 {
            entry.failing_since = now;
        }
        entry.failures = entry.failures.saturating_add(1);
        if !is_last
            && entry.failures >= EVICTION_FAILURES
            && now.saturating_sub(entry.failing_since) >= EVICTION_DELAY
        {
            self.entries.remove(&address);
            self.is_dirty = true;
        }
    }

    /// Removes an address, such as one that turned out to be this node's own.
    pub fn remove(&mut self, address: SocketAddr) {
        self.is_dirty |= self.entries.remove(&address).is_some();
    }

    /// Returns true if the last attempt to reach `address` succeeded.
    pub fn answers(&self, address: SocketAddr) -> bool {
        self.entries.get(&address).is_some_and(|entry| entry.failures == 0 && entry.last_response.is_some())
    }

    /// Returns the addresses in sorted order.
    pub fn iter(&self) -> impl Iterator<Item = SocketAddr> {
        self.entries.keys().copied()
    }

    /// Returns the serialized cache if its addresses have changed since the last call.
    pub fn unsaved(&mut self) -> Option<Vec<u8>> {
        if !std::mem::take(&mut self.is_dirty) {
            return None;
        }
        let saved = SavedAddresses { v: VERSION, addresses: self.iter().collect() };
        Some(serde_json::to_vec(&saved).expect("addresses serialize as strings"))
    }

    /// Records that saving failed, so that [`Self::unsaved`] returns the cache again.
    pub fn not_saved(&mut self) {
        self.is_dirty = true;
    }

    /// Evicts the address with the most failures, breaking ties by the oldest response. Never evicts `just_added`.
    fn evict_one(&mut self, just_added: SocketAddr) {
        let others = self.entries.iter().filter(|(address, _)| **address != just_added);
        let victim = others.max_by_key(|(address, entry)| {
            (entry.failures, std::cmp::Reverse(entry.last_response), std::cmp::Reverse(**address))
        });
        if let Some(address) = victim.map(|(address, _)| *address) {
            self.entries.remove(&address);
        }
    }
}

/// Returns true if a node could be reachable at `address`. Link-local addresses are excluded: they are valid on only one
/// link, and cloud metadata services use them to serve credentials.
pub fn is_valid_node_address(address: SocketAddr) -> bool {
    let ip = address.ip().to_canonical();
    let is_special = match ip {
        IpAddr::V4(ip) => ip.is_broadcast() || ip.is_link_local(),
        IpAddr::V6(ip) => ip.is_unicast_link_local(),
    };
    address.port() != 0 && !ip.is_unspecified() && !ip.is_multicast() && !is_special
}

/// Reads a file, or returns `None` if it does not exist.
pub fn read(file: &Path) -> io::Result<Option<Vec<u8>>> {
    match std::fs::read(file) {
        Ok(bytes) => Ok(Some(bytes)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error),
    }
}

/// Replaces a file atomically. After a power loss it has either the old or the new contents.
pub fn replace(file: &Path, bytes: &[u8]) -> io::Result<()> {
    let directory = match file.parent() {
        Some(parent) if parent != Path::new("") => parent,
        Some(_) | None => Path::new("."),
    };
    // On Windows, `persist` accepts a long path only in the canonical form.
    let directory = directory.canonicalize().unwrap_or_else(|_| directory.into());
    let mut temporary = tempfile::NamedTempFile::new_in(&directory)?;
    temporary.write_all(bytes)?;
    temporary.as_file().sync_all()?;
    temporary.persist(directory.join(file.file_name().unwrap_or_default()))?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(n: u16) -> SocketAddr {
        ([10, 0, (n >> 8) as u8, n as u8], 7301).into()
    }

    const fn s(seconds: u64) -> Duration {
        Duration::from_secs(seconds)
    }

    #[test]
    fn an_address_is_evicted_after_sustained_failures() {
        let mut addresses = AddressCache::default();
        addresses.add(at(1));
        addresses.answered(at(2), s(0));
        (0..100).for_each(|_| addresses.failed(at(2), s(1)));
        assert!(addresses.iter().eq([at(1), at(2)]), "a brief outage does not evict");
        assert!(!addresses.answers(at(2)));
        addresses.answered(at(2), s(20));
        (0..4).for_each(|n| addresses.failed(at(2), s(25 + 10 * n)));
        assert!(
            addresses.iter().eq([at(1), at(2)]),
            "a response resets the count, and four failures are too few"
        );
        addresses.failed(at(2), s(56));
        assert!(addresses.iter().eq([at(1)]));
        (0..100).for_each(|n| addresses.failed(at(1), s(60 + n)));
        assert!(addresses.iter().eq([at(1)]), "the last address is never evicted");
    }

    #[test]
    fn save_and_load_round_trip() {
        let mut addresses = AddressCache::default();
        addresses.add(at(1));
        addresses.answered("[fd00::1]:80".parse().expect("an address"), s(1));
        let bytes = addresses.unsaved().expect("the cache has changed");
        assert_eq!(bytes, br#"{"v":1,"addresses":["10.0.0.1:7301","[fd00::1]:80"]}"#);
        addresses.answered(at(1), s(2));
        addresses.failed(at(1), s(3));
        assert_eq!(addresses.unsaved(), None, "responses and failures do not cause a write");
        let mut loaded = AddressCache::default();
        loaded.load(&bytes).expect("the saved cache is valid");
        assert!(loaded.iter().eq(addresses.iter()));
        assert_eq!(loaded.unsaved(), None);
        loaded.remove(at(1));
        assert_eq!(loaded.unsaved(), Some(br#"{"v":1,"addresses":["[fd00::1]:80"]}"#.to_vec()));
        loaded.not_saved();
        assert!(loaded.unsaved().is_some());
    }

    #[test]
    fn invalid_data_is_rejected_entirely() {
        let long = format!(r#"{{"v":1,"addresses":["10.0.0.1:1"{}]}}"#, r#","10.0.0.1:1""#.repeat(20_000));
        let bad: [&[u8]; 7] = [
            b"",
            b"\xff\xfe\0",
            b"[]",
            br#"{"v":1}"#,
            br#"{"v":2,"addresses":[]}"#,
            br#"{"v":1,"addresses":["10.0.0.1:7301","no address"]}"#,
            long.as_bytes(),
        ];
        for bytes in bad {
            let mut addresses = AddressCache::default();
            addresses.load(bytes).expect_err("the data is invalid");
            assert_eq!(addresses.iter().next(), None);
            assert_eq!(addresses.unsaved(), None);
        }
        let mut addresses = AddressCache::default();
        let unusable =
            br#"{"v":1,"addresses":["0.0.0.0:1","224.0.0.1:1","255.255.255.255:1","10.0.0.1:0","[::]:1"]}"#;
        addresses.load(unusable).expect("a list");
        assert_eq!(addresses.iter().next(), None, "none is a valid node address");
    }

    #[test]
    fn the_cache_is_bounded_and_keeps_responsive_addresses() {
        let mut addresses = AddressCache::default();
        let max = MAX_ENTRIES as u16;
        (0..max).for_each(|n| addresses.answered(at(n), s(u64::from(n) + 1)));
        addresses.failed(at(9), s(2000));
        addresses.add(at(max));
        addresses.add(at(max + 1));
        assert_eq!(addresses.iter().count(), MAX_ENTRIES);
        assert!(!addresses.iter().any(|address| address == at(9)), "it failed");
        assert!(!addresses.iter().any(|address| address == at(max)), "it never responded");
        addresses.answered(at(max + 2), s(2001));
        addresses.answered(at(max + 3), s(2001));
        let kept = addresses.iter().collect::<Vec<_>>();
        assert!(!kept.contains(&at(max + 1)) && !kept.contains(&at(0)) && kept.contains(&at(1)));
        assert_eq!(kept.len(), MAX_ENTRIES);
    }

    #[test]
    fn a_file_is_replaced_atomically() {
        let directory = tempfile::tempdir().expect("a directory");
        let file = directory.path().join("addresses.json");
        assert_eq!(read(&file).expect("a missing file is not an error"), None);
        replace(&file, b"one").expect("the directory is writable");
        replace(&file, b"two").expect("the directory is writable");
        assert_eq!(read(&file).expect("the file exists").as_deref(), Some(b"two".as_slice()));
        assert_eq!(
            std::fs::read_dir(directory.path()).expect("a directory").count(),
            1,
            "no temporary file remains"
        );
        assert!(replace(&directory.path().join("no/such"), b"").is_err());
    }
}
