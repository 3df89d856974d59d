//! The result of a model page's test prediction, with a chart of the features' contributions.

use dml_compute::explain::{Explanation, Scale};
use maud::{Markup, html};
use serde_json::{Map, Value as Json};

use super::{dataset_detail::cell, format};

/// Maximum number of features with their own bar.
const MAX_BARS: usize = 12;

/// The length of the longest bar. The chart has this much space on each side of its axis.
const BAR_WIDTH: f64 = 110.0;

/// Renders a predicted row, and its explanation if it has one.
pub(super) fn prediction(row: &Map<String, Json>) -> Markup {
    let is_prediction = |name: &str| name == "prediction" || name.starts_with("probability_");
    let columns: Vec<_> = row.iter().filter(|(name, _)| is_prediction(name)).collect();
    html! {
        table {
            thead { tr { @for (name, _) in &columns { th { (name.strip_prefix("probability_").unwrap_or(name)) } } } }
            tbody { tr { @for (_, value) in &columns { (cell(value)) } } }
        }
        @if let Some(base) = row.get(Explanation::BASE_COLUMN).and_then(Json::as_f64) {
            (explanation(row, base))
        }
    }
}

fn explanation(row: &Map<String, Json>, base: f64) -> Markup {
    let bars = largest_contributions(row);
    let total = base + bars.iter().map(|(_, value)| value).sum::<f64>();
    let longest = bars.iter().map(|(_, value)| value.abs()).fold(f64::MIN_POSITIVE, f64::max);
    let text = |column: &str| row.get(column).and_then(Json::as_str);
    html! {
        h3 { "Contributions to the " (scale_name(text(Explanation::SCALE_COLUMN).unwrap_or_default()))
            @if let Some(class) = text(Explanation::CLASS_COLUMN) { " of " (class) } }
        table.contributions { tbody {
            tr.muted { th scope="row" { "Base value" } td.number { (format::number(base)) } td {} }
            @for (name, value) in &bars {
                tr { th scope="row" { (name) }
                    td.number { @if *value > 0.0 { "+" } (format::number(*value)) }
                    td { (signed_bar(value / longest)) } }
            }
            tr { th scope="row" { strong { "Total" } } td.number { strong { (format::number(total)) } } td {} }
        } }
    }
}

fn scale_name(scale: &str) -> &'static str {
    let names = [
        (Scale::LogValue, "logarithm of the prediction"),
        (Scale::Probability, "probability"),
        (Scale::LogOdds, "log-odds"),
        (Scale::Logit, "logit"),
    ];
    names.into_iter().find(|(known, _)| known.name() == scale).map_or("prediction", |(_, name)| name)
}

/// Returns the contributions by decreasing magnitude. Those beyond [`MAX_BARS`] are summed into a last one.
fn largest_contributions(row: &Map<String, Json>) -> Vec<(String, f64)> {
    let contribution = |(column, value): (&String, &Json)| {
        Some((column.strip_prefix(Explanation::CONTRIBUTION_PREFIX)?.to_owned(), value.as_f64()?))
    };
    let mut bars: Vec<(String, f64)> = row.iter().filter_map(contribution).collect();
    bars.sort_by(|a, b| b.1.abs().total_cmp(&a.1.abs()));
    if bars.len() > MAX_BARS + 1 {
        let rest = bars.split_off(MAX_BARS);
        bars.push((format!("{} other features", rest.len()), rest.iter().map(|(_, value)| value).sum()));
    }
    bars
}

/// Renders a bar for a fraction from -1 to 1.
fn signed_bar(fraction: f64) -> Markup {
    let start = format!("{:.1}", BAR_WIDTH * (1.0 + fraction.min(0.0)));
    let length = format!("{:.1}", BAR_WIDTH * fraction.abs());
    html! {
        svg.bars viewBox={ "0 0 " (2.0 * BAR_WIDTH) " 16" } width=(2.0 * BAR_WIDTH) height="16" aria-hidden="true" {
            rect.negative[fraction < 0.0] x=(start) y="2" width=(length) height="12" {}
            rect.axis x=(BAR_WIDTH - 0.5) width="1" height="16" {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn small_contributions_share_the_last_bar() {
        let signed = |size: i32| if size % 2 == 0 { size } else { -size };
        let row = (1..=15).map(|size| (format!("contribution_f{size}"), Json::from(signed(size)))).collect();
        let bars = largest_contributions(&row);
        assert_eq!(bars[..2], [("f15".into(), -15.0), ("f14".into(), 14.0)]);
        assert_eq!(bars[MAX_BARS..], [("3 other features".into(), -2.0)]);
    }
}
