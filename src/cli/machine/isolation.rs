//! The reasons why a machine reaches no member, and their remedies.

use std::net::{IpAddr, SocketAddr};

use dml_net::{
    protocol::{clock::now, format::utc_time, mismatch::ProtocolMismatch},
    transport::peer::PeerError,
};

/// Ordered so that the least explains most: saved addresses include outdated ones, which merely time out.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Cause {
    /// This machine's certificate expired at this time.
    Expired(String),
    NoNetwork,
    /// The machine no longer has the address of `--listen`.
    AddressGone(IpAddr),
    /// The member at this address speaks the protocol with this version.
    OtherProtocol(SocketAddr, u32),
    OneWay {
        member: SocketAddr,
        own: SocketAddr,
    },
    WrongClock(SocketAddr),
    Rejected(SocketAddr, String),
    PortClosed(SocketAddr),
    Stranger(SocketAddr),
    Silent(SocketAddr, String),
    NoAddress,
}

impl Cause {
    /// Classifies a failed handshake.
    pub(super) fn of(address: SocketAddr, error: &PeerError) -> Self {
        let PeerError::Silent { why, .. } = error else { return Self::PortClosed(address) };
        let mentions = |words: &[&str]| words.iter().any(|word| why.contains(word));
        if mentions(&["clock", "CertificateExpired"]) {
            Self::WrongClock(address)
        } else if mentions(&["timed out", "deadline"]) {
            Self::Silent(address, "the connection timed out".into())
        } else if why.starts_with("it ") || why.starts_with("its ") {
            // These describe the peer, which this machine has rejected.
            Self::Stranger(address)
        } else if mentions(&["certificate", "alert", "removed", "machine"]) {
            Self::Rejected(address, why.clone())
        } else {
            Self::Silent(address, why.clone())
        }
    }

    /// Returns the message for the user. `dml` is the program with the options that select this directory.
    pub(super) fn warning(&self, is_member: bool, dml: &str) -> String {
        let invite = if is_member { "dml invite" } else { "dml invite --worker" };
        let join = format!(
            "stop this command, and run `{dml} join` here with a new invitation from `{invite}` on a member"
        );
        let start =
            format!("start `dml up` on a member, and check the firewalls; if the members have moved, {join}");
        let time = utc_time(now().as_millis() as u64);
        let whom = if is_member { "other member" } else { "member" };
        let (cause, remedy) = match self {
            Self::OtherProtocol(at, protocol) => {
                let mismatch = ProtocolMismatch::new(format!("the member at {at}"), *protocol);
                return format!("warning: this machine reaches no {whom}: {mismatch}");
            }
            Self::Expired(at) => (
                format!("its certificate expired at {at}"),
                format!("if its clock, which shows {time}, is right, {join}"),
            ),
            Self::NoNetwork => ("it has no network".into(), "it returns by itself when there is one".into()),
            Self::AddressGone(ip) => (
                format!("it no longer has the address {ip} of --listen"),
                format!("reconnect that network, or restart with `{dml} up` to use another"),
            ),
            Self::OneWay { member, own } => (
                format!("{member} responds, but does not connect to {own}"),
                format!(
                    "open TCP port {} in this machine's firewall, or choose its address with --listen",
                    own.port()
                ),
            ),
            Self::WrongClock(at) => (
                format!(
                    "its clock and that of {at} disagree on whether a certificate has expired or is valid yet"
                ),
                format!("correct the wrong clock; this one shows {time}"),
            ),
            Self::Rejected(at, why) => {
                (format!("a certificate was refused in the handshake with {at} ({why})"), join)
            }
            Self::PortClosed(at) => (format!("{at} refused the connection"), start),
            Self::Stranger(at) => (format!("{at} is no longer a member of this cluster"), start),
            Self::Silent(at, why) => (format!("{at} does not respond ({why})"), start),
            Self::NoAddress => ("it knows no address of one".into(), start),
        };
        format!("warning: this machine reaches no {whom}: {cause}\n  {remedy}")
    }
}
