//! Keeps `dataset` null after an empty `import` or `sql` step, in workflows that test it for null.
//!
//! In release 0.2.0, an empty result had no dataset. A guard such as `when = "fetch.dataset != null"` must still hold
//! back an export that would empty its table. The worker decides this, so that all replicas of the ledger evaluate
//! expressions alike.

use dml_core::{Note, workflow::Expression};
use dml_net_protocol::view::StepNode;
use serde_json::Value;

use crate::{
    Step, StepContext, StepError,
    set::Set,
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
    let Some((reader, is_nullable)) = find_test(&version.definition.steps, context.step()) else {
        return Ok(outputs);
    };
    // An import of an existing dataset has no `allow_empty`, and never returned null.
    let step = &context.grant().step;
    let is_passed_on = step.kind == ImportStep::NAME && !step.arguments["dataset"].is_null();
    if is_nullable && !is_passed_on {
        context
            .log(format!("there are no rows, and the step '{reader}' tests dataset for null, so it is null"));
        outputs["dataset"] = Value::Null;
    } else {
        let message = format!(
            "the step '{reader}' tests this dataset or a copy for null, but it is a dataset without rows: test {}.rows > 0",
            context.step()
        );
        context.add_notes(&[Note::warning("empty-not-null", message)]);
    }
    Ok(outputs)
}

/// An output that holds the dataset.
struct Holder<'a> {
    step: &'a str,
    path: Vec<String>,
    /// False if the dataset has passed through a step that would fail on null.
    is_nullable: bool,
}

impl Holder<'_> {
    fn is_tested_by(&self, source: &str) -> bool {
        let Some(output) = self.path.first() else { return false };
        // A nested field counts as the output that contains it.
        let source = source.replace(&self.path.join("."), output);
        source.parse::<Expression>().is_ok_and(|parsed| parsed.tests_for_null(self.step, output))
    }
}

/// Returns a step that tests the dataset of `step`, or a copy, for null, and whether null can reach it.
fn find_test<'a>(steps: &'a [StepNode], step: &'a str) -> Option<(&'a str, bool)> {
    let mut holders = vec![Holder { step, path: vec!["dataset".into()], is_nullable: true }];
    let mut tests = Vec::new();
    // Each step comes after those that it reads.
    for node in steps {
        let mut sources: Vec<String> = node.when.iter().chain(&node.for_each).cloned().collect();
        let mut arguments = node.arguments.clone();
        for (path, text) in templates(&mut arguments, &[]) {
            let is_set = node.kind == Set::NAME;
            let is_output =
                is_set || path == ["dataset"] && ["check", "export", "import"].contains(&node.kind.as_str());
            for part in split(text.as_str().unwrap_or_default()).unwrap_or_default() {
                let Part::Expression(source) = part else { continue };
                sources.push(source.into());
                // An expression copies the dataset if a test of its value would be a test of the dataset.
                let test = format!("({source}) == null");
                if is_output && let Some(original) = holders.iter().find(|holder| holder.is_tested_by(&test))
                {
                    let is_nullable = is_set && original.is_nullable;
                    holders.push(Holder { step: &node.name, path: path.clone(), is_nullable });
                }
            }
        }
        let tested = holders.iter().filter(|holder| sources.iter().any(|source| holder.is_tested_by(source)));
        tests.extend(tested.map(|holder| (node.name.as_str(), holder.is_nullable)));
    }
    tests.into_iter().max_by_key(|(_, is_nullable)| *is_nullable)
}
