//! MySQL's authentication plugins, with a mock server, because Debian's `mariadb-server-core` has none of these.

use tokio::{
    io::{self, AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream},
};

use super::import;
use crate::workflow_http::{cluster_with, error};

async fn send(stream: &mut TcpStream, sequence: u8, parts: &[&[u8]]) -> io::Result<()> {
    let payload = parts.concat();
    stream.write_u32_le(payload.len() as u32 | (u32::from(sequence) << 24)).await?;
    stream.write_all(&payload).await
}

async fn receive(stream: &mut TcpStream) -> io::Result<Vec<u8>> {
    let length = stream.read_u32_le().await? & 0xff_ffff;
    let mut payload = vec![0; length as usize];
    stream.read_exact(&mut payload).await?;
    Ok(payload)
}

/// Asks a client to switch to `plugin`, and denies access with the length of its response.
async fn challenge(mut stream: TcpStream, plugin: &str) -> io::Result<()> {
    // Protocol 10, whose only capabilities are those that plugins need.
    let greeting: [&[u8]; 7] = [
        b"\x0a8.0.40\0",
        &[1, 0, 0, 0],
        b"abcdefgh\0",
        &[0x01, 0x82, 45, 2, 0, 0x08, 0, 21],
        &[0; 10],
        b"ijklmnopqrst\0",
        b"mysql_native_password\0",
    ];
    send(&mut stream, 0, &greeting).await?;
    receive(&mut stream).await?;
    send(&mut stream, 2, &[&[0xfe], plugin.as_bytes(), &[0], &[b'n'; 32]]).await?;
    let response = receive(&mut stream).await?;
    let message = format!("a response of {} bytes", response.len());
    send(&mut stream, 4, &[&[0xff], &1045_u16.to_le_bytes(), b"#28000", message.as_bytes()]).await
}

#[tokio::test(flavor = "multi_thread")]
async fn an_ed25519_challenge_is_signed_and_an_unsupported_plugin_is_named() {
    for (plugin, expected) in [
        ("client_ed25519", "a response of 64 bytes"),
        ("sha256_password", "authenticates with sha256_password, which is not supported"),
    ] {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                // A client that lacks the plugin disconnects.
                let _ = challenge(stream, plugin).await;
            }
        });
        let connection = format!("[db]\nurl = 'mysql://dml@{address}/dml'\npassword = 'correct horse'");
        let cluster = cluster_with(&connection).await;
        let message = error(&cluster.client(), &import("select 1")).await;
        assert!(message.contains(expected), "{plugin}: {message}");
    }
}
