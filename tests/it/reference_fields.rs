//! Generates the tables of the REST API's fields and of the steps' arguments and outputs, from their JSON Schemas.

use std::collections::{BTreeMap, BTreeSet};

use dml::workflows::{output_schemas, schema};
use serde_json::Value;

use crate::{common::cluster, generated, openapi::send};

#[tokio::test]
async fn the_fields_are_current() {
    let (_, api) = send(&cluster(1, 1).api, "GET", "/openapi.json").await;
    let types = api["components"]["schemas"].as_object().unwrap();
    let text: String = types.iter().map(|(name, schema)| section("##", name, schema)).collect();
    generated::check("docs/reference/fields.md", "fields", &text);
    generated::check("docs/reference/fields.md", "parameters", &query_parameters(&api));
}

/// Formats each distinct query parameter once, with the first routes that have it.
fn query_parameters(api: &Value) -> String {
    let mut routes: BTreeMap<_, Vec<String>> = BTreeMap::new();
    for (path, methods) in api["paths"].as_object().unwrap() {
        for (method, operation) in methods.as_object().unwrap() {
            let parameters = operation["parameters"].as_array().unwrap();
            for parameter in parameters.iter().filter(|parameter| parameter["in"] == "query") {
                let key = (parameter["name"].as_str().unwrap(), description(parameter).replace('|', "\\|"));
                routes.entry(key).or_default().push(format!("`{} {path}`", method.to_uppercase()));
            }
        }
    }
    let mut table = String::from("| Parameter | Routes | Description |\n|---|---|---|\n");
    for ((name, description), routes) in routes {
        let shown = if routes.len() > 2 { format!("{} and others", routes[0]) } else { routes.join(", ") };
        table += &format!("| `{name}` | {shown} | {description} |\n");
    }
    table
}

#[test]
fn the_steps_are_current() {
    let root = schema();
    let mut text = String::new();
    let mut nested = BTreeSet::new();
    for (kind, outputs) in output_schemas() {
        let declared = &root["$defs"]["Step"]["properties"][kind];
        let arguments = referent(declared).map_or(declared, |name| &root["$defs"][name]);
        add_references(&root, arguments, &mut nested);
        text += &format!("## {kind}\n\n{}\n\n", description(arguments));
        text += &(fields("Argument", arguments, &type_name) + &fields("Output", outputs, &plain_type_name));
    }
    text += "## Types of arguments\n\n";
    text.extend(nested.into_iter().map(|name| section("###", name, &root["$defs"][name])));
    generated::check("docs/reference/step-fields.md", "steps", &text);
}

/// Returns the name of the type that a schema refers to.
fn referent(schema: &Value) -> Option<&str> {
    schema["$ref"].as_str()?.rsplit('/').next()
}

/// Collects the names of the types that a schema refers to, directly or not.
fn add_references<'a>(root: &'a Value, schema: &'a Value, names: &mut BTreeSet<&'a str>) {
    if let Some(name) = referent(schema).filter(|name| names.insert(name)) {
        add_references(root, &root["$defs"][name], names);
    }
    let values = schema.as_object().into_iter().flat_map(|object| object.values());
    for child in values.chain(schema.as_array().into_iter().flatten()) {
        add_references(root, child, names);
    }
}

fn section(level: &str, name: &str, schema: &Value) -> String {
    let mut text =
        format!("{level} {name}\n\n{}\n\n{}", description(schema), fields("Field", schema, &type_name));
    for variant in variants(schema) {
        text += &format!("{}\n", format!("- {}. {}", type_name(variant), description(variant)).trim_end());
    }
    if schema["enum"].is_array() {
        text += &format!("One of {}.\n", type_name(schema));
    }
    format!("{}\n\n", text.trim_end().replace("\n\n\n\n", "\n\n"))
}

/// Formats the properties of an object as a table, with the required ones in bold.
fn fields(heading: &str, schema: &Value, type_name: &dyn Fn(&Value) -> String) -> String {
    let Some(properties) = schema["properties"].as_object() else { return String::new() };
    let is_required = |name: &str| {
        heading != "Output" && schema["required"].as_array().is_some_and(|names| names.contains(&name.into()))
    };
    let row = |(name, field): (&String, &Value)| {
        let bold = if is_required(name) { "**" } else { "" };
        format!(
            "| {bold}`{name}`{bold} | {} | {} |\n",
            type_name(field),
            description(field).replace('|', "\\|")
        )
    };
    format!(
        "| {heading} | Type | Description |\n|---|---|---|\n{}\n",
        String::from_iter(properties.iter().map(row))
    )
}

/// Returns a description on one line, without the brackets and targets of its links.
fn description(schema: &Value) -> String {
    let text = schema["description"].as_str().unwrap_or_default();
    let mut parts = text.split("](");
    let mut text = parts.next().unwrap().to_string();
    for part in parts {
        text.remove(text.rfind('[').unwrap());
        text += part.split_once(')').unwrap().1;
    }
    Vec::from_iter(text.replace("[`", "`").replace("`]", "`").split_whitespace()).join(" ")
}

/// Returns the alternatives of a schema, without null and the expressions that any argument may be.
fn variants(schema: &Value) -> Vec<&Value> {
    let all =
        ["anyOf", "oneOf", "allOf"].into_iter().filter_map(|keyword| schema[keyword].as_array()).flatten();
    all.filter(|variant| variant["type"] != "null" && variant["pattern"] != "\\$\\{").collect()
}

fn type_name(schema: &Value) -> String {
    describe_type(schema, &|name| format!("[{name}](#{})", name.to_lowercase()))
}

/// Like [`type_name`], for a schema whose named types are not on the page.
fn plain_type_name(schema: &Value) -> String {
    describe_type(schema, &|name| name.into())
}

fn describe_type(schema: &Value, link: &dyn Fn(&str) -> String) -> String {
    if let Some(name) = referent(schema) {
        return link(name);
    }
    let literals = schema["enum"].as_array().into_iter().flatten().chain(schema.get("const"));
    let mut choices =
        Vec::from_iter(literals.filter(|value| !value.is_null()).map(|value| format!("`{value}`")));
    choices.extend(variants(schema).into_iter().map(|variant| describe_type(variant, link)));
    if !choices.is_empty() {
        return choices.join(" or ");
    }
    let types = schema["type"].as_array().map_or_else(|| vec![&schema["type"]], Vec::from_iter);
    let name = |kind: &Value| match (kind.as_str(), schema["properties"].as_object()) {
        (Some("array"), _) => format!("list of {}", describe_type(&schema["items"], link)),
        (Some("object"), Some(properties)) => {
            let field = |(name, field)| format!("`{name}`: {}", describe_type(field, link));
            format!("{{{}}}", Vec::from_iter(properties.iter().map(field)).join(", "))
        }
        (Some("object"), None) if schema["additionalProperties"].is_object() => {
            format!("map of {}", describe_type(&schema["additionalProperties"], link))
        }
        (kind, _) => kind.unwrap_or("any").into(),
    };
    Vec::from_iter(types.into_iter().filter(|kind| *kind != "null").map(name)).join(" or ")
}
