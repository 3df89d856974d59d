//! The plot of a study: trials in parallel coordinates (Inselberg 1985), and hyperparameter importance.

use std::collections::{BTreeMap, BTreeSet};

use dml_core::{Value, sort::SharedSort};

use super::{
    Frame,
    svg::{Anchor, Svg, truncate},
};
use crate::search::{IMPORTANCE_CAVEAT, Trial};

/// Maximum number of trials to draw. The best ones are kept.
const MAX_TRIALS: usize = 300;

/// The best one in this many trials is highlighted.
const HIGHLIGHT_ONE_IN: usize = 10;

/// Position, below the axis, for a trial whose algorithm does not have that hyperparameter.
const ABSENT_POSITION: f64 = -0.07;

/// Maximum number of hyperparameters to show.
const MAX_AXES: usize = 10;

const TRIALS_FRAME: Frame = Frame { x: 78.0, y: 74.0, width: 752.0, height: 320.0 };
const BARS_FRAME: Frame = Frame { x: 300.0, y: 504.0, width: 520.0, height: 20.0 };

/// An axis that maps the values of a hyperparameter or metric to positions from 0 to 1.
struct ParallelAxis {
    name: String,
    /// The minimum and maximum of a numeric axis, and a flag for a log scale.
    range: Option<(f64, f64, bool)>,
    /// The values of a categorical axis, from bottom to top.
    categories: Vec<String>,
}

/// Renders a study as SVG. `trials` must be sorted best first. Returns `None` if fewer than two trials have a
/// score.
pub fn draw_study(
    title: &str,
    metric: &str,
    trials: &[Trial],
    importance: &BTreeMap<String, f64>,
) -> Option<String> {
    let scored: Vec<&Trial> = trials.iter().filter(|trial| trial.score.is_some()).take(MAX_TRIALS).collect();
    if scored.len() < 2 {
        return None;
    }
    let names: BTreeSet<&String> = scored.iter().flat_map(|trial| trial.params.0.keys()).collect();
    let axes = names.into_iter().filter_map(|name| ParallelAxis::for_param(name, &scored)).take(MAX_AXES);
    let scores: Vec<f64> = scored.iter().filter_map(|trial| trial.score).collect();
    let axes: Vec<ParallelAxis> = axes.chain([ParallelAxis::numeric(metric, &scores)]).collect();
    let mut shares: Vec<_> = importance.iter().collect();
    shares.shared_sort_by(|a, b| b.1.total_cmp(a.1));
    shares.truncate(MAX_AXES);
    let bars_height = if shares.is_empty() { 0.0 } else { 56.0 + BARS_FRAME.height * shares.len() as f64 };
    let mut svg = Svg::new(908.0, 464.0 + bars_height, title);
    svg.text(TRIALS_FRAME.x, 30.0, Anchor::Start, "title", title);
    let project = |axis: usize, position: f64| {
        let x = TRIALS_FRAME.x + TRIALS_FRAME.width * axis as f64 / (axes.len() - 1).max(1) as f64;
        [x, TRIALS_FRAME.y + TRIALS_FRAME.height * (1.0 - position)]
    };
    let best = scored.len().div_ceil(HIGHLIGHT_ONE_IN);
    // Draw the best trials last, so that they are on top.
    for (rank, trial) in scored.iter().enumerate().rev() {
        let class = if rank < best { "curve c1" } else { "trial" };
        let points = axes.iter().enumerate().map(|(a, axis)| {
            let position = match a + 1 == axes.len() {
                true => trial.score.and_then(|score| axis.position(&Value::Float(score))),
                false => trial.params.0.get(&axis.name).and_then(|value| axis.position(value)),
            };
            project(a, position.unwrap_or(ABSENT_POSITION))
        });
        svg.path(class, points);
    }
    for (a, axis) in axes.iter().enumerate() {
        svg.line("frame axis", project(a, 0.0), project(a, 1.0));
        let [x, bottom] = project(a, 0.0);
        // Stagger the names, so that long ones do not overlap.
        svg.text(x, bottom + 40.0 + 16.0 * (a % 2) as f64, Anchor::Middle, "head", &truncate(&axis.name, 24));
        for (position, label) in axis.ticks() {
            let [x, y] = project(a, position);
            let (y, anchor) = match position {
                0.0 => (y + 15.0, Anchor::Middle),
                1.0 => (y - 6.0, Anchor::Middle),
                _ => (y + 4.0, Anchor::Start),
            };
            let x = if matches!(anchor, Anchor::Start) { x + 5.0 } else { x };
            svg.text(x, y, anchor, "faint", &truncate(&label, 16));
        }
    }
    if !shares.is_empty() {
        svg.text(TRIALS_FRAME.x, BARS_FRAME.y - 14.0, Anchor::Start, "head", "Hyperparameter importance");
        let right = TRIALS_FRAME.x + TRIALS_FRAME.width;
        svg.text(right, BARS_FRAME.y - 14.0, Anchor::End, "faint", IMPORTANCE_CAVEAT);
    }
    for (row, (name, share)) in shares.into_iter().enumerate() {
        let y = BARS_FRAME.y + BARS_FRAME.height * row as f64;
        svg.text(BARS_FRAME.x - 8.0, y + 13.0, Anchor::End, "", &truncate(name, 34));
        svg.rect("cell", [BARS_FRAME.x, y + 3.0], [BARS_FRAME.width * share.clamp(0.0, 1.0), 13.0], 0.8);
        let end = BARS_FRAME.x + BARS_FRAME.width * share.clamp(0.0, 1.0) + 6.0;
        svg.text(end, y + 13.0, Anchor::Start, "faint", &format!("{:.0} %", share * 100.0));
    }
    Some(svg.finish())
}

