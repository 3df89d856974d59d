//! Request routing and RPCs between db nodes.
//!
//! A request for one resource goes to its owner, and a request about all resources goes to every node. A node
//! never forwards a request from a peer, so requests travel at most one hop and cannot loop.
//!
//! A mutating request runs at most once, even if it is duplicated or delayed. Its response is cached until
//! the requester has it, up to the last 4,096 responses per peer (Birrell, Nelson 1984, "Implementing Remote
//! Procedure Calls").

mod scatter_gather;

use alloc::{
    collections::{BTreeMap, BTreeSet},
    string::{String, ToString},
    vec::Vec,
};
use core::time::Duration;

use super::{
    Assignment, Call, Claim, Create, Message, Node, Refusal, Request, Response, Ticket, WorkOutcome,
    dispatch::ForwardedClaim,
};
use crate::{
    deadline_map::DeadlineMap, id::Digest, member::NodeId, record::RecordKind, routing::ReplicaState,
};
use scatter_gather::{Continuation, ScatterGather};

/// The requests in progress between this node and its peers.
pub(super) struct RpcState {
    /// The last ticket allocated, for inbound or outbound requests.
    last_ticket: Ticket,
    /// The sender and the sender's ticket of each inbound request in progress, by local ticket.
    inbound: BTreeMap<Ticket, (NodeId, Ticket)>,
    /// The inbound requests that are mutating.
    writes: BTreeSet<Ticket>,
    /// The reverse index of `inbound`.
    inbound_by_sender: BTreeMap<(NodeId, Ticket), Ticket>,
    /// The outbound requests that await a response, with the time of their next retry or their timeout.
    sent: DeadlineMap<Ticket, PendingRpc>,
    gathers: BTreeMap<Ticket, ScatterGather>,
    /// A bounded cache of the root IDs of records, as reported by peers.
    roots: BTreeMap<Digest, Digest>,
}

/// The start of the tickets that the node allocates itself. The runtime uses lower ones.
const FIRST_INTERNAL_TICKET: Ticket = 1 << 63;

impl Default for RpcState {
    fn default() -> Self {
        Self {
            last_ticket: FIRST_INTERNAL_TICKET,
            inbound: BTreeMap::new(),
            writes: BTreeSet::new(),
            inbound_by_sender: BTreeMap::new(),
            sent: DeadlineMap::default(),
            gathers: BTreeMap::new(),
            roots: BTreeMap::new(),
        }
    }
}

impl RpcState {
    /// Returns the ticket below which all outbound requests were answered or abandoned.
    pub(super) fn low_water_mark(&self) -> Ticket {
        self.sent.range(..).next().map_or(self.last_ticket + 1, |(ticket, ..)| ticket)
    }

    /// Returns `true` if a deletion of this resource is waiting for the other nodes' dependents.
    pub(super) fn is_deleting(&self, root: Digest) -> bool {
        self.gathers
            .values()
            .any(|gather| matches!(gather.then, Continuation::Delete(_, id, _) if id == root))
    }

    /// Returns `true` if an outbound request references this blob.
    pub(super) fn references_blob(&self, blob: &Digest) -> bool {
        self.sent.range(..).any(|(_, rpc, _)| rpc.call.request.blobs().contains(blob))
    }
}

/// An outbound request that awaits a response.
struct PendingRpc {
    to: NodeId,
    call: Call,
    time_ms: u64,
    /// The current retry interval, which doubles with each retry.
    backoff: Duration,
    deadline: Duration,
    purpose: RpcPurpose,
}

impl PendingRpc {
    fn message(&self, ticket: Ticket) -> Message {
        let Call { authority, request } = self.call.clone();
        Message::Ask { ticket, request: request.into(), authority, time_ms: self.time_ms }
    }
}

