//! The order in which owners get free slots for their steps: fewest slots first, and then least slot time.

use alloc::{collections::BTreeMap, string::String};
use core::time::Duration;

use crate::resources::OwnerLoad;

/// The slot time that is charged for starting an attempt, so that instant steps take turns too.
const GRANT_COST: Duration = Duration::from_millis(1);

/// The load of each owner that has any.
#[derive(Debug, Default)]
pub(super) struct Shares {
    loads: BTreeMap<String, OwnerLoad>,
    charged_at: Duration,
}

impl Shares {
    pub(super) fn load(&self, owner: &str) -> OwnerLoad {
        self.loads.get(owner).copied().unwrap_or_default()
    }

    /// Charges the time since the last call, and records the owner and the slots of each attempt that is `running` now.
    pub(super) fn advance<'a>(&mut self, now: Duration, running: impl Iterator<Item = (&'a str, u32)>) {
        let elapsed = now.saturating_sub(core::mem::replace(&mut self.charged_at, now));
        for load in self.loads.values_mut() {
            load.service += elapsed * core::mem::take(&mut load.slots);
        }
        for (owner, slots) in running {
            self.loads.entry(owner.into()).or_default().slots += slots;
        }
    }

    /// Counts service from that of the least served of the `waiting` owners, so that an idle owner builds up no credit.
    pub(super) fn rebase<'a>(&mut self, waiting: impl Iterator<Item = &'a str>) {
        let least = waiting.map(|owner| self.load(owner).service).min().unwrap_or_default();
        self.loads.retain(|_, load| {
            load.service = load.service.saturating_sub(least);
            *load != OwnerLoad::default()
        });
    }

    pub(super) fn record_grant(&mut self, owner: &str, slots: u32) {
        let load = self.loads.entry(owner.into()).or_default();
        load.slots += slots;
        load.service += GRANT_COST;
    }
}
