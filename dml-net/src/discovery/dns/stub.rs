//! What the resolver of a C library does, in short: `/etc/hosts`, then the name servers of `/etc/resolv.conf`, which do the rest
//! (RFC 1034, RFC 1035; `localhost` as in RFC 6761). An answer that is too long for a datagram is asked for over TCP.

use std::{
    io,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr},
    sync::atomic::{AtomicUsize, Ordering},
    time::Duration,
};

use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpStream, UdpSocket},
    time::timeout,
};

/// How long a name server may take before the next one is asked; and how often each is.
const PATIENCE: Duration = Duration::from_secs(1);
const ROUNDS: usize = 2;

/// How many name servers are asked, as in C libraries.
const SERVERS: usize = 3;

/// What `/etc/resolv.conf` says.
#[derive(Debug)]
pub(super) struct Settings {
    servers: Vec<SocketAddr>,
    /// Which of them has answered last: it is asked first.
    answered: AtomicUsize,
    /// The domains in which a short name is looked for.
    search: Vec<String>,
    /// A name with so many dots is no short one.
    dots: usize,
}

impl Settings {
    fn of(servers: Vec<SocketAddr>, search: Vec<String>) -> Self {
        Self { servers, answered: AtomicUsize::new(0), search, dots: 1 }
    }

    /// What is not understood is passed over, as C libraries do.
    pub(super) fn read(text: &str) -> Self {
        let mut settings = Self::of(Vec::new(), Vec::new());
        for line in text.lines() {
            let mut words = line.split_whitespace();
            match words.next() {
                Some("nameserver") if settings.servers.len() < SERVERS => {
                    let server = words.next().and_then(|server| server.parse().ok());
                    settings.servers.extend(server.map(|server: IpAddr| SocketAddr::new(server, 53)));
                }
                Some("search" | "domain") => {
                    let domains = words.map(|domain| domain.trim_end_matches('.'));
                    settings.search = domains.filter(|domain| !domain.is_empty()).map(Into::into).collect();
                }
                Some("options") => {
                    let dots = words.filter_map(|word| word.strip_prefix("ndots:")?.parse().ok()).next_back();
                    settings.dots = dots.unwrap_or(settings.dots);
                }
                _ => {}
            }
        }
        if settings.servers.is_empty() {
            settings.servers.push((Ipv4Addr::LOCALHOST, 53).into());
        }
        settings
    }
}

/// All addresses behind a name; none if it is unknown.
pub(super) async fn look_up(name: &str, hosts: &str, settings: &Settings) -> io::Result<Vec<IpAddr>> {
    let bare = name.strip_suffix('.').unwrap_or(name);
    let known = written(bare, hosts);
    if !known.is_empty() {
        return Ok(known);
    }
    if bare.rsplit('.').next().is_some_and(|last| last.eq_ignore_ascii_case("localhost")) {
        return Ok(vec![Ipv4Addr::LOCALHOST.into(), Ipv6Addr::LOCALHOST.into()]);
    }
    let mut outcome = Ok(Vec::new());
    for name in settings.full(name) {
        match settings.ask(&name).await {
            Ok(found) if found.is_empty() => {}
            Ok(found) => return Ok(found),
            Err(error) => outcome = Err(error),
        }
    }
    outcome
}

/// What `/etc/hosts` says of a name.
fn written(name: &str, hosts: &str) -> Vec<IpAddr> {
    let lines = hosts.lines().map(|line| line.split('#').next().unwrap_or_default().split_whitespace());
    let has_name = |mut words: std::str::SplitWhitespace<'_>| {
        let address = words.next()?.parse().ok()?;
        words.any(|known| known.eq_ignore_ascii_case(name)).then_some(address)
    };
    lines.filter_map(has_name).collect()
}

impl Settings {
    /// The names that may be meant by one, the likeliest first.
    fn full(&self, name: &str) -> Vec<String> {
        if let Some(bare) = name.strip_suffix('.') {
            return vec![bare.into()];
        }
        let mut names: Vec<String> = self.search.iter().map(|domain| format!("{name}.{domain}")).collect();
        let is_short = name.matches('.').count() < self.dots;
        names.insert(if is_short { names.len() } else { 0 }, name.into());
        names
    }