/// The reason for an outbound request, which determines how its response is handled.
enum RpcPurpose {
    /// A relayed request for the resource `root`.
    Relay { ticket: Ticket, root: Digest, search: HolderSearch },
    /// One part of a scatter-gather request.
    Part(Ticket),
    /// A forwarded claim.
    Claim(ForwardedClaim),
    /// A notification whose response is ignored.
    Notice,
}

/// The progress of finding a holder that serves a request.
#[derive(Default)]
struct HolderSearch {
    /// The nodes on which the request has failed.
    tried: Vec<NodeId>,
    /// The nodes that have just reported that they hold the record. If there are any, they replace the routing table.
    located: Vec<NodeId>,
}

/// The delay before a request is first resent. It doubles with each retry.
const RETRY_DELAY: Duration = Duration::from_millis(250);

/// The timeout for a forwarded claim.
const CLAIM_TIMEOUT: Duration = Duration::from_secs(1);

/// The capacity of the root ID cache.
const MAX_CACHED_ROOTS: usize = 4096;

/// The nodes that must handle a request.
enum Destination {
    Here,
    Everyone,
    /// The owner of the resource that this record belongs to.
    OwnerOfRecord(Digest),
    /// The owner of the resource with this root ID.
    OwnerOfRoot(Digest),
}

fn destination(request: &Request) -> Destination {
    match request {
        Request::Create(create) if create.is_amendment() => {
            Destination::OwnerOfRoot(create.body.parent_id().unwrap_or_else(|| create.id()))
        }
        Request::Create(create) => Destination::OwnerOfRoot(create.id()),
        Request::Retain { id, .. } => Destination::OwnerOfRecord(*id),
        Request::Watch { id, .. } | Request::Cancel { id } => Destination::OwnerOfRecord(*id),
        Request::Delete { id, .. } | Request::Redeem { id } => Destination::OwnerOfRecord(*id),
        Request::Route { id } | Request::Leases { id } => Destination::OwnerOfRecord(*id),
        Request::Report(report) => Destination::OwnerOfRoot(report.lease.root),
        Request::Find { .. } | Request::List { .. } | Request::Workers => Destination::Everyone,
        Request::Locate { .. } | Request::Users { .. } => Destination::Everyone,
        Request::Bearers { .. } | Request::ListSegments { .. } => Destination::Everyone,
        Request::Claim(_) | Request::Renew { .. } | Request::Leave { .. } => Destination::Here,
    }
}

/// Returns the type of resource that a request refers to, for error messages.
pub(super) fn resource_type(request: &Request) -> &'static str {
    if let Request::Cancel { .. } = request {
        RecordKind::Training.name()
    } else if let Request::Redeem { .. } = request {
        RecordKind::Token.name()
    } else if let Request::Report(_) = request {
        RecordKind::Job.name()
    } else {
        "record"
    }
}

impl Node {
    /// Routes a request from a client or worker.
    pub(super) fn route_request(&mut self, ticket: Ticket, call: Call, time_ms: u64) {
        match destination(&call.request) {
            Destination::Here => {
                if let Request::Renew { worker, leases, resources } = call.request {
                    if let Some(resources) = resources {
                        self.on_worker_heartbeat(&worker, resources);
                    }
                    self.renew(ticket, &worker, leases);
                } else if let Request::Leave { worker, dead } = &call.request {
                    self.on_worker_left(worker, *dead);
                    for id in self.active_peers() {
                        self.send_request(id, call.clone(), time_ms, RpcPurpose::Notice);
                    }
                    self.respond(ticket, Response::Done);
                } else {
                    self.serve_locally(ticket, call, time_ms);
                }
            }
            Destination::Everyone => self.gather(call.clone(), Continuation::Respond(ticket, call)),
            Destination::OwnerOfRoot(root) => {
                self.route_to_holder(ticket, root, call, time_ms, HolderSearch::default())
            }
            Destination::OwnerOfRecord(id) => match self.root_of(&id) {
                Some(root) => self.route_to_holder(ticket, root, call, time_ms, HolderSearch::default()),
                None => self.locate(ticket, id, call, time_ms),
            },
        }
    }

