//! Requests that other nodes have to answer: about a thing, its owner; about everything, everyone. What a node is asked
//! by another it answers itself, so no request travels further than one step, and none in circles. What changes something
//! is done once however often and late it arrives, for the answer is kept until the asker has it, of each node the last 4,096
//! (Birrell, Nelson 1984, "Implementing Remote Procedure Calls").

use alloc::{
    collections::{BTreeMap, BTreeSet},
    string::{String, ToString},
    vec::Vec,
};
use core::time::Duration;

use super::{
    Assignment, Claim, Message, Node, Refusal, Request, Response, Ticket, WorkOutcome,
    aggregate::merge_responses,
};
use crate::{id::Digest, lease::Lease, member::NodeId, record::RecordKind, routing::ReplicaState};

/// Requests under way between this node and others.
pub(super) struct RpcState {
    /// The next name of a request of another node here, and of one of this node elsewhere.
    next: Ticket,
    /// Requests of other nodes, which wait here.
    foreign: BTreeMap<Ticket, (NodeId, Ticket)>,
    /// Those of them that change something.
    writes: BTreeSet<Ticket>,
    /// The same by the names that those nodes gave them.
    by_asker: BTreeMap<(NodeId, Ticket), Ticket>,
    /// Requests that other nodes have been sent.
    sent: BTreeMap<Ticket, PendingRpc>,
    gathers: BTreeMap<Ticket, ScatterGather>,
    /// Of what things these records are parts, as other nodes said; for a while.
    roots: BTreeMap<Digest, Digest>,
}

/// Tickets from here on are the node's own; the shell uses lower ones.
const OWN: Ticket = 1 << 63;

impl Default for RpcState {
    fn default() -> Self {
        Self {
            next: OWN,
            foreign: BTreeMap::new(),
            writes: BTreeSet::new(),
            by_asker: BTreeMap::new(),
            sent: BTreeMap::new(),
            gathers: BTreeMap::new(),
            roots: BTreeMap::new(),
        }
    }
}

impl RpcState {
    /// All that other nodes were asked under lower tickets is answered, or nobody waits for it.
    pub(super) fn low_water_mark(&self) -> Ticket {
        self.sent.keys().next().copied().unwrap_or(self.next + 1)
    }

    /// Whether a request that another node has been sent names this blob.
    pub(super) fn references_blob(&self, blob: &Digest) -> bool {
        self.sent.values().any(|ask| ask.request.blobs().contains(blob))
    }
}

/// A request that another node has been sent.
struct PendingRpc {
    to: NodeId,
    request: Request,
    time_ms: u64,
    /// When it is sent again, as it may have got lost, and how long after that once more.
    again: Duration,
    pause: Duration,
    until: Duration,
    why: RpcPurpose,
}

/// What the answer is for.
enum RpcPurpose {
    /// Somebody's request about this thing, for which these nodes have been tried.
    Relay { ticket: Ticket, root: Digest, tried: Vec<NodeId> },
    /// A part of an answer.
    Part(Ticket),
    /// Work for a claim, asked for after so many offers.
    Claim { ticket: Ticket, offers: u64 },
    /// Nobody waits for it.
    Notice,
}

/// An answer that is put together from those of all nodes.
struct ScatterGather {
    waiting: usize,
    parts: Vec<Response>,
    /// Whether a node did not answer: what is in no part may be there all the same.
    has_gap: bool,
    then: Continuation,
}

/// What is done with the parts.
pub(super) enum Continuation {
    /// They are the answer to this request.
    Answer(Ticket, Request),
    /// They say what thing the request is about.
    Resume(Ticket, Request, u64),
    /// Unless the thing is in use, it is deleted.
    Delete(Ticket, Digest),
}

/// How long after it was sent a request is sent again; then after twice that, and so on.
const AGAIN: Duration = Duration::from_millis(250);

/// How long a node may take to find work for a claim.
const CLAIMED: Duration = Duration::from_secs(1);

/// How many records' things are remembered.
const MAX_ROOTS: usize = 4096;

