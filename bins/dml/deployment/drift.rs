//! `dml deployment drift`: compares recent queries with the training data.

use comfy_table::Cell;
use dml_net::{
    protocol::format::drift_level,
    view::{ColumnDrift, DriftView, Page},
};

use crate::{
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
            version.prediction.take_if(|column| column.name != feature);
        }
        if is_measured && versions.iter().flat_map(columns).next().is_none() {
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

fn columns(version: &DriftView) -> impl Iterator<Item = &ColumnDrift> {
    version.prediction.iter().chain(&version.features)
}

fn describe(console: &Console, version: &DriftView, with_distributions: bool) -> String {
    if let Some(note) = &version.note {
        return format!("{}: {note}", version.model);
    }
    let mut parts =
        vec![format!("{}: a sample of {}", version.model, counted(version.queries, "recent query"))];
    if with_distributions {
        parts.extend(columns(version).map(|column| distributions(console, column)));
    } else {
        let mut table = console.table(&["column", "psi", "drift"]);
        for column in columns(version) {
            let psi = right_aligned(format!("{:.3}", column.psi));
            table.add_row([Cell::new(&column.name), psi, Cell::new(drift_level(column.psi))]);
        }
        parts.push(table.trim_fmt());
    }
    parts.join("\n\n")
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
    format!("{}\n\nPSI {:.3}: {} drift", table.trim_fmt(), column.psi, drift_level(column.psi))
}
