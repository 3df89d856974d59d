//! Reads the future values of the known covariates.

use super::{Forecaster, Outside, Slot};
use crate::forecast::{Columns, columns::describe_series, effects::EVENT_REACH};

/// The known covariates of every series and step, as far as they have been read. Events just beyond the horizon count too.
pub(crate) struct FutureValues {
    known: Vec<f32>,
    is_given: Vec<bool>,
    /// The number of rows of series without history, and the lowest of their keys.
    pub(super) unknown: Option<(u64, String)>,
}

impl Forecaster {
    fn position(&self, slot: Slot) -> usize {
        slot.series * (self.horizon() + EVENT_REACH) + slot.index
    }

    pub(crate) fn empty_future(&self) -> FutureValues {
        let slots = self.position(Slot { series: self.stored.series.len(), index: 0 });
        FutureValues {
            known: vec![f32::NAN; slots * self.options.known.len()],
            is_given: vec![false; slots],
            unknown: None,
        }
    }

    pub(super) fn set_future(&self, future: &mut FutureValues, slot: Slot, known: &[f32]) {
        let at = self.position(slot);
        future.is_given[at] = true;
        future.known[at * known.len()..][..known.len()].copy_from_slice(known);
    }

    /// Adds rows of future values. Those outside the forecast are skipped.
    pub(crate) fn read_future(&self, columns: &Columns, future: &mut FutureValues) -> Result<(), String> {
        let mut key = String::new();
        for row in 0..columns.rows {
            let (slot, is_forecast) = match self.locate(columns, row, &mut key) {
                Ok(slot) => (slot, true),
                Err(Outside::UnknownSeries) => {
                    let (count, lowest) = future.unknown.get_or_insert_with(|| (0, key.clone()));
                    *count += 1;
                    if key < *lowest {
                        lowest.clone_from(&key);
                    }
                    continue;
                }
                Err(Outside::Beyond(time) | Outside::Closed(time)) => {
                    let index = self.step_of(time).map(|step| (step - self.step(0)) as usize);
                    let Some(index) = index.filter(|index| *index < self.horizon() + EVENT_REACH) else {
                        continue;
                    };
                    (Slot { series: self.indices[&key], index }, false)
                }
                Err(_) => continue,
            };
            let at = self.position(slot);
            let time = self.time_of(slot.index);
            let may_repeat = || self.calendar().is_intraday() && self.clock.is_repeated(time);
            if std::mem::replace(&mut future.is_given[at], true) && is_forecast && !may_repeat() {
                let time = self.clock.text(time);
                return Err(format!(
                    "the future values have two rows for {} at {time}: remove one",
                    describe_series(&key)
                ));
            }
            let stored = future.known.iter_mut().skip(at * self.options.known.len());
            stored.zip(self.known(columns, row)).for_each(|(stored, value)| *stored = stored.min(value));
        }
        Ok(())
    }

    /// Returns the covariates of some slots, or an error that names one without a row.
    pub(super) fn planned_known(&self, future: &FutureValues, slots: &[Slot]) -> Result<Vec<f32>, String> {
        let width = self.options.known.len();
        let is_absent =
            |slot: &&Slot| width > 0 && !future.is_given[self.position(**slot)] && !self.is_closed(**slot);
        let Some(absent) = slots.iter().find(is_absent) else {
            return Ok(slots
                .iter()
                .flat_map(|slot| &future.known[self.position(*slot) * width..][..width])
                .copied()
                .collect());
        };
        let unknown = future.unknown.as_ref().map_or(String::new(), |(_, key)| {
            format!(", and have rows for {}, which has no history", describe_series(key))
        });
        Err(format!(
            "the future values of {} lack a row for {} at {}{unknown}: give a future table with a row for every series and step from {} to {}",
            self.options.known.join(", "),
            describe_series(&self.stored.series[absent.series].key),
            self.clock.text(self.time_of(absent.index)),
            self.summary.from,
            self.summary.until
        ))
    }

    /// Returns the covariates at an index near the horizon, from the future values or else from the history's table.
    pub(super) fn nearby_known<'a>(
        &'a self,
        series: usize,
        index: i64,
        future: Option<&'a FutureValues>,
    ) -> &'a [f32] {
        let width = self.options.known.len();
        let position = usize::try_from(index).ok().map(|index| self.position(Slot { series, index }));
        if let Some((future, at)) = future.zip(position).filter(|(future, at)| future.is_given[*at]) {
            return &future.known[at * width..][..width];
        }
        let at = (index + EVENT_REACH as i64) as usize;
        self.adjustments.series[series].nearby.get(at * width..(at + 1) * width).unwrap_or_default()
    }
}
