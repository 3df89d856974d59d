//! The pipeline of an ensemble, which summarizes the inputs that its members read.

use std::collections::BTreeSet;

use super::{EncodedFeature, FeatureEncoding, Pipeline, Sections};

impl Pipeline {
    /// Returns a pipeline that uses every feature, and knows every category, that one of `pipelines` does. They must
    /// have the same features.
    ///
    /// The result is stored in model files and verified when they are read, so changing it needs a new file version.
    pub(crate) fn union(pipelines: &[&Self]) -> Self {
        let features = pipelines.iter().take(1).flat_map(|first| &first.columns);
        let columns = features.enumerate().map(|(at, feature)| {
            let using: Vec<&Self> =
                pipelines.iter().copied().filter(|pipeline| pipeline.feature_width(at) > 0).collect();
            let code = if using.is_empty() { feature.code.clone() } else { union_of_encodings(&using, at) };
            EncodedFeature { name: feature.name.clone(), r#type: feature.r#type, code }
        });
        let columns: Vec<_> = columns.collect();
        Self {
            derived: vec![Vec::new(); columns.len()],
            indices: vec![Default::default(); columns.len()],
            columns,
            sections: Sections::default(),
        }
    }

    /// Returns `true` if both pipelines produce the same columns, whatever steps follow the learner.
    pub(crate) fn has_same_encoding(&self, other: &Self) -> bool {
        self.columns == other.columns
            && self.derived == other.derived
            && self.generated() == other.generated()
            && self.sections.fallbacks == other.sections.fallbacks
            && self.sections.time_zones == other.sections.time_zones
            && self.code_fallbacks() == other.code_fallbacks()
    }
}

fn union_of_encodings(pipelines: &[&Pipeline], feature: usize) -> FeatureEncoding {
    let mut codes = pipelines.iter().map(|pipeline| &pipeline.columns[feature].code);
    if codes.all(|code| matches!(code, FeatureEncoding::Number | FeatureEncoding::Standard { .. })) {
        return FeatureEncoding::Number;
    }
    let categories: BTreeSet<&String> =
        pipelines.iter().flat_map(|pipeline| pipeline.categories(feature)).collect();
    FeatureEncoding::OneHot {
        categories: categories.into_iter().cloned().collect(),
        // A member that pools nothing stores every category of its training rows, so any other is unseen.
        other: pipelines.iter().all(|pipeline| pipeline.is_pooled(feature)),
        blank: true,
    }
}
