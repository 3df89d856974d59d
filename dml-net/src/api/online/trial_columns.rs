//! Leaves out the columns that a request has only for another version of its deployment, such as the shadow.

use std::collections::BTreeSet;

use dml_net_worker::serving::ModelSignature;
use serde_json::{Map, Value};

/// Returns those among a request's `names`, apart from the columns to keep.
pub(super) fn among(
    signature: ModelSignature<'_>,
    names: &mut dyn Iterator<Item = &str>,
    keep: &[String],
) -> Vec<String> {
    let Some(columns) = signature.trial_columns else { return Vec::new() };
    let names = Vec::from_iter(names.collect::<BTreeSet<_>>());
    let mut found: Vec<String> = columns.among(&names).into_iter().map(Into::into).collect();
    found.retain(|name| !keep.contains(name) && signature.inputs.iter().all(|spec| spec.name != *name));
    // A matrix of all features may have any name.
    if found.len() == names.len() { Vec::new() } else { found }
}

/// Removes them from JSON rows.
pub(super) fn remove_from_json(
    signature: ModelSignature<'_>,
    rows: &mut [Map<String, Value>],
    keep: &[String],
) {
    let ignored = among(signature, &mut rows.iter().flat_map(Map::keys).map(String::as_str), keep);
    for name in &ignored {
        rows.iter_mut().for_each(|row| drop(row.remove(name)));
    }
}
