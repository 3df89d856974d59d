//! `dml deployment compare`: the disagreement of two versions, and a paired test of each metric.

use comfy_table::Cell;
use dml_net::view::{VersionComparison, VersionComparisonQuery};

use crate::{
    args::VersionComparisonArgs,
    connect::Session,
    console::{Console, count, field_list, number, right_aligned},
    error::CliError,
};

pub(super) async fn run(session: &Session<'_>, args: VersionComparisonArgs) -> Result<(), CliError> {
    let console = session.console;
    let mut query = VersionComparisonQuery::default();
    query.challenger = args.challenger;
    query.champion = args.champion;
    query.since = args.since;
    query.until = args.until;
    let spinner = crate::progress::spinner(console, "reading the prediction log".to_string());
    let comparison = session.client.compare_versions(&args.name, &query).await?;
    drop(spinner);
    console.notes(&comparison.notes);
    console.show(&comparison, || describe(console, &comparison))
}

fn describe(console: &Console, comparison: &VersionComparison) -> String {
    let VersionComparison { champion, challenger, .. } = comparison;
    let fields = field_list([
        ("queries", Some(count(comparison.pairs))),
        ("outcomes", Some(count(comparison.outcomes))),
        ("disagreement", comparison.disagreement.map(|share| format!("{:.2}%", 100.0 * share))),
        ("mean absolute difference", comparison.mean_absolute_difference.map(number)),
    ]);
    let summary = format!("{challenger} against {champion}\n{fields}");
    if comparison.metrics.is_empty() {
        return summary;
    }
    let mut table = console.table(&[
        "metric",
        champion.as_str(),
        challenger.as_str(),
        "difference",
        "95% interval",
        "verdict",
    ]);
    for (name, metric) in &comparison.metrics {
        let interval = metric.interval.map(|[low, high]| format!("{} to {}", number(low), number(high)));
        table.add_row([
            Cell::new(name),
            right_aligned(number(metric.champion)),
            right_aligned(number(metric.challenger)),
            right_aligned(number(metric.difference)),
            right_aligned(interval.unwrap_or_default()),
            Cell::new(metric.verdict.name()),
        ]);
    }
    format!("{summary}\n\n{}", table.trim_fmt())
}
