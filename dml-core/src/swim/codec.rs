//! The wire format of membership datagrams: a version byte, a header, piggybacked member updates and a checksum.
//!
//! ```text
//! datagram  version:1  header  [count:2  member*]  checksum:4
//! header    kind:1  from:identity  incarnation:varint  to:name  kind-specific fields
//! identity  name  address:4 or 16  port:2
//! name      id:6  generation:varint  renewal:varint, times two, plus one if the address is IPv6
//! member    identity  incarnation:varint, times four, plus 0 (alive), 1 (suspect) or 2 (down)
//! ```
//! Fixed-width integers are big-endian. A varint has seven bits per byte, least significant first. An IPv4 member
//! takes 15 bytes. A malformed datagram is rejected as a whole. The checksum is needed because one flipped bit in a
//! generation would lock that member out of the cluster.

use alloc::vec::Vec;
use core::net::{IpAddr, Ipv4Addr, SocketAddr};

use bytes::{Buf, BufMut};
use foca::{Header, Incarnation, Member as Update, Message, State};

use super::identity::SwimIdentity;
use crate::{
    member::{Member, NodeId},
    rng,
};

/// Maximum length of a datagram in bytes.
pub(super) const MAX_DATAGRAM_LEN: usize = 16 * 1024;
/// Length of the version byte and the checksum that frame the body.
pub(super) const FRAMING_LEN: usize = 1 + 4;
const VERSION: u8 = 1;
/// The incarnation that marks a graceful leave. A member that was declared dead has a lower one.
pub(super) const LEAVE_INCARNATION: Incarnation = Incarnation::MAX;

const PING: u8 = 0;
const ACK: u8 = 1;
const PING_REQ: u8 = 2;
const INDIRECT_PING: u8 = 3;
const INDIRECT_ACK: u8 = 4;
const FORWARDED_ACK: u8 = 5;
const ANNOUNCE: u8 = 6;
const FEED: u8 = 7;
const GOSSIP: u8 = 8;
const TURN_UNDEAD: u8 = 9;

/// The error returned when a datagram is malformed or does not fit its buffer.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(super) enum CodecError {
    #[error("the membership datagram has an unsupported version")]
    Version,
    #[error("the membership datagram has an invalid checksum")]
    Checksum,
    #[error("the membership datagram is truncated")]
    Truncated,
    #[error("the membership datagram is too long")]
    TooLong,
    #[error("the membership datagram contains an invalid number or message kind")]
    InvalidValue,
}

/// A fully decoded and validated datagram.
pub(super) struct Datagram<'a> {
    /// The sender, the receiver and the message.
    pub(super) header: Header<SwimIdentity>,
    /// The piggybacked member updates.
    updates: Vec<Update<SwimIdentity>>,
    /// The encoded header and updates, as foca expects them.
    pub(super) body: &'a [u8],
}

impl Datagram<'_> {
    /// Re-encodes the body with only the updates about members that satisfy `known`.
    pub(super) fn retain_members(mut self, known: impl Fn(NodeId) -> bool) -> Vec<u8> {
        self.updates.retain(|update| known(update.id().member.id));
        encode_body(&self.header, &self.updates)
    }

    /// Re-encodes the body without suspicions and failure reports. Graceful leaves are kept, and so is a suspicion of
    /// the receiver, which must know of it to refute it.
    pub(super) fn without_suspicions_of_others(mut self) -> Vec<u8> {
        self.updates.retain(|update| match update.state() {
            State::Alive => true,
            State::Suspect => *update.id() == self.header.dst,
            State::Down => update.incarnation() == LEAVE_INCARNATION,
        });
        encode_body(&self.header, &self.updates)
    }
}

/// Adds the version byte and the checksum to a body.
pub(super) fn encode_frame(body: &[u8]) -> Vec<u8> {
    let mut datagram = Vec::with_capacity(body.len() + FRAMING_LEN);
    datagram.push(VERSION);
    datagram.extend_from_slice(body);
    datagram.extend_from_slice(&checksum(body).to_be_bytes());
    datagram
}

