//! Keeps `dataset` null after an empty `import` or `sql` step, in workflows that test it for null.
//!
//! In release 0.2.0, an empty result had no dataset. A guard such as `when = "fetch.dataset != null"` must still hold
//! back an export that would empty its table. The worker decides this, so that all replicas of the ledger evaluate
//! expressions alike.

use dml_core::workflow::Expression;
use dml_net_protocol::view::StepNode;
use serde_json::Value;

use crate::{
    Step, StepContext, StepError,
    sql::SqlStep,
    template::{Part, split, templates},
    transfer::ImportStep,
};

/// Returns a step's outputs, without an empty dataset that the workflow expects to be null.
pub(super) async fn hide_if_tested(context: &StepContext, mut outputs: Value) -> Result<Value, StepError> {
    let has_allow_empty = [ImportStep::NAME, SqlStep::NAME].contains(&context.grant().step.kind.as_str());
    if !has_allow_empty || outputs["rows"].as_u64() != Some(0) || outputs["dataset"].is_null() {
        return Ok(outputs);
    }
    let version = context.client().workflow_version(context.workflow(), context.workflow_version()).await?;
    if let Some(reader) = version.definition.steps.iter().find(|node| tests_dataset(node, context.step())) {
        context.log(format!(
            "there are no rows, and the step '{}' tests dataset for null, so it is null",
            reader.name
        ));
        outputs["dataset"] = Value::Null;
    }
    Ok(outputs)
}

/// Returns `true` if an expression of `reader` tests the dataset of `step` for null.
fn tests_dataset(reader: &StepNode, step: &str) -> bool {
    let tests = |source: &str| {
        source.parse::<Expression>().is_ok_and(|parsed| parsed.tests_for_null(step, "dataset"))
    };
    let mut arguments = reader.arguments.clone();
    for (_, text) in templates(&mut arguments, &[]) {
        let parts = split(text.as_str().unwrap_or_default()).unwrap_or_default();
        if parts.into_iter().any(|part| matches!(part, Part::Expression(source) if tests(source))) {
            return true;
        }
    }
    reader.when.as_deref().is_some_and(tests) || reader.for_each.as_deref().is_some_and(tests)
}