    async fn ask(&self, name: &str) -> io::Result<Vec<IpAddr>> {
        match tokio::join!(self.records(name, Kind::A), self.records(name, Kind::Aaaa)) {
            (Ok(v4), Ok(v6)) => Ok([v4, v6].concat()),
            (Ok(found), Err(_)) | (Err(_), Ok(found)) if !found.is_empty() => Ok(found),
            (Err(error), _) | (_, Err(error)) => Err(error),
        }
    }

    /// The records of a kind, of the first server that tells.
    async fn records(&self, name: &str, kind: Kind) -> io::Result<Vec<IpAddr>> {
        let question = question(crate::protocol::random::random() as u16, name, kind)
            .ok_or_else(|| io::Error::new(io::ErrorKind::InvalidInput, "it is no name of a host"))?;
        let mut why = String::new();
        let (first, count) = (self.answered.load(Ordering::Relaxed), self.servers.len());
        for n in (first..first + ROUNDS * count).map(|n| n % count) {
            let server = self.servers[n];
            why = match timeout(PATIENCE, exchange(server, &question)).await {
                Ok(Ok(found)) => {
                    self.answered.store(n, Ordering::Relaxed);
                    return Ok(found);
                }
                Ok(Err(error)) => format!("the name server {} fails: {error}", server.ip()),
                Err(_) => format!("the name server {} does not answer", server.ip()),
            };
        }
        Err(io::Error::other(why))
    }
}

/// What is asked for.
#[derive(Clone, Copy)]
enum Kind {
    A = 1,
    Aaaa = 28,
}

/// The class of all that is asked for: the internet.
const IN: u16 = 1;

/// A question, with a wish for recursion; none if it is no name.
fn question(id: u16, name: &str, kind: Kind) -> Option<Vec<u8>> {
    let mut message = [id, 0x0100, 1, 0, 0, 0].map(u16::to_be_bytes).concat();
    for label in name.split('.') {
        let length = u8::try_from(label.len()).ok().filter(|length| (1..64).contains(length))?;
        message.push(length);
        message.extend(label.as_bytes());
    }
    message.push(0);
    message.extend([kind as u16, IN].map(u16::to_be_bytes).concat());
    (name.len() <= 253).then_some(message)
}

async fn exchange(server: SocketAddr, question: &[u8]) -> io::Result<Vec<IpAddr>> {
    let any: IpAddr =
        if server.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    let socket = UdpSocket::bind((any, 0)).await?;
    socket.connect(server).await?;
    socket.send(question).await?;
    let mut buffer = [0; 2048];
    loop {
        let count = socket.recv(&mut buffer).await?;
        match answer(question, &buffer[..count]) {
            Some(Answer::Here(found)) => return Ok(found),
            Some(Answer::Longer) => break,
            Some(Answer::Failure(code)) => return Err(io::Error::other(format!("code {code}"))),
            // Somebody else's, or garbage.
            None => {}
        }
    }
    let mut stream = TcpStream::connect(server).await?;
    let length = question.len() as u16;
    stream.write_all(&[&length.to_be_bytes(), question].concat()).await?;
    let mut message = vec![0; stream.read_u16().await?.into()];
    stream.read_exact(&mut message).await?;
    match answer(question, &message) {
        Some(Answer::Here(found)) => Ok(found),
        _ => Err(io::ErrorKind::InvalidData.into()),
    }
}

#[derive(Debug, PartialEq, Eq)]
enum Answer {
    Here(Vec<IpAddr>),
    /// It does not fit into a datagram.
    Longer,
    /// The server does not know, by its code.
    Failure(u8),
}

