//! Scatter-gather: requests that go to several db nodes, and the actions that follow once all have responded.

use alloc::{
    collections::BTreeMap,
    string::{String, ToString},
    vec::Vec,
};

use super::{HolderSearch, MAX_CACHED_ROOTS, RpcPurpose, resource_type};
use crate::{
    id::Digest,
    injected_bugs::AckBug,
    lease::Lease,
    ledger::Actor,
    member::NodeId,
    node::{
        Authority, Call, Create, Denial, Node, Refusal, Request, Response, Ticket,
        aggregate::merge_responses, catalog::MAX_BEARERS, isolation::ScopedName, name_index::Bearer,
    },
    record::RecordKind,
};

/// A request to several nodes whose responses are being collected.
pub(super) struct ScatterGather {
    waiting: usize,
    parts: Vec<(NodeId, Response)>,
    /// The number of nodes that did not respond. Unless it is 0, absence from `parts` proves nothing.
    silent: usize,
    pub(super) then: Continuation,
}

impl ScatterGather {
    /// Adds a node's response, which is `None` if the request timed out.
    pub(super) fn add(&mut self, from: NodeId, response: Option<Response>) {
        self.waiting -= 1;
        self.silent += usize::from(response.is_none());
        self.parts.extend(response.map(|response| (from, response)));
    }
}

/// The action to take when a scatter-gather request completes.
pub(super) enum Continuation {
    /// Merge the parts into the response to this request.
    Respond(Ticket, Call),
    /// Route this request to the nodes that hold this record.
    Resume(Ticket, Digest, Call, u64),
    /// Perform this creation, if a part reports that this dataset exists.
    Create(Ticket, Digest, Create, u64),
    /// Delete the resource, which had no other name than this one, unless a part reports that it is in use.
    Delete(Ticket, Digest, Option<String>),
}

impl Node {
    /// Sends a request to every active node, including this one, and runs `then` once all have responded or
    /// timed out.
    pub(super) fn gather(&mut self, call: Call, then: Continuation) {
        self.rpc.last_ticket += 1;
        let gather = self.rpc.last_ticket;
        let parts = Vec::from_iter(self.local_part(&call).map(|part| (self.me.id, part)));
        let others = self.active_peers();
        self.rpc.gathers.insert(gather, ScatterGather { waiting: others.len(), parts, silent: 0, then });
        for id in others {
            self.send_request(id, call.clone(), 0, RpcPurpose::Part(gather));
        }
        self.finish_gather(gather);
    }

    /// Asks all nodes for the record `id`, and routes the request to those that have it.
    pub(super) fn locate(&mut self, ticket: Ticket, id: Digest, call: Call, time_ms: u64) {
        self.gather(
            Call::of_cluster(Request::Locate { id }),
            Continuation::Resume(ticket, id, call, time_ms),
        );
    }

    /// Performs a creation if any node has its dataset.
    pub(in crate::node) fn create_if_found(
        &mut self,
        ticket: Ticket,
        dataset: Digest,
        create: Create,
        time_ms: u64,
    ) {
        let find = Request::Find { kind: RecordKind::Dataset, text: dataset.to_string() };
        self.gather(Call::of_cluster(find), Continuation::Create(ticket, dataset, create, time_ms));
    }

    /// Deletes a resource, unless a node reports that any of `needs`, which are deleted with it, is in use.
    pub(in crate::node) fn delete_unless_used(
        &mut self,
        ticket: Ticket,
        id: Digest,
        name: Option<String>,
        needs: Vec<Digest>,
        authority: Authority,
    ) {
        if needs.is_empty() {
            return self.delete_now(ticket, id);
        }
        let request = Request::Users { of: needs, except: id };
        self.gather(Call { authority, request }, Continuation::Delete(ticket, id, name));
    }

    /// Returns this node's part of the response to a scatter-gather request, if it has one.
    pub(super) fn local_part(&mut self, call: &Call) -> Option<Response> {
        let user = call.authority.user();
        Some(match &call.request {
            Request::Find { kind, text } => self.local_matches(*kind, text, user),
            Request::Bearers { name } => self.local_matches(RecordKind::Training, name, user),
            Request::List { kind, after, limit, search } => {
                self.list(*kind, *after, *limit, search.as_deref(), user)
            }
            Request::ListSegments { stream, after, limit } => {
                self.list_segments(stream.as_deref(), *after, *limit, user)
            }
            Request::Workers => Response::Workers(self.workers()),
            Request::Users { of, except } => Response::Users(self.find_dependent(*except, of, user)),
            Request::Locate { id } => match self.catalog.get(id) {
                Some(_) => Response::Found(self.catalog.root(*id)),
                None => return None,
            },
            Request::Create(_)
            | Request::Watch { .. }
            | Request::Cancel { .. }
            | Request::Delete { .. }
            | Request::Redeem { .. } => {
                return None;
            }
            Request::Claim(_) | Request::Renew { .. } | Request::Report(_) | Request::Leave { .. } => {
                return None;
            }
            Request::Route { .. } | Request::Leases { .. } | Request::Retain { .. } => return None,
        })
    }

