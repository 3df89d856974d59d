//! Questions of workers and clients to db nodes, and what becomes of them.

use alloc::{boxed::Box, vec::Vec};
use core::time::Duration;

use super::{
    coverage::CoveragePoint,
    network::Endpoint,
    world::{SimEvent, World},
};
use crate::{
    id::Digest,
    lease::Lease,
    node::{Event, Refusal, Request, Response, Ticket},
};

/// Who asked, and what for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Requester {
    /// A worker in one of its lives wants work.
    Claim(usize, u64),
    /// It brings the result of this piece.
    Report(usize, u64, u64),
    /// It renews its leases.
    Renew(usize, u64),
    /// It says goodbye, or something was sent twice: nobody waits for the answer.
    Nobody,
    /// A client.
    Client(usize),
}

/// What is heard in the end.
pub(super) enum RequestResult {
    /// An answer.
    Response(Response),
    /// The node has not got a blob that was named, nor can it have it.
    BlobsMissing,
    /// Nothing, or that nobody is there.
    NoResponse,
}

/// A question on its way or with a node.
pub(super) struct InFlightRequest {
    who: Requester,
    from: Endpoint,
    pub(super) host: usize,
    /// The life of the node that was asked, once it was.
    incarnation: Option<u64>,
    request: Option<Request>,
    /// Since when the node has it.
    pub(super) received_at: Duration,
    pub(super) creates: Option<Digest>,
    pub(super) deletes: Option<Digest>,
    pub(super) renews: Vec<Lease>,
    pub(super) claims: Option<alloc::string::String>,
}