/// Checks the length, version and checksum of a datagram, then decodes its body.
pub(super) fn decode_frame(datagram: &[u8]) -> Result<Datagram<'_>, CodecError> {
    if datagram.len() > MAX_DATAGRAM_LEN {
        return Err(CodecError::TooLong);
    }
    let (&version, rest) = datagram.split_first().ok_or(CodecError::Truncated)?;
    if version != VERSION {
        return Err(CodecError::Version);
    }
    let (body, sum) = rest.split_last_chunk::<4>().ok_or(CodecError::Truncated)?;
    if checksum(body).to_be_bytes() != *sum {
        return Err(CodecError::Checksum);
    }
    decode_body(body)
}

/// Decodes a body, rejecting trailing bytes.
pub(super) fn decode_body(body: &[u8]) -> Result<Datagram<'_>, CodecError> {
    let mut remaining = body;
    let header = read_header(&mut remaining)?;
    let mut updates = Vec::new();
    if carries_updates(&header.message) {
        for _ in 0..read_array::<2>(&mut remaining).map(u16::from_be_bytes)? {
            updates.push(read_update(&mut remaining)?);
        }
    }
    if remaining.is_empty() { Ok(Datagram { header, updates, body }) } else { Err(CodecError::TooLong) }
}

/// Returns `true` if the body tells its receiver that it has been declared dead.
pub(super) fn is_turn_undead(body: &[u8]) -> bool {
    body.first() == Some(&TURN_UNDEAD)
}

/// Encodes a header and updates as foca would.
pub(super) fn encode_body(header: &Header<SwimIdentity>, updates: &[Update<SwimIdentity>]) -> Vec<u8> {
    let mut body = Vec::new();
    write_header(&mut body, header);
    if carries_updates(&header.message) {
        body.put_u16(updates.len() as u16);
        updates.iter().for_each(|update| write_update(&mut body, update));
    }
    body
}

fn carries_updates(message: &Message<SwimIdentity>) -> bool {
    !matches!(message, Message::Announce | Message::TurnUndead)
}

fn checksum(body: &[u8]) -> u32 {
    let words = body.chunks(8).map(|chunk| {
        let mut word = [0; 8];
        word[..chunk.len()].copy_from_slice(chunk);
        u64::from_le_bytes(word)
    });
    words.fold(body.len() as u64, |sum, word| rng::mix(sum ^ word)) as u32
}

/// The implementation of [`foca::Codec`] for this format.
pub(super) struct Codec;

impl foca::Codec<SwimIdentity> for Codec {
    type Error = CodecError;

    fn encode_header(&mut self, header: &Header<SwimIdentity>, buf: impl BufMut) -> Result<(), CodecError> {
        if matches!(header.message, Message::Broadcast) {
            return Err(CodecError::InvalidValue);
        }
        let mut bytes = Vec::with_capacity(64);
        write_header(&mut bytes, header);
        put_all(buf, &bytes)
    }

    fn decode_header(&mut self, buf: impl Buf) -> Result<Header<SwimIdentity>, CodecError> {
        read_header(buf)
    }

    fn encode_member(&mut self, update: &Update<SwimIdentity>, buf: impl BufMut) -> Result<(), CodecError> {
        let mut bytes = Vec::with_capacity(32);
        write_update(&mut bytes, update);
        put_all(buf, &bytes)
    }

    fn decode_member(&mut self, buf: impl Buf) -> Result<Update<SwimIdentity>, CodecError> {
        read_update(buf)
    }
}

fn put_all(mut buf: impl BufMut, bytes: &[u8]) -> Result<(), CodecError> {
    if buf.remaining_mut() < bytes.len() {
        return Err(CodecError::TooLong);
    }
    buf.put_slice(bytes);
    Ok(())
}

