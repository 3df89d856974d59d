//! Notices that a machine's IP address has changed.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};

use dml_net::discovery::SeedAddress;
use program::{advertise::Advertise, listen};

/// Chooses the IP address at which the other machines reach this one.
#[derive(Clone)]
pub(super) struct Locator {
    /// The address of `--listen`, from this run or an earlier one.
    pub(super) wanted: IpAddr,
    advertise: Option<Advertise>,
    /// Set if the user has fixed the address for this run.
    pub(super) is_pinned: bool,
    /// The machine's addresses when it last had the one in use. The others belong to VPNs or containers, for example.
    passed_over: Vec<IpAddr>,
    /// The latest address in use that had a route to the members, or a default route.
    confirmed: Option<IpAddr>,
}

impl Locator {
    pub(super) fn new(wanted: IpAddr, is_requested: bool, advertise: Option<Advertise>) -> Self {
        let is_pinned = wanted.is_loopback()
            || is_requested && !wanted.is_unspecified()
            || matches!(advertise, Some(Advertise::Address(_)));
        Self { wanted, advertise, is_pinned, passed_over: Vec::new(), confirmed: None }
    }

    /// Returns the address to move to, if `current` no longer serves. Without a network, there is none.
    pub(super) async fn next(
        &mut self,
        current: Option<IpAddr>,
        members: &[SocketAddr],
        is_isolated: bool,
    ) -> Option<IpAddr> {
        if self.is_pinned {
            return None;
        }
        let has_wanted = !self.wanted.is_unspecified() && exists(self.wanted);
        let preferred = if has_wanted { Some(self.wanted) } else { self.routed(members).await };
        let Some(current) = current.filter(|ip| !ip.is_loopback() && exists(*ip)) else {
            return preferred.or_else(|| self.only_new_address()).filter(|ip| Some(*ip) != current);
        };
        if !self.passed_over.contains(&current) {
            self.passed_over = listen::interface_ips(self.wildcard());
        }
        if preferred == Some(current) {
            self.confirmed = preferred;
            return None;
        }
        // A second network that takes over the routes is no reason to leave one that works.
        preferred.filter(|_| has_wanted || is_isolated || self.confirmed != Some(current))
    }

    async fn routed(&self, members: &[SocketAddr]) -> Option<IpAddr> {
        let seeds = Vec::from_iter(members.iter().copied().map(SeedAddress::Address));
        match self.advertise {
            Some(_) => {
                Some(listen::advertised_address(self.advertise, self.wildcard(), &[]).await.ok()?.ip())
            }
            None => listen::routed_ip(self.wildcard(), &seeds).await,
        }
    }

    /// Returns the address on a new network without a router.
    fn only_new_address(&self) -> Option<IpAddr> {
        let mut addresses = listen::interface_ips(self.wildcard());
        addresses.retain(|ip| !self.passed_over.contains(ip));
        addresses.pop().filter(|_| addresses.is_empty() && self.advertise.is_none())
    }

    fn wildcard(&self) -> SocketAddr {
        if self.wanted.is_ipv4() {
            (Ipv4Addr::UNSPECIFIED, 0).into()
        } else {
            (Ipv6Addr::UNSPECIFIED, 0).into()
        }
    }
}

/// Returns `true` unless the system says that this machine lacks the address.
pub(super) fn exists(ip: IpAddr) -> bool {
    !UdpSocket::bind((ip, 0)).is_err_and(|error| error.kind() == std::io::ErrorKind::AddrNotAvailable)
}
