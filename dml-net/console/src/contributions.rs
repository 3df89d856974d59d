//! The prediction for one row: the likeliest classes, and a chart of the features' contributions.

use std::collections::BTreeMap;

use dml_compute::explain::{Explanation, Scale};
use dml_net_protocol::format::{abbreviate, plain_value};
use maud::{Markup, html};
use serde_json::{Map, Value as Json};

use crate::format;

/// The prefix of the output columns that hold the probability of a class.
pub(super) const PROBABILITY_PREFIX: &str = "probability_";

/// Maximum number of classes whose probability is shown.
const MAX_CLASSES: usize = 3;

/// Maximum number of features with their own bar.
const MAX_BARS: usize = 8;

/// Maximum number of characters of a feature's value in a label.
const VALUE_CHARS: usize = 40;

/// The length of the longest bar. The chart has this much space on each side of its axis.
const BAR_WIDTH: f64 = 110.0;

/// Renders the output `row` of a model, and its explanation if it has one. `values` has the text of each feature.
pub(super) fn prediction(target: &str, row: &Map<String, Json>, values: &BTreeMap<String, String>) -> Markup {
    let predicted = row.get("prediction").unwrap_or(&Json::Null);
    let mut classes = with_prefix(row, PROBABILITY_PREFIX);
    let predicted = predicted
        .as_f64()
        .filter(|_| classes.is_empty())
        .map_or_else(|| plain_value(predicted), format::number);
    classes.truncate(MAX_CLASSES);
    html! {
        table { tbody {
            tr.predicted { th scope="row" { (target) } td colspan="2" { (predicted) } }
        } }
        @if !classes.is_empty() { table { tbody {
            @for (class, probability) in &classes {
                tr { th scope="row" { "P(" (class) ")" } td.number { (format!("{:.1}%", 100.0 * probability)) } td { (format::bar(*probability)) } }
            }
        } } }
        @if let Some(base) = row.get(Explanation::BASE_COLUMN).and_then(Json::as_f64) {
            (explanation(row, base, values))
        }
    }
}

fn explanation(row: &Map<String, Json>, base: f64, values: &BTreeMap<String, String>) -> Markup {
    let bars = largest_contributions(row);
    let total = base + bars.iter().map(|(_, value)| value).sum::<f64>();
    let longest = bars.iter().map(|(_, value)| value.abs()).fold(f64::MIN_POSITIVE, f64::max);
    let text = |column: &str| row.get(column).and_then(Json::as_str);
    let label = |feature: &str| match values.get(feature).map(|value| value.trim()) {
        Some("") => format!("{feature} is missing"),
        Some(value) => format!("{feature} = {}", abbreviate(value, VALUE_CHARS)),
        None => feature.into(),
    };
    html! {
        h3 { "Contributions to the " (scale_name(text(Explanation::SCALE_COLUMN).unwrap_or_default()))
            @if let Some(class) = text(Explanation::CLASS_COLUMN) { " of " (class) } }
        table.contributions { tbody {
            tr.muted { th scope="row" { "Base value" } td.number { (format::number(base)) } td {} }
            @for (name, value) in &bars {
                tr { th scope="row" title=(label(name)) { (label(name)) }
                    td.number { @if *value > 0.0 { "+" } (format::number(*value)) }
                    td { (signed_bar(value / longest)) } }
            }
            tr { th scope="row" { strong { "Total" } } td.number { strong { (format::number(total)) } } td {} }
        } }
        @for (feature, words) in top_words(row) {
            p { "Words of " strong { (feature) } " with the largest effects: " (words) }
        }
    }
}

/// Returns each free-text feature whose words have an effect, with their list.
fn top_words(row: &Map<String, Json>) -> Vec<(&str, &str)> {
    let lists = row
        .iter()
        .filter_map(|(column, value)| column.strip_prefix(Explanation::WORDS_PREFIX).zip(value.as_str()));
    lists.filter(|(_, words)| !words.is_empty()).collect()
}

fn scale_name(scale: &str) -> &'static str {
    let names = [
        (Scale::LogValue, "logarithm of the prediction"),
        (Scale::RawScore, "raw score"),
        (Scale::Margin, "margin"),
        (Scale::Log1pValue, "logarithm of 1 plus the prediction"),
        (Scale::Probability, "probability"),
        (Scale::LogOdds, "log-odds"),
        (Scale::Logit, "logit"),
    ];
    names.into_iter().find(|(known, _)| known.name() == scale).map_or("prediction", |(_, name)| name)
}

/// Returns the numbers in the columns that start with `prefix`, by decreasing magnitude, with the rest of each name.
fn with_prefix(row: &Map<String, Json>, prefix: &str) -> Vec<(String, f64)> {
    let entry =
        |(column, value): (&String, &Json)| Some((column.strip_prefix(prefix)?.to_owned(), value.as_f64()?));
    let mut entries: Vec<(String, f64)> = row.iter().filter_map(entry).collect();
    entries.sort_by(|a, b| b.1.abs().total_cmp(&a.1.abs()));
    entries
}

/// Returns the contributions by decreasing magnitude. Those beyond [`MAX_BARS`] are summed into a last one.
fn largest_contributions(row: &Map<String, Json>) -> Vec<(String, f64)> {
    let mut bars = with_prefix(row, Explanation::CONTRIBUTION_PREFIX);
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
    fn the_words_of_a_text_are_shown_as_text() {
        let row = serde_json::json!({
            "prediction": 3.0, "base_value": 1.0, "contribution_body": 2.0, "contribution_title": 0.0,
            "top_words_body": "'<b>' +2", "top_words_title": "",
        });
        let page = prediction("y", row.as_object().unwrap(), &BTreeMap::new()).into_string();
        assert!(page.contains("Words of <strong>body</strong>") && page.contains("&lt;b&gt;"), "{page}");
        assert_eq!(page.matches("Words of").count(), 1);
    }

    #[test]
    fn small_contributions_share_the_last_bar() {
        let signed = |size: i32| if size % 2 == 0 { size } else { -size };
        let row = (1..=15).map(|size| (format!("contribution_f{size}"), Json::from(signed(size)))).collect();
        let bars = largest_contributions(&row);
        assert_eq!(bars[..2], [("f15".into(), -15.0), ("f14".into(), 14.0)]);
        assert_eq!(bars[MAX_BARS..], [("7 other features".into(), -4.0)]);
    }
}