fn write_header(bytes: &mut Vec<u8>, header: &Header<SwimIdentity>) {
    let (kind, third_party, number) = match &header.message {
        Message::Ping(number) => (PING, None, Some(number)),
        Message::Ack(number) => (ACK, None, Some(number)),
        Message::PingReq { target, probe_number } => (PING_REQ, Some(target), Some(probe_number)),
        Message::IndirectPing { origin, probe_number } => (INDIRECT_PING, Some(origin), Some(probe_number)),
        Message::IndirectAck { target, probe_number } => (INDIRECT_ACK, Some(target), Some(probe_number)),
        Message::ForwardedAck { origin, probe_number } => (FORWARDED_ACK, Some(origin), Some(probe_number)),
        Message::Announce => (ANNOUNCE, None, None),
        Message::Feed => (FEED, None, None),
        // `Broadcast` is unused, and `encode_header` rejects it before this point.
        Message::Gossip | Message::Broadcast => (GOSSIP, None, None),
        Message::TurnUndead => (TURN_UNDEAD, None, None),
    };
    bytes.push(kind);
    write_identity(bytes, &header.src);
    write_varint(bytes, u64::from(header.src_incarnation));
    write_name(bytes, &header.dst, false);
    if let Some(third_party) = third_party {
        write_identity(bytes, third_party);
    }
    bytes.extend(number);
}

fn read_header(mut buf: impl Buf) -> Result<Header<SwimIdentity>, CodecError> {
    let kind = read_byte(&mut buf)?;
    let src = read_identity(&mut buf)?;
    let src_incarnation = read_varint(&mut buf)?.try_into().map_err(|_| CodecError::InvalidValue)?;
    let (dst, false) = read_name(&mut buf)? else { return Err(CodecError::InvalidValue) };
    let message = match kind {
        PING => Message::Ping(read_byte(&mut buf)?),
        ACK => Message::Ack(read_byte(&mut buf)?),
        PING_REQ => Message::PingReq { target: read_identity(&mut buf)?, probe_number: read_byte(&mut buf)? },
        INDIRECT_PING => {
            Message::IndirectPing { origin: read_identity(&mut buf)?, probe_number: read_byte(&mut buf)? }
        }
        INDIRECT_ACK => {
            Message::IndirectAck { target: read_identity(&mut buf)?, probe_number: read_byte(&mut buf)? }
        }
        FORWARDED_ACK => {
            Message::ForwardedAck { origin: read_identity(&mut buf)?, probe_number: read_byte(&mut buf)? }
        }
        ANNOUNCE => Message::Announce,
        FEED => Message::Feed,
        GOSSIP => Message::Gossip,
        TURN_UNDEAD => Message::TurnUndead,
        _ => return Err(CodecError::InvalidValue),
    };
    Ok(Header { src, src_incarnation, dst, message })
}

fn write_update(bytes: &mut Vec<u8>, update: &Update<SwimIdentity>) {
    let state = match update.state() {
        State::Alive => 0,
        State::Suspect => 1,
        State::Down => 2,
    };
    write_identity(bytes, update.id());
    write_varint(bytes, u64::from(update.incarnation()) << 2 | state);
}

fn read_update(mut buf: impl Buf) -> Result<Update<SwimIdentity>, CodecError> {
    let identity = read_identity(&mut buf)?;
    let number = read_varint(&mut buf)?;
    let state = match number & 3 {
        0 => State::Alive,
        1 => State::Suspect,
        2 => State::Down,
        _ => return Err(CodecError::InvalidValue),
    };
    Ok(Update::new(identity, (number >> 2).try_into().map_err(|_| CodecError::InvalidValue)?, state))
}

fn write_identity(bytes: &mut Vec<u8>, identity: &SwimIdentity) {
    write_name(bytes, identity, identity.member.address.is_ipv6());
    match identity.member.address.ip() {
        IpAddr::V4(ip) => bytes.extend_from_slice(&ip.octets()),
        IpAddr::V6(ip) => bytes.extend_from_slice(&ip.octets()),
    }
    bytes.put_u16(identity.member.address.port());
}

