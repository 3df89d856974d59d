//! `${…}` in the arguments of steps.

use std::collections::BTreeMap;

use dml_core::workflow::Expression;
pub(super) use dml_core::workflow::template::{Part, split};
use dml_net_protocol::routes::escape;
use serde_json::Value;

use crate::registry::StepKind;

/// The maximum size of the strings that the values of a step's expressions are inserted into, in all.
const MAX_RENDERED_BYTES: usize = 16 << 20;

/// The keys and indices that lead to a value.
pub(super) type Path = Vec<String>;

/// Returns the strings in a step's arguments that may contain expressions, each with its path.
pub(super) fn templates<'a>(arguments: &'a mut Value, verbatim: &[&str]) -> Vec<(Path, &'a mut Value)> {
    let mut found = Vec::new();
    let mut pending = vec![(Path::new(), arguments)];
    while let Some((path, value)) = pending.pop() {
        let child = |key: String| [path.as_slice(), &[key]].concat();
        match value {
            Value::Array(items) => {
                pending.extend(
                    items.iter_mut().enumerate().map(|(index, item)| (child(index.to_string()), item)),
                );
            }
            Value::Object(fields) => {
                let fields = fields
                    .iter_mut()
                    .filter(|(key, _)| !(path.is_empty() && verbatim.contains(&key.as_str())));
                pending.extend(fields.map(|(key, field)| (child(key.clone()), field)));
            }
            Value::String(text) if text.contains("${") => found.push((path, value)),
            Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => {}
        }
    }
    found
}

/// Replaces the expressions in a step's arguments with their values. The values are never expanded in turn.
pub(super) fn render(
    arguments: &Value,
    kind: &StepKind,
    scope: &BTreeMap<String, Value>,
) -> Result<Value, String> {
    let mut arguments = arguments.clone();
    let mut bytes = 0;
    for (path, value) in templates(&mut arguments, kind.verbatim) {
        let is_url = kind.is_url(&path);
        let rendered = render_string(value.as_str().unwrap_or_default(), is_url, scope, &mut bytes);
        *value = rendered.map_err(|error| format!("{}: {error}", path.join(".")))?;
    }
    Ok(arguments)
}

fn render_string(
    text: &str,
    is_url: bool,
    scope: &BTreeMap<String, Value>,
    bytes: &mut usize,
) -> Result<Value, String> {
    let parts = split(text)?;
    let mut rendered = String::new();
    for part in &parts {
        let source = match part {
            Part::Text(text) => {
                rendered += text;
                continue;
            }
            Part::Expression(source) => source,
        };
        let value = source.parse::<Expression>().and_then(|expression| expression.evaluate(scope));
        let value = value.map_err(|error| error.message)?;
        let text = value.as_str().map_or_else(|| value.to_string(), Into::into);
        *bytes += text.len();
        if *bytes > MAX_RENDERED_BYTES {
            return Err(format!("the arguments exceed {} MiB", MAX_RENDERED_BYTES >> 20));
        }
        match value {
            value if parts.len() == 1 && !is_url => return Ok(value),
            Value::Null => return Err(format!("${{{source}}} is null: give a default with ??")),
            _ if is_url => rendered += &escape(&text),
            Value::Bool(_) | Value::Number(_) | Value::String(_) | Value::Array(_) | Value::Object(_) => {
                rendered += &text
            }
        }
    }
    Ok(rendered.into())
}
