//! The type check of steps: of their expressions, and of their arguments against their kinds.

use std::collections::BTreeMap;

use dml_core::workflow::{Expression, FanOut, Parameter, Type};
use serde_json::{Value, json};

use super::{
    document::{Document, child, error_path},
    step::ParsedStep,
};
use crate::{
    context::INTERVAL_BINDINGS,
    registry::StepKind,
    step::{PLACEHOLDER, StepCheck},
    template::{Part, Path, split, templates},
};

type Scope = BTreeMap<String, Type>;

/// The depth below which the outputs of a step are not checked. It also ends recursive schemas.
const MAX_SCHEMA_DEPTH: usize = 8;

/// Checks steps that are in topological order, and records what each needs of a worker.
pub(super) fn check(document: &mut Document, params: &BTreeMap<String, Parameter>, steps: &mut [ParsedStep]) {
    let texts = ["id", "workflow", "trigger", "date", "error"].into_iter().chain(INTERVAL_BINDINGS);
    let others = [("event".to_string(), Type::Any), ("rerun".to_string(), Type::Boolean)];
    let run = texts.map(|name| (name.to_string(), Type::String)).chain(others);
    let types = params.iter().map(|(name, parameter)| (name.clone(), parameter.r#type.in_expressions()));
    let mut scope = Scope::from([
        ("run".into(), Type::Record(run.collect())),
        ("params".into(), Type::Record(types.collect())),
    ]);
    for step in steps {
        // The graph has reported the names that are not steps.
        for (_, expression) in step.all_expressions() {
            let unknown =
                expression.references().into_iter().filter(|(name, ..)| !["item", "index"].contains(name));
            for (name, ..) in unknown {
                scope.entry(name.into()).or_insert(Type::Any);
            }
        }
        if let Some(when) = &step.definition.when
            && let Err(error) = when.check_condition(&scope)
        {
            document.error_in(&step.at("when"), when.source(), error.offset, error);
        }
        let item = item_type(document, step, &scope);
        let bindings = params.keys().cloned().chain(INTERVAL_BINDINGS.map(String::from)).collect();
        let mut check = StepCheck { bindings, ..StepCheck::default() };
        if let Some(item) = item {
            check.bindings.insert("item".into());
            scope.extend([("item".into(), item), ("index".into(), Type::Integer)]);
        }
        check_arguments(document, step, &scope, &mut check);
        step.definition.capabilities.extend(check.capabilities);
        scope.remove("item");
        scope.remove("index");
        scope.insert(step.definition.name.clone(), step_type(step));
    }
}

fn type_of(document: &mut Document, path: &[String], expression: &Expression, scope: &Scope) -> Type {
    let checked = expression.check(scope);
    checked
        .map_err(|error| document.error_in(path, expression.source(), error.offset, error))
        .unwrap_or(Type::Any)
}

fn item_type(document: &mut Document, step: &ParsedStep, scope: &Scope) -> Option<Type> {
    let path = step.at("for_each");
    let list = match step.definition.for_each.as_ref()? {
        FanOut::Expression(list) => type_of(document, &path, list, scope),
        FanOut::List(items) => Type::of(&items.clone().into()),
        _ => Type::Any,
    };
    if list.item().is_none() {
        document.error(&path, format!("for_each needs a list, but this is {list}"));
    }
    list.item().or(Some(Type::Any))
}

/// Returns the type that a step's name has in the expressions of later steps.
fn step_type(step: &ParsedStep) -> Type {
    let schema = step.kind.as_ref().map(|kind| kind.outputs_schema.as_value());
    let Some(Type::Record(mut fields)) = schema.map(|schema| schema_type(schema, schema, 0)) else {
        return Type::Any;
    };
    if step.definition.for_each.is_some() {
        fields.values_mut().for_each(|field| *field = Type::List(field.clone().into()));
    }
    fields.insert("state".into(), Type::OneOf(["succeeded", "failed", "skipped"].map(Into::into).into()));
    fields.insert("error".into(), Type::String);
    Type::Record(fields)
}

fn schema_type(schema: &Value, root: &Value, depth: usize) -> Type {
    let nested =
        |schema| if depth < MAX_SCHEMA_DEPTH { schema_type(schema, root, depth + 1) } else { Type::Any };
    if let Some(target) = schema["$ref"].as_str().and_then(|pointer| root.pointer(pointer.strip_prefix('#')?))
    {
        return nested(target);
    }
    let names = schema["type"].as_array().map_or(std::slice::from_ref(&schema["type"]), Vec::as_slice);
    let names: Vec<&str> = names.iter().filter_map(Value::as_str).filter(|name| *name != "null").collect();
    let has_alternatives = schema.get("oneOf").or(schema.get("anyOf")).is_some();
    match (names.as_slice(), schema["properties"].as_object(), &schema["additionalProperties"]) {
        _ if has_alternatives => Type::Any,
        (["boolean"], ..) => Type::Boolean,
        (["integer"], ..) => Type::Integer,
        (["number"], ..) => Type::Float,
        (["string"], ..) => Type::String,
        (["array"], ..) => Type::List(nested(&schema["items"]).into()),
        (["object"], Some(fields), Value::Null | Value::Bool(false)) => {
            Type::Record(fields.iter().map(|(name, field)| (name.clone(), nested(field))).collect())
        }
        (["object"], None, values) => Type::Map(nested(values).into()),
        _ => Type::Any,
    }
}

/// Returns the values that may stand in for one of this type.
fn stand_ins(of: &Type) -> Vec<Value> {
    match of {
        Type::Boolean => vec![true.into()],
        Type::Integer => vec![1.into()],
        Type::Float => vec![0.5.into()],
        Type::String | Type::OneOf(_) => vec![PLACEHOLDER.into()],
        Type::List(_) => vec![json!([PLACEHOLDER]), json!([])],
        Type::Record(_) | Type::Map(_) => vec![json!({})],
        Type::Any | Type::Null | _ => vec![PLACEHOLDER.into(), 1.into(), true.into(), json!([]), json!({})],
    }
}

/// Replaces the expressions in a step's arguments with stand-ins, and lets its kind check the result.
fn check_arguments(document: &mut Document, step: &ParsedStep, scope: &Scope, check: &mut StepCheck) {
    let (arguments, root) = &step.arguments;
    let types =
        step.expressions.iter().map(|(path, expression)| (path, type_of(document, path, expression, scope)));
    let types: BTreeMap<&Path, Type> = types.collect();
    let Some(kind) = &step.kind else { return };
    let mut arguments = arguments.clone();
    let mut open = BTreeMap::new();
    for (path, value) in templates(&mut arguments, kind.verbatim) {
        let parts = split(value.as_str().unwrap_or_default()).unwrap_or_default();
        let is_url = kind.is_url(&path);
        let (found, mut candidates) = if matches!(parts[..], [Part::Expression(_)]) && !is_url {
            let found = types.get(&child(root, &path)).cloned().unwrap_or(Type::Any);
            (found.clone(), stand_ins(&found))
        } else {
            let text = parts.iter().map(|part| if let Part::Text(text) = part { text } else { PLACEHOLDER });
            (Type::String, vec![text.collect::<String>().into()])
        };
        *value = candidates.remove(0);
        open.insert(path, (found, candidates));
    }
    if let Err((path, message)) = try_stand_ins(kind, arguments, open, check) {
        document.error(&child(root, path), message);
    }
    for (path, message) in &check.errors {
        document.error(&child(root, path.split('.')), message);
    }
}

/// Checks arguments, and tries the other stand-ins of an expression where the first does not fit. An expression that
/// can only be validated at run time is omitted.
fn try_stand_ins(
    kind: &StepKind,
    mut arguments: Value,
    mut open: BTreeMap<Path, (Type, Vec<Value>)>,
    check: &mut StepCheck,
) -> Result<(), (Path, String)> {
    let mut omitted: Vec<String> = Vec::new();
    loop {
        let Err(error) = kind.step.check_json(&arguments, check) else { return Ok(()) };
        let path = error_path(&error);
        let message = error.inner().to_string();
        let own = open.keys().find(|own| path.starts_with(own)).cloned();
        let Some(own) = own.filter(|own| own.len() < path.len() || !message.starts_with("unknown field"))
        else {
            let is_doubtful = omitted.iter().any(|key| message == format!("missing field `{key}`"))
                || !message.contains(" field `") && open.keys().any(|own| own.starts_with(&path));
            return if is_doubtful { Ok(()) } else { Err((path, message)) };
        };
        let (found, candidates) = open.get_mut(&own).expect("the key was just found");
        let pointer = |path: &[String]| {
            String::from_iter(
                path.iter().map(|key| format!("/{}", key.replace('~', "~0").replace('/', "~1"))),
            )
        };
        if let Some(value) = arguments.pointer_mut(&pointer(&own)).filter(|_| !candidates.is_empty()) {
            *value = candidates.remove(0);
            continue;
        }
        let expected = message.strip_prefix("invalid type").and_then(|rest| rest.split_once(", expected "));
        if let Some((_, expected)) = expected.filter(|_| own == path && *found != Type::Any) {
            return Err((path, format!("expected {expected}, but this is {found}")));
        }
        open.remove(&own);
        let Some((key, parent)) = own.split_last() else { return Ok(()) };
        match arguments.pointer_mut(&pointer(parent)) {
            Some(Value::Object(fields)) => drop(fields.remove(key)),
            Some(Value::Array(items)) => items.clear(),
            _ => return Ok(()),
        }
        omitted.push(key.clone());
    }
}
