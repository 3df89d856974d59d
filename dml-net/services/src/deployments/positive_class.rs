//! Detects versions with different positive classes. The default is the rarer class, so retraining can change it.

use dml_core::{Note, Recipe};
use dml_net_protocol::{format::abbreviate, problem::Problem};
use dml_net_worker::serving::request_ids::canonical;

use super::join::DeploymentLog;

/// Warns of the first of `versions` whose positive class differs from those before it, and states the `consequence`.
pub(super) async fn warning(
    log: &DeploymentLog,
    versions: &[String],
    consequence: &str,
) -> Result<Option<Note>, Problem> {
    let mut first: Option<(String, String)> = None;
    for version in versions {
        let Some(class) = positive_class(log, version).await? else { continue };
        let (first_version, first_class) = first.get_or_insert_with(|| (version.clone(), class.clone()));
        if *first_class != class {
            let message = format!(
                "the positive class is {:?} in {first_version} but {:?} in {version}; precision, recall, F1 and average \
                 precision {consequence}: to keep one class, train with the option `positive`",
                abbreviate(first_class.as_str(), 40),
                abbreviate(&class, 40)
            );
            return Ok(Some(Note::warning("positive-class-changed", message)));
        }
    }
    Ok(None)
}

/// Returns `None` unless the version exists and has two classes.
async fn positive_class(log: &DeploymentLog, version: &str) -> Result<Option<String>, Problem> {
    let contract = log.contract(version).await?.unwrap_or_default();
    let [_, second] = contract.classes.as_slice() else { return Ok(None) };
    let lineage = log.lineage(version).await?;
    let positive = lineage.and_then(|lineage| Recipe::from_params(&lineage.params)?.positive);
    Ok(Some(canonical(positive.as_ref().unwrap_or(second)).to_string()))
}
