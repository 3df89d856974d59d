//! Content negotiation with the `Accept` header.

use std::cmp::Reverse;

use crate::protocol::problem::Problem;

/// What a client would like to get most, of what there is (RFC 9110, section 12.5.1); of equals what it names first, and the
/// first if it does not mind.
pub(super) fn negotiate<'a>(headers: &axum::http::HeaderMap, offers: &[&'a str]) -> Result<&'a str, Problem> {
    let accept =
        headers.get(axum::http::header::ACCEPT).and_then(|value| value.to_str().ok()).unwrap_or("*/*");
    let accept = accept.to_ascii_lowercase();
    let ranges: Vec<(&str, u32)> = accept.split(',').map(range_and_weight).collect();
    let wish = |offer: &str| {
        // The range that names it most closely has the say.
        let closeness = |range: &str| match range.strip_suffix("/*") {
            None => (range == offer).then_some(2),
            Some("*") => Some(0),
            Some(family) => (offer.split('/').next() == Some(family)).then_some(1),
        };
        let naming = ranges
            .iter()
            .enumerate()
            .filter_map(|(place, (range, weight))| Some((closeness(range)?, Reverse(place), *weight)));
        naming.max().filter(|(_, _, weight)| *weight > 0).map(|(_, place, weight)| (weight, place))
    };
    let wished = offers.iter().rev().filter_map(|offer| Some((wish(offer)?, *offer)));
    wished.max_by_key(|(wish, _)| *wish).map(|(_, offer)| offer).ok_or_else(|| {
        let status = axum::http::StatusCode::NOT_ACCEPTABLE;
        Problem::new(status, "not-acceptable", format!("this can be had as {}", offers.join(" or ")))
    })
}

/// `text/csv;q=0.5` as its range and thousandths.
fn range_and_weight(text: &str) -> (&str, u32) {
    let mut parts = text.split(';').map(str::trim);
    let range = parts.next().unwrap_or_default();
    let weight = parts.find_map(|part| part.strip_prefix("q=")?.parse::<f32>().ok());
    (range, (weight.unwrap_or(1.0) * 1000.0) as u32)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clients_get_what_they_accept() {
        let accept = |value: &'static str| {
            let mut headers = axum::http::HeaderMap::new();
            headers.insert("accept", axum::http::HeaderValue::from_static(value));
            negotiate(&headers, &["application/json", "text/csv"]).ok()
        };
        assert_eq!(accept("*/*"), Some("application/json"));
        assert_eq!(accept("text/csv, */*"), Some("text/csv"));
        assert_eq!(accept("text/csv;q=0.9, */*"), Some("application/json"));
        assert_eq!(accept("application/json; q=0.1, text/csv;q=0.11"), Some("text/csv"));
        assert_eq!(accept("application/json;q=0, */*;q=0.1"), Some("text/csv"), "that one is not wanted");
        assert_eq!(accept("text/*"), Some("text/csv"));
        assert_eq!(accept("image/png, application/json;q=0"), None);
    }
}