/// Reads the answer to a question; none if it is not that.
fn answer(question: &[u8], message: &[u8]) -> Option<Answer> {
    let (head, rest) = message.split_at_checked(12)?;
    let (asked, mut rest) = rest.split_at_checked(question.len() - 12)?;
    let is_answer = head[..2] == question[..2] && head[2] & 0x80 != 0;
    if !is_answer || !asked.eq_ignore_ascii_case(&question[12..]) {
        return None;
    }
    match head[3] & 0x0f {
        0 if head[2] & 0x02 != 0 => return Some(Answer::Longer),
        // There is no such name.
        0 | 3 => {}
        code => return Some(Answer::Failure(code)),
    }
    let mut found = Vec::new();
    for _ in 0..u16::from_be_bytes([head[6], head[7]]) {
        let (fields, data) = behind_name(rest)?.split_at_checked(10)?;
        let (data, next) = data.split_at_checked(u16::from_be_bytes([fields[8], fields[9]]).into())?;
        // Records of other kinds tell by which names the server came to the address.
        if fields[2..4] == IN.to_be_bytes() {
            let v4 = <[u8; 4]>::try_from(data).ok().filter(|_| fields[..2] == (Kind::A as u16).to_be_bytes());
            let v6 =
                <[u8; 16]>::try_from(data).ok().filter(|_| fields[..2] == (Kind::Aaaa as u16).to_be_bytes());
            found.extend(v4.map(IpAddr::from).or(v6.map(IpAddr::from)));
        }
        rest = next;
    }
    Some(Answer::Here(found))
}

/// What follows a name, which ends with an empty label or points to the rest of it.
fn behind_name(mut rest: &[u8]) -> Option<&[u8]> {
    loop {
        match *rest.first()? {
            0 => return rest.get(1..),
            0xc0.. => return rest.get(2..),
            length => rest = rest.get(1 + usize::from(length)..)?,
        }
    }
}

#[cfg(test)]
mod tests {
    use dml_core::rng;
    use tokio::net::TcpListener;

    use super::*;

    const HOSTS: &str =
        "127.0.0.1 localhost\n# 10.0.0.9 db\n10.0.0.1\tdb-1.example DB # the first\n\n10.0.0.2 db\nx db\n";

    fn ip(text: &str) -> IpAddr {
        text.parse().unwrap()
    }

    #[test]
    fn settings_are_read_as_c_libraries_do() {
        let text = "# made by hand\nnameserver 10.0.0.1\nnameserver fd00::1\nnameserver fe80::1%eth0\nnameserver 10.0.0.2\n\
                    nameserver 10.0.0.3\nsearch a.example b.example. .\noptions timeout:1 ndots:2\nsortlist x\n";
        let settings = Settings::read(text);
        assert_eq!(
            settings.servers,
            ["10.0.0.1:53", "[fd00::1]:53", "10.0.0.2:53"].map(|at| at.parse().unwrap())
        );
        assert_eq!(settings.full("db.x"), ["db.x.a.example", "db.x.b.example", "db.x"]);
        assert_eq!(settings.full("db.x.y"), ["db.x.y", "db.x.y.a.example", "db.x.y.b.example"]);
        assert_eq!(settings.full("db."), ["db"]);
        let none = Settings::read("");
        assert_eq!((none.servers, none.dots), (vec!["127.0.0.1:53".parse().unwrap()], 1));
    }

    #[tokio::test]
    async fn what_is_written_down_is_not_asked_for() {
        let nobody = Settings::of(vec![], vec![]);
        assert_eq!(look_up("db", HOSTS, &nobody).await.unwrap(), [ip("10.0.0.1"), ip("10.0.0.2")]);
        assert_eq!(look_up("Db-1.example.", HOSTS, &nobody).await.unwrap(), [ip("10.0.0.1")]);
        assert_eq!(look_up("localhost", HOSTS, &nobody).await.unwrap(), [ip("127.0.0.1")]);
        assert_eq!(look_up("x.localhost", "", &nobody).await.unwrap(), [ip("127.0.0.1"), ip("::1")]);
        for bad in ["", "a..b", &"x".repeat(64), &"x.".repeat(200)] {
            assert_eq!(
                look_up(bad, "", &nobody).await.unwrap_err().kind(),
                io::ErrorKind::InvalidInput,
                "{bad}"
            );
        }
    }