impl ParallelAxis {
    /// Returns the axis of a hyperparameter, or `None` if all trials have the same value.
    fn for_param(name: &str, trials: &[&Trial]) -> Option<Self> {
        let values: Vec<&Value> = trials.iter().filter_map(|trial| trial.params.0.get(name)).collect();
        if values.windows(2).all(|pair| pair[0] == pair[1]) {
            return None;
        }
        let numbers: Option<Vec<f64>> = values.iter().map(|value| number(value)).collect();
        Some(match numbers {
            Some(numbers) => Self::numeric(name, &numbers),
            None => {
                let categories: BTreeSet<String> = values.iter().map(ToString::to_string).collect();
                Self { name: name.into(), range: None, categories: categories.into_iter().collect() }
            }
        })
    }

    fn numeric(name: &str, numbers: &[f64]) -> Self {
        let low = numbers.iter().copied().fold(f64::INFINITY, f64::min);
        let high = numbers.iter().copied().fold(f64::NEG_INFINITY, f64::max);
        let log = low > 0.0 && high / low > 20.0;
        Self { name: name.into(), range: Some((low, high, log)), categories: Vec::new() }
    }

    fn position(&self, value: &Value) -> Option<f64> {
        let Some((low, high, log)) = self.range else {
            let label = value.to_string();
            let position = self.categories.iter().position(|other| *other == label)?;
            return Some(position as f64 / (self.categories.len() - 1).max(1) as f64);
        };
        let scale = |x: f64| if log { x.ln() } else { x };
        let width = scale(high) - scale(low);
        let position = (scale(number(value)?) - scale(low)) / width;
        Some(if width > 0.0 { position.clamp(0.0, 1.0) } else { 0.5 })
    }

    /// Returns the position and label of each tick.
    fn ticks(&self) -> Vec<(f64, String)> {
        if let Some((low, high, _)) = self.range {
            return vec![(0.0, format_number(low)), (1.0, format_number(high))];
        }
        let last = (self.categories.len() - 1).max(1) as f64;
        self.categories
            .iter()
            .enumerate()
            .map(|(position, label)| (position as f64 / last, label.clone()))
            .collect()
    }
}

fn number(value: &Value) -> Option<f64> {
    match value {
        Value::Int(value) => Some(*value as f64),
        Value::Float(value) => Some(*value),
        Value::Bool(_) | Value::Text(_) => None,
    }
}

/// Formats a number with about four significant digits.
fn format_number(value: f64) -> String {
    let size = value.abs();
    match () {
        () if value.fract() == 0.0 && size < 1e6 => format!("{value}"),
        () if !(1e-3..1e6).contains(&size) => format!("{value:.2e}"),
        () => {
            let digits = (3 - size.log10().floor() as i32).clamp(0, 6) as usize;
            let text = format!("{value:.digits$}");
            if text.contains('.') { text.trim_end_matches('0').trim_end_matches('.').into() } else { text }
        }
    }
}