    /// Routes a request of this node's own, whose response is ignored.
    pub(super) fn route_notice(&mut self, request: Request, time_ms: u64) {
        self.rpc.last_ticket += 1;
        self.route_request(self.rpc.last_ticket, Call::of_cluster(request), time_ms);
    }

    /// Returns the ID of the resource that a record belongs to, if this node knows it.
    fn root_of(&self, id: &Digest) -> Option<Digest> {
        if self.catalog.get(id).is_some() {
            return Some(self.catalog.root(*id));
        }
        let is_root = !self.routing.holders(id).is_empty();
        if is_root { Some(*id) } else { self.rpc.roots.get(id).copied() }
    }

    /// Sends a request to the first holder of a resource that has not been tried, starting with the owner.
    fn route_to_holder(
        &mut self,
        ticket: Ticket,
        root: Digest,
        call: Call,
        time_ms: u64,
        search: HolderSearch,
    ) {
        if let Request::Route { id } = call.request {
            return match (self.routing.holders(&root), search.located.as_slice()) {
                ([], []) => self.locate(ticket, id, call, time_ms),
                // The missing rows have been requested.
                ([], _) => self.respond(ticket, Response::Refused(Refusal::NoAnswer)),
                _ => self.respond(ticket, self.route(id, root)),
            };
        }
        let creates = matches!(&call.request, Request::Create(create) if !create.is_amendment());
        let mut holders = self.active_holders(&root);
        if !search.located.is_empty() {
            holders.retain(|id| search.located.contains(id));
            holders.extend(search.located.iter().filter(|id| self.is_active(**id)));
        }
        if holders.is_empty() && matches!(call.request, Request::Report(_)) {
            // The resource may be so new that no routing row lists it here yet, so try every peer.
            holders = self.active_peers();
        }
        if holders.is_empty() && self.declines_writes() && creates {
            holders.extend(self.writable_peer());
        }
        let holder = holders.into_iter().find(|id| !search.tried.contains(id));
        let is_first_attempt = search.tried.is_empty() && search.located.is_empty();
        match holder {
            Some(id) if id == self.me.id => self.serve_locally(ticket, call, time_ms),
            Some(id) => {
                self.send_request(id, call, time_ms, RpcPurpose::Relay { ticket, root, search });
            }
            // Create the resource locally if it has no active holder. Any unreachable replicas are merged
            // with it when their nodes return.
            None if is_first_attempt && creates => self.serve_locally(ticket, call, time_ms),
            // The routing table may have missed changes.
            None if is_first_attempt => self.locate(ticket, root, call, time_ms),
            None => self.respond(ticket, Response::Refused(Refusal::NoAnswer)),
        }
    }

    /// Returns the error for a resource that was not found: its holders are inactive, it may be on a node
    /// that did not respond (`has_gap`), or it does not exist.
    fn not_found_refusal(&self, what: &str, text: String, has_gap: bool) -> Refusal {
        let root = text.parse().ok().and_then(|id| self.root_of(&id));
        let holders = root.iter().flat_map(|root| self.routing.holders(root));
        let holders: Vec<NodeId> =
            holders.filter(|(_, held)| *held == ReplicaState::Alive).map(|(id, _)| *id).collect();
        match root {
            Some(id) if !holders.is_empty() && !holders.iter().any(|holder| self.is_active(*holder)) => {
                let nodes: Vec<String> = holders.iter().map(NodeId::to_string).collect();
                Refusal::Unreachable { id, nodes: nodes.join(", ") }
            }
            _ if has_gap => Refusal::NoAnswer,
            _ => Refusal::NotFound { what: what.into(), text },
        }
    }

