//! Performs TLS for MySQL's driver, which takes neither a certificate verifier nor an open stream. Its option to
//! skip the name has no effect in 0.37, because it looks for a text that rustls's errors do not contain.
//!
//! The driver connects without TLS to a private Unix socket. The relay inserts the protocol's `SSLRequest` packet and
//! starts TLS. That shifts the sequence numbers by one until authentication ends. From then on, it only copies bytes.

use std::io;

use dml_net_transport::{
    database_tls::{DatabaseTls, connect_tcp},
    process::ScratchDirectory,
};
use futures_util::{TryFutureExt, future::try_join};
use mysql_async::{Conn, Error, OptsBuilder};
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, copy_bidirectional, split},
    net::{UnixListener, UnixStream},
};

use super::KEEPALIVE;
use crate::connection::Database;

/// An `SSLRequest` is the start of the handshake response, up to the user's name.
const SSL_REQUEST_BYTES: usize = 32;

/// The capability `CLIENT_SSL`, in the second byte of the handshake response.
const CLIENT_SSL: u8 = 0x08;

/// The first bytes of the packets `OK` and `ERR`, which end authentication.
const OUTCOMES: [u8; 2] = [0x00, 0xFF];

pub(super) async fn connect(
    options: OptsBuilder,
    database: &Database,
    tls: &DatabaseTls,
) -> Result<Conn, Error> {
    let directory = ScratchDirectory::new("tls")?;
    let path = directory.path().join("s");
    let listener = UnixListener::bind(&path)
        .map_err(|error| io::Error::other(format!("cannot create a socket in TMPDIR: {error}")))?;
    let driver = Conn::new(options.socket(Some(path.to_string_lossy())));
    let (connection, ()) = try_join(driver, start(listener, database, tls).err_into::<Error>()).await?;
    Ok(connection)
}

/// Relays the handshake of one connection, and leaves the rest to a task that ends with the connection.
async fn start(listener: UnixListener, database: &Database, tls: &DatabaseTls) -> io::Result<()> {
    let (mut driver, _) = listener.accept().await?;
    let mut plain = connect_tcp(&database.address(), KEEPALIVE).await?;
    let (_, greeting) = read_packet(&mut plain).await?;
    write_packet(&mut driver, 0, &greeting).await?;
    let (_, mut response) = read_packet(&mut driver).await?;
    let request = response.get_mut(..SSL_REQUEST_BYTES).ok_or(io::ErrorKind::InvalidData)?;
    request[1] |= CLIENT_SSL;
    write_packet(&mut plain, 1, request).await?;
    // The credentials are sent only after the certificate has been verified.
    let mut server = tls.secure(&database.servers[0].0, plain).await?;
    write_packet(&mut server, 2, &response).await?;
    authenticate(&mut driver, &mut server).await?;
    tokio::spawn(async move { copy_bidirectional(&mut driver, &mut server).await });
    Ok(())
}

async fn authenticate(
    driver: &mut UnixStream,
    server: &mut (impl AsyncRead + AsyncWrite + Unpin),
) -> io::Result<()> {
    let (mut from_driver, mut to_driver) = driver.split();
    let (mut from_server, mut to_server) = split(server);
    // The driver is silent until it has the outcome, so no packet of its is cut off here.
    let (sequence, outcome) = tokio::select! {
        last = forward(&mut from_driver, &mut to_server, 1, &[]) => last?,
        last = forward(&mut from_server, &mut to_driver, -1, &OUTCOMES) => last?,
    };
    write_packet(&mut to_driver, sequence, &outcome).await
}

/// Forwards packets with shifted sequence numbers. Returns, unsent, the first that starts with a byte of `until`.
async fn forward(
    from: &mut (impl AsyncRead + Unpin),
    to: &mut (impl AsyncWrite + Unpin),
    shift: i8,
    until: &[u8],
) -> io::Result<(u8, Vec<u8>)> {
    loop {
        let (sequence, payload) = read_packet(from).await?;
        let sequence = sequence.wrapping_add_signed(shift);
        if payload.first().is_some_and(|first| until.contains(first)) {
            return Ok((sequence, payload));
        }
        write_packet(to, sequence, &payload).await?;
    }
}

/// Returns a packet's sequence number and its payload, whose length has 24 bits.
async fn read_packet(stream: &mut (impl AsyncRead + Unpin)) -> io::Result<(u8, Vec<u8>)> {
    let header = stream.read_u32_le().await?;
    let mut payload = vec![0; (header & 0x00FF_FFFF) as usize];
    stream.read_exact(&mut payload).await?;
    Ok(((header >> 24) as u8, payload))
}

async fn write_packet(
    stream: &mut (impl AsyncWrite + Unpin),
    sequence: u8,
    payload: &[u8],
) -> io::Result<()> {
    let header = (u32::from(sequence) << 24) | payload.len() as u32;
    stream.write_all(&[&header.to_le_bytes()[..], payload].concat()).await?;
    stream.flush().await
}
