//! The positive class of a version. The default is the rarer class, so retraining can change it.

use dml_compute::metrics::matching_class;
use dml_core::{Note, Recipe};
use dml_net_protocol::{format::abbreviate, problem::Problem, view::Lineage};
use dml_net_worker::serving::request_ids::canonical;

use super::deployment_log::DeploymentLog;
use crate::registry::contract::Contract;

/// Returns `None` unless the version has two classes.
pub(super) fn of(contract: &Contract, lineage: &Lineage) -> Option<String> {
    let [_, second] = contract.classes.as_slice() else { return None };
    let declared = contract.rule.as_ref().and_then(|rule| rule.positive.clone());
    let positive = declared.or_else(|| Recipe::from_params(&lineage.params).positive);
    Some(canonical(positive.as_ref().unwrap_or(second)).to_string())
}

/// Warns of the first of `versions` whose positive class differs from those before it, and states the `consequence`.
pub(super) async fn warning(
    log: &DeploymentLog,
    versions: &[String],
    consequence: &str,
) -> Result<Option<Note>, Problem> {
    let mut first: Option<(&String, String)> = None;
    for version in versions {
        let Some((contract, lineage)) = log.contract(version).await?.zip(log.lineage(version).await?) else {
            continue;
        };
        let Some(class) = of(&contract, &lineage) else { continue };
        let (first_version, first_class) = first.get_or_insert_with(|| (version, class.clone()));
        if matching_class(first_class, &contract.classes) != matching_class(&class, &contract.classes) {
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