/// Who has to answer a request.
enum Destination {
    Here,
    Everyone,
    /// The owner of the thing that this record is part of.
    Of(Digest),
    /// The owner of this thing.
    Root(Digest),
}

fn reach(request: &Request) -> Destination {
    match request {
        Request::Create { body, .. } => Destination::Root(body.id()),
        Request::Watch { id, .. } | Request::Cancel { id } => Destination::Of(*id),
        Request::Delete { id, .. } | Request::Redeem { id } => Destination::Of(*id),
        Request::Route { id } | Request::Leases { id } => Destination::Of(*id),
        Request::Report { lease, .. } => Destination::Root(lease.root),
        Request::Find { .. } | Request::List { .. } | Request::Workers => Destination::Everyone,
        Request::Locate { .. } | Request::Users { .. } => Destination::Everyone,
        Request::Claim(_) | Request::Renew { .. } | Request::Leave { .. } => Destination::Here,
    }
}

/// What a request is about, for messages.
fn noun(request: &Request) -> &'static str {
    if let Request::Cancel { .. } = request {
        RecordKind::Training.name()
    } else if let Request::Redeem { .. } = request {
        RecordKind::Token.name()
    } else if let Request::Report { .. } = request {
        RecordKind::Job.name()
    } else {
        "record"
    }
}

impl Node {
    /// Somebody asks this node.
    pub(super) fn route_request(&mut self, ticket: Ticket, request: Request, time_ms: u64) {
        match reach(&request) {
            Destination::Here => {
                if let Request::Renew { worker, leases } = request {
                    self.renew(ticket, &worker, leases);
                } else if let Request::Leave { worker, dead } = request {
                    self.on_worker_left(&worker, dead);
                    for id in self.active_peers() {
                        self.ask(
                            id,
                            Request::Leave { worker: worker.clone(), dead },
                            time_ms,
                            RpcPurpose::Notice,
                        );
                    }
                    self.respond(ticket, Response::Done);
                } else {
                    self.serve_locally(ticket, request, time_ms);
                }
            }
            Destination::Everyone => {
                let then = Continuation::Answer(ticket, request.clone());
                self.gather(request, then);
            }
            Destination::Root(root) => self.toward(ticket, root, request, time_ms, Vec::new()),
            Destination::Of(id) => match self.root_of(&id) {
                Some(root) => self.toward(ticket, root, request, time_ms, Vec::new()),
                None => self.gather(Request::Locate { id }, Continuation::Resume(ticket, request, time_ms)),
            },
        }
    }

    /// The thing that a record is part of, if that is known here.
    fn root_of(&self, id: &Digest) -> Option<Digest> {
        if self.catalog.get(id).is_some() {
            return Some(self.catalog.root(*id));
        }
        let is_root = !self.routing.holders(id).is_empty();
        if is_root { Some(*id) } else { self.rpc.roots.get(id).copied() }
    }

    /// Hands a request to the owner of a thing, or, if that was tried, to the next node that holds it.
    fn toward(&mut self, ticket: Ticket, root: Digest, request: Request, time_ms: u64, tried: Vec<NodeId>) {
        if let Request::Route { id } = request {
            let route = self.route(id, root);
            return self.respond(ticket, route);
        }
        let mut holders = self.active_holders(&root);
        if holders.is_empty() && matches!(request, Request::Report { .. }) {
            // A lease may be of a thing that is so new that its holders have not told of it yet: one of all has it.
            holders = self.active_peers();
        }
        if holders.is_empty() && self.disk_full && matches!(request, Request::Create { .. }) {
            holders.extend(self.writable_peer());
        }
        let holder = holders.into_iter().find(|id| !tried.contains(id));
        match holder {
            Some(id) if id == self.me.id => self.serve_locally(ticket, request, time_ms),
            Some(id) => {
                self.ask(id, request, time_ms, RpcPurpose::Relay { ticket, root, tried });
            }
            // What is new, or only on nodes that are not there, is made here, and merges when they meet.
            None if tried.is_empty() && matches!(request, Request::Create { .. }) => {
                self.serve_locally(ticket, request, time_ms);
            }
            None if !tried.is_empty() || matches!(request, Request::Report { .. }) && !self.is_alone() => {
                self.respond(ticket, Response::Refused(Refusal::NoAnswer));
            }
            None => {
                let refusal = self.absent(noun(&request), root.to_string(), false);
                self.respond(ticket, Response::Refused(refusal));
            }
        }
    }

