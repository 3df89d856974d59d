//! Rounds the edges in the labels of a column's drift bins.

/// Edges of up to this length, such as 19.99, stay exact, because many rows may have that very value.
const SHORT_EDGE_BYTES: usize = 5;

/// Shortens the labels of all bins of a column. Categories, dates and integers stay as they are.
pub(super) fn shorten(labels: Vec<String>) -> Vec<String> {
    let is_categorical = labels.iter().any(|label| label == "(other)");
    if is_categorical {
        return labels;
    }
    let words = labels.iter().flat_map(|label| label.split(' '));
    let edges: Vec<f64> = words.filter_map(|word| word.parse().ok()).collect();
    let shorten_word = |word: &str| round(word, &edges).unwrap_or_else(|| word.into());
    labels.iter().map(|label| Vec::from_iter(label.split(' ').map(shorten_word)).join(" ")).collect()
}

/// Returns an edge with the fewest decimals that move it by at most a tenth of its distance to zero and to any other edge.
/// Edges therefore stay distinct and in order.
fn round(word: &str, edges: &[f64]) -> Option<String> {
    let (_, fraction) = word.split_once('.').filter(|_| word.len() > SHORT_EDGE_BYTES)?;
    let edge: f64 = word.parse().ok()?;
    let gaps = edges.iter().map(|other| (other - edge).abs()).filter(|gap| *gap > 0.0);
    let tolerance = gaps.fold(edge.abs(), f64::min) / 10.0;
    let mut candidates = (0..fraction.len()).map(|decimals| format!("{edge:.decimals$}"));
    candidates.find(|text| text.parse::<f64>().is_ok_and(|rounded| (rounded - edge).abs() <= tolerance))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shortened(labels: &str) -> String {
        shorten(labels.split('|').map(String::from).collect()).join("|")
    }

    #[test]
    fn edges_keep_only_the_digits_that_tell_them_apart() {
        assert_eq!(
            shortened("< 0.025465|≤ 0.0705851|0.0705851 to 0.320507|0.320507 to 0.508597|> 0.508597"),
            "< 0.025|≤ 0.07|0.07 to 0.32|0.32 to 0.5|> 0.5"
        );
        assert_eq!(shortened("≤ -1234.56|0.999912 to 0.999987"), "≤ -1235|0.99991 to 0.99999");
    }

    #[test]
    fn categories_dates_integers_and_short_edges_are_unchanged() {
        for labels in [
            "0.123456 to 0.654321|(other)",
            "≤ 2024-01-31T10:00:00.125",
            "≤ 1234567",
            "9.99 to 19.99|(missing)",
        ] {
            assert_eq!(shortened(labels), labels);
        }
    }
}
