//! Finds a cluster's db nodes on the local IPv4 network, with multicast DNS (RFC 6762).
//!
//! The nodes share one SRV record name, which derives from the cluster's ID. A response holds that name and a port, and
//! its source is the node's address. Anyone can send one, so it is only a candidate for the handshake.
//!
//! Responses are multicast too. Firewalls that admit mDNS then let them pass, and a forged query cannot direct them.

use std::{
    collections::BTreeSet,
    io,
    net::{Ipv4Addr, SocketAddr, SocketAddrV4},
    time::Duration,
};

use hickory_resolver::proto::{
    op::{Message, MessageType, OpCode, Query},
    rr::{Name, RData, Record, RecordType, rdata::SRV},
};
use socket2::{Domain, Socket, Type};
use tokio::{
    net::UdpSocket,
    time::{Instant, sleep, timeout, timeout_at},
};

use crate::handshake::ClusterId;

const GROUP: SocketAddrV4 = SocketAddrV4::new(Ipv4Addr::new(224, 0, 0, 251), 5353);

/// The shortest time between two responses of a node (RFC 6762, section 6).
const RESPONSE_INTERVAL: Duration = Duration::from_secs(1);

/// The interval between the queries of one search. A node that skips the first responds to the last.
const QUERY_INTERVAL: Duration = Duration::from_millis(500);
const QUERIES: usize = 3;

/// The time after which a responder joins the group again, because its interface may have been replaced.
const REJOIN_INTERVAL: Duration = Duration::from_secs(60);

const RECORD_TTL_SECONDS: u32 = 10;
const MAX_MESSAGE_BYTES: usize = 9000;
const MAX_CANDIDATES: usize = 32;

/// Responds to searches for `cluster`, on the network of the db node's `address`. Never completes.
pub async fn respond(cluster: ClusterId, address: SocketAddrV4) {
    let name = record_name(cluster);
    loop {
        if let Ok(Err(error)) = timeout(REJOIN_INTERVAL, serve(&name, address)).await {
            tracing::debug!(%error, "cannot respond to discovery on the local network");
            sleep(RESPONSE_INTERVAL).await;
        }
    }
}

async fn serve(name: &Name, address: SocketAddrV4) -> io::Result<()> {
    let socket = join_group(*address.ip())?;
    let response = response(name, address.port());
    let mut buffer = vec![0; MAX_MESSAGE_BYTES];
    let mut next_response = Instant::now();
    loop {
        let (length, _) = socket.recv_from(&mut buffer).await?;
        if Instant::now() >= next_response && is_query(&buffer[..length], name) {
            socket.send_to(&response, GROUP).await?;
            next_response = Instant::now() + RESPONSE_INTERVAL;
        }
    }
}

/// Returns the addresses that claim to be db nodes of `cluster`, on the network of this machine's address `own`.
pub async fn search(cluster: ClusterId, own: Ipv4Addr) -> io::Result<Vec<SocketAddr>> {
    let name = record_name(cluster);
    let socket = join_group(own)?;
    let mut buffer = vec![0; MAX_MESSAGE_BYTES];
    let mut found = BTreeSet::new();
    for _ in 0..QUERIES {
        socket.send_to(&query(&name), GROUP).await?;
        let deadline = Instant::now() + QUERY_INTERVAL;
        while found.len() < MAX_CANDIDATES
            && let Ok(received) = timeout_at(deadline, socket.recv_from(&mut buffer)).await
        {
            let (length, source) = received?;
            found.extend(
                announced_port(&buffer[..length], &name).map(|port| SocketAddr::new(source.ip(), port)),
            );
        }
    }
    Ok(Vec::from_iter(found))
}

/// Opens a socket that shares the port with the system's own responder.
fn join_group(interface: Ipv4Addr) -> io::Result<UdpSocket> {
    let socket = Socket::new(Domain::IPV4, Type::DGRAM, None)?;
    socket.set_reuse_address(true)?;
    #[cfg(unix)]
    socket.set_reuse_port(true)?;
    // Bound to the group, the socket takes no unicast from that responder. Other systems cannot send from such a socket.
    let ip = if cfg!(target_os = "linux") { *GROUP.ip() } else { Ipv4Addr::UNSPECIFIED };
    socket.bind(&SocketAddrV4::new(ip, GROUP.port()).into())?;
    socket.join_multicast_v4(GROUP.ip(), &interface)?;
    socket.set_multicast_if_v4(&interface)?;
    socket.set_nonblocking(true)?;
    UdpSocket::from_std(socket.into())
}

fn record_name(cluster: ClusterId) -> Name {
    // The whole ID exceeds the 63 bytes of a label.
    Name::from_ascii(format!("{:.32}._dml._tcp.local.", cluster.to_string())).expect("a valid name")
}

fn query(name: &Name) -> Vec<u8> {
    let mut message = Message::new(0, MessageType::Query, OpCode::Query);
    message.add_query(Query::query(name.clone(), RecordType::SRV));
    message.to_vec().expect("a short message")
}

fn response(name: &Name, port: u16) -> Vec<u8> {
    let mut message = Message::response(0, OpCode::Query);
    message.metadata.authoritative = true;
    let service = RData::SRV(SRV::new(0, 0, port, name.clone()));
    message.add_answer(Record::from_rdata(name.clone(), RECORD_TTL_SECONDS, service));
    message.to_vec().expect("a short message")
}

fn is_query(bytes: &[u8], name: &Name) -> bool {
    let Ok(message) = Message::from_vec(bytes) else { return false };
    message.metadata.message_type == MessageType::Query
        && message.queries.iter().any(|query| query.name == *name)
}

fn announced_port(bytes: &[u8], name: &Name) -> Option<u16> {
    let message = Message::from_vec(bytes).ok()?;
    let record = message.answers.iter().find(|record| record.name == *name)?;
    let RData::SRV(service) = &record.data else { return None };
    Some(service.port)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_whole_messages_about_the_same_cluster_count() {
        let [own, other] = ["own", "other"].map(ClusterId::named).map(record_name);
        let query = query(&own);
        let response = response(&own, 7301);
        assert!(is_query(&query, &own));
        assert!(!is_query(&query, &other) && !is_query(&response, &own));
        assert_eq!(announced_port(&response, &own), Some(7301));
        assert_eq!([announced_port(&response, &other), announced_port(&query, &own)], [None; 2]);
        for length in 0..response.len() {
            assert_eq!(announced_port(&response[..length], &own), None);
        }
    }
}
