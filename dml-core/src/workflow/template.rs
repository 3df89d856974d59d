//! The syntax of `${…}` in the arguments of steps, and the values that it has in a run.

use alloc::{
    collections::BTreeMap,
    string::{String, ToString},
    vec::Vec,
};

use serde_json::Value;

use super::{Definition, Expression, Run};

/// The length above which a computed string is not searched for names.
const MAX_COMPUTED_BYTES: usize = 64 << 10;

/// A piece of a string.
#[doc(hidden)]
pub enum Part<'a> {
    /// Literal text.
    Text(&'a str),
    /// The source of an expression.
    Expression(&'a str),
}

/// Splits a string at its expressions. `$${` stands for `${`.
pub fn split(text: &str) -> Result<Vec<Part<'_>>, &'static str> {
    let mut parts = Vec::new();
    let mut rest = text;
    while let Some((before, after)) = rest.split_once("${") {
        if let Some(before) = before.strip_suffix('$') {
            parts.extend([Part::Text(before), Part::Text("${")]);
            rest = after;
            continue;
        }
        let mut quote = None;
        let end = after.find(|c| {
            match (quote, c) {
                (None, '\'' | '"') => quote = Some(c),
                (Some(open), _) if open == c => quote = None,
                _ => {}
            }
            quote.is_none() && c == '}'
        });
        let end = end.ok_or("this ${ has no closing }: write $${ for the text itself")?;
        parts.extend((!before.is_empty()).then_some(Part::Text(before)));
        parts.push(Part::Expression(&after[..end]));
        rest = &after[end + 1..];
    }
    parts.extend((!rest.is_empty()).then_some(Part::Text(rest)));
    Ok(parts)
}

impl Run {
    /// Visits the value of each argument with `${…}`, for each item, as far as the run's state determines it.
    pub(crate) fn visit_computed_arguments(&self, definition: &Definition, mut visit: impl FnMut(&Value)) {
        for (step, state) in definition.steps.iter().zip(&self.steps) {
            let templates = templates(&step.arguments);
            if templates.is_empty() {
                continue;
            }
            let mut scope = self.scope(definition, step);
            // A step that is not ready has no items yet.
            for index in 0..state.items.len().max(1) {
                if let Some(item) = state.items.get(index) {
                    scope.insert("item".into(), item.value.clone());
                    scope.insert("index".into(), index.into());
                }
                for value in templates.iter().filter_map(|text| compute(text, &scope)) {
                    visit(&value);
                }
            }
        }
    }
}

fn templates(value: &Value) -> Vec<&str> {
    match value {
        Value::String(text) if text.contains("${") => alloc::vec![text.as_str()],
        Value::Array(items) => items.iter().flat_map(templates).collect(),
        Value::Object(fields) => fields.values().flat_map(templates).collect(),
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => Vec::new(),
    }
}

fn compute(text: &str, scope: &BTreeMap<String, Value>) -> Option<Value> {
    let parts = split(text).ok()?;
    let mut computed = String::new();
    for part in &parts {
        match part {
            Part::Text(text) => computed.push_str(text),
            Part::Expression(source) => {
                let value = source.parse::<Expression>().ok()?.evaluate(scope).ok()?;
                if parts.len() == 1 {
                    return Some(value);
                }
                computed.push_str(&value.as_str().map_or_else(|| value.to_string(), String::from));
            }
        }
        if computed.len() > MAX_COMPUTED_BYTES {
            return None;
        }
    }
    Some(computed.into())
}