fn read_identity(mut buf: impl Buf) -> Result<SwimIdentity, CodecError> {
    let (mut identity, v6) = read_name(&mut buf)?;
    let ip =
        if v6 { IpAddr::from(read_array::<16>(&mut buf)?) } else { IpAddr::from(read_array::<4>(&mut buf)?) };
    identity.member.address = SocketAddr::new(ip, u16::from_be_bytes(read_array(&mut buf)?));
    Ok(identity)
}

fn write_name(bytes: &mut Vec<u8>, identity: &SwimIdentity, v6: bool) {
    bytes.extend_from_slice(&identity.member.id.number().to_be_bytes()[2..]);
    write_varint(bytes, u64::from(identity.member.generation));
    write_varint(bytes, u64::from(identity.renewal) << 1 | u64::from(v6));
}

/// Reads an identity without its address, and a flag that is `true` if the address is IPv6.
fn read_name(mut buf: impl Buf) -> Result<(SwimIdentity, bool), CodecError> {
    let mut number = [0; 8];
    number[2..].copy_from_slice(&read_array::<6>(&mut buf)?);
    let id = NodeId::new(u64::from_be_bytes(number));
    let generation = read_varint(&mut buf)?.try_into().map_err(|_| CodecError::InvalidValue)?;
    let renewal = read_varint(&mut buf)?;
    let address = SocketAddr::from((Ipv4Addr::UNSPECIFIED, 0));
    let member = Member { id, address, generation };
    Ok((
        SwimIdentity { member, renewal: (renewal >> 1).try_into().map_err(|_| CodecError::InvalidValue)? },
        renewal & 1 == 1,
    ))
}

fn write_varint(bytes: &mut Vec<u8>, mut number: u64) {
    while number >= 0x80 {
        bytes.push(number as u8 | 0x80);
        number >>= 7;
    }
    bytes.push(number as u8);
}

/// Reads a varint. Only the shortest encoding is accepted, so a multi-byte varint must not end in a zero byte.
fn read_varint(mut buf: impl Buf) -> Result<u64, CodecError> {
    let mut number = 0;
    for index in 0..5 {
        let byte = read_byte(&mut buf)?;
        number |= u64::from(byte & 0x7f) << (7 * index);
        if byte & 0x80 == 0 {
            return if byte == 0 && index > 0 { Err(CodecError::InvalidValue) } else { Ok(number) };
        }
    }
    Err(CodecError::InvalidValue)
}

fn read_byte(buf: impl Buf) -> Result<u8, CodecError> {
    read_array(buf).map(|[byte]| byte)
}

