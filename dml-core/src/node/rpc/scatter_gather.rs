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
        Denial, Extended, Extension, Node, Refusal, Request, Response, Ticket, aggregate::merge_responses,
        catalog::MAX_BEARERS, isolation::ScopedName, name_index::Bearer,
    },
    record::RecordKind,
};

/// A request to several nodes whose responses are being collected.
pub(super) struct ScatterGather {
    waiting: usize,
    parts: Vec<(NodeId, Response)>,
    /// The merged extensions of the parts.
    extension: Extension,
    /// The number of nodes that did not respond. Unless it is 0, absence from `parts` proves nothing.
    silent: usize,
    pub(super) then: Continuation,
}

impl ScatterGather {
    /// Adds a node's response, which is `None` if the request timed out.
    pub(super) fn add(&mut self, from: NodeId, response: Option<Response>, extension: Extension) {
        self.waiting -= 1;
        self.silent += usize::from(response.is_none());
        self.parts.extend(response.map(|response| (from, response)));
        self.extension.merge_workers(extension.workers);
        self.extension.missable = self.extension.missable.max(extension.missable);
        self.extension.hidden = self.extension.hidden.max(extension.hidden);
    }
}

/// The action to take when a scatter-gather request completes.
pub(super) enum Continuation {
    /// Merge the parts into the response to this request.
    Respond(Ticket, Request),
    /// Route this request to the nodes that hold this record.
    Resume(Ticket, Digest, Request, u64),
    /// Perform this creation, if a part reports that this dataset exists.
    Create(Ticket, Digest, Request, u64),
    /// Delete the resource, which had no other name than this one, unless a part reports that it is in use.
    Delete(Ticket, Digest, Option<String>),
}

impl Node {
    /// Sends a request to every active node, including this one, and runs `then` once all have responded or
    /// timed out.
    pub(super) fn gather(&mut self, request: Request, user: Option<Actor>, then: Continuation) {
        self.rpc.last_ticket += 1;
        let gather = self.rpc.last_ticket;
        let local = self.local_part(&request, user.as_ref());
        let (parts, extension) =
            local.map(|part| (alloc::vec![(self.me.id, part.value)], part.extension)).unwrap_or_default();
        let others = self.active_peers();
        self.rpc
            .gathers
            .insert(gather, ScatterGather { waiting: others.len(), parts, extension, silent: 0, then });
        let request = Extended::new(request, Extension { user, ..Extension::default() });
        for id in others {
            self.send_request(id, request.clone(), 0, RpcPurpose::Part(gather));
        }
        self.finish_gather(gather);
    }

    /// Asks all nodes for the record `id`, and routes the request to those that have it.
    pub(super) fn locate(&mut self, ticket: Ticket, id: Digest, request: Request, time_ms: u64) {
        self.gather(Request::Locate { id }, None, Continuation::Resume(ticket, id, request, time_ms));
    }

    /// Performs a creation if any node has its dataset.
    pub(in crate::node) fn create_if_found(
        &mut self,
        ticket: Ticket,
        dataset: Digest,
        request: Request,
        time_ms: u64,
    ) {
        let find = Request::Find { kind: RecordKind::Dataset, text: dataset.to_string() };
        self.gather(find, None, Continuation::Create(ticket, dataset, request, time_ms));
    }

    /// Deletes a resource, unless a node reports that any of `needs`, which are deleted with it, is in use.
    pub(in crate::node) fn delete_unless_used(
        &mut self,
        ticket: Ticket,
        id: Digest,
        name: Option<String>,
        needs: Vec<Digest>,
    ) {
        if needs.is_empty() {
            return self.delete_now(ticket, id);
        }
        let user = self.request_user(ticket).cloned();
        self.gather(Request::Users { of: needs, except: id }, user, Continuation::Delete(ticket, id, name));
    }