impl World<'_> {
    /// Sends a question to a db node. Whoever asks gives up after `patience`.
    pub(super) fn send_request(
        &mut self,
        who: Requester,
        from: Endpoint,
        host: usize,
        request: Request,
        patience: Duration,
    ) -> Ticket {
        let ticket = self.next_id();
        let mut ask = InFlightRequest {
            who,
            from,
            host,
            incarnation: None,
            request: None,
            received_at: self.now,
            creates: None,
            deletes: None,
            renews: Vec::new(),
            claims: None,
        };
        if let Request::Create { body, .. } = &request {
            ask.creates = Some(body.id());
        }
        if let Request::Delete { id, .. } = &request {
            ask.deletes = Some(*id);
        }
        if let Request::Renew { leases, .. } = &request {
            ask.renews.clone_from(leases);
        }
        if let Request::Claim(claim) = &request {
            ask.claims = Some(claim.worker.clone());
        }
        let fate = self.network.send(&mut self.rng, from, Endpoint::Host(host));
        if let Some(fault) = fate.fault {
            self.record_fault(fault);
        }
        // A repetition has a ticket that nobody waits for; it does not come after minutes, as a connection ends.
        if let Some(after) = fate.duplicate_delay.filter(|after| *after < Duration::from_secs(10)) {
            let again = self.next_id();
            let copy = InFlightRequest {
                who: Requester::Nobody,
                request: Some(request.clone()),
                renews: ask.renews.clone(),
                claims: ask.claims.clone(),
                ..ask
            };
            self.requests.insert(again, copy);
            self.schedule_in(after, SimEvent::Request(again));
            self.schedule_in(after + patience, SimEvent::Timeout(again));
        }
        if let Some(after) = fate.delay {
            self.schedule_in(after, SimEvent::Request(ticket));
        }
        self.schedule_in(patience, SimEvent::Timeout(ticket));
        self.requests.insert(ticket, InFlightRequest { request: Some(request), ..ask });
        ticket
    }

    /// A question arrives at its node.
    pub(super) fn on_request(&mut self, ticket: Ticket) {
        let Some(ask) = self.requests.get_mut(&ticket) else { return };
        let (host, from) = (ask.host, ask.from);
        if self.hosts[host].node.is_none() {
            // The machine answers that nobody listens.
            if self.network.can_send(Endpoint::Host(host), from) {
                self.schedule_in(
                    Duration::from_millis(2),
                    SimEvent::Response(ticket, Box::new(RequestResult::NoResponse)),
                );
            }
            return;
        }
        let Some(request) = ask.request.take() else { return };
        ask.incarnation = Some(self.hosts[host].incarnation);
        ask.received_at = self.now;
        let time_ms = self.hosts[host].clock.wall(self.now);
        let incarnation = self.hosts[host].incarnation;
        self.deliver(host, incarnation, Box::new(Event::Request { ticket, request, time_ms }), None, false);
    }

    /// A node answers.
    pub(super) fn reply(&mut self, host: usize, ticket: Ticket, heard: RequestResult) {
        if let RequestResult::Response(response) = &heard {
            self.check_response(host, ticket, response);
        }
        let Some(ask) = self.requests.get(&ticket) else {
            if let RequestResult::Response(response) = heard {
                self.on_orphaned_response(host, response);
            }
            return;
        };
        let (from, nobody) = (ask.from, ask.who == Requester::Nobody);
        if nobody {
            self.requests.remove(&ticket);
            if let RequestResult::Response(response) = heard {
                self.on_orphaned_response(host, response);
            }
            return;
        }
        let fate = self.network.send(&mut self.rng, Endpoint::Host(host), from);
        if let Some(fault) = fate.fault {
            self.record_fault(fault);
        }
        if let Some(after) = fate.delay {
            self.schedule_in(after, SimEvent::Response(ticket, Box::new(heard)));
        }
    }

    /// An answer arrives, if anybody still waits for it.
    pub(super) fn on_response(&mut self, ticket: Ticket, heard: RequestResult) {
        if let Some(InFlightRequest { who, host, .. }) = self.requests.remove(&ticket) {
            self.trace(|| alloc::format!("{who:?} is answered by host {host}"));
            if let RequestResult::Response(Response::Refused(Refusal::Unreachable { .. })) = heard {
                self.cover(CoveragePoint::Unreachable);
            }
            self.tell(who, host, ticket, heard);
        }
    }

    /// Whoever asked has waited long enough, or the connection broke.
    pub(super) fn on_timeout(&mut self, ticket: Ticket) {
        let Some(InFlightRequest { who, host, incarnation, from, .. }) = self.requests.remove(&ticket) else {
            return;
        };
        if let Some(incarnation) = incarnation {
            let passes = self.network.can_send(from, Endpoint::Host(host));
            let notices =
                if passes { self.rng.millis_between(1, 20) } else { self.rng.millis_between(5_000, 30_000) };
            self.schedule_in(notices, SimEvent::RequesterGone { host, incarnation, ticket });
        }
        self.tell(who, host, ticket, RequestResult::NoResponse);
    }

    /// A node died: those who asked it notice, or wait until their patience ends.
    pub(super) fn break_connections(&mut self, host: usize) {
        let asks = self.requests.iter().filter(|(_, ask)| ask.host == host && ask.incarnation.is_some());
        let broken: Vec<Ticket> = asks.map(|(ticket, _)| *ticket).collect();
        for ticket in broken {
            if !self.rng.one_in(3) {
                let notices = self.rng.millis_between(1, 50);
                self.schedule_in(notices, SimEvent::Response(ticket, Box::new(RequestResult::NoResponse)));
            }
        }
    }

    fn tell(&mut self, who: Requester, host: usize, ticket: Ticket, heard: RequestResult) {
        match who {
            Requester::Claim(worker, incarnation) => self.on_claim_response(worker, incarnation, host, heard),
            Requester::Report(worker, incarnation, task) => {
                self.on_report_response(worker, incarnation, host, task, heard)
            }
            Requester::Renew(worker, incarnation) => {
                self.on_renewal_response(worker, incarnation, host, heard)
            }
            Requester::Client(client) => self.on_client_response(client, ticket, heard),
            Requester::Nobody => {}
        }
    }
}
