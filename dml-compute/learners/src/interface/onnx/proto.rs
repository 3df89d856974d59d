//! A minimal Protocol Buffers encoder for ONNX files. Fields are written in call order.
//!
//! See <https://protobuf.dev/programming-guides/encoding/>. Repeated fields are unpacked, as `onnx.proto`
//! requires. Fixed-width numbers, groups and zigzag varints are not needed, and not supported.

/// A message under construction.
#[derive(Debug, Clone, Default)]
pub(super) struct ProtoMessage(Vec<u8>);

/// Wire types.
const VARINT: u64 = 0;
const LENGTH: u64 = 2;

impl ProtoMessage {
    /// Appends an integer field. Negative values use two's complement.
    pub(super) fn int(mut self, field: u32, value: i64) -> Self {
        self.tag(field, VARINT);
        self.varint(value as u64);
        self
    }

    /// Appends a repeated integer field.
    pub(super) fn ints(self, field: u32, values: impl IntoIterator<Item = i64>) -> Self {
        values.into_iter().fold(self, |message, value| message.int(field, value))
    }

    /// Appends a bytes or UTF-8 string field.
    pub(super) fn bytes(mut self, field: u32, value: impl AsRef<[u8]>) -> Self {
        let value = value.as_ref();
        self.tag(field, LENGTH);
        self.varint(value.len() as u64);
        self.0.extend_from_slice(value);
        self
    }

    /// Appends an embedded message.
    pub(super) fn message(self, field: u32, value: &Self) -> Self {
        self.bytes(field, &value.0)
    }

    /// Returns the encoded message.
    pub(super) fn into_bytes(self) -> Vec<u8> {
        self.0
    }

    fn tag(&mut self, field: u32, wire: u64) {
        self.varint(u64::from(field) << 3 | wire);
    }

    /// Writes seven bits per byte, least significant first. The high bit marks a continuation.
    fn varint(&mut self, mut value: u64) {
        while value >= 0x80 {
            self.0.push(value as u8 | 0x80);
            value >>= 7;
        }
        self.0.push(value as u8);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_match_the_encoding_guide() {
        // Examples from the encoding guide.
        assert_eq!(ProtoMessage::default().int(1, 150).into_bytes(), [0x08, 0x96, 0x01]);
        let testing = ProtoMessage::default().bytes(2, "testing").into_bytes();
        assert_eq!(testing, [0x12, 0x07, 0x74, 0x65, 0x73, 0x74, 0x69, 0x6e, 0x67]);
        let inner = ProtoMessage::default().int(1, 150);
        assert_eq!(ProtoMessage::default().message(3, &inner).into_bytes(), [0x1a, 0x03, 0x08, 0x96, 0x01]);
        assert_eq!(ProtoMessage::default().ints(5, [1, 300]).into_bytes(), [0x28, 1, 0x28, 0xac, 2]);
    }

    #[test]
    fn negative_numbers_take_ten_bytes_and_large_tags_two() {
        let bytes = ProtoMessage::default().int(20, -1).into_bytes();
        assert_eq!(bytes, [0xa0, 0x01, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0x01]);
    }
}
