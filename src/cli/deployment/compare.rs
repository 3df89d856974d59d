//! `dml deployment compare`: the disagreement of two versions, and a paired test of each metric.

use dml_net::view::{VersionComparison, VersionComparisonQuery};

use crate::cli::{
    args::VersionComparisonArgs,
    connect::Session,
    console::{Console, count, field_list, number},
    error::CliError,
    model_comparison::metrics_table,
};

pub(super) async fn run(session: &Session<'_>, args: VersionComparisonArgs) -> Result<(), CliError> {
    let console = session.console;
    let mut query = VersionComparisonQuery::default();
    query.challenger = args.challenger;
    query.champion = args.champion;
    query.since = args.since;
    query.until = args.until;
    let spinner = crate::cli::progress::spinner(console, "reading the prediction log".to_string());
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
    format!("{summary}\n\n{}", metrics_table(console, champion, challenger, &comparison.metrics))
}
