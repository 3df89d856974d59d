//! The table of `--by`.

use comfy_table::Cell;
use dml_compute::metrics::Breakdown;
use dml_core::Truncated;
use dml_net::protocol::format::segments::{cell, columns, legend};

use crate::cli::console::{Console, count, right_aligned};

/// Formats the scores of one model, or of named models in the same segments. Intervals get a line of their own.
pub(crate) fn render(console: &Console, models: &[(Option<&str>, &Breakdown)]) -> String {
    let breakdowns = Vec::from_iter(models.iter().map(|(_, breakdown)| *breakdown));
    // Only one of two models may have prediction intervals.
    let Some(main) = breakdowns.iter().max_by_key(|breakdown| breakdown.coverage.is_some()) else {
        return String::new();
    };
    let metrics = columns(&breakdowns);
    let mut headings = vec![main.column.as_str(), "rows"];
    headings.extend(models[0].0.map(|_| "model"));
    headings.extend(metrics.iter().map(|(_, heading)| *heading));
    let mut table = console.table(&headings);
    for at in 0..main.segments.len() {
        for (side, (name, breakdown)) in models.iter().enumerate() {
            let Some(segment) = breakdown.segments.get(at) else { continue };
            let mut values = match side {
                0 => vec![Cell::new(Truncated(&segment.label)), right_aligned(count(segment.rows))],
                _ => vec![Cell::new(""), right_aligned("")],
            };
            values.extend(name.map(Cell::new));
            let mut intervals = vec![Cell::new(""); values.len()];
            for (metric, _) in &metrics {
                let [value, interval] = cell(segment, metric);
                values.push(right_aligned(value));
                intervals.push(right_aligned(interval));
            }
            table.add_row(values);
            if !segment.intervals.is_empty() {
                table.add_row(intervals);
            }
        }
    }
    format!("\n{table}\n\n{}", console.wrap(&legend(main)))
}
