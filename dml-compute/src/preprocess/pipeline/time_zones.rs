//! The time zones of a pipeline's calendar parts.

use dml_core::ColumnType;

use super::Pipeline;
use crate::preprocess::{
    features::{Derived, ZoneNames, ZoneOffsets},
    prepare::{FeatureValues, Profile},
};

impl Pipeline {
    /// Makes the calendar parts of the features that have a zone those of local time.
    pub(crate) fn set_time_zones(&mut self, names: &ZoneNames, profile: &Profile) {
        let mut zones = Vec::new();
        for (at, (feature, derived)) in profile.features.iter().zip(&self.derived).enumerate() {
            if let Some(name) = names.get(&feature.name)
                && let FeatureValues::Numbers(moments) = &feature.values
                && derived.iter().any(|columns| matches!(columns, Derived::Calendar(_)))
            {
                zones.extend(ZoneOffsets::new(at, name, moments.min, moments.max));
            }
        }
        self.sections.time_zones = (!zones.is_empty()).then_some(zones);
    }

    /// Returns the zone of the feature at this index, unless its calendar parts are those of UTC.
    pub(crate) fn time_zone(&self, feature: usize) -> Option<&ZoneOffsets> {
        self.sections.time_zones.as_ref()?.iter().find(|zone| zone.feature == feature)
    }

    pub(super) fn has_valid_time_zones(&self) -> bool {
        self.sections.time_zones.iter().flatten().all(|zone| {
            let column = self.columns.get(zone.feature);
            zone.is_valid() && column.is_some_and(|column| column.r#type == ColumnType::DateTime)
        })
    }
}
