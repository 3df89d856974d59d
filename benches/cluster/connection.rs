//! A minimal HTTP client. It shares the machine with the system under test, so its overhead must be negligible.

use std::net::SocketAddr;

use dml::{
    core::{
        Body,
        node::{Call, Request},
    },
    net::transport::handshake::{CLUSTER, VERSION},
};
use serde::de::DeserializeOwned;
use serde_json::Value;
use tokio::{
    io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader},
    net::TcpStream,
};

use crate::BoxError;

/// A keep-alive connection.
pub(crate) struct Connection(BufReader<TcpStream>);

impl Connection {
    pub(crate) async fn open(address: SocketAddr) -> Result<Self, BoxError> {
        let stream = TcpStream::connect(address).await?;
        stream.set_nodelay(true)?;
        Ok(Self(BufReader::new(stream)))
    }

    /// Sends a request to a db node's state machine.
    pub(crate) async fn request<T: DeserializeOwned>(&mut self, request: &Request) -> Result<T, BoxError> {
        let call = Call::of_cluster(request.clone());
        let bytes = self.send("POST", "/v1/ask", &serde_json::to_vec(&call)?).await?;
        let text = || String::from_utf8_lossy(&bytes).into_owned();
        serde_json::from_slice(&bytes).map_err(|error| format!("{error}: {}", text()).into())
    }

    /// Creates a record durably.
    pub(crate) async fn create(&mut self, body: Body) -> Result<(), BoxError> {
        let response: Value = self.request(&Request::create(body, None)).await?;
        if response["created"].is_object() { Ok(()) } else { Err(response.to_string().into()) }
    }

    /// Sends JSON and returns the response body, or an error if the status is not a success.
    pub(crate) async fn send(&mut self, method: &str, path: &str, body: &[u8]) -> Result<Vec<u8>, BoxError> {
        self.send_as("application/json", method, path, body).await
    }

    /// Sends a request like [`Self::send`], with the given content type.
    pub(crate) async fn send_as(
        &mut self,
        content_type: &str,
        method: &str,
        path: &str,
        body: &[u8],
    ) -> Result<Vec<u8>, BoxError> {
        let headers = format!(
            "{method} {path} HTTP/1.1\r\nhost: localhost\r\n{CLUSTER}: */{VERSION}\r\ncontent-type: {content_type}\r\ncontent-length: {}\r\n\r\n",
            body.len()
        );
        self.0.get_mut().write_all(&[headers.as_bytes(), body].concat()).await?;
        let status: u16 = self.line().await?.split(' ').nth(1).unwrap_or_default().parse()?;
        let mut length = if status == 204 { Some(0) } else { None };
        loop {
            let line = self.line().await?;
            if line.is_empty() {
                break;
            }
            if let Some(text) = line.strip_prefix("content-length:") {
                length = Some(text.trim().parse()?);
            }
        }
        let mut bytes = vec![0; length.ok_or("the response has no content-length")?];
        self.0.read_exact(&mut bytes).await?;
        if status < 300 {
            Ok(bytes)
        } else {
            Err(format!("{status}: {}", String::from_utf8_lossy(&bytes)).into())
        }
    }

    async fn line(&mut self) -> Result<String, BoxError> {
        let mut line = String::new();
        if self.0.read_line(&mut line).await? == 0 {
            return Err("the connection was closed".into());
        }
        Ok(line.trim_end().to_ascii_lowercase())
    }
}
