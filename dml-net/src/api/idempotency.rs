//! `Idempotency-Key` on requests that create something (draft-ietf-httpapi-idempotency-key-header). What is created is
//! named after its content, so a repeated request does its work once with or without a key, on both sides of a split too.
//! What a key adds is that it is noticed when a client uses one for two different things by mistake, by a worker that has
//! seen it of late; and that a token, whose secret is random, is not made twice: it bears the key as one of its names.

use std::{
    collections::{BTreeMap, VecDeque},
    sync::Mutex,
};

use axum::{
    extract::FromRequestParts,
    http::{header, request::Parts},
};
use dml_core::Digest;
use serde::Serialize;

use crate::protocol::problem::Problem;

const HEADER: &str = "idempotency-key";

/// The key of a request, as that of its user; none if there is none.
pub(super) struct IdempotencyKey(Option<Digest>);

impl<S: Send + Sync> FromRequestParts<S> for IdempotencyKey {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, Problem> {
        let Some(value) = parts.headers.get(HEADER) else { return Ok(Self(None)) };
        let plain = |text: &&str| !text.is_empty() && text.len() <= 255;
        let text = value.to_str().ok().map(|text| text.trim().trim_matches('"')).filter(plain);
        let text = text.ok_or_else(|| {
            let detail = "an Idempotency-Key has 1 to 255 printable ASCII characters: a UUID does well";
            Problem::bad_request("bad-idempotency-key", detail)
        })?;
        // Users do not share keys.
        let user = parts.headers.get(header::AUTHORIZATION).map(|shown| shown.as_bytes());
        Ok(Self(Some(Digest::of_value(&(text, user)))))
    }
}

impl IdempotencyKey {
    /// What is created with this key may bear it as a name, which no user can give or see.
    pub(super) fn name(&self) -> Option<String> {
        self.0.map(|key| format!("!{key}"))
    }
}

/// What was created with which key, of late.
#[derive(Default)]
pub(super) struct IdempotencyCache(Mutex<Kept>);

#[derive(Default)]
struct Kept {
    made: BTreeMap<Digest, Digest>,
    order: VecDeque<Digest>,
}

impl IdempotencyCache {
    /// How many keys are remembered; a megabyte or so.
    const MOST: usize = 10_000;

    /// Notes what a key is for; refuses if it was for something else.
    pub(super) fn register(&self, key: &IdempotencyKey, what: &impl Serialize) -> Result<(), Problem> {
        let Some(key) = key.0 else { return Ok(()) };
        let what = Digest::of_value(what);
        let mut kept = self.0.lock().expect("nobody panics while holding it");
        match kept.made.get(&key) {
            Some(known) if *known == what => Ok(()),
            Some(_) => {
                let detail = "this Idempotency-Key came with another request before: use a new one for each thing that is to be \
                              created";
                Err(Problem::unprocessable("idempotency-key-reused", detail))
            }
            None => {
                kept.made.insert(key, what);
                kept.order.push_back(key);
                if kept.order.len() > Self::MOST
                    && let Some(oldest) = kept.order.pop_front()
                {
                    kept.made.remove(&oldest);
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
    fn old_keys_are_forgotten() {
        let keys = IdempotencyCache::default();
        let key = |n: usize| IdempotencyKey(Some(Digest::of_value(&n)));
        for n in 0..=IdempotencyCache::MOST {
            keys.register(&key(n), &"a").unwrap();
        }
        keys.register(&key(1), &"a").unwrap();
        assert_eq!(keys.register(&key(1), &"b").unwrap_err().code, "idempotency-key-reused");
        keys.register(&key(0), &"b").expect("it was the oldest");
        keys.register(&IdempotencyKey(None), &"a").unwrap();
        keys.register(&IdempotencyKey(None), &"b").unwrap();
    }
}