    /// Sends a request to a peer and returns its ticket.
    fn send_request(&mut self, to: NodeId, call: Call, time_ms: u64, purpose: RpcPurpose) -> Ticket {
        let request = &call.request;
        self.rpc.last_ticket += 1;
        let ticket = self.rpc.last_ticket;
        let wait = if let Request::Watch { wait_ms, .. } = request {
            Duration::from_millis(*wait_ms).min(self.settings.max_wait)
        } else if let Request::Create(Create { body, .. }) = request {
            self.replication_timeout(body.bytes())
        } else if let Request::Cancel { .. } | Request::Delete { .. } | Request::Redeem { .. } = request {
            self.replication_timeout(0)
        } else {
            Duration::ZERO
        };
        // Claims are not idempotent: the work in a lost response stays leased until it expires. They get a
        // short timeout and no retries.
        let (retry_at, deadline) = match purpose {
            RpcPurpose::Claim(_) => (Duration::MAX, self.now + CLAIM_TIMEOUT),
            RpcPurpose::Relay { .. } | RpcPurpose::Part(_) | RpcPurpose::Notice => {
                (self.now + RETRY_DELAY, self.now + self.settings.patience + wait)
            }
        };
        let rpc = PendingRpc { to, call, time_ms, backoff: RETRY_DELAY, deadline, purpose };
        let message = rpc.message(ticket);
        self.rpc.sent.insert(ticket, rpc, deadline.min(retry_at));
        self.send(to, message);
        ticket
    }

    /// Forwards a claim to a peer that has offered `jobs` suitable jobs.
    pub(super) fn forward_claim(&mut self, to: NodeId, claim: Claim, ticket: Ticket, jobs: u32) {
        let offers_received = self.peers.get(&to).map_or(0, |peer| peer.offers_received);
        let is_preempting = claim.preemption.is_some();
        let call = Call::of_cluster(Request::Claim(Claim { wait_ms: 0, ..claim }));
        self.send_request(
            to,
            call,
            0,
            RpcPurpose::Claim(ForwardedClaim { ticket, offers_received, jobs, is_preempting }),
        );
    }

    /// Returns the ticket of the client request that caused the outbound request `sent`, if there is one.
    pub fn originating_ticket(&self, sent: Ticket) -> Option<Ticket> {
        match &self.rpc.sent.get(&sent)?.purpose {
            RpcPurpose::Relay { ticket, .. } => Some(*ticket),
            RpcPurpose::Part(gather) => match &self.rpc.gathers.get(gather)?.then {
                Continuation::Respond(ticket, _)
                | Continuation::Resume(ticket, ..)
                | Continuation::Create(ticket, ..)
                | Continuation::Delete(ticket, ..) => Some(*ticket),
            },
            RpcPurpose::Claim(_) | RpcPurpose::Notice => None,
        }
    }

    /// Handles a request from a peer.
    pub(super) fn on_peer_request(&mut self, from: NodeId, peer_ticket: Ticket, call: Call, time_ms: u64) {
        if self.is_duplicate_request(from, peer_ticket) {
            if let Some(response) =
                self.peers.get(&from).and_then(|peer| peer.cached_responses.get(&peer_ticket)).cloned()
            {
                self.send(from, Message::Answer { ticket: peer_ticket, response });
            }
            return;
        }
        self.rpc.last_ticket += 1;
        let ticket = self.rpc.last_ticket;
        self.rpc.inbound.insert(ticket, (from, peer_ticket));
        if call.request.is_write() {
            self.rpc.writes.insert(ticket);
        }
        self.rpc.inbound_by_sender.insert((from, peer_ticket), ticket);
        if let Some(part) = self.local_part(&call) {
            return self.respond(ticket, part);
        }
        if let Request::Locate { id } = call.request {
            let refusal = Refusal::NotFound { what: "record".into(), text: id.to_string() };
            return self.respond(ticket, Response::Refused(refusal));
        }
        if let Request::Leave { worker, dead } = call.request {
            self.on_worker_left(&worker, dead);
            return self.respond(ticket, Response::Done);
        }
        if let Request::Renew { worker, leases, .. } = call.request {
            let lost = self.renew_locally(&worker, leases);
            return self.respond(ticket, Response::Lost(lost));
        }
        let root = match destination(&call.request) {
            Destination::OwnerOfRoot(root) => Some(root),
            Destination::OwnerOfRecord(id) => Some(self.catalog.root(id)),
            Destination::Here | Destination::Everyone => None,
        };
        let is_create = matches!(call.request, Request::Create(_));
        // The sender's routing table is stale. This refusal makes it try the next holder.
        if root.is_some_and(|root| {
            self.catalog.get(&root).is_none() && !is_create || self.rejects_replica(&root)
        }) {
            return self.respond(ticket, Response::Refused(Refusal::NoAnswer));
        }
        self.serve_locally(ticket, call, time_ms);
    }

