//! Splits a stream of JSON into records: the objects at the top level or in a top-level array.

/// Maximum size of a document that is a single object with the whole table inside. It is held in memory.
pub(super) const MAX_DOCUMENT_BYTES: usize = 32 << 20;

const BYTE_ORDER_MARK: &[u8] = b"\xEF\xBB\xBF";

/// The position between records.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum FramingState {
    #[default]
    TopLevel,
    /// After this many bytes of a byte order mark.
    ByteOrderMark(usize),
    ArrayStart,
    AfterElement,
    AfterComma,
}

/// The reason why [`RecordFramer::advance`] returned.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum FramingEvent {
    /// The input is used up.
    NeedInput,
    /// [`RecordFramer::record`] is complete.
    Record,
    /// [`RecordFramer::record`] has reached its size limit and is not complete.
    TooLong,
    /// The text between records is invalid, for this reason.
    Invalid(&'static str),
}

/// Finds the records of one file by counting brackets. It does not validate their contents.
#[derive(Debug, Default)]
pub(super) struct RecordFramer {
    state: FramingState,
    record: Vec<u8>,
    /// The number of open brackets in the record, or zero between records.
    depth: usize,
    in_string: bool,
    after_backslash: bool,
    /// True if the record contains an array or an object.
    is_nested: bool,
    /// The number of records and top-level arrays that have started.
    values: u64,
    /// True after an object outside any array. An array after it is a malformed row.
    has_bare_rows: bool,
    lines: LineCounter,
    record_line: u64,
}

impl RecordFramer {
    /// Consumes `input` up to the next event.
    pub(super) fn advance(&mut self, input: &mut &[u8], max_record_bytes: usize) -> FramingEvent {
        while let Some((&byte, rest)) = input.split_first() {
            if self.depth == 0 {
                *input = rest;
                if let Err(why) = self.between_records(byte) {
                    self.record_line = self.lines.breaks + 1;
                    return FramingEvent::Invalid(why);
                }
                continue;
            }
            let max_bytes = if self.may_be_document() {
                MAX_DOCUMENT_BYTES.max(max_record_bytes)
            } else {
                max_record_bytes
            };
            let allowed = max_bytes.saturating_sub(self.record.len()).min(input.len());
            if allowed == 0 {
                return FramingEvent::TooLong;
            }
            let (consumed, rest) = input.split_at(self.scan_record(&input[..allowed]));
            self.record.extend_from_slice(consumed);
            *input = rest;
            if self.depth == 0 {
                return FramingEvent::Record;
            }
        }
        FramingEvent::NeedInput
    }

    pub(super) fn record(&self) -> &[u8] {
        &self.record
    }

    pub(super) fn take_record(&mut self) -> Vec<u8> {
        std::mem::take(&mut self.record)
    }

    /// Returns the line on which the record or the invalid text starts.
    pub(super) fn line(&self) -> u64 {
        self.record_line
    }

    /// Returns true if the record is the first value of the file and is nested, so it may hold a whole table.
    pub(super) fn may_be_document(&self) -> bool {
        self.values == 1 && self.is_nested
    }

    pub(super) fn is_in_record(&self) -> bool {
        self.depth > 0
    }

    /// Returns true if the file may end here.
    pub(super) fn is_complete(&self) -> bool {
        self.depth == 0 && self.state == FramingState::TopLevel
    }

    fn between_records(&mut self, byte: u8) -> Result<(), &'static str> {
        use FramingState::{AfterComma, AfterElement, ArrayStart, ByteOrderMark, TopLevel};
        self.lines.push(byte);
        self.state = match (self.state, byte) {
            (TopLevel, 0xEF) => ByteOrderMark(1),
            (ByteOrderMark(seen), _) if byte != BYTE_ORDER_MARK[seen] => return Err("expected '{'"),
            (ByteOrderMark(1), _) => ByteOrderMark(2),
            (ByteOrderMark(_), _) => TopLevel,
            (state, _) if byte.is_ascii_whitespace() => state,
            (TopLevel, b'[') if !self.has_bare_rows => {
                self.values += 1;
                ArrayStart
            }
            (state @ (TopLevel | ArrayStart | AfterComma), b'{') => {
                self.start_record();
                self.has_bare_rows |= state == TopLevel;
                if state == TopLevel { TopLevel } else { AfterElement }
            }
            (ArrayStart | AfterElement, b']') => TopLevel,
            (AfterElement, b',') => AfterComma,
            (AfterElement, _) => return Err("expected ',' or ']' after the previous row"),
            (AfterComma, b']') => return Err("the array ends with a comma: remove it"),
            (ArrayStart | AfterComma, _) => {
                return Err(
                    "the array's elements have no column names: write each row as an object, such as \
                            {\"x\": 1} (in pandas, use orient='records')",
                );
            }
            (TopLevel, _) => return Err("expected '{'"),
        };
        Ok(())
    }

    fn start_record(&mut self) {
        self.record.clear();
        self.record.push(b'{');
        self.depth = 1;
        self.is_nested = false;
        self.values += 1;
        self.record_line = self.lines.breaks + 1;
    }

    /// Returns the number of bytes that belong to the record.
    fn scan_record(&mut self, bytes: &[u8]) -> usize {
        let mut at = 0;
        while at < bytes.len() {
            if self.after_backslash {
                self.after_backslash = false;
                at += 1;
                continue;
            }
            if self.in_string {
                let Some(length) = memchr::memchr2(b'"', b'\\', &bytes[at..]) else { break };
                self.after_backslash = bytes[at + length] == b'\\';
                self.in_string = self.after_backslash;
                at += length + 1;
                continue;
            }
            let byte = bytes[at];
            at += 1;
            self.lines.push(byte);
            match byte {
                b'"' => self.in_string = true,
                b'{' | b'[' => {
                    self.depth += 1;
                    self.is_nested = true;
                }
                b'}' | b']' => {
                    self.depth -= 1;
                    if self.depth == 0 {
                        return at;
                    }
                }
                _ => {}
            }
        }
        bytes.len()
    }
}

/// Counts line breaks: LF, CRLF or CR.
#[derive(Debug, Default)]
pub(super) struct LineCounter {
    pub(super) breaks: u64,
    after_carriage_return: bool,
}

impl LineCounter {
    pub(super) fn push(&mut self, byte: u8) {
        self.breaks += u64::from(byte == b'\r' || (byte == b'\n' && !self.after_carriage_return));
        self.after_carriage_return = byte == b'\r';
    }
}