    /// Returns this node's part of the response to a scatter-gather request, if it has one.
    pub(super) fn local_part(
        &mut self,
        request: &Request,
        user: Option<&Actor>,
    ) -> Option<Extended<Response>> {
        let part = match request {
            Request::Find { kind, text } => {
                let mut found = self.catalog.find(*kind, text, user);
                let hidden = found.extract_if(.., |(id, _)| !self.catalog.is_visible(*id, user));
                let hidden = hidden.map(|(id, rank)| (rank, id)).max();
                let missable = self.missable_bearer(*kind, text, user, false);
                let extension = Extension { missable, hidden, ..Extension::default() };
                return Some(Extended::new(Response::Matches(found), extension));
            }
            Request::List { kind, after, limit, search } => {
                self.list(*kind, *after, *limit, search.as_deref(), user)
            }
            Request::Workers => {
                return Some(Extended::new(Response::Workers(self.workers()), self.worker_resources()));
            }
            Request::Users { of, except } => Response::Users(self.find_dependent(*except, of, user)),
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
        Some(part.into())
    }

    pub(super) fn finish_gather(&mut self, gather: Ticket) {
        if self.rpc.gathers.get(&gather).is_none_or(|gather| gather.waiting > 0) {
            return;
        }
        let Some(ScatterGather { parts, mut extension, silent, then, .. }) = self.rpc.gathers.remove(&gather)
        else {
            return;
        };
        let has_gap = silent > 0;
        let (nodes, mut parts): (Vec<NodeId>, Vec<Response>) = parts.into_iter().unzip();
        match then {
            Continuation::Respond(ticket, request) => {
                if let Some(refusal) =
                    self.check_complete(ticket, &request, &parts, extension.missable.take(), silent)
                {
                    return self.respond(ticket, Response::Refused(refusal));
                }
                if matches!(request, Request::Find { kind: RecordKind::Training, .. })
                    && extension.hidden.is_none()
                {
                    extension.bearers = latest_bearers(&parts);
                }
                // A name means the same to all its readers, so it must not fall back to an earlier bearer that is shared.
                if let Some((rank, _)) = extension.hidden.take()
                    && matches(&parts).all(|(_, other)| *other < rank)
                {
                    parts.clear();
                    extension.denial = Some(Denial::Hidden);
                }
                if let Request::List { kind, .. } = request {
                    extension.is_incomplete = kind.can_be_private() && self.may_list_incompletely();
                }
                let mut response = merge_responses(&request, parts);
                if let Response::Refused(Refusal::NotFound { what, text }) = response {
                    response = Response::Refused(self.not_found_refusal(&what, text, has_gap));
                }
                self.respond_extended(ticket, Extended::new(response, extension));
            }
            Continuation::Resume(ticket, id, request, time_ms) => {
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
                    let refusal = self.not_found_refusal(resource_type(&request), id.to_string(), has_gap);
                    return self.respond(ticket, Response::Refused(refusal));
                };
                self.on_located(id, root, &mut located);
                self.route_to_holder(
                    ticket,
                    root,
                    request,
                    time_ms,
                    HolderSearch { tried: Vec::new(), located },
                );
            }
            Continuation::Create(ticket, dataset, request, time_ms) => {
                let refusal = match matches(&parts).next() {
                    Some(_) => self.check_prefix(ticket, &request),
                    None => {
                        Some(self.not_found_refusal(RecordKind::Dataset.name(), dataset.to_string(), has_gap))
                    }
                };
                if let Some(refusal) = refusal {
                    self.respond(ticket, Response::Refused(refusal));
                } else if let Request::Create { body, name } = request {
                    self.create_now(ticket, body, name, time_ms);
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
    fn check_complete(
        &self,
        ticket: Ticket,
        request: &Request,
        parts: &[Response],
        missable: Option<Bearer>,
        silent: usize,
    ) -> Option<Refusal> {
        // Silent nodes soon respond or become inactive, so this refusal does not last.
        let could_hide_write = silent >= self.write_copies().max(1) as usize;
        let Request::Find { kind, text } = request else {
            return (could_hide_write && matches!(request, Request::List { .. }))
                .then_some(Refusal::NoAnswer);
        };
        let found = matches(parts).filter_map(|(id, at)| Some(((*at)?, *id))).max();
        let missable = missable.max(self.missable_bearer(*kind, text, self.request_user(ticket), silent > 0));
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
        let request = Request::Renew { worker: worker.into(), leases: Vec::new() };
        let parts = alloc::vec![(self.me.id, Response::Lost(lost))];
        let then = Continuation::Respond(ticket, request);
        self.rpc.gathers.insert(
            gather,
            ScatterGather { waiting: by_node.len(), parts, extension: Extension::default(), silent: 0, then },
        );
        for (id, leases) in by_node {
            self.send_request(
                id,
                Request::Renew { worker: worker.into(), leases }.into(),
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
    parts.iter().flat_map(|part| if let Response::Matches(all) = part { all.as_slice() } else { &[] })
}
