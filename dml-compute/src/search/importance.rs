//! Hyperparameter importance: the share of the variation in trial scores that each hyperparameter explains.

use std::collections::BTreeMap;

use dml_core::{Dimension, StudySpec};

use super::{Trial, space};

/// Number of groups into which a range is divided.
const GROUPS: usize = 5;

/// Minimum number of completed trials for a meaningful estimate.
const MIN_TRIALS: usize = 10;

/// Returns the importance of each hyperparameter, from 0 to 1, keyed by `algorithm.hyperparameter` if the
/// study has several spaces.
///
/// Importance is η² of the score ranks across groups of the hyperparameter's values (Kruskal and Wallis 1952;
/// Tomczak and Tomczak 2014, "The need to report effect size estimates revisited"). Interactions are ignored.
/// Spaces with too few completed trials are omitted.
pub fn importance(spec: &StudySpec, trials: &[Trial]) -> BTreeMap<String, f64> {
    let mut importances = BTreeMap::new();
    for (space_index, space) in spec.spaces.iter().enumerate() {
        let is_complete =
            |trial: &&Trial| trial.space as usize == space_index && trial.rounds == trial.of_rounds;
        let scored: Vec<(&Trial, f64)> =
            trials.iter().filter(is_complete).filter_map(|trial| Some((trial, trial.score?))).collect();
        if scored.len() < MIN_TRIALS {
            continue;
        }
        let ranks = ranks(&scored.iter().map(|(_, score)| *score).collect::<Vec<_>>());
        for (name, dimension) in &space.dimensions {
            let coordinates: Vec<f64> =
                scored.iter().map(|(trial, _)| space::encode(dimension, trial.params.0.get(name))).collect();
            let key = if spec.spaces.len() == 1 { name.clone() } else { format!("{}.{name}", space.kind) };
            importances.insert(key, eta_squared(&groups(dimension, &coordinates), &ranks));
        }
    }
    importances
}

/// Returns 1-based ranks. Ties get their mean rank.
fn ranks(values: &[f64]) -> Vec<f64> {
    let mut order: Vec<usize> = (0..values.len()).collect();
    order.sort_by(|a, b| values[*a].total_cmp(&values[*b]));
    let mut ranks = vec![0.0; values.len()];
    let mut below = 0.0;
    for ties in order.chunk_by(|a, b| values[*a] == values[*b]) {
        ties.iter().for_each(|position| ranks[*position] = below + (ties.len() as f64 + 1.0) / 2.0);
        below += ties.len() as f64;
    }
    ranks
}

/// Returns each trial's group: its value if the dimension has few values, otherwise its quantile bin.
fn groups(dimension: &Dimension, coordinates: &[f64]) -> Vec<usize> {
    match space::cardinality(dimension) {
        Some(values) if values <= GROUPS as u64 => {
            coordinates.iter().map(|position| (position * values as f64) as usize).collect()
        }
        _ => ranks(coordinates)
            .into_iter()
            .map(|rank| ((rank - 1.0) * GROUPS as f64 / coordinates.len() as f64) as usize)
            .collect(),
    }
}

fn eta_squared(groups: &[usize], ranks: &[f64]) -> f64 {
    let n = ranks.len() as f64;
    let mut sums: BTreeMap<usize, (f64, f64)> = BTreeMap::new();
    for (group, rank) in groups.iter().zip(ranks) {
        let (sum, count) = sums.entry(*group).or_default();
        *sum += rank;
        *count += 1.0;
    }
    let k = sums.len() as f64;
    let mean = (n + 1.0) / 2.0;
    let variance = ranks.iter().map(|rank| (rank - mean) * (rank - mean)).sum::<f64>() / (n - 1.0);
    if variance == 0.0 || n <= k {
        return 0.0;
    }
    let between = sums.values().map(|(sum, count)| count * (sum / count - mean).powi(2)).sum::<f64>();
    let h = between / variance;
    ((h - k + 1.0) / (n - k)).clamp(0.0, 1.0)
}
