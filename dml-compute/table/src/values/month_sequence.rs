//! Recognizes dates such as `01/01/2019, 01/02/2019, …` as months, although no value shows the order of day and month.

use std::collections::BTreeMap;

use chrono::{Datelike, NaiveDate};
use serde::{Deserialize, Serialize};

/// The months of some dates, as long as all fall on the same day of the month.
#[derive(Debug, Default, Clone, Serialize, Deserialize)]
pub(crate) enum MonthSequence {
    #[default]
    Empty,
    /// `years` has a bit for each month.
    OnDay {
        day: u32,
        years: BTreeMap<i32, u16>,
    },
    Irregular,
}

impl MonthSequence {
    /// Adds a date, or `None` for a value that is none.
    pub(crate) fn observe(&mut self, date: Option<NaiveDate>) {
        match date {
            Some(date) => self.add(date.day(), date.year(), 1 << date.month0()),
            None => *self = Self::Irregular,
        }
    }

    pub(crate) fn merge(&mut self, other: Self) {
        match other {
            Self::Empty => {}
            Self::OnDay { day, years } => {
                years.into_iter().for_each(|(year, months)| self.add(day, year, months))
            }
            Self::Irregular => *self = Self::Irregular,
        }
    }

    fn add(&mut self, day: u32, year: i32, months: u16) {
        match self {
            Self::Empty => *self = Self::OnDay { day, years: BTreeMap::from([(year, months)]) },
            Self::OnDay { day: usual, years } if *usual == day => *years.entry(year).or_default() |= months,
            Self::OnDay { .. } | Self::Irregular => *self = Self::Irregular,
        }
    }

    /// Returns true if the dates are evenly spaced months, such as quarters, that continue into another year.
    ///
    /// Gaps are allowed only if each of those months occurs in some year. That rules out the first week of each January.
    pub(crate) fn spans_years(&self) -> bool {
        const MIN_MONTHS: usize = 4;
        let Self::OnDay { years, .. } = self else { return false };
        let numbered = |(year, bits): (&i32, &u16)| {
            let (year, bits) = (*year, *bits);
            (0..12).filter(move |month| bits >> month & 1 == 1).map(move |month| 12 * year + month)
        };
        let months = Vec::from_iter(years.iter().flat_map(numbered));
        let gaps = || months.windows(2).map(|pair| pair[1] - pair[0]);
        let step = [12, 6, 4, 3, 2].into_iter().find(|step| gaps().all(|gap| gap % step == 0)).unwrap_or(1);
        let occurring = years.values().fold(0, |all, bits| all | bits).count_ones() as i32;
        years.len() > 1
            && months.len() >= MIN_MONTHS
            && step < 12
            && (occurring * step == 12 || gaps().all(|gap| gap == step))
    }
}
