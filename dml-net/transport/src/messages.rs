//! A stream of messages in both directions between two nodes.
//!
//! It begins as an HTTP request with an upgrade (RFC 9110, section 7.8), so it needs no port or certificate of its own.
//! A message then costs only four bytes for its length, and a thread outside the runtime can send it without waiting.

use std::io;

use axum::{
    body::Body,
    extract::Request,
    http::{StatusCode, header},
    response::{IntoResponse, Response},
};
use futures_util::FutureExt;
use hyper::upgrade::Upgraded;
use hyper_util::rt::TokioIo;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt, ReadHalf, WriteHalf},
    runtime::Handle,
    task::JoinHandle,
};

use crate::peer::Peer;

const PROTOCOL: &str = "dml-messages";

/// The maximum size of a message.
const MAX_MESSAGE_BYTES: usize = 1 << 30;

/// The space that is offered to each read.
const READ_BYTES: usize = 64 << 10;

type Writer = WriteHalf<TokioIo<Upgraded>>;

/// One end of the stream. Dropping it closes the connection.
pub struct MessageStream {
    reader: ReadHalf<TokioIo<Upgraded>>,
    /// What has been read of the next messages.
    received: Vec<u8>,
    /// The writer, unless `backlog` has it.
    writer: Option<Writer>,
    /// The task that writes what the connection could not take at once.
    backlog: Option<Backlog>,
    runtime: Handle,
}

struct Backlog(JoinHandle<io::Result<Writer>>);

impl Drop for Backlog {
    fn drop(&mut self) {
        self.0.abort();
    }
}

impl MessageStream {
    fn new(upgraded: Upgraded) -> Self {
        let (reader, writer) = tokio::io::split(TokioIo::new(upgraded));
        Self { reader, received: Vec::new(), writer: Some(writer), backlog: None, runtime: Handle::current() }
    }

    /// Opens a stream to a route that calls [`Self::accept`].
    pub async fn connect(peer: &Peer, path: &str) -> io::Result<Self> {
        let request =
            Request::post(path).header(header::CONNECTION, "upgrade").header(header::UPGRADE, PROTOCOL);
        let response = peer
            .call(request.body(Body::empty()).map_err(io::Error::other)?)
            .await
            .map_err(io::Error::other)?;
        if response.status() != StatusCode::SWITCHING_PROTOCOLS {
            return Err(io::Error::other(format!("it responded with {}", response.status())));
        }
        hyper::upgrade::on(response).await.map(Self::new).map_err(io::Error::other)
    }

    /// Returns the response to a request, and the stream that follows it, or `None` if the request is not for a stream.
    pub fn accept(request: Request) -> Option<(Response, impl Future<Output = io::Result<Self>>)> {
        request.headers().get(header::UPGRADE).filter(|protocol| *protocol == PROTOCOL)?;
        let headers = [(header::CONNECTION, "upgrade"), (header::UPGRADE, PROTOCOL)];
        let stream =
            hyper::upgrade::on(request).map(|upgraded| upgraded.map(Self::new).map_err(io::Error::other));
        Some(((StatusCode::SWITCHING_PROTOCOLS, headers).into_response(), stream))
    }

    /// Sends a message, in the background if the connection is full. Two nodes can thus send before either reads.
    pub fn send(&mut self, message: &[u8]) -> io::Result<()> {
        if message.len() > MAX_MESSAGE_BYTES {
            return Err(too_large());
        }
        let _context = self.runtime.enter();
        let frame = [&(message.len() as u32).to_le_bytes(), message].concat();
        if let Some(result) = self.backlog.as_mut().and_then(|backlog| (&mut backlog.0).now_or_never()) {
            self.backlog = None;
            self.writer = Some(result??);
        }

        let writer = self.writer.take();
        let backlog = self.backlog.take();
        let mut write = Box::pin(async move {
            let mut writer = match backlog {
                Some(mut backlog) => (&mut backlog.0).await??,
                None => writer.ok_or(io::ErrorKind::BrokenPipe)?,
            };
            writer.write_all(&frame).await?;
            writer.flush().await?;
            io::Result::Ok(writer)
        });
        match (&mut write).now_or_never() {
            Some(writer) => self.writer = Some(writer?),
            None => self.backlog = Some(Backlog(self.runtime.spawn(write))),
        }
        Ok(())
    }

    /// Returns the next message. Dropping the future loses nothing.
    pub async fn receive(&mut self) -> io::Result<Vec<u8>> {
        loop {
            if let Some((length, rest)) = self.received.split_first_chunk() {
                let length = u32::from_le_bytes(*length) as usize;
                if length > MAX_MESSAGE_BYTES {
                    return Err(too_large());
                }
                if let Some(message) = rest.get(..length).map(<[u8]>::to_vec) {
                    self.received.drain(..size_of::<u32>() + length);
                    return Ok(message);
                }
            }
            self.received.reserve(READ_BYTES);
            if self.reader.read_buf(&mut self.received).await? == 0 {
                return Err(io::Error::new(io::ErrorKind::UnexpectedEof, "it closed the connection"));
            }
        }
    }
}

fn too_large() -> io::Error {
    io::Error::other(format!("a message has more than {MAX_MESSAGE_BYTES} bytes"))
}

#[cfg(test)]
mod tests {
    use axum::{Router, routing::post};
    use tokio::{net::TcpListener, sync::mpsc};

    use super::*;

    #[tokio::test]
    async fn both_ends_send_more_than_a_connection_holds_before_they_read() {
        let (accepted, mut streams) = mpsc::unbounded_channel();
        let accept = async move |request: Request| {
            let (response, stream) = MessageStream::accept(request).unwrap();
            tokio::spawn(async move { accepted.send(stream.await.unwrap()).is_ok() });
            response
        };
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let peer = crate::peer::http().peer(listener.local_addr().unwrap());
        tokio::spawn(crate::server::serve(
            listener,
            Router::new().route("/stream", post(accept)),
            std::future::pending(),
        ));
        assert!(MessageStream::connect(&peer, "/other").await.is_err());

        let mut ends =
            [MessageStream::connect(&peer, "/stream").await.unwrap(), streams.recv().await.unwrap()];
        let messages = [vec![1; 16 << 20], Vec::new(), vec![2; 3]];
        for end in &mut ends {
            messages.iter().for_each(|message| end.send(message).unwrap());
        }
        for end in &mut ends {
            for message in &messages {
                assert!(end.receive().await.unwrap() == *message);
            }
        }
        let [client, mut server] = ends;
        drop(client);
        assert_eq!(server.receive().await.unwrap_err().kind(), io::ErrorKind::UnexpectedEof);
    }
}
