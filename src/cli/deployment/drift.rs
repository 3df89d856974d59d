//! `dml deployment drift`: compares recent queries with the training data.

use comfy_table::Cell;
use dml_net::{
    protocol::format::{abbreviate, ago, count, utc_time},
    view::{ColumnDrift, DriftView, Page},
};

use crate::cli::{
    chart,
    connect::{Session, quote},
    console::{Console, counted, right_aligned},
    error::CliError,
};

/// The width of the longest bar of a distribution, in characters.
const BAR_WIDTH: usize = 16;

pub(super) async fn run(session: &Session<'_>, name: &str, feature: Option<&str>) -> Result<(), CliError> {
    let console = session.console;
    let mut versions = session.client.drift(name).await?;
    let list = format!("{} deployment drift {}", session.connection.command_prefix(), quote(name));
    if let Some(feature) = feature {
        let is_measured = versions.iter().any(|version| !version.features.is_empty());
        for version in &mut versions {
            version.features.retain(|column| column.name == feature);
            version.probabilities.retain(|column| column.name == feature);
            version.prediction.take_if(|column| column.name != feature);
        }
        if is_measured && versions.iter().flat_map(DriftView::columns).next().is_none() {
            return Err(CliError::not_found(format!("{name} has no feature '{feature}'"))
                .hint(format!("`{list}` lists its features")));
        }
    }
    let page = Page { items: versions, next_cursor: None };
    console.show(&page, || {
        let sections = page.items.iter().map(|version| describe(console, version, feature.is_some()));
        let text = sections.collect::<Vec<_>>().join("\n\n");
        if text.is_empty() { format!("{name} is undeployed") } else { text }
    })?;
    let largest = page.items.iter().find_map(|version| version.features.first());
    if let Some(largest) = largest.filter(|_| feature.is_none() && !console.json) {
        console.eprint(&format!(
            "\nCompare the distributions with\n  {list} --feature {}",
            quote(&largest.name)
        ));
    }
    Ok(())
}

pub(super) async fn history(session: &Session<'_>, name: &str, days: u32) -> Result<(), CliError> {
    let console = session.console;
    let page = Page { items: session.client.drift_history(name, days).await?, next_cursor: None };
    console.show(&page, || {
        if page.items.is_empty() {
            return format!("no drift of {name} was measured within {}", counted(u64::from(days), "day"));
        }
        let mut table = console
            .table(&["from", "version", "queries", "output psi", "largest feature psi", "drifted"])
            .optional(&["queries", "largest feature psi"]);
        for point in &page.items {
            table.add_row([
                Cell::new(utc_time(point.since_ms)),
                Cell::new(&point.model),
                right_aligned(count(point.queries)),
                right_aligned(format!("{:.3}", point.prediction_psi)),
                right_aligned(format!("{:.3}", point.features.values().copied().fold(0.0, f64::max))),
                Cell::new(abbreviate(&point.drifted.join(", "), 60)),
            ]);
        }
        table.to_string()
    })
}

fn describe(console: &Console, version: &DriftView, with_distributions: bool) -> String {
    if let Some(note) = &version.note {
        return format!("{}: {note}", version.model);
    }
    let latest = version.until_ms.map(|time| format!(", the last {}", ago(time))).unwrap_or_default();
    let mut parts =
        vec![format!("{}: a sample of {}{latest}", version.model, counted(version.queries, "recent query"))];
    if version.provisional {
        parts.push(
            "Provisional drift: the queries have changed, but may be part of a sorted table.\n\
             An alarm follows if the change lasts."
                .into(),
        );
    }
    if with_distributions {
        parts.extend(version.columns().map(|column| distributions(console, column)));
    } else {
        let mut table = console.table(&["column", "psi", "drift", "noise", "importance"]);
        for column in version.columns() {
            table.add_row([
                Cell::new(&column.name),
                right_aligned(format!("{:.3}", column.psi)),
                Cell::new(format!("{}{}", column.level(), note_suffix(column))),
                right_aligned(format!("{:.3}", column.noise)),
                right_aligned(
                    column.importance.map(|share| format!("{:.0}%", 100.0 * share)).unwrap_or_default(),
                ),
            ]);
        }
        parts.push(table.to_string());
    }
    parts.join("\n\n")
}

fn note_suffix(column: &ColumnDrift) -> String {
    column.note.as_ref().map(|note| format!(" ({note})")).unwrap_or_default()
}

fn distributions(console: &Console, column: &ColumnDrift) -> String {
    let largest = column.bins.iter().map(|bin| bin.training.max(bin.recent)).fold(0.0, f64::max);
    let cells = |share: f64| {
        [right_aligned(format!("{:.1}%", share * 100.0)), Cell::new(chart::bar(share / largest, BAR_WIDTH))]
    };
    let mut table = console.table(&[&column.name, "training", "", "recent", ""]);
    for bin in &column.bins {
        table
            .add_row([Cell::new(&bin.label)].into_iter().chain(cells(bin.training)).chain(cells(bin.recent)));
    }
    format!("{table}\n\nPSI {:.3}: {} drift{}", column.psi, column.level(), note_suffix(column))
}
