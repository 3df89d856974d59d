//! The encoding of a missing or unseen category that the training rows say little about.

use serde::{Deserialize, Serialize};

use super::{FeatureEncoding, Pipeline};
use crate::{
    preprocess::{
        features::generated::CodeFallback,
        prepare::{ColumnValues, is_number},
    },
    table::{StringIndex, is_missing},
};

/// The values that replace all encoded columns of one feature.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Fallback {
    pub(crate) feature: usize,
    pub(crate) for_missing: bool,
    /// `true` if it applies to the values that are not among the feature's [categories](Pipeline::categories).
    pub(crate) for_unseen: bool,
    /// The values of the first columns. The others are NaN after an ordinal code, and otherwise 0.
    pub(crate) leading: Vec<f32>,
    #[serde(skip)]
    pub(crate) index: StringIndex,
}

impl Pipeline {
    /// Returns the fallback of the feature at this index.
    pub(crate) fn fallback(&self, feature: usize) -> Option<&Fallback> {
        let all = self.sections.fallbacks.as_deref()?;
        all.binary_search_by_key(&feature, |fallback| fallback.feature).ok().map(|at| &all[at])
    }

    pub(crate) fn code_fallbacks(&self) -> &[CodeFallback] {
        self.sections.code_fallbacks.as_deref().unwrap_or_default()
    }

    /// Returns the value that a fallback gives to each column of its feature.
    pub(crate) fn fallback_values(&self, fallback: &Fallback) -> impl Iterator<Item = f64> {
        let is_ordinal = matches!(self.columns[fallback.feature].code, FeatureEncoding::Places { .. });
        let rest = std::iter::repeat(if is_ordinal { f64::NAN } else { 0.0 });
        fallback.leading.iter().copied().map(f64::from).chain(rest).take(self.feature_width(fallback.feature))
    }

    /// Overwrites the rows that a feature's fallback applies to. `columns` is in column-major order.
    pub(super) fn write_fallback(
        &self,
        feature: usize,
        values: &ColumnValues,
        rows: &[usize],
        columns: &mut [f64],
    ) {
        let Some(fallback) = self.fallback(feature) else { return };
        let categories = self.categories(feature);
        for (at, row) in rows.iter().enumerate() {
            let applies = match values.text(*row) {
                Some(text) if fallback.index.find(categories, &text).is_some() => false,
                Some(text) if !is_missing(&text) => fallback.for_unseen,
                Some(_) | None => fallback.for_missing,
            };
            if applies {
                let cells = columns[at..].iter_mut().step_by(rows.len());
                cells.zip(self.fallback_values(fallback)).for_each(|(cell, value)| *cell = value);
            }
        }
    }

    pub(super) fn has_valid_fallbacks(&self) -> bool {
        let all = self.sections.fallbacks.as_deref().unwrap_or_default();
        let is_valid = |fallback: &Fallback| {
            self.columns.get(fallback.feature).is_some_and(|column| {
                !is_number(column.r#type)
                    && matches!(column.code, FeatureEncoding::OneHot { .. } | FeatureEncoding::Places { .. })
                    && fallback.leading.len() <= column.code.width()
                    && fallback.leading.iter().all(|value| value.is_finite())
            })
        };
        // A code is replaced when the generated columns are written.
        let width = if self.generated().is_empty() { 0 } else { self.base_width() };
        all.is_sorted_by(|a, b| a.feature < b.feature)
            && all.iter().all(is_valid)
            && self.code_fallbacks().iter().all(|fallback| fallback.is_valid(width))
    }
}
