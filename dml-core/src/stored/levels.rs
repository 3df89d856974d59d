//! The feature levels that `Body::feature_level` reads. No recipe needs one.

use crate::{FeatureLevel, Params, StudySpec, Work};

impl Params {
    pub(crate) fn feature_level(&self) -> FeatureLevel {
        FeatureLevel::FIRST
    }
}

impl StudySpec {
    pub(crate) fn feature_level(&self) -> FeatureLevel {
        FeatureLevel::FIRST
    }
}

impl Work {
    pub(crate) fn feature_level(&self) -> FeatureLevel {
        FeatureLevel::FIRST
    }
}
