//! The `Idempotency-Key` header on requests that create a resource
//! (draft-ietf-httpapi-idempotency-key-header).
//!
//! Resources are content-addressed, so a repeated request does its work once with or without a key, even
//! across a network partition. A key adds two checks. A worker that has seen it recently rejects its reuse
//! for a different request. And a token, whose secret is random, is not created twice, because it stores the
//! key as one of its names. Nor is a change to the ledger applied twice, because the key determines its command ID.

use std::{
    collections::{BTreeMap, VecDeque},
    sync::Mutex,
};

use dml_core::{Digest, ErrorCode};
use dml_net_protocol::{problem::Problem, random::random};
use serde::Serialize;

/// A request's idempotency key, scoped to its user. `None` if the header is absent.
#[derive(Default)]
pub struct IdempotencyKey(Option<Digest>);

impl IdempotencyKey {
    /// Validates a key. The user's `credential` is hashed with it, so that the keys of different users do not collide.
    pub fn new(text: &str, credential: Option<&[u8]>) -> Result<Self, Problem> {
        let text = text.trim().trim_matches('"');
        if !(1..=255).contains(&text.len()) {
            let detail = "an Idempotency-Key must have 1 to 255 printable ASCII characters, such as a UUID";
            return Err(Problem::of(ErrorCode::BadIdempotencyKey, detail));
        }
        Ok(Self(Some(Digest::of_value(&(text, credential)))))
    }

    /// Returns a name that tags a resource with this key. Users can neither assign nor see such a name.
    pub fn name(&self) -> Option<String> {
        self.0.map(|key| format!("!{key}"))
    }

    /// Returns the ID of a ledger command: the same for a repeated `request` with this key, and random without a key.
    pub(crate) fn command_id(&self, request: &impl Serialize) -> Digest {
        match self.0 {
            Some(key) => Digest::of_value(&(key, request)),
            None => Digest::of_value(&(random(), random())),
        }
    }
}

/// Recently used keys, each with the digest of its request. The oldest are evicted first.
#[derive(Default)]
pub struct IdempotencyCache(Mutex<RecentKeys>);

#[derive(Default)]
struct RecentKeys {
    requests: BTreeMap<Digest, Digest>,
    order: VecDeque<Digest>,
}

impl IdempotencyCache {
    /// Maximum number of keys, which take about a megabyte.
    const MAX_KEYS: usize = 10_000;

    /// Records that `key` belongs to `request`. Fails if it was used with a different request.
    pub fn register(&self, key: &IdempotencyKey, request: &impl Serialize) -> Result<(), Problem> {
        let Some(key) = key.0 else { return Ok(()) };
        let request = Digest::of_value(request);
        let mut recent = self.0.lock().expect("mutex is not poisoned");
        match recent.requests.get(&key) {
            Some(previous) if *previous == request => Ok(()),
            Some(_) => {
                let detail = "this Idempotency-Key was already used with a different request: use a new \
                              key for each resource";
                Err(Problem::of(ErrorCode::IdempotencyKeyReused, detail))
            }
            None => {
                recent.requests.insert(key, request);
                recent.order.push_back(key);
                if recent.order.len() > Self::MAX_KEYS
                    && let Some(oldest) = recent.order.pop_front()
                {
                    recent.requests.remove(&oldest);
                }
                Ok(())
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn oldest_keys_are_evicted() {
        let keys = IdempotencyCache::default();
        let key = |n: usize| IdempotencyKey(Some(Digest::of_value(&n)));
        for n in 0..=IdempotencyCache::MAX_KEYS {
            keys.register(&key(n), &"a").unwrap();
        }
        keys.register(&key(1), &"a").unwrap();
        assert_eq!(keys.register(&key(1), &"b").unwrap_err().code, "idempotency-key-reused");
        keys.register(&key(0), &"b").expect("the oldest key was evicted");
        keys.register(&IdempotencyKey(None), &"a").unwrap();
        keys.register(&IdempotencyKey(None), &"b").unwrap();
    }
}
