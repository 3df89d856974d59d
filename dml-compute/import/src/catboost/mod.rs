//! CatBoost models, from `.cbm` and JSON files.
//!
//! Prokhorenkova, Gusev, Vorobev, Dorogush, Gulin, "CatBoost: unbiased boosting with categorical features" (2018).

mod cbm;
mod ctr;
mod evaluate;
mod explain;
mod features;
mod flatbuffer;
mod json;
mod objective;
mod stored;
#[cfg(test)]
mod tests;
mod trees;

use self::{evaluate::PackedTrees, features::Features, objective::Objective, trees::Tree};
use crate::{ImportError, Input, InputKind, Library, TreeModel, model::Scorer};

type Result<T> = std::result::Result<T, ImportError>;

/// The number of rows that are evaluated together. Their leaf indices stay in vector registers.
const BLOCK: usize = 64;

/// Fewer rows than this are faster one by one than in a partly filled block.
const MIN_BLOCK: usize = 12;

/// Returns whether a file that starts with `prefix` is a CatBoost model.
pub(crate) fn detect(prefix: &[u8]) -> bool {
    cbm::detect(prefix) || json::detect(prefix)
}

pub(crate) fn parse(bytes: &[u8]) -> Result<TreeModel> {
    let stored = if cbm::detect(bytes) { cbm::read(bytes) } else { json::read(bytes) }?;
    let outputs = stored.bias.len();
    let objective = Objective::new(&stored.metadata, outputs)?;
    let finite = stored.bias.iter().chain([&stored.scale]).all(|value| value.is_finite());
    ensure(finite, "the scale or bias is not finite")?;
    let features = Features::new(&stored.features, stored.tables)?;
    let (inputs, has_input_names) = features.inputs(&stored.features);
    let trees = stored.trees.into_iter().map(|tree| Tree::new(tree, &features.splits, outputs));
    let trees: Vec<_> = trees.collect::<Result<_>>()?;
    Ok(TreeModel {
        library: Library::CatBoost,
        objective: objective.name,
        objective_level: objective.level,
        trees: trees.len(),
        warnings: category_warning(&inputs).into_iter().collect(),
        inputs,
        has_input_names,
        classes: objective.classes,
        link: objective.link,
        outputs,
        scorer: Box::new(Ensemble {
            features,
            packed: PackedTrees::new(&trees),
            trees,
            scale: stored.scale,
            bias: stored.bias,
        }),
    })
}

/// CatBoost rejects missing categories, so its users fill them in, and the file does not say with what.
fn category_warning(inputs: &[Input]) -> Option<String> {
    let hashed = inputs.iter().filter(|input| matches!(input.kind, InputKind::Hashed(_)));
    let names: Vec<_> = hashed.map(|input| format!("{:?}", input.name)).collect();
    (!names.is_empty()).then(|| {
        format!(
            "the categories of {} are matched by their exact text, and a missing one is the empty string; \
             spell them and fill missing values as in training",
            names.join(", ")
        )
    })
}

fn ensure(condition: bool, problem: &str) -> Result<()> {
    if condition { Ok(()) } else { Err(ImportError::corrupt(problem)) }
}

/// A raw score is `scale` times the sum of the trees, plus its `bias`.
#[derive(Debug)]
struct Ensemble {
    features: Features,
    trees: Vec<Tree>,
    packed: Option<PackedTrees>,
    scale: f64,
    bias: Vec<f64>,
}

impl Ensemble {
    fn score_blocks<const N: usize>(&self, rows: &[f64], scores: &mut [f64]) {
        let outputs = self.bias.len();
        let mut columns = Vec::new();
        for (rows, scores) in rows.chunks(N * self.features.width).zip(scores.chunks_mut(N * outputs)) {
            self.features.compute::<N>(rows, &mut columns);
            match &self.packed {
                Some(trees) => scores.copy_from_slice(&evaluate::sum_packed(trees, &columns)[..scores.len()]),
                None => evaluate::add_leaves(&self.trees, &columns, outputs, scores),
            }
            for (score, bias) in scores.iter_mut().zip(self.bias.iter().cycle()) {
                *score = *score * self.scale + bias;
            }
        }
    }
}

impl Scorer for Ensemble {
    fn raw_scores(&self, rows: &[f64], scores: &mut [f64]) {
        if rows.len() < MIN_BLOCK * self.features.width {
            self.score_blocks::<1>(rows, scores);
        } else {
            self.score_blocks::<BLOCK>(rows, scores);
        }
    }

    fn shap(&self, rows: &[f64], values: &mut [f64]) -> Result<()> {
        let width = self.features.width;
        let values = values.chunks_mut(BLOCK * self.bias.len() * (width + 1));
        rows.chunks(BLOCK * width)
            .zip(values)
            .try_for_each(|(rows, values)| explain::shap(self, rows, values))
    }

    fn importance(&self) -> Vec<f64> {
        explain::importance(self)
    }
}
