//! The differences between two contracts that alter or break existing requests.

use std::collections::BTreeMap;

use dml_core::{Note, Truncated};
use dml_net_protocol::tensor::TensorSpec;

use crate::registry::contract::{Contract, ContractColumn};

/// The most names in one list, and the most differences in one note.
const MAX_LISTED: usize = 6;

/// Returns one warning for the inputs and one for the outputs, where they differ. Each contract comes with its version.
pub(super) fn between((from, old): (&str, &Contract), (to, new): (&str, &Contract)) -> Vec<Note> {
    let message = |side: &str, found: Vec<String>| {
        (!found.is_empty()).then(|| format!("{to} changes the {side} of {from}: {}", joined(found, "; ")))
    };
    let inputs = message("inputs", inputs(old, new)).map(|text| Note::warning("inputs-changed", text));
    let outputs = message("outputs", outputs(old, new)).map(|text| Note::warning("outputs-changed", text));
    inputs.into_iter().chain(outputs).collect()
}

fn inputs(old: &Contract, new: &Contract) -> Vec<String> {
    let mut found = columns(old, new);
    if old.missing != new.missing {
        found.push(replaced("the missing-value markers are", &new.missing, &old.missing));
    }
    match (&old.graph, &new.graph) {
        (Some(old), Some(new)) => {
            if old.inputs.len() != new.inputs.len() || !old.inputs.iter().zip(&new.inputs).all(accepts) {
                found.push(replaced("the input tensors are", &new.inputs, &old.inputs));
            }
            if old.takes_images && !new.takes_images {
                found.push("it takes no image files".into());
            }
        }
        (None, Some(_)) => {
            found.push("it is an imported model, so tensors must be those of its graph".into())
        }
        (Some(_), None) => {
            found.push("it is not an imported model, so its tensors are not the graph's".into())
        }
        (None, None) => {}
    }
    found
}

/// Returns `true` if every tensor that fits `old` also fits `new`.
fn accepts((old, new): (&TensorSpec, &TensorSpec)) -> bool {
    (&old.name, old.datatype, old.shape.len()) == (&new.name, new.datatype, new.shape.len())
        && old.shape.iter().zip(&new.shape).all(|(old, new)| old == new || *new < 0)
}

fn columns(old: &Contract, new: &Contract) -> Vec<String> {
    fn by_name(contract: &Contract) -> BTreeMap<&str, &ContractColumn> {
        contract.names().into_iter().zip(&contract.columns).collect()
    }
    let before = by_name(old);
    let after = by_name(new);
    let (new_order, added): (Vec<_>, Vec<_>) =
        new.names().into_iter().partition(|name| before.contains_key(name));
    let (old_order, removed): (Vec<_>, Vec<_>) =
        old.names().into_iter().partition(|name| after.contains_key(name));
    let mut found = Vec::new();
    for (verb, names) in [("adds", added), ("drops", removed)] {
        if !names.is_empty() {
            found.push(format!(
                "it {verb} the column{} {}",
                if names.len() == 1 { "" } else { "s" },
                list(&names)
            ));
        }
    }
    let (now, then): (Vec<&str>, Vec<&str>) =
        new_order.iter().zip(&old_order).filter(|(a, b)| a != b).unzip();
    if !now.is_empty() {
        found.push(replaced("matrices and rows without names are read in the order", &now, &then));
    }
    for name in new_order {
        found.extend(
            column(before[name], after[name]).map(|change| format!("column '{}' {change}", Truncated(name))),
        );
    }
    found
}

