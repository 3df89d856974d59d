//! Binds a program's listening socket and determines its advertised address.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};

use dml_net::discovery::{SeedAddress, address_cache::is_valid_node_address};
use tokio::net::TcpListener;

use crate::advertise::{Advertise, Subnet};

/// An error from binding a socket or determining the advertised address.
#[derive(Debug)]
pub enum ListenError {
    /// The address is reachable from the network, but authentication is off.
    Unauthenticated(SocketAddr),
    /// The listen address is a wildcard, and no routable local address was found.
    NoRoutableAddress(SocketAddr),
    /// This machine has no address in the `--advertise` subnet.
    NotInSubnet(Subnet),
    /// The operating system could not bind the address.
    Bind(SocketAddr, std::io::Error),
}

impl std::error::Error for ListenError {}

impl std::fmt::Display for ListenError {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Unauthenticated(address) => write!(
                f,
                "{address} can be reached from other machines: anyone on the network could read and delete all data. \
                 Create certificates (`dml cluster init`) and pass --identity FILE, listen on 127.0.0.1, or add \
                 --insecure if you trust the network"
            ),
            Self::NoRoutableAddress(address) => write!(
                f,
                "{address} is a wildcard address, and no routable address was found for this machine: set one with \
                 --advertise ADDRESS:PORT"
            ),
            Self::NotInSubnet(subnet) => {
                write!(f, "this machine has no address in {subnet}: change --advertise")
            }
            Self::Bind(address, error) => write!(f, "cannot listen on {address}: {error}"),
        }
    }
}

/// Binds `address`. A non-loopback address requires either `authenticated` (the program uses TLS and checks
/// its clients) or `insecure`.
pub async fn listen(
    address: SocketAddr,
    authenticated: bool,
    insecure: bool,
) -> Result<TcpListener, ListenError> {
    if !authenticated && !address.ip().is_loopback() {
        if !insecure {
            return Err(ListenError::Unauthenticated(address));
        }
        tracing::warn!(%address, "no authentication: anyone who can reach this address can read and delete all data");
    }
    #[cfg(unix)]
    crate::rlimit::raise_open_file_limit();
    TcpListener::bind(address).await.map_err(|error| ListenError::Bind(address, error))
}

/// Returns the address at which other nodes reach this one: `advertised` if set, and otherwise the listen
/// address. A wildcard listen address is replaced by the local address that routes to `peers`.
pub async fn advertised_address(
    advertised: Option<Advertise>,
    listen_addr: SocketAddr,
    peers: &[SeedAddress],
) -> Result<SocketAddr, ListenError> {
    match advertised {
        Some(Advertise::Address(address)) => return Ok(address),
        Some(Advertise::Subnet(subnet)) => {
            // This only looks up a route, so the subnet's base address need not exist.
            let inside = SocketAddr::new(subnet.base(), 9);
            let ip = local_ip_for(inside, listen_addr).filter(|ip| subnet.contains(*ip));
            return ip
                .map(|ip| SocketAddr::new(ip, listen_addr.port()))
                .ok_or(ListenError::NotInSubnet(subnet));
        }
        None => {}
    }
    if !listen_addr.ip().is_unspecified() {
        return Ok(listen_addr);
    }
    // On a network without a router, the machine's address will do, unless it has several.
    let only_ip = || <[IpAddr; 1]>::try_from(interface_ips(listen_addr)).ok().map(|[ip]| ip);
    let ip = routed_ip(listen_addr, peers).await.or_else(only_ip);
    ip.map(|ip| SocketAddr::new(ip, listen_addr.port())).ok_or(ListenError::NoRoutableAddress(listen_addr))
}