    /// What is in no answer: it is on nodes that are not there, or perhaps on one that did not answer, or nowhere.
    fn absent(&self, what: &str, text: String, has_gap: bool) -> Refusal {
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

    /// Sends a request to a node. Gives the ticket of the answer.
    fn ask(&mut self, to: NodeId, request: Request, time_ms: u64, why: RpcPurpose) -> Ticket {
        self.rpc.next += 1;
        let ticket = self.rpc.next;
        let wait = if let Request::Watch { wait_ms, .. } = &request {
            Duration::from_millis(*wait_ms).min(self.settings.max_wait)
        } else if let Request::Create { body, .. } = &request {
            self.replication_timeout(body.bytes())
        } else if let Request::Cancel { .. } | Request::Delete { .. } | Request::Redeem { .. } = &request {
            self.replication_timeout(0)
        } else {
            Duration::ZERO
        };
        // Work that was granted and got lost is leased in vain: such a request is not repeated but given up soon.
        let (again, until) = match why {
            RpcPurpose::Claim { .. } => (Duration::MAX, self.now + CLAIMED),
            RpcPurpose::Relay { .. } | RpcPurpose::Part(_) | RpcPurpose::Notice => {
                (self.now + AGAIN, self.now + self.settings.patience + wait)
            }
        };
        let message = Message::Ask { ticket, request: request.clone().into(), time_ms };
        let ask = PendingRpc { to, request, time_ms, again, pause: AGAIN, until, why };
        self.rpc.sent.insert(ticket, ask);
        self.send(to, message);
        ticket
    }

    /// Asks a node for work on behalf of a claim.
    pub(super) fn forward_claim(&mut self, to: NodeId, claim: Claim, ticket: Ticket) {
        let offers = self.peers.get(&to).map_or(0, |peer| peer.offers_received);
        let claim = Request::Claim(Claim { wait_ms: 0, ..claim });
        self.ask(to, claim, 0, RpcPurpose::Claim { ticket, offers });
    }

    /// Asks every node, this one included, and goes on when all have answered or are given up.
    fn gather(&mut self, request: Request, then: Continuation) {
        self.rpc.next += 1;
        let gather = self.rpc.next;
        let parts = self.part(&request).into_iter().collect();
        let others = self.active_peers();
        self.rpc.gathers.insert(gather, ScatterGather { waiting: others.len(), parts, has_gap: false, then });
        for id in others {
            self.ask(id, request.clone(), 0, RpcPurpose::Part(gather));
        }
        self.finish_gather(gather);
    }

    /// Deletes a thing unless a node knows that one of these, which go with it, is in use.
    pub(super) fn delete_unless_used(&mut self, ticket: Ticket, id: Digest, needs: Vec<Digest>) {
        if needs.is_empty() {
            return self.delete_now(ticket, id);
        }
        self.gather(Request::Users { of: needs, except: id }, Continuation::Delete(ticket, id));
    }

    /// What this node has to say to a question that goes to everyone.
    fn part(&mut self, request: &Request) -> Option<Response> {
        let part = match request {
            Request::Find { kind, text } => Response::Matches(self.catalog.find(*kind, text)),
            Request::List { kind, after, limit, search } => {
                self.list(*kind, *after, *limit, search.as_deref())
            }
            Request::Workers => Response::Workers(self.workers()),
            Request::Users { of, except } => Response::Users(self.find_dependent(*except, of)),
            Request::Locate { id } => match self.catalog.get(id) {
                Some(_) => Response::Found(self.catalog.root(*id)),
                None => return None,
            },
            Request::Create { .. }
            | Request::Watch { .. }
            | Request::Cancel { .. }
            | Request::Delete { .. }
            | Request::Redeem { .. } => {
                return None;
            }
            Request::Claim(_) | Request::Renew { .. } | Request::Report { .. } | Request::Leave { .. } => {
                return None;
            }
            Request::Route { .. } | Request::Leases { .. } => return None,
        };
        Some(part)
    }

    fn finish_gather(&mut self, gather: Ticket) {
        if self.rpc.gathers.get(&gather).is_none_or(|gather| gather.waiting > 0) {
            return;
        }
        let Some(ScatterGather { parts, has_gap, then, .. }) = self.rpc.gathers.remove(&gather) else {
            return;
        };
        match then {
            Continuation::Answer(ticket, request) => {
                let mut response = merge_responses(&request, parts);
                if let Response::Refused(Refusal::NotFound { what, text }) = response {
                    response = Response::Refused(self.absent(&what, text, has_gap));
                }
                self.respond(ticket, response);
            }
            Continuation::Resume(ticket, request, time_ms) => {
                let found = parts
                    .into_iter()
                    .find_map(|part| if let Response::Found(root) = part { Some(root) } else { None });
                match (found, reach(&request)) {
                    (Some(root), Destination::Of(id)) => {
                        while self.rpc.roots.len() >= MAX_ROOTS {
                            self.rpc.roots.pop_first();
                        }
                        self.rpc.roots.insert(id, root);
                        self.toward(ticket, root, request, time_ms, Vec::new());
                    }
                    (_, Destination::Of(id)) => {
                        let refusal = self.absent(noun(&request), id.to_string(), has_gap);
                        self.respond(ticket, Response::Refused(refusal));
                    }
                    _ => self.serve_locally(ticket, request, time_ms),
                }
            }
            Continuation::Delete(ticket, id) => {
                let used =
                    parts.into_iter().find_map(|part| if let Response::Users(by) = part { by } else { None });
                match used {
                    Some(by) => self.respond(ticket, Response::Refused(Refusal::InUse { by })),
                    None if has_gap => self.respond(ticket, Response::Refused(Refusal::NoAnswer)),
                    None => self.delete_now(ticket, id),
                }
            }
        }
    }

    /// For whose request another node has been sent this one, if it is for one.
    pub fn originating_ticket(&self, sent: Ticket) -> Option<Ticket> {
        match &self.rpc.sent.get(&sent)?.why {
            RpcPurpose::Relay { ticket, .. } => Some(*ticket),
            RpcPurpose::Part(gather) => match &self.rpc.gathers.get(gather)?.then {
                Continuation::Answer(ticket, _)
                | Continuation::Resume(ticket, ..)
                | Continuation::Delete(ticket, _) => Some(*ticket),
            },
            RpcPurpose::Claim { .. } | RpcPurpose::Notice => None,
        }
    }

    /// Another node asks this one.
    pub(super) fn on_peer_request(&mut self, from: NodeId, theirs: Ticket, request: Request, time_ms: u64) {
        if self.is_duplicate_request(from, theirs) {
            if let Some(response) =
                self.peers.get(&from).and_then(|peer| peer.cached_responses.get(&theirs)).cloned()
            {
                self.send(from, Message::Answer { ticket: theirs, response });
            }
            return;
        }
        self.rpc.next += 1;
        let ticket = self.rpc.next;
        self.rpc.foreign.insert(ticket, (from, theirs));
        if request.is_write() {
            self.rpc.writes.insert(ticket);
        }
        self.rpc.by_asker.insert((from, theirs), ticket);
        if let Some(part) = self.part(&request) {
            return self.respond(ticket, part);
        }
        if let Request::Locate { id } = request {
            let refusal = Refusal::NotFound { what: "record".into(), text: id.to_string() };
            return self.respond(ticket, Response::Refused(refusal));
        }
        if let Request::Leave { worker, dead } = request {
            self.on_worker_left(&worker, dead);
            return self.respond(ticket, Response::Done);
        }
        if let Request::Renew { worker, leases } = request {
            let lost = self.renew_locally(&worker, leases);
            return self.respond(ticket, Response::Lost(lost));
        }
        let root = match reach(&request) {
            Destination::Root(root) => Some(root),
            Destination::Of(id) => Some(self.catalog.root(id)),
            Destination::Here | Destination::Everyone => None,
        };
        let is_create = matches!(request, Request::Create { .. });
        // The asker's table is behind: it is to try another node.
        if root.is_some_and(|root| self.catalog.get(&root).is_none()) && !is_create {
            return self.respond(ticket, Response::Refused(Refusal::NoAnswer));
        }
        self.serve_locally(ticket, request, time_ms);
    }

    /// Whether a question of another node waits here already, or was answered, or is not asked any more.
    pub(crate) fn is_duplicate_request(&self, from: NodeId, theirs: Ticket) -> bool {
        let is_over = self.peers.get(&from).is_some_and(|peer| peer.is_settled(theirs));
        self.rpc.by_asker.contains_key(&(from, theirs)) || is_over
    }

    /// The other node does not wait for the answer any more.
    pub(super) fn on_request_withdrawn(&mut self, from: NodeId, theirs: Ticket) {
        // It may yet come, as it waits for its blobs.
        if let Some(peer) = self.peers.get_mut(&from) {
            peer.cache_response(theirs, Response::Refused(Refusal::NoAnswer));
        }
        if let Some(ticket) = self.rpc.by_asker.get(&(from, theirs)).copied() {
            self.forget_asker(ticket);
            self.on_requester_gone(ticket);
        }
    }

    fn forget_asker(&mut self, ticket: Ticket) -> Option<(NodeId, Ticket)> {
        let asker = self.rpc.foreign.remove(&ticket)?;
        self.rpc.by_asker.remove(&asker);
        self.rpc.writes.remove(&ticket);
        Some(asker)
    }

    /// Whoever asked does not wait any more.
    pub(super) fn on_requester_gone(&mut self, ticket: Ticket) {
        self.claims.remove(&ticket);
        self.watches.remove(&ticket);
        let relay = self
            .rpc
            .sent
            .iter()
            .find(|(_, ask)| matches!(ask.why, RpcPurpose::Relay { ticket: t, .. } if t == ticket));
        if let Some((asked, to)) = relay.map(|(asked, ask)| (*asked, ask.to)) {
            self.rpc.sent.remove(&asked);
            self.send(to, Message::Withdraw { ticket: asked });
        }
    }

    /// The node that asked; none if it was somebody at this one.
    pub(super) fn requesting_peer(&self, ticket: Ticket) -> Option<NodeId> {
        self.rpc.foreign.get(&ticket).map(|(node, _)| *node)
    }

    /// Answers whoever asked: somebody at this node, or another node.
    pub(super) fn respond(&mut self, ticket: Ticket, response: Response) {
        let is_write = self.rpc.writes.contains(&ticket);
        match self.forget_asker(ticket) {
            Some((node, theirs)) => {
                if let Some(peer) = self.peers.get_mut(&node).filter(|_| is_write) {
                    peer.cache_response(theirs, response.clone());
                }
                self.send(node, Message::Answer { ticket: theirs, response });
            }
            None if ticket >= OWN => {}
            None => self.effects.push(super::Effect::Reply(ticket, response)),
        }
    }

    /// A node answers.
    pub(super) fn on_peer_response(&mut self, from: NodeId, ticket: Ticket, response: Response) {
        match self.rpc.sent.remove(&ticket) {
            Some(ask) if ask.to == from => self.went(ask, Some(response)),
            Some(ask) => {
                self.rpc.sent.insert(ticket, ask);
            }
            // It comes too late: work in it is for others.
            None => {
                if let Response::Work(work) = response {
                    self.hand_back(from, work);
                }
            }
        }
    }

    fn hand_back(&mut self, to: NodeId, work: Vec<Assignment>) {
        for Assignment { lease, .. } in work {
            let request = Request::Report { lease, outcome: WorkOutcome::Released { pause_ms: 0 } };
            self.ask(to, request, 0, RpcPurpose::Notice);
        }
    }

    /// A request that was sent has its answer, or never will have.
    fn went(&mut self, ask: PendingRpc, response: Option<Response>) {
        let PendingRpc { to, request, time_ms, why, .. } = ask;
        match why {
            RpcPurpose::Relay { ticket, root, mut tried } => match response {
                None | Some(Response::Refused(Refusal::NoAnswer)) => {
                    tried.push(to);
                    self.toward(ticket, root, request, time_ms, tried);
                }
                Some(response) => self.respond(ticket, response),
            },
            RpcPurpose::Part(gather) => {
                if let Some(gathered) = self.rpc.gathers.get_mut(&gather) {
                    gathered.waiting -= 1;
                    gathered.has_gap |= response.is_none();
                    gathered.parts.extend(response);
                }
                self.finish_gather(gather);
            }
            RpcPurpose::Claim { ticket, offers } => {
                let work = if let Some(Response::Work(work)) = response { work } else { Vec::new() };
                if let Some(unwanted) = self.on_claim_response(to, offers, ticket, work) {
                    self.hand_back(to, unwanted);
                }
            }
            RpcPurpose::Notice => {}
        }
    }

    /// Gives up what a node does not answer any more, and forgets what it asked.
    pub(super) fn abort_rpcs(&mut self, node: NodeId) {
        let lost = self.rpc.sent.extract_if(.., |_, ask| ask.to == node);
        let lost: Vec<PendingRpc> = lost.map(|(_, ask)| ask).collect();
        lost.into_iter().for_each(|ask| self.went(ask, None));
        let asked_here = self.rpc.foreign.iter().filter(|(_, (asker, _))| *asker == node);
        for ticket in asked_here.map(|(ticket, _)| *ticket).collect::<Vec<_>>() {
            self.forget_asker(ticket);
            self.on_requester_gone(ticket);
        }
    }

    /// Sends again what may have got lost, and gives up what was not answered in time.
    pub(super) fn expire_rpcs(&mut self) {
        let now = self.now;
        let mut again = Vec::new();
        for (ticket, ask) in self.rpc.sent.iter_mut().filter(|(_, ask)| ask.again <= now && ask.until > now) {
            ask.pause *= 2;
            ask.again = now + ask.pause;
            let (request, time_ms) = (ask.request.clone().into(), ask.time_ms);
            again.push((ask.to, Message::Ask { ticket: *ticket, request, time_ms }));
        }
        again.into_iter().for_each(|(to, message)| self.send(to, message));
        let late: Vec<(Ticket, PendingRpc)> =
            self.rpc.sent.extract_if(.., |_, ask| ask.until <= now).collect();
        for (ticket, ask) in late {
            self.send(ask.to, Message::Withdraw { ticket });
            self.went(ask, None);
        }
    }

    pub(super) fn rpc_deadline(&self) -> Option<Duration> {
        self.rpc.sent.values().map(|ask| ask.until.min(ask.again)).min()
    }

    /// Renews leases wherever they were granted.
    fn renew(&mut self, ticket: Ticket, worker: &str, leases: Vec<Lease>) {
        let mut by_node: BTreeMap<NodeId, Vec<Lease>> = BTreeMap::new();
        for lease in leases {
            // Of a thing that is nowhere this node cannot say that the lease is lost, unless it is the only one.
            let owner = self.owner(&lease.root).or(self.is_alone().then_some(self.me.id));
            if let Some(owner) = owner {
                by_node.entry(owner).or_default().push(lease);
            }
        }
        let mine = by_node.remove(&self.me.id).unwrap_or_default();
        let lost = self.renew_locally(worker, mine);
        self.rpc.next += 1;
        let gather = self.rpc.next;
        let request = Request::Renew { worker: worker.into(), leases: Vec::new() };
        let parts = alloc::vec![Response::Lost(lost)];
        let then = Continuation::Answer(ticket, request);
        self.rpc
            .gathers
            .insert(gather, ScatterGather { waiting: by_node.len(), parts, has_gap: false, then });
        for (id, leases) in by_node {
            self.ask(id, Request::Renew { worker: worker.into(), leases }, 0, RpcPurpose::Part(gather));
        }
        self.finish_gather(gather);
    }
}

impl Node {
    #[doc(hidden)]
    #[deprecated(note = "renamed to `originating_ticket`")]
    pub fn asker(&self, sent: Ticket) -> Option<Ticket> {
        self.originating_ticket(sent)
    }
}
