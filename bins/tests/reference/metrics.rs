//! The reference for metrics, from the pages that a db node and a worker serve.

use std::collections::BTreeMap;

use super::{markdown, table};
use crate::{
    compat::metrics::{PAGES, labels},
    generated,
};

#[test]
fn the_page_is_current() {
    let [db, mut worker] = PAGES.each_ref().map(|page| rows(page));
    let (shared, db): (BTreeMap<_, _>, _) = db.into_iter().partition(|(name, _)| worker.contains_key(name));
    worker.retain(|name, _| !shared.contains_key(name));
    for (region, rows) in [("all", shared), ("db", db), ("worker", worker)] {
        let text = table(["Metric", "Type", "Description"], rows.into_values());
        generated::check("docs/reference/metrics.md", region, &text);
    }
}

/// Returns a row for each metric of a page in the text format, by name.
fn rows(page: &str) -> BTreeMap<&str, [String; 3]> {
    let mut rows = BTreeMap::new();
    for family in page.split("# HELP ").skip(1) {
        let mut lines = family.lines();
        let (name, help) = lines.next().unwrap().split_once(' ').unwrap();
        let (_, kind) = lines.next().unwrap().rsplit_once(' ').unwrap();
        let sample =
            lines.next().unwrap_or_else(|| panic!("the labels of {name} are unknown: give it a series"));
        // Every second part is a quoted value.
        let parts = labels(sample).unwrap_or_default().split('"').step_by(2);
        let mut names: Vec<&str> = parts.map(|part| part.trim_matches([',', '='])).collect();
        names.retain(|label| !["", "le"].contains(label));
        let series =
            if names.is_empty() { format!("`{name}`") } else { format!("`{name}{{{}}}`", names.join(",")) };
        rows.insert(name, [series, kind.into(), markdown(help)]);
    }
    rows
}
