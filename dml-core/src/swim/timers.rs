//! The timer queue. It postpones timers after a process pause, so that the node does not mistake its own pause for the
//! failure of its peers.

use alloc::collections::BTreeMap;
use core::time::Duration;

use foca::Timer;

use super::{identity::SwimIdentity, suspicion::Suspicion};

/// The action to take when a timer fires.
#[derive(Debug, Clone)]
pub(super) enum TimerAction {
    /// Pass the timer to foca.
    Protocol(Timer<SwimIdentity>),
    /// Probe a suspect, or declare it dead.
    Suspicion(Suspicion),
}

impl TimerAction {
    /// Returns the tie-breaking order for timers with the same deadline: indirect probes are sent before a probe times
    /// out.
    fn order(&self) -> u8 {
        u8::from(!matches!(self, Self::Protocol(Timer::SendIndirectProbe { .. })))
    }
}

/// Pending timers, ordered by deadline.
#[derive(Debug, Default)]
pub(super) struct TimerQueue {
    due: BTreeMap<(Duration, u8, u64), TimerAction>,
    sequence: u64,
    /// `true` if the timers were postponed and none has fired since.
    postponed: bool,
}

impl TimerQueue {
    pub(super) fn set(&mut self, at: Duration, action: TimerAction) {
        self.sequence += 1;
        self.due.insert((at, action.order(), self.sequence), action);
    }

    pub(super) fn deadline(&self) -> Option<Duration> {
        self.due.first_key_value().map(|(&(at, ..), _)| at)
    }

    /// Removes and returns the next timer that is due.
    ///
    /// If it is late by more than `tolerance`, the process was paused and responses may be waiting unread, so all
    /// timers are postponed instead. This never happens twice in a row, so a node that is always late still makes
    /// progress.
    pub(super) fn pop_due(&mut self, now: Duration, tolerance: Duration) -> Option<TimerAction> {
        let late = now.checked_sub(self.deadline()?)?;
        if late > tolerance && !self.postponed {
            self.postponed = true;
            self.postpone(late + tolerance);
            return None;
        }
        self.postponed = false;
        self.due.pop_first().map(|(_, action)| action)
    }

    pub(super) fn clear(&mut self) {
        self.due.clear();
    }

    fn postpone(&mut self, by: Duration) {
        let due = core::mem::take(&mut self.due);
        self.due = due
            .into_iter()
            .map(|((at, order, sequence), action)| ((at + by, order, sequence), action))
            .collect();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn gossip_timer(token: u8) -> TimerAction {
        TimerAction::Protocol(Timer::PeriodicGossip(token))
    }

    fn tokens(timers: &mut TimerQueue, now: u64) -> alloc::vec::Vec<u8> {
        let next = || timers.pop_due(Duration::from_millis(now), Duration::from_millis(100));
        let token = |action| {
            let TimerAction::Protocol(Timer::PeriodicGossip(token)) = action else {
                panic!("{action:?} was never set")
            };
            token
        };
        core::iter::from_fn(next).map(token).collect()
    }

    #[test]
    fn timers_fire_in_order_and_are_postponed_after_a_pause() {
        let mut timers = TimerQueue::default();
        for (at, token) in [(30, 2), (10, 1), (900, 3)] {
            timers.set(Duration::from_millis(at), gossip_timer(token));
        }
        assert!(tokens(&mut timers, 9).is_empty());
        assert_eq!(tokens(&mut timers, 100), [1, 2]);
        assert!(tokens(&mut timers, 5000).is_empty(), "4.1 s late, so the timer is postponed");
        assert_eq!(timers.deadline(), Some(Duration::from_millis(5100)));
        assert_eq!(tokens(&mut timers, 9000), [3], "late again, so the timer fires anyway");
        assert_eq!(timers.deadline(), None);
    }
}