    /// An answer with so many addresses of the kind that was asked for, behind another name.
    fn reply(question: &[u8], count: u16) -> Vec<u8> {
        let mut reply = question.to_vec();
        reply[2] |= 0x80;
        reply[6..8].copy_from_slice(&(count + 1).to_be_bytes());
        reply.extend(b"\xc0\x0c\0\x05\0\x01\0\0\0\0\0\x04\x01x\xc0\x0c");
        let is_v4 = question[question.len() - 3] == Kind::A as u8;
        for n in 0..count {
            let [high, low] = n.to_be_bytes();
            let v6 = Ipv6Addr::new(0xfd00, 0, 0, 0, 0, 0, 0, n).octets();
            let address = if is_v4 { &[10, 0, high, low][..] } else { &v6 };
            reply.extend(b"\x01x\xc0\x0c");
            reply.extend(&question[question.len() - 4..]);
            reply.extend([0, 0, 0, 0, 0, address.len() as u8]);
            reply.extend(address);
        }
        reply
    }

    #[test]
    fn garbage_is_no_answer() {
        let question = question(7, "db.example", Kind::A).unwrap();
        let good = reply(&question, 3);
        assert_eq!(
            answer(&question, &good),
            Some(Answer::Here(["10.0.0.0", "10.0.0.1", "10.0.0.2"].map(ip).into()))
        );
        for length in 0..good.len() {
            assert_eq!(answer(&question, &good[..length]), None, "cut at {length}");
        }
        for at in 0..good.len() {
            for bits in [1, 0x40, 0x80, 0xff] {
                let mut bad = good.clone();
                bad[at] ^= bits;
                // Whatever it is taken for.
                let _ = answer(&question, &bad);
            }
        }
        for seed in 0..50_000 {
            let mut bad = good.clone();
            for change in 0..4 {
                let place = rng::below(seed, 2 * change, good.len() as u64) as usize;
                bad[place] = rng::below(seed, 2 * change + 1, 256) as u8;
            }
            let _ = answer(&question, &bad);
        }
    }

    /// A name server that answers with so many addresses over TCP, and over UDP that there are more, behind one that says
    /// nothing and one that fails.
    #[tokio::test]
    async fn servers_are_asked_in_turn_and_long_answers_come_over_tcp() {
        let silent = UdpSocket::bind("127.0.0.1:0").await.unwrap();
        let failing = UdpSocket::bind("127.0.0.1:0").await.unwrap();
        let long = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let short = UdpSocket::bind(long.local_addr().unwrap()).await.unwrap();
        let servers = [&silent, &failing, &short].map(|socket| socket.local_addr().unwrap());
        let settings = Settings::of(servers.into(), vec!["example".into()]);
        for (socket, flags) in [(failing, [0x81, 2]), (short, [0x83, 0])] {
            tokio::spawn(async move {
                let mut buffer = [0; 512];
                while let Ok((count, from)) = socket.recv_from(&mut buffer).await {
                    buffer[2..4].copy_from_slice(&flags);
                    socket.send_to(b"garbage", from).await.unwrap();
                    socket.send_to(&buffer[..count], from).await.unwrap();
                }
            });
        }
        tokio::spawn(async move {
            while let Ok((mut stream, _)) = long.accept().await {
                let mut question = vec![0; stream.read_u16().await.unwrap().into()];
                stream.read_exact(&mut question).await.unwrap();
                let is_known = question[12..].starts_with(b"\x02db\x07example\0");
                let reply = reply(&question, if is_known { 1000 } else { 0 });
                stream.write_u16(reply.len() as u16).await.unwrap();
                stream.write_all(&reply).await.unwrap();
            }
        });
        let found = look_up("db", "", &settings).await.unwrap();
        assert_eq!((found.len(), found[999], found[1999]), (2000, ip("10.0.3.231"), ip("fd00::3e7")));
        assert_eq!(look_up("other.", "", &settings).await.unwrap(), [] as [IpAddr; 0]);
        let silent = Settings::of(vec![servers[0]], vec![]);
        assert!(look_up("db", "", &silent).await.unwrap_err().to_string().ends_with("does not answer"));
    }
}
