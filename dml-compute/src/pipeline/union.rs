//! The pipeline of an ensemble, which summarizes the inputs that its members read.

use std::collections::BTreeSet;

use super::{EncodedFeature, FeatureEncoding, Pipeline};

impl Pipeline {
    /// Returns a pipeline that uses every feature, and knows every category, that one of `pipelines` does. They must
    /// have the same features.
    ///
    /// The result is stored in model files and verified when they are read, so changing it needs a new file version.
    pub(crate) fn union(pipelines: &[&Self]) -> Self {
        let features = pipelines.iter().take(1).flat_map(|first| &first.columns);
        let columns = features.enumerate().map(|(at, feature)| {
            let codes = pipelines.iter().map(|pipeline| &pipeline.columns[at].code);
            let used: Vec<_> = codes.filter(|code| code.width() > 0).collect();
            let code = if used.is_empty() { feature.code.clone() } else { union_of_encodings(&used) };
            EncodedFeature { name: feature.name.clone(), r#type: feature.r#type, code }
        });
        Self { columns: columns.collect() }
    }
}

fn union_of_encodings(codes: &[&FeatureEncoding]) -> FeatureEncoding {
    let is_numeric =
        |code: &&FeatureEncoding| matches!(code, FeatureEncoding::Number | FeatureEncoding::Standard { .. });
    if codes.iter().all(is_numeric) {
        return FeatureEncoding::Number;
    }
    let categories: BTreeSet<&String> = codes.iter().flat_map(|code| code.categories()).collect();
    FeatureEncoding::OneHot {
        categories: categories.into_iter().cloned().collect(),
        // A member that pools nothing stores every category of its training rows, so any other is unseen.
        other: codes.iter().all(|code| code.is_pooled()),
        blank: true,
    }
}
