//! Fits the model: encodes the rows as sparse vectors, solves for the coefficients, and undoes the scaling.

use dml_core::Task;

use super::{
    TEXT_MODEL, max_ngrams,
    model::{Link, Term, TextModel},
    sample::{self, TextRow},
    solver::{SparseRow, SparseTable},
    tuning::fit_table,
    vocabulary::{NgramScores, NgramVocabulary},
};
use crate::{
    Fit, WorkError,
    linear_models::{deviance::requested_power, softmax::outputs},
};

/// The value of the constant feature, which follows the encoded ones.
const CONSTANT: f64 = 0.5;
/// The mean squared length of a row's encoded features, at most. Each text has about 1.
const DENSE_SQUARES: f64 = 0.5;
/// The least weight of a row relative to the mean, which keeps divisions in single precision finite.
const MIN_WEIGHT: f64 = 1e-6;
/// The number of rows over which the mean scores of the texts are taken.
const BACKGROUND_ROWS: usize = 2048;

/// The transformations that give the features and the target of all fits a similar scale.
struct Scaling {
    means: Vec<f64>,
    /// The value that is subtracted from each encoded feature. It is 0 for rare categories, which thus stay sparse.
    centers: Vec<f64>,
    factor: f64,
    mean_weight: f64,
    /// The mean and standard deviation of a numeric target; 0 and 1 for classes.
    target_mean: f64,
    target_std: f64,
    /// The variance power of the deviance that the training asks for. The target is then only divided by its mean.
    power: Option<f64>,
}

impl Scaling {
    fn new(fit: &Fit, rows: &[TextRow]) -> Result<Self, WorkError> {
        let mean = |value: &dyn Fn(&TextRow) -> f64| rows.iter().map(value).sum::<f64>() / rows.len() as f64;
        let means = Vec::from_iter((0..fit.rows.width()).map(|at| mean(&|row| f64::from(row.dense[at]))));
        let centers = Vec::from_iter(means.iter().map(|mean| if mean.abs() > 0.5 { *mean } else { 0.0 }));
        let squares = mean(&|row| {
            let centered = row.dense.iter().zip(&centers).map(|(value, center)| f64::from(*value) - center);
            centered.map(|value| value * value).sum()
        });
        let mean_weight = mean(&|row| row.weight);
        let mut target_mean = 0.0;
        let mut target_std = 1.0;
        if fit.task == Task::Regression {
            target_mean = mean(&|row| row.weight / mean_weight * row.target);
            let squared = |row: &TextRow| (row.target - target_mean) * (row.target - target_mean);
            target_std = mean(&|row| row.weight / mean_weight * squared(row)).sqrt();
        }
        if !(squares + mean_weight + target_std).is_finite() {
            return Err(WorkError::Input(format!(
                "the values are too large for {TEXT_MODEL}: scale them down"
            )));
        }
        let factor = (DENSE_SQUARES / squares.max(1.0)).sqrt();
        let target_std = if target_std > 0.0 { target_std } else { 1.0 };
        let power = requested_power(fit.params).filter(|_| fit.task == Task::Regression);
        if power.is_some() {
            if rows.iter().any(|row| row.target < 0.0) {
                return Err(WorkError::Input(format!(
                    "{TEXT_MODEL} needs targets that are never negative for a deviance: use the metric rmse"
                )));
            }
            target_mean = target_mean.max(f64::MIN_POSITIVE);
        }
        Ok(Self { means, centers, factor, mean_weight, target_mean, target_std, power })
    }

    /// Returns a row with its encoded features, the constant, and the n-grams of each text.
    fn encode(&self, row: &TextRow, vocabularies: &[NgramVocabulary]) -> SparseRow {
        let centered = row.dense.iter().zip(&self.centers).map(|(value, center)| f64::from(*value) - center);
        let dense = centered.map(|value| value * self.factor).chain([CONSTANT]).map(|value| value as f32);
        let mut entries = Vec::from_iter((0_u32..).zip(dense).filter(|(_, value)| *value != 0.0));
        let mut first = self.centers.len() + 1;
        for (text, vocabulary) in row.texts.iter().zip(vocabularies) {
            let (found, length) = vocabulary.find(text);
            entries
                .extend(found.iter().map(|at| ((first + at) as u32, vocabulary.values[*at] / length as f32)));
            first += vocabulary.keys.len();
        }
        entries.shrink_to_fit();
        let target = match self.power {
            Some(_) => row.target / self.target_mean,
            None => (row.target - self.target_mean) / self.target_std,
        };
        SparseRow {
            entries,
            target: target as f32,
            weight: (row.weight / self.mean_weight).max(MIN_WEIGHT) as f32,
            split: row.split,
        }
    }
}

