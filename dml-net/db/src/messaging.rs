//! Transport of messages between db nodes.
//!
//! Each peer has a queue, and messages are streamed in a request body that stays open while more arrive, so a
//! busy cluster sends many messages per request. A message that cannot be delivered is dropped, and the state
//! machine retries.

use std::{
    collections::BTreeMap,
    convert::Infallible,
    sync::{
        Arc, Mutex,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use axum::body::{Body, BodyDataStream, Bytes};
use bytes::{Buf, BytesMut};
use dml_core::{
    ErrorCode,
    member::{Member, NodeId},
    node::Envelope,
};
use dml_net_protocol::{problem::Problem, routes::MESSAGES};
use dml_net_transport::{
    peer::{Dialer, Peer},
    rpc::{CHUNK_BYTES, IdleDeadline, call_streaming},
};
use futures_util::{StreamExt, stream};
use hyper::{Request, header};
use serde::{Deserialize, de::IgnoredAny};
use tokio::{
    sync::{OwnedMutexGuard, mpsc},
    time::Instant,
};

use crate::{
    attachments::{self, AttachmentCache},
    membership::Membership,
    metrics::DbMetrics,
};

/// Content type of the format that [`encode_messages`] writes.
pub(crate) const MESSAGES_MEDIA_TYPE: &str = "application/vnd.dml.letters";

/// Size of a message's length prefix, in bytes.
const LENGTH_PREFIX_BYTES: usize = 4;

/// Maximum size of a message, in bytes.
const MAX_MESSAGE_BYTES: usize = 256 << 20;

/// Maximum number of message batches queued for a peer. Further batches are dropped.
const QUEUE_CAPACITY: usize = 1024;

/// Number of messages at which no more queued batches are added to the same write.
const MAX_MESSAGES_PER_WRITE: usize = 512;

/// Maximum time for which a request accepts new messages. A busy node thus makes few requests, and a failed
/// request loses few messages.
const MAX_OPEN_TIME: Duration = Duration::from_secs(1);
/// Time for which an open request waits for the next message.
const LINGER: Duration = Duration::from_millis(100);

/// Maximum number of concurrent requests to a peer, so that the next one can start while another awaits its
/// response.
const MAX_IN_FLIGHT: usize = 3;

/// Timeout for a peer to accept messages.
const IDLE_TIMEOUT: Duration = Duration::from_secs(2);

/// The outgoing message queues to the other db nodes.
#[derive(Clone)]
pub(super) struct MessageSender {
    dial: Dialer,
    membership: Membership,
    metrics: Arc<DbMetrics>,
    queues: Arc<Mutex<BTreeMap<NodeId, PeerQueue>>>,
    pub(super) attachments: AttachmentCache,
}

/// The queue to one incarnation of a peer.
struct PeerQueue {
    member: Member,
    batches: mpsc::Sender<Vec<Envelope>>,
}

impl MessageSender {
    pub(super) fn new(dial: Dialer, membership: Membership, metrics: Arc<DbMetrics>) -> Self {
        Self { dial, membership, metrics, queues: Arc::default(), attachments: AttachmentCache::default() }
    }

    /// Opens a queue to `member`, replacing any queue to another address or incarnation of that node.
    pub(super) fn connect(&self, member: Member) {
        let mut queues = self.queues.lock().expect("lock poisoned");
        if queues.get(&member.id).is_some_and(|peer_queue| peer_queue.member == member) {
            return;
        }
        let (batches, queue) = mpsc::channel(QUEUE_CAPACITY);
        let queue = Arc::new(tokio::sync::Mutex::new(queue));
        for _ in 0..MAX_IN_FLIGHT {
            let peer = self.dial.peer(member.address);
            let membership = self.membership.clone();
            let metrics = self.metrics.clone();
            tokio::spawn(send_loop(
                queue.clone(),
                peer,
                member.id,
                membership,
                metrics,
                self.attachments.clone(),
            ));
        }
        queues.insert(member.id, PeerQueue { member, batches });
    }

    /// Closes the queue to a node. Messages that are already queued are still sent.
    pub(super) fn disconnect(&self, id: NodeId) {
        self.queues.lock().expect("lock poisoned").remove(&id);
    }

    /// Queues a batch of messages, or drops it if the queue is full or does not exist.
    pub(super) fn send(&self, to: NodeId, envelopes: Vec<Envelope>) {
        let queues = self.queues.lock().expect("lock poisoned");
        let count = envelopes.len();
        if let Some(peer_queue) = queues.get(&to)
            && peer_queue.batches.try_send(envelopes).is_err()
        {
            self.metrics.messages_lost.inc_by(count as u64);
            tracing::debug!(node = %to, count, "dropped messages: the queue is full");
        }
    }

    /// Returns a peer for direct requests such as blob fetches, or `None` if the node is not connected.
    pub(super) fn peer(&self, id: NodeId) -> Option<Peer> {
        let queues = self.queues.lock().expect("lock poisoned");
        queues.get(&id).map(|peer_queue| self.dial.peer(peer_queue.member.address))
    }

    /// Returns the dialer for other db nodes.
    pub(super) fn dialer(&self) -> &Dialer {
        &self.dial
    }

    /// Returns the connected nodes that are believed to be active.
    pub(super) fn active(&self) -> Vec<NodeId> {
        let active = self.membership.nodes().into_iter().filter(|node| node.health.is_active());
        let queues = self.queues.lock().expect("lock poisoned");
        active.map(|node| node.member.id).filter(|id| queues.contains_key(id)).collect()
    }
}

/// Sends queued messages until the queue is closed.
async fn send_loop(
    queue: Arc<tokio::sync::Mutex<mpsc::Receiver<Vec<Envelope>>>>,
    peer: Peer,
    to: NodeId,
    membership: Membership,
    metrics: Arc<DbMetrics>,
    attachments: AttachmentCache,
) {
    loop {
        let mut queue = queue.clone().lock_owned().await;
        let Some(first) = queue.recv().await else { return };
        let deadline = IdleDeadline::new(IDLE_TIMEOUT);
        let count = Arc::<AtomicU64>::default();
        let end = Instant::now() + MAX_OPEN_TIME;
        let messages = MessageStream {
            queue,
            first: Some(first),
            rest: Bytes::new(),
            end,
            deadline: deadline.clone(),
            count: count.clone(),
            attachments: attachments.clone(),
        };
        let body = Body::from_stream(stream::unfold(messages, MessageStream::next));
        let request = Request::post(MESSAGES).header(header::CONTENT_TYPE, MESSAGES_MEDIA_TYPE).body(body);
        let response =
            call_streaming(&peer, request.expect("the path and header are valid"), &deadline, IDLE_TIMEOUT)
                .await;
        let count = count.load(Ordering::Relaxed);
        match response {
            Ok(response) if response.status().is_success() => {
                metrics.messages_sent.inc_by(count);
                membership.answered(to);
            }
            Ok(response) => {
                metrics.messages_lost.inc_by(count);
                tracing::warn!(node = %to, status = %response.status(), "peer rejected messages");
            }
            Err(error) => {
                metrics.messages_lost.inc_by(count);
                membership.suspect(to);
                tracing::debug!(node = %to, silence = %error, count, "failed to send messages");
            }
        }
    }
}

/// The message stream of one request. It holds the queue's lock, so no other request takes messages until it
/// ends.
struct MessageStream {
    queue: OwnedMutexGuard<mpsc::Receiver<Vec<Envelope>>>,
    first: Option<Vec<Envelope>>,
    /// Unsent bytes of the most recently encoded messages.
    rest: Bytes,
    end: Instant,
    deadline: IdleDeadline,
    /// Number of messages taken so far.
    count: Arc<AtomicU64>,
    attachments: AttachmentCache,
}

impl MessageStream {
    /// Returns the next chunk of the body, or `None` to end it. Large messages are split, because each chunk
    /// that is taken extends the idle deadline.
    async fn next(mut self) -> Option<(Result<Bytes, Infallible>, Self)> {
        self.deadline.extend(LINGER + IDLE_TIMEOUT);
        if self.rest.is_empty() {
            self.rest = self.next_batch().await?;
        }
        let chunk = self.rest.split_to(self.rest.len().min(CHUNK_BYTES));
        Some((Ok(chunk), self))
    }

    async fn next_batch(&mut self) -> Option<Bytes> {
        let mut envelopes = match self.first.take() {
            Some(first) => first,
            None if Instant::now() >= self.end => return None,
            None => tokio::time::timeout(LINGER, self.queue.recv()).await.ok().flatten()?,
        };
        while envelopes.len() < MAX_MESSAGES_PER_WRITE
            && let Ok(more) = self.queue.try_recv()
        {
            envelopes.extend(more);
        }
        self.count.fetch_add(envelopes.len() as u64, Ordering::Relaxed);
        Some(encode_messages(&envelopes, &self.attachments))
    }
}

/// Encodes messages for the wire. Each is a four-byte little-endian length followed by MessagePack, with
/// named fields so that empty ones can be omitted, and with digests as bytes instead of text. [`attachments`] follow
/// their envelope within the same length.
pub(crate) fn encode_messages(envelopes: &[Envelope], attachments: &AttachmentCache) -> Bytes {
    let mut bytes = Vec::new();
    for envelope in envelopes {
        let start = bytes.len() + LENGTH_PREFIX_BYTES;
        bytes.extend([0; LENGTH_PREFIX_BYTES]);
        rmp_serde::encode::write_named(&mut bytes, envelope).expect("writing to memory cannot fail");
        bytes.extend(attachments.encode_for(envelope.to, &envelope.blobs()));
        let length = u32::try_from(bytes.len() - start).expect("record sizes are limited");
        bytes[start - LENGTH_PREFIX_BYTES..start].copy_from_slice(&length.to_le_bytes());
    }
    bytes.into()
}

/// A streaming decoder for the output of [`encode_messages`]. The body must contain at least one message.
pub(super) struct MessageDecoder {
    body: BodyDataStream,
    bytes: BytesMut,
    has_decoded: bool,
}

/// A received message.
#[derive(Debug, PartialEq)]
pub(super) enum DecodedMessage {
    /// A message with its attachments.
    Known(Box<Envelope>, Vec<Bytes>),
    /// A message from this sender whose content cannot be decoded. It is dropped, and a request that
    /// needs a response goes to another node.
    Unknown(NodeId),
}

impl MessageDecoder {
    pub(super) fn new(body: Body) -> Self {
        Self { body: body.into_data_stream(), bytes: BytesMut::new(), has_decoded: false }
    }

    /// Returns the next message, or `None` after the last one.
    pub(super) async fn next(&mut self) -> Result<Option<DecodedMessage>, Problem> {
        loop {
            if let Some((prefix, rest)) = self.bytes.split_first_chunk::<LENGTH_PREFIX_BYTES>() {
                let length = u32::from_le_bytes(*prefix) as usize;
                if length > MAX_MESSAGE_BYTES {
                    let detail =
                        format!("a message of {length} bytes exceeds the limit of {MAX_MESSAGE_BYTES}");
                    return Err(Problem::of(ErrorCode::BodyTooLarge, detail));
                }
                if let Some(encoded) = rest.get(..length) {
                    let envelope = decode_message(encoded)?;
                    self.bytes.advance(LENGTH_PREFIX_BYTES + length);
                    self.has_decoded = true;
                    return Ok(Some(envelope));
                }
            }
            match self.body.next().await {
                Some(Ok(chunk)) => self.bytes.extend_from_slice(&chunk),
                Some(Err(error)) => {
                    return Err(invalid_messages(format!("the message stream was interrupted: {error}")));
                }
                None if self.bytes.is_empty() && self.has_decoded => return Ok(None),
                None => {
                    return Err(invalid_messages("the body ends before the last message is complete".into()));
                }
            }
        }
    }
}

/// Decodes one message. A valid envelope with unknown content is not an error, so that the other messages in
/// the same request are still delivered.
fn decode_message(encoded: &[u8]) -> Result<DecodedMessage, Problem> {
    /// The fields that identify an envelope and its sender.
    #[derive(Deserialize)]
    struct EnvelopeHeader {
        from: NodeId,
        #[serde(rename = "v")]
        _version: u8,
        #[serde(rename = "message")]
        _message: IgnoredAny,
    }
    let decode = |mut rest: &[u8]| -> Result<_, rmp_serde::decode::Error> {
        let envelope = rmp_serde::from_read(&mut rest)?;
        Ok(DecodedMessage::Known(Box::new(envelope), attachments::decode(rest)))
    };
    match decode(encoded) {
        Ok(known) => Ok(known),
        Err(error) => match rmp_serde::from_slice(encoded) {
            Ok(EnvelopeHeader { from, .. }) => Ok(DecodedMessage::Unknown(from)),
            Err(_) => Err(invalid_messages(format!("invalid message: {error}"))),
        },
    }
}

fn invalid_messages(detail: String) -> Problem {
    Problem::of(ErrorCode::BadLetters, detail)
}

#[cfg(test)]
mod tests {
    use axum::http::StatusCode;
    use dml_core::{
        node::{Authority, Message},
        swim::Settings,
    };
    use dml_net_transport::{discovery::Discovery, peer::InProcess};
    use serde_json::json;

    use super::*;

    fn envelopes(batches: core::ops::Range<u64>) -> Vec<Envelope> {
        let envelope = |batch| Envelope {
            v: 1,
            from: NodeId::new(1),
            generation: 1,
            to: NodeId::new(2),
            life: 1,
            floor: 0,
            settled: 0,
            trace: None,
            is_congested: false,
            message: Message::Copied { batch, refused: Vec::new() },
        };
        batches.map(envelope).collect()
    }

    fn encode_messages(envelopes: &[Envelope]) -> Bytes {
        super::encode_messages(envelopes, &AttachmentCache::default())
    }

    fn without_attachments(envelope: Envelope) -> DecodedMessage {
        DecodedMessage::Known(Box::new(envelope), Vec::new())
    }

    async fn decode_all(chunks: Vec<Vec<u8>>) -> Result<Vec<DecodedMessage>, StatusCode> {
        let chunks = chunks.into_iter().map(|chunk| Ok::<_, Infallible>(Bytes::from(chunk)));
        let mut body = MessageDecoder::new(Body::from_stream(stream::iter(chunks)));
        let mut all = Vec::new();
        while let Some(envelope) =
            body.next().await.map_err(|problem| StatusCode::from_u16(problem.status).expect("a status"))?
        {
            all.push(envelope);
        }
        Ok(all)
    }

    /// A change of this encoding needs a new version of the protocol.
    #[test]
    fn the_wire_format_is_golden() {
        let hex: String =
            encode_messages(&envelopes(0..1)).iter().map(|byte| format!("{byte:02x}")).collect();
        let golden = concat!(
            "66000000",
            "87",
            "a176",
            "01",
            "a466726f6d",
            "af64622d303030303030303030303031",
            "aa67656e65726174696f6e",
            "01",
            "a2746f",
            "af64622d303030303030303030303032",
            "a46c696665",
            "01",
            "a5666c6f6f72",
            "00",
            "a76d657373616765",
            "81",
            "a6636f70696564",
            "82",
            "a56261746368",
            "00",
            "a772656675736564",
            "90"
        );
        assert_eq!(hex, golden);
    }

    #[tokio::test]
    async fn large_messages_are_sent_in_chunks() {
        let (_sender, queue) = mpsc::channel(1);
        let queue = Arc::new(tokio::sync::Mutex::new(queue)).lock_owned().await;
        let refused = (0..20_000u32).map(|n| dml_core::Digest::of(&n.to_le_bytes())).collect();
        let mut large = envelopes(0..1).remove(0);
        large.message = Message::Copied { batch: 1, refused };
        let first = Some(vec![large.clone()]);
        let end = Instant::now();
        let messages = MessageStream {
            queue,
            first,
            rest: Bytes::new(),
            end,
            deadline: IdleDeadline::new(IDLE_TIMEOUT),
            count: Arc::default(),
            attachments: AttachmentCache::default(),
        };
        let chunks: Vec<_> = stream::unfold(messages, MessageStream::next).collect().await;
        let chunks: Vec<_> =
            chunks.into_iter().map(|chunk| chunk.expect("it cannot fail").to_vec()).collect();
        assert!(
            chunks.len() > 2 && chunks.iter().all(|chunk| chunk.len() <= CHUNK_BYTES),
            "{}",
            chunks.len()
        );
        assert_eq!(decode_all(chunks).await, Ok(vec![without_attachments(large)]));
    }

    #[test]
    fn attachments_round_trip() {
        let digest = dml_core::Digest::of(b"blob");
        let cache = AttachmentCache::default();
        cache.insert(digest, b"blob", None);
        let chunks = vec![dml_core::dataset::Chunk { digest, rows: 1, bytes: 4 }];
        let body = dml_core::Body::Dataset(dml_core::Dataset { rows: 1, columns: Vec::new(), chunks });
        let request = dml_core::node::Request::create(body, None).into();
        let mut sent = envelopes(0..1);
        sent[0].message = Message::Ask { ticket: 1, request, authority: Authority::Cluster, time_ms: 0 };
        let bytes = super::encode_messages(&sent, &cache);
        let rest = &bytes[LENGTH_PREFIX_BYTES..];
        let expected = DecodedMessage::Known(Box::new(sent[0].clone()), vec!["blob".into()]);
        assert_eq!(decode_message(rest).unwrap(), expected);
    }

    #[tokio::test]
    async fn messages_round_trip_with_any_chunking() {
        let all: Vec<_> = envelopes(0..4).into_iter().map(without_attachments).collect();
        let bytes =
            [encode_messages(&envelopes(0..3)), encode_messages(&[]), encode_messages(&envelopes(3..4))]
                .concat();
        for size in [1, 3, 7, 100, bytes.len()] {
            assert_eq!(
                decode_all(bytes.chunks(size).map(<[u8]>::to_vec).collect()).await.as_ref(),
                Ok(&all),
                "{size}"
            );
        }
        for length in 0..bytes.len() {
            let cut = decode_all(vec![bytes[..length].to_vec()]).await;
            let at_an_end = cut.as_ref().is_ok_and(|some| !some.is_empty() && all.starts_with(some));
            assert!(at_an_end || cut == Err(StatusCode::UNPROCESSABLE_ENTITY), "cut at {length}");
        }
        let absurd = decode_all(vec![u32::MAX.to_le_bytes().to_vec()]).await;
        assert_eq!(absurd, Err(StatusCode::PAYLOAD_TOO_LARGE));
    }

    #[tokio::test]
    async fn an_unknown_message_does_not_affect_the_others() {
        let newer = |message| {
            let envelope = json!({
                "v": 1, "from": NodeId::new(1), "generation": 1, "to": NodeId::new(2), "life": 1, "floor": 0,
                "mood": "calm", "message": message,
            });
            let encoded = rmp_serde::to_vec_named(&envelope).expect("serializable values");
            [&u32::try_from(encoded.len()).expect("the length fits").to_le_bytes()[..], &encoded].concat()
        };
        let bytes = [
            encode_messages(&envelopes(0..1)).to_vec(),
            newer(json!({ "telepathy": { "thoughts": [[1, 2], "three"] } })),
            newer(json!({ "copied": { "batch": 1, "refused": [], "warmth": 0.5 } })),
        ];
        let mut known = envelopes(0..2).into_iter().map(without_attachments);
        let expected = [known.next(), Some(DecodedMessage::Unknown(NodeId::new(1))), known.next()];
        assert_eq!(decode_all(bytes.to_vec()).await, Ok(expected.into_iter().flatten().collect()));
    }

    #[tokio::test]
    async fn messages_that_overflow_the_queue_are_dropped_and_counted() {
        let network = InProcess::default();
        let metrics = Arc::<DbMetrics>::default();
        let [me, other] = [1, 2].map(|n| Member {
            id: NodeId::new(n),
            address: ([10, 0, 0, n as u8], 7301).into(),
            generation: 1,
        });
        let alone = Discovery::new(Vec::new());
        let (membership, ..) = Membership::new(me, Vec::new(), alone, network.dial(), Settings::default());
        let message_sender = MessageSender::new(network.dial(), membership, metrics.clone());
        // No task drains this queue.
        let (sender, queue) = mpsc::channel(QUEUE_CAPACITY);
        let peer_queue = PeerQueue { member: other, batches: sender };
        message_sender.queues.lock().expect("lock poisoned").insert(other.id, peer_queue);
        (0..QUEUE_CAPACITY + 3).for_each(|_| message_sender.send(other.id, envelopes(0..2)));
        assert_eq!((queue.len(), metrics.messages_lost.get()), (QUEUE_CAPACITY, 6));
    }

    /// Returns the number of messages in one request and its duration, given the pauses between messages.
    async fn run_request(pauses: impl Iterator<Item = Duration> + Send + 'static) -> (u64, Duration) {
        let (sender, queue) = mpsc::channel(QUEUE_CAPACITY);
        let queue = Arc::new(tokio::sync::Mutex::new(queue)).lock_owned().await;
        let deadline = IdleDeadline::new(IDLE_TIMEOUT);
        let count = Arc::<AtomicU64>::default();
        let start = Instant::now();
        let first = Some(envelopes(0..1));
        let messages = MessageStream {
            queue,
            first,
            rest: Bytes::new(),
            end: start + MAX_OPEN_TIME,
            deadline,
            count: count.clone(),
            attachments: AttachmentCache::default(),
        };
        let sending = tokio::spawn(async move {
            for pause in pauses {
                tokio::time::sleep(pause).await;
                sender.send(envelopes(0..1)).await.expect("the receiver is open");
            }
            std::future::pending::<()>().await;
        });
        stream::unfold(messages, MessageStream::next).count().await;
        sending.abort();
        (count.load(Ordering::Relaxed), start.elapsed())
    }

    #[tokio::test(start_paused = true)]
    async fn a_request_stays_open_while_messages_arrive_up_to_a_limit() {
        assert_eq!(run_request([].into_iter()).await, (1, LINGER));
        assert_eq!(run_request([LINGER / 2, LINGER / 2, LINGER * 2].into_iter()).await, (3, LINGER * 2));
        let (count, time) = run_request(std::iter::repeat(LINGER / 10)).await;
        assert!(time >= MAX_OPEN_TIME && time < MAX_OPEN_TIME + LINGER && count > 90, "{count} in {time:?}");
    }
}
