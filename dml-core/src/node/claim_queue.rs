//! The claims that wait for work.
//!
//! A claim that found no work is *parked*, and costs nothing until its deadline or until new work appears. New work
//! starts a *pass* over the claims in arrival order, which ends when the work runs out.

use alloc::{collections::BTreeSet, vec::Vec};
use core::{ops::Index, time::Duration};

use super::{Ticket, dispatch::PendingClaim};
use crate::deadline_map::DeadlineMap;

/// The number of parked claims that may be forwarded at a time. An offer does not state its number of work units, so a
/// single unit would otherwise attract the claims of all idle workers.
pub(super) const FORWARDING_WINDOW: usize = 32;

#[derive(Default)]
pub(super) struct ClaimQueue {
    /// A forwarded claim has no deadline here, because its RPC has one.
    claims: DeadlineMap<Ticket, PendingClaim>,
    /// The claims that are neither parked nor forwarded.
    unparked: BTreeSet<Ticket>,
    /// The forwarded claims that count against [`FORWARDING_WINDOW`].
    window: BTreeSet<Ticket>,
    /// The ticket at which the current pass continues.
    pass: Option<Ticket>,
}

impl ClaimQueue {
    pub(super) fn insert(&mut self, ticket: Ticket, claim: PendingClaim) {
        let deadline = claim.deadline;
        self.claims.insert(ticket, claim, deadline);
        self.unparked.insert(ticket);
    }

    pub(super) fn remove(&mut self, ticket: &Ticket) {
        self.claims.remove(ticket);
        self.unparked.remove(ticket);
        self.window.remove(ticket);
    }

    pub(super) fn get(&self, ticket: &Ticket) -> Option<&PendingClaim> {
        self.claims.get(ticket)
    }

    pub(super) fn get_mut(&mut self, ticket: &Ticket) -> Option<&mut PendingClaim> {
        self.claims.get_mut(ticket)
    }

    #[cfg(test)]
    pub(super) fn len(&self) -> usize {
        self.claims.len()
    }

    pub(super) fn next_deadline(&self) -> Option<Duration> {
        self.claims.next_deadline()
    }

    /// Returns the claims that need attention even without new work, in arrival order.
    pub(super) fn unparked_or_due(&self, now: Duration) -> Vec<Ticket> {
        let due = self.claims.due(now).into_iter().collect();
        self.unparked.union(&due).copied().collect()
    }

    pub(super) fn set_parked(&mut self, ticket: Ticket, is_parked: bool) {
        if let Some(deadline) = self.claims.get(&ticket).map(|waiting| waiting.deadline) {
            self.claims.set_deadline(&ticket, deadline);
        }
        if is_parked {
            self.unparked.remove(&ticket);
        } else {
            self.unparked.insert(ticket);
        }
    }

    /// Parks a claim until `time`, whatever its deadline.
    pub(super) fn defer(&mut self, ticket: Ticket, time: Duration) {
        self.unparked.remove(&ticket);
        self.claims.set_deadline(&ticket, time);
    }

    pub(super) fn start_pass(&mut self) {
        self.pass = Some(0);
    }

    /// Returns the next claim of the pass, or `None` if the pass has ended or must wait for responses from peers.
    pub(super) fn next_in_pass(&mut self) -> Option<Ticket> {
        let from = self.pass.filter(|_| self.window.len() < FORWARDING_WINDOW)?;
        let next = self.claims.range(from..).next().map(|(ticket, ..)| ticket);
        self.pass = next.and_then(|ticket| ticket.checked_add(1));
        next
    }

    /// Marks a claim as forwarded to a peer, and returns it.
    pub(super) fn start_forwarding(&mut self, ticket: Ticket) -> Option<&mut PendingClaim> {
        self.claims.set_deadline(&ticket, Duration::MAX);
        let waiting = self.claims.get_mut(&ticket)?;
        waiting.forwarded = true;
        if !self.unparked.remove(&ticket) {
            self.window.insert(ticket);
        }
        Some(waiting)
    }

    /// Takes a forwarded claim back, and returns it.
    pub(super) fn end_forwarding(&mut self, ticket: Ticket) -> Option<&mut PendingClaim> {
        let deadline = self.claims.get(&ticket)?.deadline;
        self.claims.set_deadline(&ticket, deadline);
        self.window.remove(&ticket);
        self.unparked.insert(ticket);
        let waiting = self.claims.get_mut(&ticket)?;
        waiting.forwarded = false;
        Some(waiting)
    }

    /// Makes the claims of a worker end without work.
    pub(super) fn cancel_worker(&mut self, worker: &str, now: Duration) {
        for ticket in self.claims.keys_where(|waiting| waiting.claim.worker == worker) {
            let Some(waiting) = self.claims.get_mut(&ticket) else { continue };
            waiting.claim.slots = 0;
            waiting.deadline = now;
            if !waiting.forwarded {
                self.claims.set_deadline(&ticket, now);
            }
        }
    }
}

impl Index<&Ticket> for ClaimQueue {
    type Output = PendingClaim;

    fn index(&self, ticket: &Ticket) -> &PendingClaim {
        self.get(ticket).expect("the claim is waiting")
    }
}
