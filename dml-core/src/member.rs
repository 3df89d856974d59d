//! Cluster members: the IDs and addresses of db nodes, and the order that determines ownership.

use alloc::{format, string::String};
use core::{fmt, net::SocketAddr, str::FromStr};

use serde::{Deserialize, Deserializer, Serialize, Serializer, de};

/// The ID of a db node, generated randomly once and stored on its disk. Formatted as `db-` and 12 hexadecimal digits.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct NodeId(u64);

impl NodeId {
    /// Creates an ID from the low 48 bits of a random number.
    pub const fn new(random: u64) -> Self {
        Self(random & ((1 << 48) - 1))
    }

    /// Returns the ID as a 48-bit integer.
    pub const fn number(self) -> u64 {
        self.0
    }
}

impl fmt::Display for NodeId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "db-{:012x}", self.0)
    }
}

/// The error returned when a string is not a valid [`NodeId`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("a db node ID is db- followed by 12 hexadecimal digits")]
pub struct ParseNodeIdError;

impl FromStr for NodeId {
    type Err = ParseNodeIdError;

    fn from_str(text: &str) -> Result<Self, ParseNodeIdError> {
        let digits = text.strip_prefix("db-").filter(|digits| digits.len() == 12).ok_or(ParseNodeIdError)?;
        let is_hex = digits.bytes().all(|digit| digit.is_ascii_hexdigit());
        u64::from_str_radix(digits, 16).ok().filter(|_| is_hex).map(Self).ok_or(ParseNodeIdError)
    }
}

impl Serialize for NodeId {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for NodeId {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        String::deserialize(deserializer)?
            .parse()
            .map_err(|error: ParseNodeIdError| de::Error::custom(format!("{error}")))
    }
}

/// One incarnation of a db node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Member {
    /// The node's ID. A node that loses its disk gets a new one.
    pub id: NodeId,
    /// The address at which peers reach the node.
    pub address: SocketAddr,
    /// The incarnation number: the number of times the node has started, including this one.
    pub generation: u32,
}

/// A db node as persisted by its peers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct KnownMember {
    /// The node's latest known incarnation.
    #[serde(flatten)]
    pub member: Member,
    /// `true` if the node previously had a different address.
    #[serde(default, skip_serializing_if = "core::ops::Not::not")]
    pub moved: bool,
}

impl Member {
    /// Returns the member's sort key for ownership: by IP address as a number (IPv4 mapped into IPv6), then by port.
    /// For example, 10.0.0.9 precedes 10.0.0.10. The node ID breaks ties between nodes with the same address.
    pub fn owner_rank(&self) -> OwnerRank {
        let ip = match self.address.ip() {
            core::net::IpAddr::V4(ip) => ip.to_ipv6_mapped(),
            core::net::IpAddr::V6(ip) => ip,
        };
        OwnerRank(ip.octets(), self.address.port(), self.id)
    }
}

/// A member's position in the ownership order. See [`Member::owner_rank`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct OwnerRank([u8; 16], u16, NodeId);

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::{string::ToString, vec::Vec};
    use core::net::IpAddr;
    use proptest::prelude::*;

    fn member(address: &str, id: u64) -> Member {
        Member { id: NodeId::new(id), address: address.parse().expect("the address is valid"), generation: 1 }
    }

    #[test]
    fn owner_rank_is_numeric_not_lexicographic() {
        let ordered = [
            member("10.0.0.9:7301", 9),
            member("[::ffff:10.0.0.10]:80", 3),
            member("10.0.0.10:7301", 1),
            member("10.0.0.10:7301", 2),
            member("10.0.0.10:10000", 0),
            member("[fd00::1]:1", 0),
        ];
        let ranks: Vec<OwnerRank> = ordered.iter().map(Member::owner_rank).collect();
        assert!(ranks.is_sorted_by(|a, b| a < b), "{ranks:?}");
    }

    proptest! {
        #[test]
        fn owner_rank_orders_by_ip_then_port_then_id(a: (IpAddr, u16, u32), b: (IpAddr, u16, u32)) {
            let number = |ip| match ip {
                IpAddr::V4(ip) => 0xffff << 32 | u128::from(u32::from(ip)),
                IpAddr::V6(ip) => u128::from(ip),
            };
            let expected = (number(a.0), a.1, a.2).cmp(&(number(b.0), b.1, b.2));
            let rank = |(ip, port, id): (IpAddr, u16, u32)| {
                Member { id: NodeId::new(id.into()), address: (ip, port).into(), generation: 1 }.owner_rank()
            };
            prop_assert_eq!(rank(a).cmp(&rank(b)), expected);
        }
    }

    #[test]
    fn node_ids_round_trip_and_invalid_input_is_rejected() {
        let id = NodeId::new(0xabc_0000_0001_0203);
        assert_eq!((id.to_string().as_str(), id.to_string().parse()), ("db-000000010203", Ok(id)));
        for bad in ["", "db-", "db-00000001020", "db-+00000010203", "db-00000001020é", "ab-000000010203"] {
            assert_eq!(bad.parse::<NodeId>(), Err(ParseNodeIdError), "{bad}");
        }
    }
}