    /// Returns `true` if a peer's request is in progress, was already answered or was abandoned.
    pub(crate) fn is_duplicate_request(&self, from: NodeId, peer_ticket: Ticket) -> bool {
        let is_over = self.peers.get(&from).is_some_and(|peer| peer.is_settled(peer_ticket));
        self.rpc.inbound_by_sender.contains_key(&(from, peer_ticket)) || is_over
    }

    /// Handles a peer's withdrawal of a request.
    pub(super) fn on_request_withdrawn(&mut self, from: NodeId, peer_ticket: Ticket) {
        // The request may still arrive, because the runtime holds it back until its blobs are fetched. The
        // cached refusal keeps it from running then.
        if let Some(peer) = self.peers.get_mut(&from) {
            peer.cache_response(peer_ticket, Response::Refused(Refusal::NoAnswer));
        }
        if let Some(ticket) = self.rpc.inbound_by_sender.get(&(from, peer_ticket)).copied() {
            self.remove_inbound(ticket);
            self.on_requester_gone(ticket);
        }
    }

    fn remove_inbound(&mut self, ticket: Ticket) -> Option<(NodeId, Ticket)> {
        let sender = self.rpc.inbound.remove(&ticket)?;
        self.rpc.inbound_by_sender.remove(&sender);
        self.rpc.writes.remove(&ticket);
        Some(sender)
    }

    /// Cancels the claim, watch or relayed request of a requester that no longer waits.
    pub(super) fn on_requester_gone(&mut self, ticket: Ticket) {
        self.claims.remove(&ticket);
        self.watches.remove(&ticket);
        self.rpc.gathers.retain(|_, gather| {
            !matches!(gather.then, Continuation::Resume(t, ..) | Continuation::Create(t, ..) if t == ticket)
        });
        let is_relay =
            |rpc: &PendingRpc| matches!(rpc.purpose, RpcPurpose::Relay { ticket: t, .. } if t == ticket);
        let relay = self.rpc.sent.range(..).find(|(_, rpc, _)| is_relay(rpc));
        if let Some((outbound, to)) = relay.map(|(outbound, rpc, _)| (outbound, rpc.to)) {
            self.rpc.sent.remove(&outbound);
            self.send(to, Message::Withdraw { ticket: outbound });
        }
    }

    /// Returns the peer that sent a request, or `None` if it came from a client or worker.
    pub(super) fn requesting_peer(&self, ticket: Ticket) -> Option<NodeId> {
        self.rpc.inbound.get(&ticket).map(|(node, _)| *node)
    }

    /// Sends a response to the client, worker or peer that made the request.
    pub(super) fn respond(&mut self, ticket: Ticket, response: Response) {
        let is_write = self.rpc.writes.contains(&ticket);
        match self.remove_inbound(ticket) {
            Some((node, peer_ticket)) => {
                if let Some(peer) = self.peers.get_mut(&node).filter(|_| is_write) {
                    peer.cache_response(peer_ticket, response.clone());
                }
                self.send(node, Message::Answer { ticket: peer_ticket, response });
            }
            // An internal ticket with no requester belongs to a notice, or to a peer that withdrew or was lost.
            None if ticket >= FIRST_INTERNAL_TICKET => {}
            None => self.effects.push(super::Effect::Reply(ticket, response)),
        }
    }

