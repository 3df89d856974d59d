//! HTML formatting helpers and inline charts, in addition to [`dml_net_protocol::format`].

use dml_compute::table::OutputFormat;
use dml_core::{Digest, training::State};
use dml_net_protocol::view::DatasetView;
use maud::{Markup, html};

pub(super) use dml_net_protocol::format::{
    ago, count, counted, evaluated_rows, metric, number, rate, size, span,
};

/// Formats a fraction as a percentage, such as `12%`.
pub(super) fn percent(fraction: f64) -> String {
    format!("{:.0}%", fraction * 100.0)
}

/// Returns the name, or the short ID if there is none.
pub(super) fn name(name: Option<&str>, id: &Digest) -> String {
    name.map_or_else(|| id.short(), Into::into)
}

/// Renders a short ID, with the full ID as its tooltip.
pub(super) fn id(id: &Digest) -> Markup {
    html! { code title=(id) { (id.short()) } }
}

/// Renders a state as a badge whose label does not rely on color.
pub(super) fn state(state: State) -> Markup {
    let (label, class) = match state {
        State::Queued => ("queued", "idle"),
        State::Running => ("running", "busy"),
        State::Succeeded => ("succeeded", "good"),
        State::Failed => ("failed", "bad"),
        State::Cancelled => ("cancelled", "idle"),
    };
    badge(label, class)
}

/// Renders a badge. `class` is `good`, `bad`, `busy` or `idle`.
pub(super) fn badge(label: &str, class: &str) -> Markup {
    html! { span class={ "badge " (class) } { (label) } }
}

/// Renders a progress bar for a fraction from 0 to 1.
pub(super) fn progress(fraction: f64) -> Markup {
    html! { progress max="1" value=(format!("{fraction:.3}")) { (percent(fraction)) } " " span.muted { (percent(fraction)) } }
}

/// Renders a small bar chart, scaled to the largest value.
pub(super) fn bars(heights: &[f64], label: &str) -> Markup {
    let max = heights.iter().copied().fold(f64::MIN_POSITIVE, f64::max);
    let step = 120.0 / heights.len().max(1) as f64;
    html! {
        svg.bars viewBox="0 0 120 28" width="120" height="28" role="img" aria-label=(label) {
            @for (i, height) in heights.iter().enumerate() {
                @let bar_height = height / max * 27.0 + if *height > 0.0 { 1.0 } else { 0.0 };
                rect x=(format!("{:.1}", i as f64 * step)) y=(format!("{:.1}", 28.0 - bar_height))
                    width=(format!("{:.1}", (step - 1.0).max(0.5))) height=(format!("{bar_height:.1}")) {}
            }
        }
    }
}

/// Renders a horizontal bar for a fraction from 0 to 1.
pub(super) fn bar(fraction: f64) -> Markup {
    let bar_width = format!("{:.1}", fraction.clamp(0.0, 1.0) * 200.0);
    html! { svg.bars viewBox="0 0 200 12" width="200" height="12" aria-hidden="true" { rect width=(bar_width) height="12" {} } }
}

/// Returns `true` if a table is within Excel's limits.
pub(super) fn fits_workbook(dataset: &DatasetView) -> bool {
    OutputFormat::Xlsx.check_size(dataset.rows, dataset.columns.len()).is_ok()
}

/// Returns `true` if a narrow table with this many rows is within Excel's limits.
pub(super) fn fits_worksheet(rows: u64) -> bool {
    OutputFormat::Xlsx.check_size(rows, 0).is_ok()
}

/// Renders the link that downloads a table as a workbook.
pub(super) fn workbook_link(path: &str, name: &str) -> Markup {
    html! { a.button.secondary href={ (path) "?format=xlsx" } download={ (name) ".xlsx" } { "Download workbook" } }
}

/// Renders the links that download a table as CSV. The first is safe to open in a spreadsheet.
pub(super) fn csv_links(path: &str, name: &str) -> Markup {
    html! {
        a.button.secondary href={ (path) "?escape=formulas" } download={ (name) ".csv" }
            title="Text that a spreadsheet would run as a formula starts with an apostrophe" { "Download CSV" }
        a.button.secondary href=(path) download={ (name) ".csv" } title="The exact values, for programs" { "Download unescaped CSV" }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn user_input_is_escaped() {
        let markup = badge("<script>alert(1)</script>", "good").into_string();
        assert!(!markup.contains("<script>"), "{markup}");
    }
}
