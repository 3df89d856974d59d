//! The fields of a deploy form for the prediction log and the sticky column.
//!
//! A form also submits the values that it showed, and only edited fields are applied. An outdated page therefore
//! cannot undo another change, such as leaving a column out of the log.

use std::collections::BTreeMap;

use dml_net_client::ClientError;
use dml_net_protocol::view::{DeploymentView, NewDeployment};
use maud::{Markup, html};

use super::forms::optional_value;

const DAY_SECONDS: u64 = 86_400;
const DEFAULT_RETENTION: &str = "30d";

pub(super) fn fields(deployment: Option<&DeploymentView>) -> Markup {
    let log = deployment.and_then(|deployment| deployment.log.as_ref());
    let is_enabled = log.is_some_and(|log| log.enabled);
    let retention = log.map(|log| match log.retention_seconds {
        seconds if seconds.is_multiple_of(DAY_SECONDS) => format!("{}d", seconds / DAY_SECONDS),
        seconds => format!("{seconds}s"),
    });
    let inputs = [
        ("ID column", "id_column", "generated IDs", log.and_then(|log| log.id_column.clone())),
        ("Share to log", "log_sample", "1", log.map(|log| log.sample.to_string())),
        ("Retention", "log_retention", DEFAULT_RETENTION, retention),
        ("Columns to leave out", "log_exclude", "separated by commas", log.map(|log| log.exclude.join(", "))),
        (
            "Sticky column of a canary",
            "sticky",
            "none",
            deployment.and_then(|deployment| deployment.sticky.clone()),
        ),
    ];
    html! {
        details.settings {
            summary { "Prediction log and routing" }
            div.fields {
                label { "Log predictions " select name="log_predictions" {
                    option value="false" { "off" } option value="true" selected[is_enabled] { "on" }
                } }
                input type="hidden" name="shown_log_predictions" value=(is_enabled);
                @for (caption, name, placeholder, value) in &inputs {
                    label { (caption) " " input type="text" name=(name) placeholder=(placeholder) value=[value.as_deref()]; }
                    input type="hidden" name={ "shown_" (name) } value=[value.as_deref()];
                }
            }
        }
    }
}

/// Copies the edited fields to a request. A field that was emptied returns to its default.
pub(super) fn apply(form: &BTreeMap<String, String>, new: &mut NewDeployment) -> Result<(), ClientError> {
    let edited = |name: &str| {
        let shown = form.get(&format!("shown_{name}"));
        form.get(name).filter(|value| Some(*value) != shown).map(|value| value.trim())
    };
    new.sticky = edited("sticky").map(String::from);
    new.id_column = edited("id_column").map(String::from);
    new.log_predictions = optional_value(edited("log_predictions").unwrap_or_default(), "true or false")?;
    if let Some(share) = edited("log_sample") {
        // JSON has no form for a number that is not finite, so such a share would be ignored.
        let share: Option<serde_json::Number> = optional_value(share, "a share such as 0.1")?;
        new.log_sample = share.map_or(Some(1.0), |share| share.as_f64());
    }
    new.log_retention = edited("log_retention")
        .map(|text| String::from(if text.is_empty() { DEFAULT_RETENTION } else { text }));
    new.log_exclude = edited("log_exclude").map(|names| {
        names.split(',').map(str::trim).filter(|name| !name.is_empty()).map(String::from).collect()
    });
    Ok(())
}