    /// Handles a response from a peer.
    pub(super) fn on_peer_response(&mut self, from: NodeId, ticket: Ticket, response: Response) {
        if self.rpc.sent.get(&ticket).is_some_and(|rpc| rpc.to != from) {
            return;
        }
        match self.rpc.sent.remove(&ticket) {
            Some(rpc) => self.complete_rpc(rpc, Some(response)),
            // The response is too late. Release any work in it for other workers.
            None => {
                if let Response::Work(work) = response {
                    self.release_work(from, work);
                }
            }
        }
    }

    fn release_work(&mut self, to: NodeId, work: Vec<Assignment>) {
        for Assignment { lease, .. } in work {
            let request = Request::report(lease, WorkOutcome::Released { pause_ms: 0 });
            self.send_request(to, Call::of_cluster(request), 0, RpcPurpose::Notice);
        }
    }

    /// Completes an outbound request. `response` is `None` if it timed out or the peer was lost.
    fn complete_rpc(&mut self, rpc: PendingRpc, response: Option<Response>) {
        let PendingRpc { to, call, time_ms, purpose, .. } = rpc;
        match purpose {
            RpcPurpose::Relay { ticket, root, mut search } => match response {
                None | Some(Response::Refused(Refusal::NoAnswer)) => {
                    search.tried.push(to);
                    self.route_to_holder(ticket, root, call, time_ms, search);
                }
                Some(response) => self.respond(ticket, response),
            },
            RpcPurpose::Part(gather) => {
                if let Some(gathered) = self.rpc.gathers.get_mut(&gather) {
                    gathered.add(to, response);
                }
                self.finish_gather(gather);
            }
            RpcPurpose::Claim(forwarded) => {
                let work = if let Some(Response::Work(work)) = response { work } else { Vec::new() };
                let unwanted = self.on_claim_response(to, forwarded, work);
                self.release_work(to, unwanted);
            }
            RpcPurpose::Notice => {}
        }
    }

    /// Fails the outbound requests to a lost peer, and cancels its inbound ones.
    pub(super) fn abort_rpcs(&mut self, node: NodeId) {
        let lost = self.rpc.sent.keys_where(|rpc| rpc.to == node);
        let lost: Vec<PendingRpc> = lost.iter().filter_map(|ticket| self.rpc.sent.remove(ticket)).collect();
        lost.into_iter().for_each(|rpc| self.complete_rpc(rpc, None));
        let inbound = self.rpc.inbound.iter().filter(|(_, (sender, _))| *sender == node);
        for ticket in inbound.map(|(ticket, _)| *ticket).collect::<Vec<_>>() {
            self.remove_inbound(ticket);
            self.on_requester_gone(ticket);
        }
    }

    /// Resends the requests that are due for a retry, and fails those that have timed out.
    pub(super) fn expire_rpcs(&mut self) {
        let mut late = Vec::new();
        for ticket in self.rpc.sent.due(self.now) {
            let Some(rpc) = self.rpc.sent.get_mut(&ticket).filter(|rpc| rpc.deadline > self.now) else {
                late.extend(self.rpc.sent.remove(&ticket).map(|rpc| (ticket, rpc)));
                continue;
            };
            rpc.backoff *= 2;
            let next = rpc.deadline.min(self.now + rpc.backoff);
            let to = rpc.to;
            let message = rpc.message(ticket);
            self.rpc.sent.set_deadline(&ticket, next);
            self.send(to, message);
        }
        for (ticket, rpc) in late {
            self.send(rpc.to, Message::Withdraw { ticket });
            self.complete_rpc(rpc, None);
        }
    }

    pub(super) fn rpc_deadline(&self) -> Option<Duration> {
        self.rpc.sent.next_deadline()
    }
}
