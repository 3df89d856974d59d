//! The messages between the members of a group.

use std::{ops::Range, time::Duration};

use serde::{Deserialize, Serialize, de::DeserializeOwned};

use crate::{
    WorkError,
    interface::host::{Connection, Peer},
    trees::boosting::gradient_boosting::BoostingState,
};

/// The coordinator's first message.
#[derive(Serialize, Deserialize)]
pub(super) struct Welcome<B> {
    /// The fit's [`Bins`](crate::trees::Bins), which take longer to compute than to send.
    pub(super) bins: B,
    /// The number of chunks that the assistant will probably get.
    pub(super) chunks: usize,
}

/// An assistant's first message, once it can read the fit's rows.
#[derive(Serialize, Deserialize)]
pub(super) struct Ready {
    /// See [`Hosting::row_memory`](crate::interface::host::Hosting::row_memory).
    pub(super) row_memory: Option<u64>,
}

/// The coordinator's messages after the first.
#[derive(Serialize, Deserialize)]
pub(super) enum Command {
    Step(Box<Step>),
    /// Requests the binned rows of a chunk. No step follows it.
    Bin(usize),
}

/// The coordinator's command to run whole periods.
#[derive(Serialize, Deserialize)]
pub(super) struct Step {
    pub(super) iterations: Range<u64>,
    /// The state before them, for an assistant that did not take part in the previous step.
    pub(super) state: Option<BoostingState>,
    /// The new group, if it has changed.
    pub(super) membership: Option<Membership>,
    pub(super) timeouts: Timeouts,
    /// True if all members measure their speeds after it. At different times, each would hold up the others.
    pub(super) measures_speed: bool,
}

/// An assistant's place in a group.
#[derive(Serialize, Deserialize)]
pub(super) struct Membership {
    /// The number of groups that the coordinator has formed before.
    pub(super) epoch: u64,
    /// The assistants in order of their ranks. The coordinator has rank 0.
    pub(super) assistants: Vec<Peer>,
    pub(super) rank: usize,
    pub(super) chunks: Vec<usize>,
}

/// The longest waits for another member.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub(super) struct Timeouts {
    /// In the first exchange of a step, before which members may read their chunks.
    pub(super) loading: Duration,
    pub(super) exchange: Duration,
}

/// An assistant's response to a [`Step`].
#[derive(Serialize, Deserialize)]
pub(super) struct StepReport {
    pub(super) speed: u32,
    pub(super) wants_to_leave: bool,
}

/// One member's connections for the duration of a step.
pub(super) struct Group<'a> {
    pub(super) rank: usize,
    /// The other members, in order of their ranks.
    others: Vec<&'a mut Box<dyn Connection>>,
    timeouts: Timeouts,
    has_exchanged: bool,
}

impl<'a> Group<'a> {
    pub(super) fn new(rank: usize, others: Vec<&'a mut Box<dyn Connection>>, timeouts: Timeouts) -> Self {
        Self { rank, others, timeouts, has_exchanged: false }
    }

    pub(super) fn size(&self) -> usize {
        self.others.len() + 1
    }

    /// Sends each other member the message for its rank, and returns their messages to this one.
    pub(super) fn exchange(
        &mut self,
        mut message_for: impl FnMut(usize) -> Vec<u8>,
    ) -> Result<Vec<Vec<u8>>, WorkError> {
        // Each member begins with the next one, so that they do not all send to the same at once.
        for index in (self.rank..self.others.len()).chain(0..self.rank) {
            let rank = index + usize::from(index >= self.rank);
            self.others[index].send(&message_for(rank))?;
        }
        let timeout = if self.has_exchanged { self.timeouts.exchange } else { self.timeouts.loading };
        self.has_exchanged = true;
        self.others.iter_mut().map(|other| other.receive(timeout)?.ok_or_else(silent)).collect()
    }

    /// Returns the values of all members, in an order that differs between them.
    pub(super) fn all_gather<T: Serialize + DeserializeOwned>(
        &mut self,
        own: T,
    ) -> Result<Vec<T>, WorkError> {
        let message = encode(&own);
        let received = self.exchange(|_| message.clone())?;
        received.iter().map(|message| decode(message)).chain([Ok(own)]).collect()
    }
}

pub(super) fn encode(message: &impl Serialize) -> Vec<u8> {
    postcard::to_allocvec(message).expect("a message is plain data")
}

pub(super) fn decode<T: DeserializeOwned>(message: &[u8]) -> Result<T, WorkError> {
    postcard::from_bytes(message).map_err(|_| unexpected())
}

/// Waits for a message.
pub(super) fn receive<T: DeserializeOwned>(
    from: &mut dyn Connection,
    timeout: Duration,
) -> Result<T, WorkError> {
    decode(&from.receive(timeout)?.ok_or_else(silent)?)
}

fn silent() -> WorkError {
    WorkError::Unavailable("another worker of the fit did not respond in time".into())
}

pub(super) fn unexpected() -> WorkError {
    WorkError::Unavailable("another worker of the fit sent an unexpected message".into())
}
