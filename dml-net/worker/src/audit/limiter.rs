//! Bounds the events that unsuccessful requests cause. Each user has an allowance, so a flood hides no one else's events.

use std::{collections::BTreeMap, time::Duration};

use dml_net_protocol::view::{AuditEvent, AuditOutcome};
use tokio::time::Instant;

const WINDOW: Duration = Duration::from_secs(3600);

/// The number of events per window and outcome for each user, and for all requests without a valid credential.
const USER_ALLOWANCE: u64 = 2000;
const ANONYMOUS_ALLOWANCE: u64 = 200;

/// The number of summaries beyond which addresses are no longer told apart.
const MAX_ADDRESSES: usize = 8;

/// An owner, a user, a credential and an outcome.
type Source = (Option<String>, Option<String>, Option<String>, AuditOutcome);

#[derive(Default)]
pub(super) struct Limiter {
    window_start: Option<Instant>,
    seen: BTreeMap<Source, u64>,
    /// The requests beyond the allowances, by source and address.
    summaries: BTreeMap<(Source, Option<String>), AuditEvent>,
}

impl Limiter {
    /// Returns `true` if the event is to be stored. Otherwise, it has been counted into a summary.
    pub(super) fn admit(&mut self, now: Instant, event: &AuditEvent) -> bool {
        if !matches!(event.outcome, AuditOutcome::Refused | AuditOutcome::Failed) {
            return true;
        }
        if self.window_start.is_none_or(|start| now >= start + WINDOW) {
            self.window_start = Some(now);
            self.seen.clear();
        }
        let source = (event.owner.clone(), event.user.clone(), event.credential.clone(), event.outcome);
        let allowance = if event.user.is_some() { USER_ALLOWANCE } else { ANONYMOUS_ALLOWANCE };
        let seen = self.seen.entry(source.clone()).or_default();
        *seen += 1;
        if *seen <= allowance {
            return true;
        }
        let mut key = (source, event.address.clone());
        if self.summaries.len() >= MAX_ADDRESSES && !self.summaries.contains_key(&key) {
            key.1 = None;
        }
        let summary = self.summaries.entry(key).or_insert_with_key(|(_, address)| AuditEvent {
            owner: event.owner.clone(),
            user: event.user.clone(),
            credential: event.credential.clone(),
            address: address.clone(),
            via: event.via.clone(),
            action: "*".into(),
            outcome: event.outcome,
            ..AuditEvent::default()
        });
        summary.count += 1;
        false
    }

    pub(super) fn has_summaries(&self) -> bool {
        !self.summaries.is_empty()
    }

    pub(super) fn take_summaries(&mut self) -> Vec<AuditEvent> {
        std::mem::take(&mut self.summaries).into_values().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flood_from_many_addresses_is_counted_in_few_events() {
        let refusal = |n: u32| AuditEvent {
            address: Some(n.to_string()),
            outcome: AuditOutcome::Refused,
            ..AuditEvent::default()
        };
        let mut limiter = Limiter::default();
        let now = Instant::now();
        assert_eq!((0..5000).filter(|n| limiter.admit(now, &refusal(*n))).count(), 200);
        let summaries = limiter.take_summaries();
        assert_eq!((summaries.len(), summaries.iter().map(|summary| summary.count).sum::<u64>()), (9, 4800));
        assert!(limiter.admit(now + WINDOW, &refusal(0)));
    }
}
