//! The fields that the forms of predictions, tasks and deployments share.

use dml_core::{ErrorCode, IntervalCoverage};
use dml_net_client::Client;
use dml_net_protocol::{problem::Problem, view::NameQuery};
use maud::{Markup, html};

/// Returns the aliases and the newest version of each registered model, for completion in a form.
pub(super) async fn model_suggestions(client: &Client) -> Vec<String> {
    let query = NameQuery { stale: true, limit: Some(100), ..NameQuery::default() };
    let mut suggestions = Vec::new();
    for model in client.registered_models(&query).await.map(|page| page.items).unwrap_or_default() {
        suggestions.push(format!("{}@{}", model.name, model.latest.version));
        suggestions.extend(model.aliases.keys().map(|alias| format!("{}@{alias}", model.name)));
    }
    suggestions
}

/// Renders the field for the coverage of prediction intervals.
pub(super) fn interval_field() -> Markup {
    html! {
        label { "Prediction interval " input type="number" name="interval" min="0.01" max="0.999" step="any" placeholder="0.9"; }
    }
}

/// Parses the value of [`interval_field`].
pub(super) fn parse_interval(text: &str) -> Result<Option<IntervalCoverage>, Problem> {
    let coverage = (!text.is_empty()).then(|| text.parse::<IntervalCoverage>()).transpose();
    coverage.map_err(|why| Problem::of(ErrorCode::BadQuery, format!("the interval is invalid: {why}")))
}
