//! Aggregates that merge summaries of rows, over groups and over sliding frames.
//!
//! A frame is a queue of two stacks, so removing a row takes constant amortized time and needs no subtraction. An
//! outlier therefore leaves no rounding error behind.

use std::panic::{RefUnwindSafe, UnwindSafe};

use rusqlite::{
    Connection,
    functions::{Aggregate, Context, WindowAggregate},
    types::Value,
};

use super::{
    OVER_LIMIT, Outcome, PURE, failure,
    memory::{Budget, Reservation, row_bytes},
};

/// The memory for the rows of all sliding frames of a query.
pub(super) const MAX_FRAME_BYTES: usize = 128 << 20;

/// The summary of one or more consecutive rows.
pub(super) trait Summary: Clone + Send + UnwindSafe + RefUnwindSafe + 'static {
    /// The memory for one row, apart from its strings.
    const BYTES: usize = size_of::<Self>();
}

/// Summarizes a row, or returns `None` to skip it.
pub(super) type Read<S> = fn(&Context<'_>) -> Outcome<Option<S>>;
/// Combines earlier rows with later ones. It must be associative.
pub(super) type Merge<S> = fn(&S, &S) -> S;
pub(super) type Finish<S> = fn(&S) -> Value;

/// An aggregate that is null if it has no rows.
pub(super) struct Fold<S> {
    pub(super) name: &'static str,
    pub(super) read: Read<S>,
    pub(super) merge: Merge<S>,
    pub(super) finish: Finish<S>,
    pub(super) budget: Budget,
}

struct Frame<S> {
    /// For each of the older rows, the summary from it to the last of them. The oldest is on top.
    older: Vec<S>,
    newer: Vec<S>,
    newer_total: Option<S>,
    /// `None` once `newer` was discarded for its size, which matters only if the frame slides.
    memory: Option<Reservation>,
}

impl<S: Summary> Fold<S> {
    pub(super) fn register(self, connection: &Connection, arity: i32) -> rusqlite::Result<()> {
        connection.create_window_function(self.name, arity, PURE, self)
    }

    fn row(&self, call: &Context<'_>) -> rusqlite::Result<Option<S>> {
        (self.read)(call).map_err(|message| failure(self.name, &message))
    }

    fn merged(&self, earlier: Option<&S>, later: Option<&S>) -> Option<S> {
        match earlier.zip(later) {
            Some((earlier, later)) => Some((self.merge)(earlier, later)),
            None => earlier.or(later).cloned(),
        }
    }
}

impl<S: Summary> Aggregate<Frame<S>, Value> for Fold<S> {
    fn init(&self, _: &mut Context<'_>) -> rusqlite::Result<Frame<S>> {
        Ok(Frame {
            older: Vec::new(),
            newer: Vec::new(),
            newer_total: None,
            memory: Some(self.budget.reservation()),
        })
    }

    fn step(&self, call: &mut Context<'_>, frame: &mut Frame<S>) -> rusqlite::Result<()> {
        let Some(row) = self.row(call)? else { return Ok(()) };
        frame.newer_total = self.merged(frame.newer_total.as_ref(), Some(&row));
        if frame.memory.as_mut().is_some_and(|memory| memory.grow(row_bytes(call, S::BYTES))) {
            frame.newer.push(row);
        } else {
            frame.newer = Vec::new();
            frame.memory = None;
        }
        Ok(())
    }

    fn finalize(&self, _: &mut Context<'_>, mut frame: Option<Frame<S>>) -> rusqlite::Result<Value> {
        self.value(frame.as_mut())
    }
}

impl<S: Summary> WindowAggregate<Frame<S>, Value> for Fold<S> {
    fn value(&self, frame: Option<&mut Frame<S>>) -> rusqlite::Result<Value> {
        let total = frame.and_then(|frame| self.merged(frame.older.last(), frame.newer_total.as_ref()));
        Ok(total.as_ref().map_or(Value::Null, self.finish))
    }

    fn inverse(&self, call: &mut Context<'_>, frame: &mut Frame<S>) -> rusqlite::Result<()> {
        if self.row(call)?.is_none() {
            return Ok(());
        }
        let Some(memory) = &mut frame.memory else {
            let limit = MAX_FRAME_BYTES >> 20;
            let message = format!(
                "{OVER_LIMIT}: the window frames take more than {limit} MiB or than the worker has free: narrow \
                 them, or use the engine duckdb"
            );
            return Err(failure(self.name, &message));
        };
        memory.shrink(row_bytes(call, S::BYTES));
        if frame.older.is_empty() {
            std::mem::swap(&mut frame.older, &mut frame.newer);
            frame.newer_total = None;
            frame.older.reverse();
            for at in 1..frame.older.len() {
                frame.older[at] = (self.merge)(&frame.older[at], &frame.older[at - 1]);
            }
        }
        // SQLite always removes the oldest row.
        frame.older.pop();
        Ok(())
    }
}
