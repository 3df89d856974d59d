//! Merging of the responses to a scatter-gather request.

use alloc::{
    collections::{BTreeMap, BTreeSet},
    string::{String, ToString},
    vec::Vec,
};
use core::cmp::Reverse;

use super::{Cursor, RecordEntry, Refusal, Request, Response, WorkerInfo};
use crate::{id::Digest, merge::Merge, record::RecordKind};

/// Merges the responses of all nodes into one.
pub(super) fn merge_responses(request: &Request, parts: Vec<Response>) -> Response {
    if let Request::Find { kind, text } = request {
        merge_matches(*kind, text, parts)
    } else if let Request::List { limit, .. } | Request::ListSegments { limit, .. } = request {
        merge_pages(*limit, parts)
    } else if let Request::Workers = request {
        merge_workers(parts)
    } else if let Request::Renew { .. } = request {
        let lost = |part| if let Response::Lost(lost) = part { lost } else { Vec::new() };
        Response::Lost(parts.into_iter().flat_map(lost).collect())
    } else if let Request::Locate { id } = request {
        let found = parts.into_iter().find(|part| matches!(part, Response::Found(_)));
        found.unwrap_or_else(|| not_found("record", &id.to_string()))
    } else {
        let used = parts.into_iter().find(|part| matches!(part, Response::Users(Some(_))));
        used.unwrap_or(Response::Users(None))
    }
}

fn not_found(what: &str, text: &str) -> Response {
    Response::Refused(Refusal::NotFound { what: what.into(), text: text.into() })
}

/// Resolves a lookup to the resource that received the name last, or else to the only one with this ID
/// prefix.
fn merge_matches(kind: RecordKind, text: &str, parts: Vec<Response>) -> Response {
    let matches = parts
        .into_iter()
        .flat_map(|part| if let Response::Matches { found, .. } = part { found } else { Vec::new() });
    let mut named = None;
    let mut prefix_matches = BTreeSet::new();
    for (id, at) in matches {
        match at {
            Some(at) => named = named.max(Some((at, id))),
            None => {
                prefix_matches.insert(id);
            }
        }
    }
    match (named, prefix_matches.len()) {
        (Some((_, id)), _) => Response::Found(id),
        (None, 0) => not_found(kind.name(), text),
        (None, 1) => Response::Found(prefix_matches.pop_first().expect("the set has one element")),
        (None, count) => Response::Refused(Refusal::Ambiguous { text: text.into(), count }),
    }
}

/// Merges the pages of all nodes into one, combining the replicas of each resource.
fn merge_pages(limit: usize, parts: Vec<Response>) -> Response {
    let mut all: BTreeMap<Digest, RecordEntry> = BTreeMap::new();
    let mut more = false;
    let mut end = None;
    for part in parts {
        let Response::Page { entries, next, .. } = part else { continue };
        // This node's entries beyond its cursor are unknown, so the merged page must end there.
        if let Some(cursor) = next {
            more = true;
            let sort_key = (Reverse(cursor.created_ms), cursor.id);
            end = Some(end.map_or(sort_key, |end: (Reverse<u64>, Digest)| end.min(sort_key)));
        }
        for entry in entries {
            match all.get_mut(&entry.id) {
                Some(known) => {
                    known.created_ms = known.created_ms.min(entry.created_ms);
                    known.leased = known.leased.max(entry.leased);
                    known.record.merge(entry.record);
                }
                None => {
                    all.insert(entry.id, entry);
                }
            }
        }
    }
    let sort_key = |entry: &RecordEntry| (Reverse(entry.created_ms), entry.id);
    let mut sorted: Vec<RecordEntry> =
        all.into_values().filter(|entry| entry.record.body.is_some()).collect();
    sorted.sort_by_key(sort_key);
    sorted.retain(|entry| end.is_none_or(|end| sort_key(entry) <= end));
    more |= sorted.len() > limit.max(1);
    sorted.truncate(limit.max(1));
    let cursor = |entry: &RecordEntry| Cursor { created_ms: entry.created_ms, id: entry.id };
    let next = sorted.last().filter(|_| more).map(cursor);
    Response::Page { entries: sorted, next, is_incomplete: false }
}

/// Merges the worker lists of all nodes, keeping each worker's latest status and resources, and adding up its leases.
fn merge_workers(parts: Vec<Response>) -> Response {
    let mut all: BTreeMap<String, WorkerInfo> = BTreeMap::new();
    for part in parts {
        let Response::Workers(seen) = part else { continue };
        for seen in seen {
            match all.get_mut(&seen.worker) {
                Some(known) => {
                    known.capacity = known.capacity.max(seen.capacity);
                    known.leases += seen.leases;
                    if seen.age_ms < known.age_ms {
                        known.age_ms = seen.age_ms;
                        known.health = seen.health;
                        known.address = seen.address.or(known.address);
                    }
                    known.address = known.address.or(seen.address);
                    let reports = known.resources.take().into_iter().chain(seen.resources);
                    known.resources = reports.min_by_key(|(_, age_ms)| *age_ms);
                }
                None => {
                    all.insert(seen.worker.clone(), seen);
                }
            }
        }
    }
    Response::Workers(all.into_values().collect())
}
