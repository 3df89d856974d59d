//! Tests name resolution against mock name servers on loopback.

use std::{
    future::{pending, ready},
    net::{Ipv4Addr, Ipv6Addr},
    sync::atomic::{AtomicU16, Ordering},
};

use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, UdpSocket},
};

use super::{direct::ResolvConf, *};

const HOSTS: &str =
    "127.0.0.1 localhost\n# 10.0.0.9 db\n10.0.0.1\tdb-1.example DB # the first\n\n10.0.0.2 db\nx db\n";

const SERVFAIL: u8 = 2;
const NXDOMAIN: u8 = 3;
const REFUSED: u8 = 5;

fn ip(text: &str) -> IpAddr {
    text.parse().unwrap()
}

fn config(servers: &[SocketAddr], search: &[&str]) -> ResolvConf {
    ResolvConf { servers: servers.into(), search: search.iter().map(ToString::to_string).collect(), ndots: 1 }
}

/// Resolves `name` as a statically linked program does, with the overall timeout.
async fn resolve(name: &str, config: &ResolvConf) -> io::Result<Vec<IpAddr>> {
    complete(direct::look_up(name, "", config)).await
}

fn is_a_query(query: &[u8]) -> bool {
    query[query.len() - 3] == 1
}

/// Returns a response without records.
fn empty_response(query: &[u8], code: u8) -> Vec<u8> {
    let mut response = query.to_vec();
    response[2..4].copy_from_slice(&[0x81, 0x80 | code]);
    response
}

/// Returns a CNAME and `count` addresses with a TTL of 600 s for `db.example`, and NXDOMAIN for other names.
fn zone_response(query: &[u8], count: u16) -> Vec<u8> {
    if !query[12..].starts_with(b"\x02db\x07example\0") {
        return empty_response(query, NXDOMAIN);
    }
    let mut response = empty_response(query, 0);
    response[6..8].copy_from_slice(&(count + 1).to_be_bytes());
    response.extend(b"\xc0\x0c\0\x05\0\x01\0\0\x02\x58\0\x04\x01x\xc0\x0c");
    for n in 0..count {
        let v4 = Ipv4Addr::from(0x0a00_0000 + u32::from(n)).octets();
        let v6 = Ipv6Addr::new(0xfd00, 0, 0, 0, 0, 0, 0, n).octets();
        let address = if is_a_query(query) { &v4[..] } else { &v6 };
        response.extend(b"\x01x\xc0\x0c");
        response.extend(&query[query.len() - 4..]);
        response.extend([0, 0, 0x02, 0x58, 0, address.len() as u8]);
        response.extend(address);
    }
    response
}

/// Serves UDP queries, and drops those for which `respond` returns `None`. Garbage precedes every response.
fn serve(socket: UdpSocket, respond: impl Fn(&[u8]) -> Option<Vec<u8>> + Send + 'static) -> SocketAddr {
    let address = socket.local_addr().unwrap();
    tokio::spawn(async move {
        let mut buffer = [0; 512];
        while let Ok((length, client)) = socket.recv_from(&mut buffer).await {
            let Some(response) = respond(&buffer[..length]) else { continue };
            for datagram in [b"garbage", &response[..response.len() - 1], &response] {
                socket.send_to(datagram, client).await.unwrap();
            }
        }
    });
    address
}

async fn mock(respond: impl Fn(&[u8]) -> Option<Vec<u8>> + Send + 'static) -> SocketAddr {
    serve(UdpSocket::bind("127.0.0.1:0").await.unwrap(), respond)
}

async fn healthy() -> SocketAddr {
    mock(|query| Some(zone_response(query, 1))).await
}

async fn silent() -> SocketAddr {
    mock(|_| None).await
}

async fn dropping_aaaa() -> SocketAddr {
    mock(|query| is_a_query(query).then(|| zone_response(query, 1))).await
}

async fn failing(code: u8) -> SocketAddr {
    mock(move |query| Some(empty_response(query, code))).await
}

#[test]
fn resolv_conf_is_parsed_leniently() {
    let text = "# a comment\nnameserver 10.0.0.1\nnameserver fd00::1\nnameserver fe80::1%eth0\nnameserver 10.0.0.2\n\
                nameserver 10.0.0.3\nsearch a.example b.example. .\noptions timeout:1 ndots:2\nsortlist x\n";
    let config = ResolvConf::parse(text);
    assert_eq!(config.servers, ["10.0.0.1:53", "[fd00::1]:53", "10.0.0.2:53"].map(|at| at.parse().unwrap()));
    assert_eq!(config.candidates("db.x"), ["db.x.a.example", "db.x.b.example", "db.x"]);
    assert_eq!(config.candidates("db.x.y"), ["db.x.y", "db.x.y.a.example", "db.x.y.b.example"]);
    assert_eq!(config.candidates("db."), ["db"]);
    let empty = ResolvConf::parse("");
    assert_eq!((empty.servers, empty.ndots), (vec!["127.0.0.1:53".parse().unwrap()], 1));
}

