//! The probes behind `--check`. Container images have no other HTTP client to run them with.

use std::{
    error::Error,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr},
    path::Path,
};

use dml_net::{
    Client,
    transport::identity::{Credentials, Principal},
    view::Role,
};

use crate::identity;

/// Probes the node listening on `listen_addr`, over TLS if it has an identity. Returns an error if it is not
/// alive.
pub async fn check(
    listen_addr: SocketAddr,
    identity: Option<&Path>,
    role: Role,
) -> Result<(), Box<dyn Error>> {
    let client = connect(listen_addr, identity, role)?;
    Ok(client.alive().await?)
}

/// Like [`check`] for a db node, but also fails until the cluster has been fully replicated once since it started.
pub async fn check_replicated(
    listen_addr: SocketAddr,
    identity: Option<&Path>,
) -> Result<(), Box<dyn Error>> {
    let client = connect(listen_addr, identity, Role::Db)?;
    client.alive().await?;
    Ok(client.replicated_once().await?)
}

fn connect(listen_addr: SocketAddr, identity: Option<&Path>, role: Role) -> Result<Client, Box<dyn Error>> {
    let address = SocketAddr::new(probe_ip(listen_addr.ip()), listen_addr.port());
    let client = match identity {
        Some(file) => {
            let own = match identity::read(file)? {
                Credentials::Key(key) => key.certify(Principal::worker(), &[])?,
                Credentials::Own(own) => own,
            };
            Client::new([own.dial(role)?.peer(address)])
        }
        None => Client::http(&address.to_string())?,
    };
    Ok(client)
}

/// Maps a wildcard address to the loopback address.
fn probe_ip(ip: IpAddr) -> IpAddr {
    match ip {
        IpAddr::V4(ip) if ip.is_unspecified() => Ipv4Addr::LOCALHOST.into(),
        IpAddr::V6(ip) if ip.is_unspecified() => Ipv6Addr::LOCALHOST.into(),
        IpAddr::V4(_) | IpAddr::V6(_) => ip,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wildcard_addresses_are_probed_on_loopback() {
        for (listen_addr, expected) in [("0.0.0.0", "127.0.0.1"), ("::", "::1"), ("10.0.0.5", "10.0.0.5")] {
            assert_eq!(probe_ip(listen_addr.parse().unwrap()).to_string(), expected);
        }
    }
}
