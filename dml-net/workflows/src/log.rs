//! The bounded log of one attempt.

use std::collections::VecDeque;

use dml_net_protocol::clock::now;

/// The size above which the oldest lines are dropped.
const MAX_BYTES: usize = 1 << 20;

/// The size of the end of a log that is shown while its attempt runs.
const TAIL_BYTES: usize = 4096;

const MAX_LINE_BYTES: usize = 4000;

#[derive(Default)]
pub(super) struct StepLog {
    lines: VecDeque<String>,
    bytes: usize,
    dropped: u64,
}

impl StepLog {
    pub(super) fn push(&mut self, text: &str) {
        let seconds = now().as_secs() % 86_400;
        let time = format!("{:02}:{:02}:{:02}", seconds / 3600, seconds / 60 % 60, seconds % 60);
        for line in text.lines() {
            let line = format!("{time} {}\n", printable(line, MAX_LINE_BYTES));
            self.bytes += line.len();
            self.lines.push_back(line);
            while self.bytes > MAX_BYTES {
                self.bytes -= self.lines.pop_front().map_or(0, |line| line.len());
                self.dropped += 1;
            }
        }
    }

    pub(super) fn text(&self) -> String {
        let notice = (self.dropped > 0).then(|| format!("({} earlier lines were dropped)\n", self.dropped));
        notice.iter().chain(&self.lines).map(String::as_str).collect()
    }

    pub(super) fn tail(&self) -> String {
        let mut bytes = 0;
        let fitting = self.lines.iter().rev().take_while(|line| {
            bytes += line.len();
            bytes <= TAIL_BYTES
        });
        let first = self.lines.len() - fitting.count();
        self.lines.range(first..).map(String::as_str).collect()
    }
}

/// Shortens text to `max_bytes`, and removes the control characters that could drive a terminal.
pub(super) fn printable(text: &str, max_bytes: usize) -> String {
    let mut text: String = text.chars().filter(|c| !c.is_control() || "\n\t".contains(*c)).collect();
    if text.len() > max_bytes {
        text.truncate(text.floor_char_boundary(max_bytes - '…'.len_utf8()));
        text.push('…');
    }
    text
}
