//! Requests from workers and clients to db nodes: delivery, responses and timeouts.

use alloc::{boxed::Box, vec::Vec};
use core::time::Duration;

use super::{
    coverage::CoveragePoint,
    network::Endpoint,
    worker::state_pace,
    world::{SimEvent, World},
};
use crate::{
    id::Digest,
    lease::Lease,
    node::{Authority, Create, Event, Refusal, Request, Response, Ticket},
};

/// The sender and purpose of a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Requester {
    /// A claim for work, with the worker's index and incarnation.
    Claim(usize, u64),
    /// A result report, with the worker's index and incarnation and the ID of the work unit.
    Report(usize, u64, u64),
    /// A lease renewal, with the worker's index and incarnation.
    Renew(usize, u64),
    /// A leave notice or a duplicate, whose response is ignored.
    Ignored,
    /// A request from the client with this index.
    Client(usize),
}

/// The result of a request, as seen by its sender.
pub(super) enum RequestResult {
    /// The node responded.
    Response(Response),
    /// The node lacks a referenced blob and could not fetch it.
    BlobsMissing,
    /// The request timed out, or the connection failed.
    NoResponse,
}

/// A request that is in transit or being handled by a node.
pub(super) struct InFlightRequest {
    requester: Requester,
    from: Endpoint,
    pub(super) host: usize,
    /// The incarnation of the host that received the request, once it has arrived.
    incarnation: Option<u64>,
    request: Option<Request>,
    /// The time at which the node received the request.
    pub(super) received_at: Duration,
    pub(super) creates: Option<Digest>,
    pub(super) deletes: Option<Digest>,
    pub(super) renews: Vec<Lease>,
    pub(super) claims: Option<alloc::string::String>,
}