/// Returns the local IP that routes to `peers`, or else that of the default route.
pub async fn routed_ip(listen_addr: SocketAddr, peers: &[SeedAddress]) -> Option<IpAddr> {
    for peer in peers {
        let addresses = peer.source().addresses().await;
        if let Some(ip) = addresses.into_iter().find_map(|address| local_ip_for(address, listen_addr)) {
            return Some(ip);
        }
    }
    // Fall back to the default route, looked up with documentation addresses (RFC 5737, RFC 3849). Nothing is
    // sent to them.
    let external: [IpAddr; 2] = [[192, 0, 2, 1].into(), [0x2001, 0xdb8, 0, 0, 0, 0, 0, 1].into()];
    external.into_iter().find_map(|external| local_ip_for(SocketAddr::new(external, 9), listen_addr))
}

/// Returns this machine's addresses in the family of `listen_addr` that others could connect to.
pub fn interface_ips(listen_addr: SocketAddr) -> Vec<IpAddr> {
    let Ok(networks) = sysinfo::Networks::new_with_refreshed_list() else { return Vec::new() };
    let all = networks.values().flat_map(|network| network.ip_networks()).map(|network| network.addr);
    let usable = all.filter(|ip| {
        !ip.is_loopback()
            && ip.is_ipv4() == listen_addr.is_ipv4()
            && is_valid_node_address(SocketAddr::new(*ip, 1))
    });
    usable.collect()
}

/// Returns the local IP that routes to `peer`, if it is usable with `listen_addr`. Connecting a UDP socket
/// selects a route without sending a packet.
fn local_ip_for(peer: SocketAddr, listen_addr: SocketAddr) -> Option<IpAddr> {
    let any: IpAddr = match peer {
        SocketAddr::V4(_) => Ipv4Addr::UNSPECIFIED.into(),
        SocketAddr::V6(_) if listen_addr.is_ipv4() => return None,
        SocketAddr::V6(_) => Ipv6Addr::UNSPECIFIED.into(),
    };
    let socket = UdpSocket::bind((any, 0)).ok()?;
    socket.connect(peer).ok()?;
    socket.local_addr().ok().map(|address| address.ip()).filter(|ip| !ip.is_unspecified())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn public_addresses_need_authentication_or_insecure() {
        let any = SocketAddr::from(([0, 0, 0, 0], 0));
        let refused = listen(any, false, false).await.unwrap_err();
        assert!(refused.to_string().contains("--insecure"), "{refused}");
        assert!(listen(any, false, true).await.is_ok() && listen(any, true, false).await.is_ok());
        assert!(listen(SocketAddr::from(([127, 0, 0, 1], 0)), false, false).await.is_ok());
    }

    #[tokio::test]
    async fn a_wildcard_listener_advertises_its_route_to_peers() {
        let any = SocketAddr::from(([0, 0, 0, 0], 7301));
        let local = SocketAddr::from(([127, 0, 0, 1], 7301));
        let peers = ["127.0.0.9:1"].map(|place| place.parse().unwrap());
        assert_eq!(advertised_address(None, any, &peers).await.unwrap(), local);
        let named = ["no-such-host.invalid", "localhost"].map(|place| place.parse().unwrap());
        assert_eq!(
            advertised_address(None, any, &named).await.unwrap(),
            local,
            "the first peer that resolves is used"
        );
        // Without a network there is no default route, and this returns an error.
        if let Ok(address) = advertised_address(None, any, &[]).await {
            assert!(dml_net::discovery::address_cache::is_valid_node_address(address), "{address}");
        }
        let advertised = SocketAddr::from(([10, 0, 0, 5], 1));
        assert_eq!(
            advertised_address(Some(Advertise::Address(advertised)), any, &peers).await.unwrap(),
            advertised
        );
        assert_eq!(advertised_address("127.0.0.0/8".parse().ok(), any, &[]).await.unwrap(), local);
        let elsewhere = advertised_address("203.0.113.0/24".parse().ok(), any, &peers).await.unwrap_err();
        assert!(elsewhere.to_string().contains("203.0.113.0/24"), "{elsewhere}");
        assert_eq!(advertised_address(None, local, &[]).await.unwrap(), local);
    }
}
