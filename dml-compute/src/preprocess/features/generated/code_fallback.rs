//! Gives a new value of a column of integer codes a typical effect.
//!
//! Trees also split on the integer itself, so a new code would get the effect of its neighbor, and the count of the
//! rarest codes.

use dml_core::sort::SharedSort;
use serde::{Deserialize, Serialize};

use super::{Generated, GenerationOptions, SparseCross, sample::output};
use crate::{
    learner::Rows,
    preprocess::{features::fallbacks::is_ordinary, pipeline::Pipeline, prepare::Profile},
};

/// Neighbors that differ by more than this many times the variance of their means show that the integers are codes.
const MIN_ROUGHNESS: f64 = 2.0;

/// The order of codes is arbitrary if their effects cross the median at least this share as often as in a random order.
/// Below it, the effect of a neighbor is a better guess than a typical one.
const MIN_CROSSINGS: f64 = 2.0 / 3.0;

/// The replacement for the values of one column that training lacked.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct CodeFallback {
    /// A cross of the column alone, which is 1 for the known codes.
    pub(crate) known: SparseCross,
    /// The code with the median effect, if missing values have an effect of their own. Otherwise a new code counts as missing.
    pub(crate) substitute: Option<f64>,
}

/// The sampled rows of one code.
struct Level {
    code: f64,
    rows: f64,
    mean: f64,
}

impl CodeFallback {
    /// Returns the fallbacks of the integer columns that a pipeline encodes as categories.
    pub(crate) fn choose(pipeline: &Pipeline, profile: &Profile, rows: &dyn Rows) -> Vec<Self> {
        let mut encodings = Vec::from_iter(pipeline.generated().iter().filter_map(single_code));
        encodings.shared_sort_by_key(|(column, ..)| *column);
        let fallback = |encodings: &[(usize, Option<u32>, Vec<u32>)]| {
            let (column, class, _) = encodings[0];
            let feature = &profile.features[pipeline.source(column)];
            let sample = rows.shared_sample().ok()?;
            let outputs = sample.y.mapv(|y| output(y, class));
            let levels = levels(sample.x.column(column).iter().copied().zip(outputs.iter().copied()));
            // The share of the rows whose code occurs once estimates that of new codes (Good 1953).
            let total = profile.rows() as f64;
            let single = levels.iter().filter(|level| level.rows == 1.0).count();
            let median = median(&levels)?;
            let is_code = GenerationOptions::is_named_code(&feature.name, feature.r#type)
                || roughness(&levels) > MIN_ROUGHNESS * outputs.var(0.0);
            if !is_code
                || !is_unordered(&levels, median.mean)
                || is_ordinary(total * single as f64 / outputs.len() as f64, total)
            {
                return None;
            }
            let mut hashes =
                Vec::from_iter(levels.iter().filter_map(|level| SparseCross::residue(level.code)));
            hashes.extend(encodings.iter().flat_map(|(.., known)| known));
            hashes.sort_unstable();
            hashes.dedup();
            let values = vec![1; hashes.len()];
            let known = SparseCross { keys: vec![column], classes: Vec::new(), hashes, values };
            Some(Self { known, substitute: (feature.blank.rows() > 0).then_some(median.code) })
        };
        encodings.chunk_by(|a, b| a.0 == b.0).filter_map(fallback).collect()
    }

    /// Returns the encoded column of the codes.
    pub(crate) fn column(&self) -> usize {
        self.known.keys[0]
    }

    /// Replaces the code of an encoded row if it is new.
    pub(crate) fn apply(&self, row: &mut [f64]) {
        let mut found = [0.0];
        self.known.write(row, 0, &mut found);
        if found == [0.0] {
            row[self.column()] = self.substitute.unwrap_or(f64::NAN);
        }
    }

    /// Returns `true` if a model with `width` columns that are not generated can apply it.
    pub(crate) fn is_valid(&self, width: usize) -> bool {
        matches!(self.known.keys[..], [column] if column < width)
            && self.known.width() == 1
            && self.known.is_valid()
            && self.substitute.is_none_or(f64::is_finite)
    }
}

/// Returns the column, the class and the residues of the known codes, if `generated` encodes one column alone.
fn single_code(generated: &Generated) -> Option<(usize, Option<u32>, Vec<u32>)> {
    match generated {
        Generated::Target { class, effects } => {
            let [key] = &effects.keys[..] else { return None };
            Some((key.column, *class, key.levels.iter().copied().filter_map(SparseCross::residue).collect()))
        }
        Generated::Sparse(cross) => {
            let [column] = cross.keys[..] else { return None };
            Some((column, *cross.classes.first()?, cross.hashes.clone()))
        }
        Generated::Arithmetic { .. } | Generated::Indicator { .. } | Generated::Deviation { .. } => None,
    }
}

/// Groups pairs of a code and an output by ascending code.
fn levels(rows: impl Iterator<Item = (f64, f64)>) -> Vec<Level> {
    let mut rows = Vec::from_iter(rows.filter(|(code, _)| code.is_finite()));
    rows.shared_sort_by(|a, b| a.0.total_cmp(&b.0));
    let level = |group: &[(f64, f64)]| {
        let rows = group.len() as f64;
        Level { code: group[0].0, rows, mean: group.iter().map(|(_, output)| output).sum::<f64>() / rows }
    };
    rows.chunk_by(|a, b| a.0 == b.0).map(level).collect()
}

/// Returns the level of the middle row, in the order of the means.
fn median(levels: &[Level]) -> Option<&Level> {
    let mut sorted = Vec::from_iter(levels);
    sorted.shared_sort_by(|a, b| a.mean.total_cmp(&b.mean));
    let mut remaining = levels.iter().map(|level| level.rows).sum::<f64>() / 2.0;
    sorted.into_iter().find(|level| {
        remaining -= level.rows;
        remaining <= 0.0
    })
}

/// Returns the mean squared difference between neighbors, scaled so that noise alone gives its variance.
fn roughness(levels: &[Level]) -> f64 {
    let term = |pair: &[Level]| {
        let difference = pair[1].mean - pair[0].mean;
        difference * difference / (pair[0].rows.recip() + pair[1].rows.recip())
    };
    levels.windows(2).map(term).sum::<f64>() / levels.len() as f64
}

/// Returns `true` if the order of the codes says little about their effects. It counts runs (Wald and Wolfowitz 1940), so
/// a few extreme codes do not decide it.
fn is_unordered(levels: &[Level], median: f64) -> bool {
    let is_above = |level: &Level| level.mean > median;
    let above = levels.iter().filter(|level| is_above(level)).count() as f64;
    let expected = 2.0 * above * (1.0 - above / levels.len() as f64);
    let crossings = levels.windows(2).filter(|pair| is_above(&pair[0]) != is_above(&pair[1])).count();
    crossings as f64 > MIN_CROSSINGS * expected
}
