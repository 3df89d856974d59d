//! Parser for `--advertise`, the address at which other nodes reach this one.

use std::{
    net::{IpAddr, SocketAddr},
    str::FromStr,
};

use dml_net::discovery::address_cache::is_valid_node_address;

/// A value of `--advertise`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Advertise {
    /// A fixed address.
    Address(SocketAddr),
    /// This machine's address in a subnet, for deployments where the address is not known in advance.
    Subnet(Subnet),
}

/// An IP subnet in CIDR notation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Subnet {
    base: IpAddr,
    prefix_len: u32,
}

impl Subnet {
    /// Returns `true` if the subnet contains `address`.
    pub fn contains(&self, address: IpAddr) -> bool {
        let to_bits = |ip: IpAddr| match ip {
            IpAddr::V4(ip) => u128::from(u32::from(ip)) << 96,
            IpAddr::V6(ip) => u128::from(ip),
        };
        let differing_bits = to_bits(self.base) ^ to_bits(address);
        self.base.is_ipv4() == address.is_ipv4() && differing_bits.leading_zeros() >= self.prefix_len
    }

    /// Returns the base address.
    pub fn base(&self) -> IpAddr {
        self.base
    }
}

impl std::fmt::Display for Subnet {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}/{}", self.base, self.prefix_len)
    }
}

impl FromStr for Advertise {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let subnet = text
            .split_once('/')
            .and_then(|(base, prefix_len)| Some((base.parse().ok()?, prefix_len.parse().ok()?)));
        if let Some((base, prefix_len)) = subnet {
            let max_len = if IpAddr::is_ipv4(&base) { 32 } else { 128 };
            if (1..=max_len).contains(&prefix_len) {
                return Ok(Self::Subnet(Subnet { base, prefix_len }));
            }
            return Err(format!("the prefix length must be from 1 to {max_len}, as in 10.0.0.0/16"));
        }
        let address: SocketAddr = text.parse().map_err(|_| {
            "expected an address with a port, or a subnet, such as 10.0.0.5:7301, [fd00::5]:7301 or 10.0.0.0/16".to_string()
        })?;
        if is_valid_node_address(address) {
            return Ok(Self::Address(address));
        }
        Err("other nodes cannot connect to this address: give an address and port of this machine, or omit --advertise \
             to use the address that routes to the other nodes"
            .into())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_addresses_and_subnets() {
        let address = SocketAddr::from(([10, 0, 0, 5], 7301));
        assert_eq!("10.0.0.5:7301".parse(), Ok(Advertise::Address(address)));
        let Ok(Advertise::Subnet(subnet)) = "10.77.0.0/16".parse() else { panic!("expected a subnet") };
        assert_eq!(subnet.to_string(), "10.77.0.0/16");
        let contains = ["10.77.255.1", "10.78.0.1", "::1"].map(|ip| subnet.contains(ip.parse().unwrap()));
        assert_eq!(contains, [true, false, false]);
        let Ok(Advertise::Subnet(subnet)) = "fd00::/8".parse() else { panic!("expected a subnet") };
        assert_eq!(["fd12::1", "fe80::1"].map(|ip| subnet.contains(ip.parse().unwrap())), [true, false]);
    }

    #[test]
    fn rejects_unreachable_and_malformed_addresses() {
        let error = |text: &str| text.parse::<Advertise>().unwrap_err();
        for bad in ["0.0.0.0:7301", "[::]:7301", "10.0.0.5:0", "224.0.0.1:7301"] {
            assert!(error(bad).contains("omit --advertise"), "{bad}");
        }
        for bad in ["10.0.0.5", "10.0.0.0/x", "x/16"] {
            assert!(error(bad).contains("10.0.0.5:7301"), "{bad}");
        }
        assert!(error("10.0.0.0/33").contains("from 1 to 32") && error("fd00::/0").contains("128"));
    }
}
