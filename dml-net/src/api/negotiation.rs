//! Content negotiation with the `Accept` header.

use std::cmp::Reverse;

use axum::http::HeaderMap;
use dml_compute::table::OutputFormat;
use dml_core::ErrorCode;
use dml_net_protocol::problem::Problem;

use super::table_query::TableQuery;

/// Returns the offered media type that the client prefers (RFC 9110, section 12.5.1).
///
/// Ties go to the type that `Accept` lists first, then to the first offer.
pub(crate) fn negotiate<'a>(headers: &HeaderMap, offers: &[&'a str]) -> Result<&'a str, Problem> {
    let accept =
        headers.get(axum::http::header::ACCEPT).and_then(|value| value.to_str().ok()).unwrap_or("*/*");
    let accept = accept.to_ascii_lowercase();
    let ranges: Vec<(&str, u32)> = accept.split(',').map(parse_media_range).collect();
    let preference = |offer: &str| {
        // The most specific matching range determines the weight.
        let specificity = |range: &str| match range.strip_suffix("/*") {
            None => (range == offer).then_some(2),
            Some("*") => Some(0),
            Some(main_type) => (offer.split('/').next() == Some(main_type)).then_some(1),
        };
        let matching = ranges.iter().enumerate().filter_map(|(position, (range, weight))| {
            Some((specificity(range)?, Reverse(position), *weight))
        });
        matching.max().filter(|(_, _, weight)| *weight > 0).map(|(_, position, weight)| (weight, position))
    };
    let acceptable = offers.iter().rev().filter_map(|offer| Some((preference(offer)?, *offer)));
    acceptable.max_by_key(|(preference, _)| *preference).map(|(_, offer)| offer).ok_or_else(|| {
        Problem::of(
            ErrorCode::NotAcceptable,
            format!("this resource is available as {}", offers.join(" or ")),
        )
    })
}

/// Returns the format that the client prefers. Without a preference, that is `default`.
pub(crate) fn negotiate_format(headers: &HeaderMap, default: OutputFormat) -> Result<OutputFormat, Problem> {
    let mut formats = [&OutputFormat::ALL[..], &[OutputFormat::Xlsx]].concat();
    formats.sort_by_key(|format| *format != default);
    let chosen = negotiate(headers, &Vec::from_iter(formats.iter().map(|format| format.media_type())))?;
    Ok(formats.into_iter().find(|format| format.media_type() == chosen).unwrap_or(default))
}

/// Returns the format of a download: that of the parameter `format`, which a link can set, or else the preferred one.
pub(crate) fn download_format(headers: &HeaderMap, extension: Option<&str>) -> Result<OutputFormat, Problem> {
    let Some(extension) = extension else { return negotiate_format(headers, OutputFormat::Csv) };
    OutputFormat::from_extension(extension).ok_or_else(|| {
        Problem::of(
            ErrorCode::BadQuery,
            "the format must be csv, tsv, xlsx, json, ndjson, parquet or feather",
        )
    })
}

/// Like [`download_format`], for a route that has always ignored unknown parameters. Anything but one known `format` is ignored.
pub(crate) fn lenient_download_format(
    headers: &HeaderMap,
    query: &TableQuery,
) -> Result<OutputFormat, Problem> {
    let named = query.get("format").ok().flatten().and_then(OutputFormat::from_extension);
    named.map_or_else(|| negotiate_format(headers, OutputFormat::Csv), Ok)
}

/// Parses an element such as `text/csv;q=0.5` into its media range and its weight in thousandths.
fn parse_media_range(text: &str) -> (&str, u32) {
    let mut parts = text.split(';').map(str::trim);
    let range = parts.next().unwrap_or_default();
    let weight = parts.find_map(|part| part.strip_prefix("q=")?.parse::<f32>().ok());
    (range, (weight.unwrap_or(1.0) * 1000.0) as u32)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn picks_the_preferred_media_type() {
        let accept = |value: &'static str| {
            let mut headers = HeaderMap::new();
            headers.insert("accept", axum::http::HeaderValue::from_static(value));
            negotiate(&headers, &["application/json", "text/csv"]).ok()
        };
        assert_eq!(accept("*/*"), Some("application/json"));
        assert_eq!(accept("text/csv, */*"), Some("text/csv"));
        assert_eq!(accept("text/csv;q=0.9, */*"), Some("application/json"));
        assert_eq!(accept("application/json; q=0.1, text/csv;q=0.11"), Some("text/csv"));
        assert_eq!(accept("application/json;q=0, */*;q=0.1"), Some("text/csv"), "q=0 excludes a type");
        assert_eq!(accept("text/*"), Some("text/csv"));
        assert_eq!(accept("image/png, application/json;q=0"), None);
    }
}
