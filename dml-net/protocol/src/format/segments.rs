//! Formats scores by segment, for the terminal and the console.

use dml_compute::metrics::{Breakdown, Segment};

use super::number;

/// The name and the heading of each metric, in the order of the columns.
const METRICS: [(&str, &str); 7] = [
    ("rmse", "RMSE"),
    ("mae", "MAE"),
    ("accuracy", "accuracy"),
    ("bias", "bias"),
    ("false_positive_rate", "false pos."),
    ("false_negative_rate", "false neg."),
    ("coverage", "coverage"),
];

/// Returns the name and the heading of each metric that any segment has.
pub fn columns(breakdowns: &[&Breakdown]) -> Vec<(&'static str, &'static str)> {
    let segments = || breakdowns.iter().flat_map(|breakdown| &breakdown.segments);
    METRICS
        .into_iter()
        .filter(|(name, _)| segments().any(|segment| segment.metrics.contains_key(*name)))
        .collect()
}

/// Returns a metric and its interval. Either is empty if the segment lacks it.
pub fn cell(segment: &Segment, name: &str) -> [String; 2] {
    // The bias of a classifier is a difference of shares.
    let is_share = name == "coverage" || segment.metrics.contains_key("accuracy");
    let unit = if is_share { " %" } else { "" };
    let digits = |value: f64| if is_share { format!("{:.1}", value * 100.0) } else { number(value) };
    let value = segment.metrics.get(name).map(|value| format!("{}{unit}", digits(*value)));
    let interval =
        segment.intervals.get(name).map(|[low, high]| format!("{} to {}", digits(*low), digits(*high)));
    [value.unwrap_or_default(), interval.unwrap_or_default()]
}

/// Explains the columns of a breakdown.
pub fn legend(breakdown: &Breakdown) -> String {
    let mut sentences = Vec::new();
    let any_segment = |test: fn(&Segment) -> bool| breakdown.segments.iter().any(test);
    if any_segment(|segment| !segment.intervals.is_empty()) {
        sentences.push("Ranges below the scores are 95 % intervals.".to_string());
    }
    if let Some(class) = &breakdown.positive {
        sentences.push(format!(
            "The positive class is '{class}', and the bias is its mean probability minus its share. False positives are \
             a share of the negative rows, and false negatives of the positive ones."
        ));
    } else if any_segment(|segment| segment.metrics.contains_key("bias")) {
        sentences.push("The bias is the mean prediction minus the mean target.".into());
    }
    if let Some(coverage) = breakdown.coverage {
        sentences.push(format!(
            "The coverage is that of the {} % prediction intervals.",
            number(coverage * 100.0)
        ));
    }
    if let Some(weight) = &breakdown.weight {
        sentences.push(format!("Rows are weighted by '{weight}'."));
    }
    sentences.join(" ")
}