pub(super) fn train(fit: &Fit) -> Result<TextModel, WorkError> {
    let rows = sample::read(fit)?;
    if rows.is_empty() {
        return Err(WorkError::Input("there are no rows to train on".into()));
    }
    let scaling = Scaling::new(fit, &rows)?;
    let positions = fit.rows.text_positions();
    let vocabularies = choose_vocabularies(fit, &rows, positions.len())?;
    let mut encoded = Vec::with_capacity(rows.len());
    for part in rows.chunks(256) {
        fit.check_interrupt()?;
        encoded.extend(part.iter().map(|row| scaling.encode(row, &vocabularies)));
    }
    let width = fit.rows.width();
    let features = width + 1 + vocabularies.iter().map(|vocabulary| vocabulary.keys.len()).sum::<usize>();
    let table = SparseTable {
        offsets: offsets(fit.classes, &encoded),
        rows: encoded,
        features,
        power: scaling.power,
    };
    let given = Some(fit.params.float("C")).filter(|c| *c > 0.0).map(|c| c.max(1e-9));
    let (coefficients, [offset_factor, factor]) = fit_table(fit, &table, given)?;
    let (link, origin, unit) = match (scaling.power, fit.task) {
        (Some(power), _) => {
            (Link::Log, libm::log(scaling.target_mean) + table.log_shift(power, &coefficients, factor), 1.0)
        }
        (None, Task::Regression) => (Link::Identity, scaling.target_mean, scaling.target_std),
        (None, Task::Classification) => (Link::Logit, 0.0, 1.0),
    };
    let SparseTable { offsets, .. } = table;

    // A model of two classes has one output, which is the difference between their scores.
    let of_output = |scores: &[f32], output: usize| match scores {
        [first, second] => f64::from(second - first),
        _ => f64::from(scores[output]),
    };
    let coefficient = |feature: usize, output: usize| {
        factor * unit * of_output(&coefficients[feature * offsets.len()..][..offsets.len()], output)
    };
    let outputs = outputs(fit.classes);
    let mut intercepts = Vec::from_iter((0..outputs).map(|output| {
        origin + offset_factor * of_output(&offsets, output) + CONSTANT * coefficient(width, output)
    }));
    let mut terms = Vec::new();
    for (feature, (mean, center)) in scaling.means.iter().zip(&scaling.centers).enumerate() {
        let weights =
            Vec::from_iter((0..outputs).map(|output| scaling.factor * coefficient(feature, output)));
        intercepts.iter_mut().zip(&weights).for_each(|(intercept, weight)| *intercept -= weight * center);
        let importance = weights.iter().map(|weight| weight.abs()).sum::<f64>() / outputs as f64;
        terms.push(Term { first_output: 0, weights, mean: *mean, importance });
    }
    let mut ngrams = Vec::new();
    let mut first = width + 1;
    for (text, vocabulary) in vocabularies.into_iter().enumerate() {
        let scores =
            NgramScores::new(vocabulary, outputs, |ngram, output| coefficient(first + ngram, output));
        first += scores.vocabulary.keys.len();
        let at = positions[text] + text * outputs;
        terms.splice(at..at, score_terms(&scores, &rows[..rows.len().min(BACKGROUND_ROWS)], text));
        ngrams.push(scores);
    }
    Ok(TextModel { link, intercepts, terms, ngrams })
}

fn choose_vocabularies(fit: &Fit, rows: &[TextRow], texts: usize) -> Result<Vec<NgramVocabulary>, WorkError> {
    let limit = max_ngrams(fit.params, fit.classes) / texts.max(1);
    // Counting ends before the rows are encoded, so it can use their memory. A key has 8 bytes, in a vector that grows.
    let max_counted = (sample::budget(fit.params) / 40.0) as usize;
    let vocabulary = |text: usize| {
        let all = Vec::from_iter(rows.iter().map(|row| row.texts[text].as_str()));
        NgramVocabulary::new(&all, sample::has_chars(fit.params), limit, max_counted, fit.interrupt())
    };
    (0..texts).map(vocabulary).collect()
}

/// Returns [`SparseTable::offsets`].
fn offsets(classes: usize, rows: &[SparseRow]) -> Vec<f32> {
    if classes == 0 {
        return vec![0.0];
    }
    // A class may have no rows.
    let mut totals = vec![0.1; classes];
    rows.iter().for_each(|row| totals[row.target as usize] += f64::from(row.weight));
    totals.iter().map(|total| libm::log(total * classes as f64 / rows.len() as f64) as f32).collect()
}

/// Returns the terms that add the scores of a text to the outputs. The importance of a score is its standard deviation.
fn score_terms(scores: &NgramScores, rows: &[TextRow], text: usize) -> Vec<Term> {
    let mut moments = vec![(0.0, 0.0); scores.outputs];
    for row in rows {
        for ((mean, square), score) in moments.iter_mut().zip(scores.scores(&row.texts[text])) {
            *mean += score / rows.len() as f64;
            *square += score * score / rows.len() as f64;
        }
    }
    let term = |(first_output, (mean, square)): (usize, (f64, f64))| Term {
        first_output,
        weights: vec![1.0],
        mean,
        importance: (square - mean * mean).max(0.0).sqrt(),
    };
    moments.into_iter().enumerate().map(term).collect()
}
