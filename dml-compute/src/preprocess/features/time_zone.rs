//! The time zones in which calendar parts are taken.
//!
//! A model stores its zones' offsets from UTC, so that its predictions do not depend on a time zone database.

use std::collections::BTreeMap;

use dml_core::{ColumnType, Dataset, Recipe};
use jiff::{Timestamp, tz::TimeZoneDatabase};
use serde::{Deserialize, Serialize};

use super::calendar::DAY_MS;
use crate::table::InputFormats;

const YEAR_MS: f64 = 365.25 * DAY_MS as f64;

/// The time before and after the training rows for which a model has offsets.
const MARGIN_MS: f64 = 50.0 * YEAR_MS;

/// The stored offsets are at most those of the years 1800 to 2300, which bounds their number.
const EARLIEST_MS: f64 = -170.0 * YEAR_MS;
const LATEST_MS: f64 = 330.0 * YEAR_MS;

/// Every offset is smaller than this.
const MAX_OFFSET_MS: i64 = 2 * DAY_MS;

/// The names of time zones, by column.
pub(crate) type ZoneNames = BTreeMap<String, String>;

/// Returns the zone of each datetime column that has a known one: the recipe's, or else the one that its file named.
pub(crate) fn zone_names(recipe: &Recipe, dataset: &Dataset) -> ZoneNames {
    let datetimes =
        Vec::from_iter(dataset.columns.iter().filter(|column| column.r#type == ColumnType::DateTime));
    let mut names = ZoneNames::new();
    if datetimes.is_empty() {
        return names;
    }
    let formats = recipe.formats.as_deref().and_then(InputFormats::from_json).unwrap_or_default();
    let database = TimeZoneDatabase::bundled();
    for column in datetimes {
        let format = formats.column(&column.name);
        if let Some(zone) = recipe.timezone.as_deref().or(format.time_zone())
            && database.get(zone).is_ok()
        {
            names.insert(column.name.clone(), zone.into());
        }
    }
    names
}

/// The offsets from UTC of one feature's local time.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct ZoneOffsets {
    /// The index of the feature.
    pub(crate) feature: usize,
    /// Ascending instants, each with the offset from then on, in milliseconds. The first offset also applies before.
    pub(crate) transitions: Vec<(i64, i64)>,
}

impl ZoneOffsets {
    /// Looks up the offsets for a feature whose training rows range from `min` to `max`. Returns `None` for an unknown zone.
    pub(crate) fn new(feature: usize, zone: &str, min: f64, max: f64) -> Option<Self> {
        let zone = TimeZoneDatabase::bundled().get(zone).ok()?;
        let [first, last] =
            [min - MARGIN_MS, max + MARGIN_MS].map(|ms| ms.clamp(EARLIEST_MS, LATEST_MS) as i64);
        let start = Timestamp::from_millisecond(first).ok()?;
        let instants = std::iter::once(start).chain(zone.following(start).map(|change| change.timestamp()));
        let transitions = instants
            .map(|instant| (instant.as_millisecond(), i64::from(zone.to_offset(instant).seconds()) * 1000))
            .take_while(|(instant, _)| *instant <= last);
        Some(Self { feature, transitions: transitions.collect() })
    }

    /// Returns the local time of an instant.
    pub(crate) fn local_time(&self, instant: i64) -> i64 {
        let passed = self.transitions.partition_point(|(start, _)| *start <= instant);
        instant + self.transitions[passed.saturating_sub(1)].1
    }

    /// Returns `true` if offsets that were read from a file are consistent.
    pub(crate) fn is_valid(&self) -> bool {
        !self.transitions.is_empty()
            && self.transitions.is_sorted_by_key(|(start, _)| *start)
            && self.transitions.iter().all(|(_, offset)| (-MAX_OFFSET_MS..MAX_OFFSET_MS).contains(offset))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ms(time: &str) -> i64 {
        chrono::DateTime::parse_from_rfc3339(time).unwrap().timestamp_millis()
    }

    #[test]
    fn offsets_change_at_the_right_millisecond_decades_after_training() {
        let trained = ms("2023-08-01T00:00:00Z") as f64;
        let offsets = ZoneOffsets::new(0, "America/New_York", trained, trained).unwrap();
        assert!(offsets.is_valid());
        // Daylight saving ends on the first Sunday of November, at 2:00.
        for day in ["2023-11-05", "2060-11-07"] {
            let change = ms(&format!("{day}T06:00:00Z"));
            assert_eq!(offsets.local_time(change - 1), ms(&format!("{day}T01:59:59.999Z")));
            assert_eq!(offsets.local_time(change), ms(&format!("{day}T01:00:00Z")));
        }
    }
}
