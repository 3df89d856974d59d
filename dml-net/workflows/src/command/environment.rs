//! The environment variables and the arguments through which values reach a command.

use std::{
    collections::BTreeMap,
    path::{MAIN_SEPARATOR, Path},
};

use dml_net_protocol::format::plain_value;
use serde_json::Value;

use super::{
    arguments::CommandArguments,
    files::{self, CODE_DIRECTORY},
    scratch::{RESULT_FILE, Scratch, WARNINGS_FILE},
};
use crate::{StepContext, StepError};

/// The maximum size of one argument or variable. Linux allows 128 KiB.
const MAX_VALUE_BYTES: usize = 64 << 10;

/// Returns the variables that describe the attempt. `directory` is the path at which the command sees `scratch`.
pub(super) fn variables(
    arguments: &CommandArguments,
    context: &StepContext,
    scratch: &Scratch,
    directory: &Path,
) -> Result<BTreeMap<String, String>, StepError> {
    // A container has the paths of Linux on every system.
    let separator = if arguments.image.is_some() { '/' } else { MAIN_SEPARATOR };
    let file = |name: &str| Value::from(format!("{}{separator}{name}", directory.display()));
    let prefixed =
        |prefix: &str, name: &str| format!("DML_{prefix}{}", name.to_ascii_uppercase().replace('-', "_"));
    let mut values = arguments.env.clone();
    let fixed = [
        ("DML_IDEMPOTENCY_KEY", context.idempotency_key().into()),
        ("DML_WORKFLOW", context.workflow().into()),
        ("DML_RUN_ID", context.run_id().into()),
        ("DML_STEP", context.step().into()),
        ("DML_ATTEMPT", context.attempt().into()),
        ("DML_RESULT", file(RESULT_FILE)),
        ("DML_WARNINGS", file(WARNINGS_FILE)),
    ];
    values.extend(fixed.map(|(name, value)| (name.to_string(), value)));
    let params = context.params();
    for (name, value) in context.bindings() {
        values.insert(prefixed(if params.contains_key(&name) { "PARAM_" } else { "" }, &name), value);
    }
    for (name, value) in &arguments.vars {
        values.insert(prefixed("VAR_", name), value.clone());
    }
    for (name, _) in arguments.datasets() {
        values.insert(prefixed("INPUT_", name), file(&scratch.input_file(name)));
    }
    for name in &arguments.outputs {
        values.insert(prefixed("OUTPUT_", name), file(&scratch.output_file(name)));
    }
    for name in arguments.input_files.keys() {
        values.insert(prefixed("INPUT_", name), file(&files::input_path(name)));
    }
    for name in &arguments.output_files {
        values.insert(prefixed("OUTPUT_", name), file(&files::output_path(name)));
    }
    if arguments.code().is_some() {
        values.insert("DML_CODE".into(), file(CODE_DIRECTORY));
        // On the host, it depends on the program.
        if arguments.image.is_some() {
            values.entry("PYTHONPATH".into()).or_insert_with(|| file(CODE_DIRECTORY));
        }
    }
    values.iter().map(|(name, value)| Ok((name.clone(), to_text(name, value)?))).collect()
}

/// Returns the command-line arguments from the definition.
pub(super) fn command_line(arguments: &CommandArguments) -> Result<Vec<String>, StepError> {
    arguments.args.iter().enumerate().map(|(at, value)| to_text(&format!("args[{at}]"), value)).collect()
}

/// Converts a string to itself, null to the empty string, and any other value to JSON.
fn to_text(name: &str, value: &Value) -> Result<String, StepError> {
    let text = plain_value(value);
    if text.len() > MAX_VALUE_BYTES || text.contains('\0') {
        return Err(StepError::permanent(format!(
            "{name} has a NUL character or more than {} KiB: pass such data as a dataset, through inputs",
            MAX_VALUE_BYTES >> 10
        )));
    }
    Ok(text)
}