fn column(old: &ContractColumn, new: &ContractColumn) -> Option<String> {
    let lost: Vec<&String> = old.categories.iter().filter(|known| !new.categories.contains(known)).collect();
    let format = |column: &ContractColumn| match column.format.is_empty() {
        true => "plain".to_string(),
        false => column.format.to_string(),
    };
    // A trained model takes any number for an integer, and the tensors have an imported model's exact types.
    let are_numbers = old.r#type.is_numeric() && new.r#type.is_numeric();
    if new.is_unused {
        None
    } else if old.is_unused {
        Some("is now required".into())
    } else if old.r#type != new.r#type && !are_numbers {
        Some(format!("has the type {} instead of {}", new.r#type.name(), old.r#type.name()))
    } else if !new.format.reads(&old.format) {
        Some(match [format(new), format(old)] {
            [now, then] if now == then => "reads a number such as 1.125 differently".into(),
            [now, then] => replaced("has the format", &[now], &[then]),
        })
    } else if !new.categories.is_empty() && 2 * lost.len() > old.categories.len() {
        // Single categories come and go between trainings. Losing most of them means that they were recoded.
        Some(format!("no longer has the categories {}", list(&lost)))
    } else {
        None
    }
}

fn outputs(old: &Contract, new: &Contract) -> Vec<String> {
    let has_raw_scores =
        |contract: &Contract| contract.graph.as_ref().is_some_and(|graph| graph.has_raw_scores);
    let mut found = Vec::new();
    if old.target != new.target && !old.target.is_empty() && !new.target.is_empty() {
        found.push(replaced("it predicts", &[&new.target], &[&old.target]));
    }
    if old.is_classifier != new.is_classifier {
        found.push(format!("it is {} a classifier", if new.is_classifier { "now" } else { "no longer" }));
    } else if old.classes != new.classes {
        found.push(replaced("the classes are", &new.classes, &old.classes));
    }
    if old.is_classifier && new.is_classifier && has_raw_scores(old) != has_raw_scores(new) {
        found.push(format!(
            "its scores are {} probabilities",
            if has_raw_scores(old) { "now" } else { "no longer" }
        ));
    }
    if let (Some(old), Some(new)) = (&old.graph, &new.graph) {
        if old.outputs.len() > new.outputs.len() || !old.outputs.iter().zip(&new.outputs).all(accepts) {
            found.push(replaced("the output tensors are", &new.outputs, &old.outputs));
        }
        if old.selection != new.selection {
            found.push("it declares another `output` or `top_k`".into());
        }
    }
    found
}

fn replaced<T: ToString + PartialEq>(subject: &str, new: &[T], old: &[T]) -> String {
    // A long list starts near its first difference.
    let common = new.iter().zip(old).take_while(|(a, b)| a == b).count();
    let (start, gap) = if common < MAX_LISTED { (0, "") } else { (common - 1, "…, ") };
    format!("{subject} {gap}{} instead of {gap}{}", list(&new[start..]), list(&old[start..]))
}

fn list(items: &[impl ToString]) -> String {
    if items.is_empty() {
        return "none".into();
    }
    joined(items.iter().map(|item| format!("'{}'", Truncated(&item.to_string()))).collect(), ", ")
}

fn joined(mut items: Vec<String>, separator: &str) -> String {
    if items.len() > MAX_LISTED {
        let omitted = items.split_off(MAX_LISTED).len();
        items.push(format!("and {omitted} more"));
    }
    items.join(separator)
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    /// Returns the messages for a contract in which one field is replaced.
    fn changed(pointer: &str, value: Value) -> String {
        let old = json!({
            "columns": [
                {"name": "age", "type": "float", "is_unused": false, "format": {}},
                {"name": "sex", "type": "text", "categories": ["female", "male", "other"]},
                {"name": "day", "type": "date", "format": {"date_format": "dmy"}},
                {"name": "id", "type": "float", "is_unused": true},
            ],
            "missing": ["-999"], "is_classifier": true, "target": "y", "classes": ["a", "b"],
            "graph": {"inputs": [{"name": "x", "datatype": "FP32", "shape": [1, 4]}], "has_raw_scores": false},
        });
        let mut new = old.clone();
        *new.pointer_mut(pointer).unwrap() = value;
        let [old, new]: [Contract; 2] = [old, new].map(|contract| serde_json::from_value(contract).unwrap());
        between(("m@1", &old), ("m@2", &new)).into_iter().map(|note| note.message).collect()
    }

    #[test]
    fn changes_that_affect_existing_requests_are_named() {
        for (pointer, value, words) in [
            ("/columns/0/name", json!("years"), "it adds the column 'years'; it drops the column 'age'"),
            ("/columns/0/format", json!({"decimal": "comma"}), "column 'age' has the format"),
            ("/columns/0/type", json!("text"), "column 'age' has the type"),
            ("/columns/1/categories", json!(["F", "M", "other"]), "categories 'female', 'male'"),
            ("/columns/2/format/date_format", json!("mdy"), "column 'day' has the format"),
            ("/columns/3/is_unused", json!(false), "column 'id' is now required"),
            ("/missing", json!([]), "markers are none instead of '-999'"),
            ("/target", json!("z"), "m@2 changes the outputs of m@1: it predicts 'z' instead of 'y'"),
            ("/classes", json!(["b", "a"]), "the classes are 'b', 'a' instead of 'a', 'b'"),
            ("/is_classifier", json!(false), "no longer a classifier"),
            ("/graph/inputs/0/datatype", json!("FP64"), "the input tensors"),
            ("/graph/has_raw_scores", json!(true), "no longer probabilities"),
            ("/graph", Value::Null, "not an imported model"),
        ] {
            let message = changed(pointer, value);
            assert!(message.contains(words), "{pointer}: {message}");
        }
    }

    #[test]
    fn changes_that_keep_requests_working_are_not_reported() {
        for (pointer, value) in [
            ("/columns/0/format", json!({"decimal": "point", "unit": "€"})),
            ("/columns/0/is_unused", json!(true)),
            ("/columns/0/type", json!("integer")),
            ("/columns/1/categories", json!(["female", "male", "unknown"])),
            ("/columns/3/type", json!("text")),
            ("/graph/inputs/0/shape/0", json!(-1)),
        ] {
            assert_eq!(changed(pointer, value), "", "{pointer}");
        }
    }
}