#[tokio::test]
async fn hosts_file_localhost_and_invalid_names_need_no_server() {
    let config = config(&[], &[]);
    let look_up = async |name: &str, hosts: &str| direct::look_up(name, hosts, &config).await;
    assert_eq!(look_up("db", HOSTS).await.unwrap(), [ip("10.0.0.1"), ip("10.0.0.2")]);
    assert_eq!(look_up("Db-1.example.", HOSTS).await.unwrap(), [ip("10.0.0.1")]);
    assert_eq!(look_up("localhost", HOSTS).await.unwrap(), [ip("127.0.0.1")]);
    assert_eq!(look_up("x.localhost", "").await.unwrap(), [ip("127.0.0.1"), ip("::1")]);
    for invalid in ["", "a..b", &"x".repeat(64), &"x.".repeat(200)] {
        assert_eq!(look_up(invalid, "").await.unwrap_err().kind(), io::ErrorKind::InvalidInput, "{invalid}");
    }
}

#[tokio::test]
async fn silent_servers_are_skipped() {
    let config = config(&[silent().await, silent().await, healthy().await], &["a.test", "example"]);
    assert_eq!(resolve("db", &config).await.unwrap(), [ip("10.0.0.0"), ip("fd00::")]);
}

#[tokio::test]
async fn failing_servers_are_skipped() {
    let config = config(&[failing(SERVFAIL).await, failing(REFUSED).await, healthy().await], &[]);
    assert_eq!(resolve("db.example", &config).await.unwrap(), [ip("10.0.0.0"), ip("fd00::")]);
}

#[tokio::test]
async fn a_fallback_server_does_not_override_the_first() {
    // The first server responds only to retransmissions, so the second would win a race.
    let queries = AtomicU16::new(0);
    let slow =
        mock(move |query| (queries.fetch_add(1, Ordering::Relaxed) >= 2).then(|| zone_response(query, 1)));
    let config = config(&[slow.await, failing(NXDOMAIN).await], &[]);
    assert_eq!(resolve("db.example", &config).await.unwrap(), [ip("10.0.0.0"), ip("fd00::")]);
}

#[tokio::test]
async fn dropped_aaaa_queries_do_not_lose_the_a_response() {
    let config = config(&[dropping_aaaa().await, dropping_aaaa().await], &["a.test", "b.test", "example"]);
    assert_eq!(resolve("db", &config).await.unwrap(), [ip("10.0.0.0")]);
}

#[tokio::test]
async fn unknown_names_and_silent_servers_are_errors() {
    let unknown = resolve("other", &config(&[healthy().await], &["example"])).await.unwrap_err();
    assert_eq!(unknown.kind(), io::ErrorKind::NotFound);
    let unreachable = resolve("db", &config(&[silent().await], &[])).await.unwrap_err();
    assert!(unreachable.to_string().ends_with("did not respond"), "{unreachable}");
}

#[tokio::test]
async fn responses_are_not_cached() {
    static COUNT: AtomicU16 = AtomicU16::new(1);
    let server = mock(|query| Some(zone_response(query, COUNT.load(Ordering::Relaxed)))).await;
    let config = config(&[server], &[]);
    assert_eq!(resolve("db.example", &config).await.unwrap().len(), 2);
    COUNT.store(2, Ordering::Relaxed);
    assert_eq!(resolve("db.example", &config).await.unwrap().len(), 4);
}

#[tokio::test]
async fn truncated_responses_are_fetched_over_tcp() {
    let (tcp, udp) = loop {
        let tcp = TcpListener::bind("127.0.0.1:0").await.unwrap();
        if let Ok(udp) = UdpSocket::bind(tcp.local_addr().unwrap()).await {
            break (tcp, udp);
        }
    };
    let server = serve(udp, |query| {
        let mut response = empty_response(query, 0);
        response[2] |= 0x02;
        Some(response)
    });
    tokio::spawn(async move {
        while let Ok((mut stream, _)) = tcp.accept().await {
            tokio::spawn(async move {
                while let Ok(length) = stream.read_u16().await {
                    let mut query = vec![0; length.into()];
                    stream.read_exact(&mut query).await.unwrap();
                    let response = zone_response(&query, 1000);
                    stream.write_u16(response.len() as u16).await.unwrap();
                    stream.write_all(&response).await.unwrap();
                }
            });
        }
    });
    let found = resolve("db", &config(&[server], &["example"])).await.unwrap();
    assert_eq!((found.len(), found[999], found[1999]), (2000, ip("10.0.3.231"), ip("fd00::3e7")));
}

#[tokio::test]
async fn a_stalled_system_resolver_is_bypassed() {
    let config = config(&[silent().await, dropping_aaaa().await], &["example"]);
    let found = complete(hedge(pending(), direct::look_up("db", "", &config))).await;
    assert_eq!(found.unwrap(), [ip("10.0.0.0")]);
}

#[tokio::test(start_paused = true)]
async fn the_system_resolver_takes_precedence() {
    let system = || Ok(vec![ip("10.0.0.1")]);
    let direct = || ready(Ok(vec![ip("10.0.0.2")]));
    assert_eq!(hedge(ready(system()), direct()).await.unwrap(), [ip("10.0.0.1")]);
    hedge(ready(Err(io::ErrorKind::NotFound.into())), direct()).await.unwrap_err();
    // Only the system resolver knows names from other sources, such as mDNS.
    let slow = async {
        tokio::time::sleep(3 * HEDGE_DELAY).await;
        system()
    };
    assert_eq!(hedge(slow, ready(Ok(Vec::new()))).await.unwrap(), [ip("10.0.0.1")]);
}

#[tokio::test(start_paused = true)]
async fn a_lookup_times_out() {
    assert_eq!(complete(hedge(pending(), pending())).await.unwrap_err().kind(), io::ErrorKind::TimedOut);
}