impl World<'_> {
    /// Sends a request to a db node. The sender gives up after `timeout`.
    pub(super) fn send_request(
        &mut self,
        requester: Requester,
        from: Endpoint,
        host: usize,
        request: Request,
        timeout: Duration,
    ) -> Ticket {
        let ticket = self.next_id();
        let mut pending = InFlightRequest {
            requester,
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
        if let Request::Create(Create { body, .. }) = &request {
            pending.creates = Some(body.id());
        }
        if let Request::Delete { id, .. } = &request {
            pending.deletes = Some(*id);
        }
        if let Request::Renew { leases, .. } = &request {
            pending.renews.clone_from(leases);
        }
        if let Request::Claim(claim) = &request {
            pending.claims = Some(claim.worker.clone());
        }
        let delivery = self.network.send(&mut self.rng, from, Endpoint::Host(host));
        if let Some(fault) = delivery.fault {
            self.record_fault(fault);
        }
        // A duplicate gets its own ticket, which no sender waits for. It cannot arrive minutes later, because the
        // connection would have closed.
        if let Some(after) = delivery.duplicate_delay.filter(|after| *after < Duration::from_secs(10)) {
            let duplicate_ticket = self.next_id();
            let duplicate = InFlightRequest {
                requester: Requester::Ignored,
                request: Some(request.clone()),
                renews: pending.renews.clone(),
                claims: pending.claims.clone(),
                ..pending
            };
            self.requests.insert(duplicate_ticket, duplicate);
            self.schedule_in(after, SimEvent::Request(duplicate_ticket));
            self.schedule_in(after + timeout, SimEvent::Timeout(duplicate_ticket));
        }
        if let Some(after) = delivery.delay {
            self.schedule_in(after, SimEvent::Request(ticket));
        }
        self.schedule_in(timeout, SimEvent::Timeout(ticket));
        self.requests.insert(ticket, InFlightRequest { request: Some(request), ..pending });
        ticket
    }

    /// Delivers a request to its node.
    pub(super) fn on_request(&mut self, ticket: Ticket) {
        let is_shut_out = self.requests.get(&ticket).is_some_and(|pending| self.is_shut_out(pending.host));
        let Some(pending) = self.requests.get_mut(&ticket) else { return };
        let host = pending.host;
        let from = pending.from;
        if self.hosts[host].node.is_none() || is_shut_out {
            // The host refuses the connection.
            if self.network.can_send(Endpoint::Host(host), from) {
                self.schedule_in(
                    Duration::from_millis(2),
                    SimEvent::Response(ticket, Box::new(RequestResult::NoResponse)),
                );
            }
            return;
        }
        let Some(mut request) = pending.request.take() else { return };
        pending.incarnation = Some(self.hosts[host].incarnation);
        pending.received_at = self.now;
        let time_ms = self.hosts[host].clock.wall(self.now);
        let incarnation = self.hosts[host].incarnation;
        let requester = pending.requester;
        if let Requester::Claim(_, worker) | Requester::Report(_, worker, _) = requester {
            state_pace(worker, &mut request);
        }
        let event = Event::Request { ticket, request, authority: Authority::Cluster, time_ms };
        self.deliver(host, incarnation, Box::new(event), None, false);
    }

    /// Checks a node's response and sends it back over the network.
    pub(super) fn reply(&mut self, host: usize, ticket: Ticket, result: RequestResult) {
        if let RequestResult::Response(response) = &result {
            self.check_response(host, ticket, response);
        }
        let Some(pending) = self.requests.get(&ticket) else {
            if let RequestResult::Response(response) = result {
                self.on_orphaned_response(host, response);
            }
            return;
        };
        let from = pending.from;
        let is_ignored = pending.requester == Requester::Ignored;
        if is_ignored {
            self.requests.remove(&ticket);
            if let RequestResult::Response(response) = result {
                self.on_orphaned_response(host, response);
            }
            return;
        }
        let delivery = self.network.send(&mut self.rng, Endpoint::Host(host), from);
        if let Some(fault) = delivery.fault {
            self.record_fault(fault);
        }
        if let Some(after) = delivery.delay {
            self.schedule_in(after, SimEvent::Response(ticket, Box::new(result)));
        }
    }

    /// Delivers a response, if its sender is still waiting.
    pub(super) fn on_response(&mut self, ticket: Ticket, result: RequestResult) {
        if let Some(InFlightRequest { requester, host, .. }) = self.requests.remove(&ticket) {
            self.trace(|| alloc::format!("{requester:?} receives a response from host {host}"));
            if let RequestResult::Response(Response::Refused(Refusal::Unreachable { .. })) = result {
                self.cover(CoveragePoint::Unreachable);
            }
            self.dispatch_result(requester, host, ticket, result);
        }
    }

    /// Handles a request timeout or a broken connection.
    pub(super) fn on_timeout(&mut self, ticket: Ticket) {
        let Some(InFlightRequest { requester, host, incarnation, from, .. }) = self.requests.remove(&ticket)
        else {
            return;
        };
        if let Some(incarnation) = incarnation {
            let is_reachable = self.network.can_send(from, Endpoint::Host(host));
            let detection_delay = if is_reachable {
                self.rng.millis_between(1, 20)
            } else {
                self.rng.millis_between(5_000, 30_000)
            };
            self.schedule_in(detection_delay, SimEvent::RequesterGone { host, incarnation, ticket });
        }
        self.dispatch_result(requester, host, ticket, RequestResult::NoResponse);
    }

    /// Breaks the connections to a crashed node. Each sender either detects this or waits for its timeout.
    pub(super) fn break_connections(&mut self, host: usize) {
        let open =
            self.requests.iter().filter(|(_, pending)| pending.host == host && pending.incarnation.is_some());
        let broken: Vec<Ticket> = open.map(|(ticket, _)| *ticket).collect();
        for ticket in broken {
            if !self.rng.one_in(3) {
                let detection_delay = self.rng.millis_between(1, 50);
                self.schedule_in(
                    detection_delay,
                    SimEvent::Response(ticket, Box::new(RequestResult::NoResponse)),
                );
            }
        }
    }

    fn dispatch_result(&mut self, requester: Requester, host: usize, ticket: Ticket, result: RequestResult) {
        match requester {
            Requester::Claim(worker, incarnation) => {
                self.on_claim_response(worker, incarnation, host, result)
            }
            Requester::Report(worker, incarnation, unit_id) => {
                self.on_report_response(worker, incarnation, host, unit_id, result)
            }
            Requester::Renew(worker, incarnation) => {
                self.on_renewal_response(worker, incarnation, host, result)
            }
            Requester::Client(client) => self.on_client_response(client, ticket, result),
            Requester::Ignored => {}
        }
    }
}
