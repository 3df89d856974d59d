//! Generates the table of alerts from the Prometheus rules.

use std::{fs, path::Path};

use crate::{generated, reference::sources};

#[test]
fn the_table_of_alerts_is_current() {
    let rules = fs::read_to_string("deploy/prometheus/rules.yaml").unwrap();
    let services = sources(Path::new("dml-net/services/src"));
    let mut table = String::from("| Alert | Built in | Condition | Advice |\n|---|---|---|---|\n");
    for rule in rules.split("- alert: ").skip(1) {
        let name = rule.lines().next().unwrap();
        let value = |key| rule.lines().find_map(|line| line.trim().strip_prefix(key)).expect(name);
        let mark = if services.contains(&format!("\"{name}\"")) { "✓" } else { "" };
        let advice = value("description: ").trim_matches('\'');
        table += &format!("| `{name}` | {mark} | {} | {advice} |\n", value("# "));
    }
    generated::check("docs/reference/alerts.md", "alerts", &table);
}
