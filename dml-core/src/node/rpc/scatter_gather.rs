//! Scatter-gather: requests that go to several db nodes, and the actions that follow once all have responded.

use alloc::{collections::BTreeMap, string::ToString, vec::Vec};

use super::{Destination, MAX_CACHED_ROOTS, RpcPurpose, destination, resource_type};
use crate::{
    id::Digest,
    lease::Lease,
    member::NodeId,
    node::{Extended, Extension, Node, Refusal, Request, Response, Ticket, aggregate::merge_responses},
};

/// A request to several nodes whose responses are being collected.
pub(super) struct ScatterGather {
    pub(super) waiting: usize,
    pub(super) parts: Vec<Response>,
    /// The merged extensions of the parts.
    pub(super) extension: Extension,
    /// Set if a node did not respond, so that absence from `parts` proves nothing.
    pub(super) has_gap: bool,
    pub(super) then: Continuation,
}

/// The action to take when a scatter-gather request completes.
pub(super) enum Continuation {
    /// Merge the parts into the response to this request.
    Respond(Ticket, Request),
    /// Route this request to the resource that the parts have located.
    Resume(Ticket, Request, u64),
    /// Delete the resource, unless a part reports that it is in use.
    Delete(Ticket, Digest),
}

impl Node {
    /// Sends a request to every active node, including this one, and runs `then` once all have responded or
    /// timed out.
    pub(super) fn gather(&mut self, request: Request, then: Continuation) {
        self.rpc.last_ticket += 1;
        let gather = self.rpc.last_ticket;
        let local = self.local_part(&request);
        let (parts, extension) =
            local.map(|part| (alloc::vec![part.value], part.extension)).unwrap_or_default();
        let others = self.active_peers();
        self.rpc
            .gathers
            .insert(gather, ScatterGather { waiting: others.len(), parts, extension, has_gap: false, then });
        for id in others {
            self.send_request(id, request.clone().into(), 0, RpcPurpose::Part(gather));
        }
        self.finish_gather(gather);
    }

    /// Deletes a resource, unless a node reports that any of `needs`, which are deleted with it, is in use.
    pub(in crate::node) fn delete_unless_used(&mut self, ticket: Ticket, id: Digest, needs: Vec<Digest>) {
        if needs.is_empty() {
            return self.delete_now(ticket, id);
        }
        self.gather(Request::Users { of: needs, except: id }, Continuation::Delete(ticket, id));
    }

    /// Returns this node's part of the response to a scatter-gather request, if it has one.
    pub(super) fn local_part(&mut self, request: &Request) -> Option<Extended<Response>> {
        let part = match request {
            Request::Find { kind, text } => Response::Matches(self.catalog.find(*kind, text)),
            Request::List { kind, after, limit, search } => {
                self.list(*kind, *after, *limit, search.as_deref())
            }
            Request::Workers => {
                return Some(Extended::new(Response::Workers(self.workers()), self.worker_resources()));
            }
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
        Some(part.into())
    }

    pub(super) fn finish_gather(&mut self, gather: Ticket) {
        if self.rpc.gathers.get(&gather).is_none_or(|gather| gather.waiting > 0) {
            return;
        }
        let Some(ScatterGather { parts, extension, has_gap, then, .. }) = self.rpc.gathers.remove(&gather)
        else {
            return;
        };
        match then {
            Continuation::Respond(ticket, request) => {
                let mut response = merge_responses(&request, parts);
                if let Response::Refused(Refusal::NotFound { what, text }) = response {
                    response = Response::Refused(self.not_found_refusal(&what, text, has_gap));
                }
                self.respond_extended(ticket, Extended::new(response, extension));
            }
            Continuation::Resume(ticket, request, time_ms) => {
                let found = parts
                    .into_iter()
                    .find_map(|part| if let Response::Found(root) = part { Some(root) } else { None });
                match (found, destination(&request)) {
                    (Some(root), Destination::OwnerOfRecord(id)) => {
                        while self.rpc.roots.len() >= MAX_CACHED_ROOTS {
                            self.rpc.roots.pop_first();
                        }
                        self.rpc.roots.insert(id, root);
                        self.route_to_holder(ticket, root, request, time_ms, Vec::new());
                    }
                    (_, Destination::OwnerOfRecord(id)) => {
                        let refusal =
                            self.not_found_refusal(resource_type(&request), id.to_string(), has_gap);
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
        let parts = alloc::vec![Response::Lost(lost)];
        let then = Continuation::Respond(ticket, request);
        self.rpc.gathers.insert(
            gather,
            ScatterGather {
                waiting: by_node.len(),
                parts,
                extension: Extension::default(),
                has_gap: false,
                then,
            },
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