fn read_array<const N: usize>(mut buf: impl Buf) -> Result<[u8; N], CodecError> {
    let mut bytes = [0; N];
    buf.try_copy_to_slice(&mut bytes).map_err(|_| CodecError::Truncated)?;
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use super::{super::tests::message, *};
    use alloc::vec;
    use proptest::prelude::*;

    fn identity() -> impl Strategy<Value = SwimIdentity> {
        (any::<u64>(), any::<SocketAddr>(), any::<u32>(), any::<u32>()).prop_map(
            |(id, at, generation, renewal)| {
                let address = SocketAddr::new(at.ip(), at.port());
                SwimIdentity { member: Member { id: NodeId::new(id), address, generation }, renewal }
            },
        )
    }

    fn update() -> impl Strategy<Value = Update<SwimIdentity>> {
        let state = prop_oneof![Just(State::Alive), Just(State::Suspect), Just(State::Down)];
        (identity(), any::<u16>(), state)
            .prop_map(|(identity, incarnation, state)| Update::new(identity, incarnation, state))
    }

    fn body() -> impl Strategy<Value = (Header<SwimIdentity>, Vec<Update<SwimIdentity>>, Vec<u8>)> {
        let header = (identity(), any::<u16>(), identity(), message(identity()));
        (header, prop::collection::vec(update(), 0..20)).prop_map(
            |((src, src_incarnation, dst, message), updates)| {
                let header = Header { src, src_incarnation, dst, message };
                let bytes = encode_body(&header, &updates);
                (header, updates, bytes)
            },
        )
    }

    proptest! {
        #[test]
        fn datagrams_round_trip((header, updates, body) in body()) {
            let datagram = encode_frame(&body);
            let decoded = decode_frame(&datagram).expect("the datagram is valid");
            prop_assert_eq!(decoded.header.src.member, header.src.member);
            prop_assert_eq!(decoded.body, body.as_slice());
            let mut remaining = decoded.body;
            prop_assert_eq!(read_header(&mut remaining).expect("the header is valid"), header.clone());
            if remaining.remaining() > 0 {
                prop_assert_eq!(remaining.get_u16() as usize, updates.len());
                for update in updates {
                    let read = read_update(&mut remaining).expect("the update is valid");
                    prop_assert_eq!((read.id().member, &read), (update.id().member, &update));
                }
            }
        }

        #[test]
        fn arbitrary_bytes_are_rejected(bytes in prop::collection::vec(any::<u8>(), 0..200)) {
            prop_assert!(decode_frame(&bytes).is_err());
            // Decoding must not panic even if the version and checksum are valid.
            let _ = decode_frame(&encode_frame(&bytes));
        }

        #[test]
        fn a_truncated_datagram_is_rejected((_, _, body) in body(), keep in any::<prop::sample::Index>()) {
            let datagram = encode_frame(&body);
            prop_assert!(decode_frame(&datagram[..keep.index(datagram.len())]).is_err());
            prop_assert!(decode_frame(&encode_frame(&body[..keep.index(body.len())])).is_err());
        }

        #[test]
        fn a_flipped_bit_is_rejected((_, _, body) in body(), bit in any::<prop::sample::Index>()) {
            let mut datagram = encode_frame(&body);
            let bit = bit.index(datagram.len() * 8);
            datagram[bit / 8] ^= 1 << (bit % 8);
            prop_assert!(decode_frame(&datagram).is_err());
        }

        #[test]
        fn trailing_bytes_are_rejected((_, _, mut body) in body(), more in prop::collection::vec(any::<u8>(), 1..40)) {
            body.extend(more);
            prop_assert!(decode_frame(&encode_frame(&body)).is_err());
        }
    }

    #[test]
    fn the_format_is_golden() {
        let member = |id, address: &str, generation| Member {
            id: NodeId::new(id),
            address: address.parse().expect("the address is valid"),
            generation,
        };
        let from = SwimIdentity { member: member(0x0102_0304_0506, "10.0.0.9:7301", 3), renewal: 0 };
        let to = SwimIdentity { member: member(0xa1a2_a3a4_a5a6, "10.0.0.10:7301", 300), renewal: 1 };
        let update = Update::new(SwimIdentity::new(member(7, "[fd00::1]:80", 1)), 33, State::Suspect);
        let header = Header { src: from.clone(), src_incarnation: 0, dst: to, message: Message::Ping(42) };
        let datagram = encode_frame(&encode_body(&header, &[update]));
        let golden = [
            vec![1, PING, 1, 2, 3, 4, 5, 6, 3, 0, 10, 0, 0, 9, 0x1c, 0x85, 0],
            vec![0xa1, 0xa2, 0xa3, 0xa4, 0xa5, 0xa6, 0xac, 0x02, 2, 42],
            vec![
                0, 1, 0, 0, 0, 0, 0, 7, 1, 1, 0xfd, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 1, 0, 80, 0x85,
                0x01,
            ],
            vec![124, 202, 55, 76],
        ];
        assert_eq!(datagram, golden.concat());
        assert_eq!(decode_frame(&datagram).expect("the datagram is valid").header.src.member, from.member);
        assert_eq!(decode_frame(&[2; 40]).err(), Some(CodecError::Version));
        assert_eq!(decode_frame(&vec![1; MAX_DATAGRAM_LEN + 1]).err(), Some(CodecError::TooLong));
    }
}
