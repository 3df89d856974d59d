//! Encodes, predicts and explains rows with an imported tree model.

use std::sync::Arc;

use arrow_array::Array;
use dml_core::ColumnType;
use dml_import::{Input, InputKind, Link, TreeModel};
use ndarray::Array2;
use serde_json::value::RawValue;

use crate::{
    Model, Predict, Scores, WorkError,
    explain::{ExplainError, Explainer, Scale},
    preprocess::{
        pipeline::{FeatureEncoding, Pipeline},
        prepare::ColumnValues,
    },
    registry::AnyModel,
    table::{ColumnView, is_missing},
};

/// The assumed number of multiplications to explain a row with one tree: 64 leaves times a squared depth of 8.
const SHAP_COST_PER_TREE: u64 = 4096;

#[derive(Clone)]
pub(crate) struct ImportedTrees(Arc<TreeModel>);

impl ImportedTrees {
    pub(crate) fn load(model: &Model) -> Result<Self, WorkError> {
        let corrupt = |why: String| WorkError::Corrupt { what: "an imported model", why };
        let trees = TreeModel::parse(&model.learner).map_err(|error| corrupt(error.to_string()))?;
        if trees.inputs().len() != model.pipeline.columns().len() {
            return Err(corrupt("its features do not match its trees".into()));
        }
        Ok(Self(Arc::new(trees)))
    }

    /// Encodes rows by the library's rules, which differ from the pipeline's for infinities and unseen categories.
    pub(crate) fn encode(
        &self,
        pipeline: &Pipeline,
        columns: &[Option<ColumnValues>],
        rows: &[usize],
    ) -> Array2<f64> {
        let missing =
            pipeline.sections.imported.and_then(|section| section.missing).map(|value| value as f32);
        let unless_missing = |value: f64| if Some(value as f32) == missing { f64::NAN } else { value };
        let width = self.0.inputs().len();
        let mut x = vec![f64::NAN; rows.len() * width];
        for (at, (feature, input)) in pipeline.columns().iter().zip(self.0.inputs()).enumerate() {
            let Some(values) = &columns[at] else { continue };
            let cells = x.chunks_exact_mut(width).map(|row| &mut row[at]).zip(rows.iter().copied());
            if feature.r#type == ColumnType::Text {
                for (cell, row) in cells {
                    *cell = category_code(&feature.code, input, values.text(row).as_deref());
                }
            } else if let ColumnValues::Column(ColumnView::Float(array)) = values {
                for (cell, row) in cells.filter(|(_, row)| array.is_valid(*row)) {
                    *cell = unless_missing(array.value(row));
                }
            } else {
                for (cell, row) in cells {
                    *cell = values.number(row).map_or(f64::NAN, unless_missing);
                }
            }
        }
        for at in pipeline.sections.float32_features.iter().flatten() {
            for cell in x.chunks_exact_mut(width).filter_map(|row| row.get_mut(*at)) {
                *cell = f64::from(*cell as f32);
            }
        }
        Array2::from_shape_vec((rows.len(), width), x).expect("every row has one cell per input")
    }
}

fn category_code(encoding: &FeatureEncoding, input: &Input, text: Option<&str>) -> f64 {
    let listed = || {
        let FeatureEncoding::Places { categories, places, .. } = encoding else { return None };
        let text = text?;
        let at = categories.binary_search_by(|category| category.as_str().cmp(text)).ok()?;
        places.get(at).copied().map(f64::from)
    };
    let code = match &input.kind {
        InputKind::Hashed(hash) => Some(hash(text)),
        InputKind::Categories(_) => {
            listed().or_else(|| input.encode(text.filter(|text| !is_missing(text))).ok())
        }
        InputKind::Numeric | InputKind::Codes => listed(),
    };
    code.unwrap_or(f64::NAN)
}

impl Predict for ImportedTrees {
    fn predict(&self, x: &Array2<f64>) -> Scores {
        let predicted = self.0.predict(x.as_slice().expect("encoded rows are contiguous"));
        let Some(classes) = self.0.classes() else { return Scores::Values(predicted.into()) };
        let probabilities = Array2::from_shape_vec((x.nrows(), classes.len()), predicted);
        Scores::Probabilities(probabilities.expect("every row has one probability per class"))
    }

    fn importance(&self) -> Option<Vec<f64>> {
        Some(self.0.importance())
    }

    fn explainer(&self, _: Option<&[u8]>) -> Result<Box<dyn Explainer>, ExplainError> {
        let width = self.0.inputs().len();
        // Neither the expected scores nor the ability to explain depends on the row.
        let values = self.0.shap(&vec![0.0; width]).map_err(|_| ExplainError::Imported)?;
        let base = values.chunks_exact(width + 1).map(|output| output[width]).collect();
        Ok(Box::new(ImportedExplainer { trees: Arc::clone(&self.0), base }))
    }
}

impl AnyModel for ImportedTrees {
    fn json(&self) -> Result<Box<RawValue>, WorkError> {
        Err(no_json())
    }
}

pub(crate) fn no_json() -> WorkError {
    WorkError::Input("an imported model cannot be exported as JSON: use the native format".into())
}

struct ImportedExplainer {
    trees: Arc<TreeModel>,
    base: Vec<f64>,
}

impl Explainer for ImportedExplainer {
    fn scale(&self) -> Scale {
        match (self.trees.link(), self.trees.classes(), self.base.len()) {
            (Link::Identity, None, _) => Scale::Value,
            (Link::Exp, None, _) => Scale::LogValue,
            (Link::Logistic(1.0), Some(_), 1) => Scale::LogOdds,
            (Link::Softmax, Some(_), 2..) => Scale::Logit,
            (_, Some(_), 1) => Scale::Margin,
            _ => Scale::RawScore,
        }
    }

    fn width(&self) -> usize {
        self.trees.inputs().len()
    }

    fn base(&self) -> &[f64] {
        &self.base
    }

    fn raw_scores(&self, row: &[f64]) -> Vec<f64> {
        self.trees.raw_scores(row)
    }

    fn contributions(&self, row: &[f64], coefficients: &[f64]) -> Vec<f64> {
        let Ok(values) = self.trees.shap(row) else { return vec![f64::NAN; row.len()] };
        let mut sums = vec![0.0; row.len()];
        for (output, coefficient) in values.chunks_exact(row.len() + 1).zip(coefficients) {
            sums.iter_mut().zip(output).for_each(|(sum, value)| *sum += coefficient * value);
        }
        sums
    }

    fn cost(&self) -> u64 {
        self.trees.trees() as u64 * SHAP_COST_PER_TREE
    }
}