    fn local_matches(&self, kind: RecordKind, text: &str, user: Option<&Actor>) -> Response {
        let mut found = self.catalog.find(kind, text, user);
        let hidden = found.extract_if(.., |(id, _)| !self.catalog.is_visible(*id, user));
        let hidden = hidden.map(|(id, rank)| (rank, id)).max();
        Response::Matches { found, missable: self.missable_bearer(kind, text, user, false), hidden }
    }

    pub(super) fn finish_gather(&mut self, gather: Ticket) {
        if self.rpc.gathers.get(&gather).is_none_or(|gather| gather.waiting > 0) {
            return;
        }
        let Some(ScatterGather { parts, silent, then, .. }) = self.rpc.gathers.remove(&gather) else {
            return;
        };
        let has_gap = silent > 0;
        let (nodes, parts): (Vec<NodeId>, Vec<Response>) = parts.into_iter().unzip();
        match then {
            Continuation::Respond(ticket, call) => {
                let response = match self.check_complete(&call, &parts, silent) {
                    Some(refusal) => Response::Refused(refusal),
                    None => self.merge_parts(&call.request, parts, has_gap),
                };
                self.respond(ticket, response);
            }
            Continuation::Resume(ticket, id, call, time_ms) => {
                let mut root = None;
                let mut located = Vec::new();
                for (node, part) in nodes.into_iter().zip(parts) {
                    if let Response::Found(found) = part
                        && (!AckBug::ForgetsLocatedHolders.is_injected() || self.routes_to(node, &found))
                    {
                        root = Some(found);
                        located.push(node);
                    }
                }
                let Some(root) = root else {
                    let refusal =
                        self.not_found_refusal(resource_type(&call.request), id.to_string(), has_gap);
                    return self.respond(ticket, Response::Refused(refusal));
                };
                self.on_located(id, root, &mut located);
                self.route_to_holder(
                    ticket,
                    root,
                    call,
                    time_ms,
                    HolderSearch { tried: Vec::new(), located },
                );
            }
            Continuation::Create(ticket, dataset, create, time_ms) => {
                let refusal = match matches(&parts).next() {
                    Some(_) => self.check_created_prefix(&create),
                    None => {
                        Some(self.not_found_refusal(RecordKind::Dataset.name(), dataset.to_string(), has_gap))
                    }
                };
                match refusal {
                    Some(refusal) => self.respond(ticket, Response::Refused(refusal)),
                    None => self.create_now(ticket, create, time_ms),
                }
            }
            Continuation::Delete(ticket, id, name) => {
                // An upload may have added a name meanwhile.
                if name.is_some_and(|name| self.remove_name(id, &name)) {
                    return self.respond_when_replicated(ticket, Response::Found(id), id);
                }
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

    /// Returns the response to a request for which all nodes have sent their parts, unless it `has_gap`.
    fn merge_parts(&self, request: &Request, mut parts: Vec<Response>, has_gap: bool) -> Response {
        let hidden_of =
            |part: &Response| if let Response::Matches { hidden, .. } = part { *hidden } else { None };
        let hidden = parts.iter().filter_map(hidden_of).max();
        if let Request::Bearers { .. } = request {
            return Response::Bearers(if hidden.is_none() { latest_bearers(&parts) } else { Vec::new() });
        }
        // A name means the same to all its readers, so it must not fall back to an earlier bearer that is shared.
        let is_hidden = hidden.is_some_and(|(rank, _)| matches(&parts).all(|(_, other)| *other < rank));
        if is_hidden {
            parts.clear();
        }
        let mut response = merge_responses(request, parts);
        if let (Request::List { kind, .. }, Response::Page { is_incomplete, .. }) = (request, &mut response) {
            *is_incomplete = kind.can_be_private() && self.may_list_incompletely();
        }
        let Response::Refused(Refusal::NotFound { what, text }) = response else { return response };
        let refusal = self.not_found_refusal(&what, text, has_gap);
        if is_hidden && let Refusal::NotFound { what, text } = refusal {
            return Response::Refused(Refusal::Denied { denial: Denial::Hidden, what, text });
        }
        Response::Refused(refusal)
    }

    /// Remembers the root of a record, repairs the rows that lack it, and sorts its holders with the owner first.
    fn on_located(&mut self, id: Digest, root: Digest, holders: &mut [NodeId]) {
        while self.rpc.roots.len() >= MAX_CACHED_ROOTS {
            self.rpc.roots.pop_first();
        }
        self.rpc.roots.insert(id, root);
        holders.sort_by_key(|id| self.peers.get(id).map_or(self.me, |peer| peer.member).owner_rank());
        for holder in holders {
            if !self.routes_to(*holder, &root) {
                self.request_row(*holder, self.routing.version(*holder));
            }
        }
    }

    /// Returns an error if the parts of a list or of a lookup by name may lack what the response should be.
    fn check_complete(&self, call: &Call, parts: &[Response], silent: usize) -> Option<Refusal> {
        // Silent nodes soon respond or become inactive, so this refusal does not last.
        let could_hide_write = silent >= self.write_copies().max(1) as usize;
        let (kind, text) = if let Request::Find { kind, text } = &call.request {
            (*kind, text)
        } else if let Request::Bearers { name } = &call.request {
            (RecordKind::Training, name)
        } else {
            let is_list = matches!(call.request, Request::List { .. } | Request::ListSegments { .. });
            return (could_hide_write && is_list).then_some(Refusal::NoAnswer);
        };
        let found = matches(parts).filter_map(|(id, at)| Some(((*at)?, *id))).max();
        let missable_of =
            |part: &Response| if let Response::Matches { missable, .. } = part { *missable } else { None };
        let own = self.missable_bearer(kind, text, call.authority.user(), silent > 0);
        let missable = parts.iter().filter_map(missable_of).chain(own).max();
        match missable.filter(|(at, root)| found.is_none_or(|found| *at > found.0 && *root != found.1)) {
            Some((_, root)) => Some(self.missed_bearer_refusal(root)),
            None => (could_hide_write && found.is_some()).then_some(Refusal::NoAnswer),
        }
    }

    /// Renews each lease at the owner of its resource.
    pub(super) fn renew(&mut self, ticket: Ticket, worker: &str, leases: Vec<Lease>) {
        let mut by_node: BTreeMap<NodeId, Vec<Lease>> = BTreeMap::new();
        for lease in leases {
            // If the resource has no known owner, this node can declare the lease lost only if it has no
            // active peers.
            let owner = self.owner(&lease.root).or(self.is_alone().then_some(self.me.id));
            if let Some(owner) = owner {
                by_node.entry(owner).or_default().push(lease);
            }
        }
        let local = by_node.remove(&self.me.id).unwrap_or_default();
        let lost = self.renew_locally(worker, local);
        self.rpc.last_ticket += 1;
        let gather = self.rpc.last_ticket;
        let request = Request::Renew { worker: worker.into(), leases: Vec::new(), resources: None };
        let parts = alloc::vec![(self.me.id, Response::Lost(lost))];
        let then = Continuation::Respond(ticket, Call::of_cluster(request));
        self.rpc.gathers.insert(gather, ScatterGather { waiting: by_node.len(), parts, silent: 0, then });
        for (id, leases) in by_node {
            self.send_request(
                id,
                Call::of_cluster(Request::Renew { worker: worker.into(), leases, resources: None }),
                0,
                RpcPurpose::Part(gather),
            );
        }
        self.finish_gather(gather);
    }
}

/// Returns the latest bearers of a name in the scope of the very latest, or nothing if there is only one.
fn latest_bearers(parts: &[Response]) -> Vec<Digest> {
    let mut ranked: Vec<Bearer> = matches(parts).filter_map(|(id, rank)| Some(((*rank)?, *id))).collect();
    ranked.sort_unstable();
    let is_private = ranked.last().is_some_and(|(rank, _)| ScopedName::is_private(*rank));
    let mut bearers = Vec::new();
    for (rank, id) in ranked.into_iter().rev() {
        // Beyond that number, some node may have left one out.
        if bearers.len() < MAX_BEARERS && ScopedName::is_private(rank) == is_private && !bearers.contains(&id)
        {
            bearers.push(id);
        }
    }
    if bearers.len() > 1 { bearers } else { Vec::new() }
}

/// Returns all nodes' matches for a lookup.
fn matches(parts: &[Response]) -> impl Iterator<Item = &(Digest, Option<u64>)> {
    parts
        .iter()
        .flat_map(|part| if let Response::Matches { found, .. } = part { found.as_slice() } else { &[] })
}
