//! Generates the reference of routes and of error codes, and checks that of notes.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    path::Path,
};

use dml::core::error_code::TABLE;
use serde_json::Value;

use crate::{common::cluster, generated, openapi::send};

#[test]
fn the_error_tables_are_current() {
    for section in TABLE.chunk_by(|a, b| a.section == b.section) {
        let mut table = String::from("| Code | Status | Meaning |\n|---|---|---|\n");
        for code in section {
            let statuses: Vec<String> = code.statuses.iter().map(u16::to_string).collect();
            table += &format!("| `{}` | {} | {} |\n", code.name, statuses.join(", "), code.meaning);
        }
        generated::check("docs/reference/errors.md", section[0].section, &table);
    }
}

/// Returns the Rust sources under a directory, without their tests.
pub(crate) fn sources(path: &Path) -> String {
    if path.file_stem().unwrap() == "tests" {
        return String::new();
    }
    if path.is_dir() {
        return fs::read_dir(path).unwrap().map(|entry| sources(&entry.unwrap().path())).collect();
    }
    if path.extension().is_none_or(|extension| extension != "rs") {
        return String::new();
    }
    fs::read_to_string(path).unwrap().split("mod tests {").next().unwrap().into()
}

#[test]
fn the_reference_has_exactly_the_notes_in_use() {
    let source =
        ["dml-core/src", "dml-compute", "dml-net", "src/cli"].map(|path| sources(Path::new(path))).concat();
    let python = ["_estimator", "_estimator_validation", "_fitted_models"]
        .map(|name| fs::read_to_string(format!("clients/python/dml/{name}.py")).unwrap());
    let source = source + &python.concat();
    let page = fs::read_to_string("docs/reference/notes.md").unwrap();
    let cells = page.lines().filter_map(|line| line.strip_prefix("| `")?.split_once("` |"));
    let documented: BTreeSet<&str> = cells.flat_map(|(codes, _)| codes.split("`, `")).collect();
    for code in &documented {
        assert!(source.contains(&format!("\"{code}\"")), "{code} is not used");
    }
    let calls = ["Note::info(", "Note::warning("].into_iter().flat_map(|call| source.split(call).skip(1));
    for (code, _) in calls.filter_map(|arguments| arguments.trim_start().strip_prefix('"')?.split_once('"')) {
        assert!(documented.contains(code), "add {code} to docs/reference/notes.md");
    }
}

#[test]
fn the_table_has_exactly_the_codes_in_use() {
    let source = sources(Path::new("dml-net")) + &sources(Path::new("dml-compute"));
    for code in TABLE {
        let variant: String =
            code.name.split('-').map(|word| word[..1].to_uppercase() + &word[1..]).collect();
        assert!(source.contains(&format!("ErrorCode::{variant}")), "{} is not used", code.name);
    }
    // These constructors take any string. The client makes up `no-words` for a response without a problem.
    for constructor in ["new", "bad_request", "unprocessable", "conflict"] {
        let call = format!("Problem::{constructor}(");
        let bypass = source.lines().find(|line| line.contains(&call) && !line.contains("no-words"));
        assert_eq!(bypass, None, "use Problem::of");
    }
}

#[tokio::test]
async fn the_routes_are_current() {
    let (_, api) = send(&cluster(1, 1).api, "GET", "/openapi.json").await;
    let mut sections: BTreeMap<&str, String> = BTreeMap::new();
    for (path, methods) in api["paths"].as_object().unwrap() {
        for (method, operation) in methods.as_object().unwrap() {
            let scope = operation["x-scope"].as_str().unwrap_or("none");
            let row =
                format!("| `{} {path}` | {scope} | {} |\n", method.to_uppercase(), describe(&api, operation));
            sections.entry(operation["tags"][0].as_str().unwrap()).or_default().push_str(&row);
        }
    }
    let section =
        |(tag, rows)| format!("## {tag}\n\n| Route | Scope | Description |\n|---|---|---|\n{rows}\n");
    generated::check(
        "docs/reference/routes.md",
        "routes",
        &sections.into_iter().map(section).collect::<String>(),
    );
}

fn describe(api: &Value, operation: &Value) -> String {
    let mut sentences = vec![format!("{}.", operation["summary"].as_str().unwrap())];
    sentences.extend(operation["description"].as_str().map(String::from));
    let query =
        operation["parameters"].as_array().unwrap().iter().filter(|parameter| parameter["in"] == "query");
    let query: Vec<&str> = query.map(|parameter| parameter["name"].as_str().unwrap()).collect();
    if !query.is_empty() {
        sentences.push(format!("Query: `{}`.", query.join("`, `")));
    }
    let body = fields(api, &operation["requestBody"]["content"]["application/json"]["schema"]);
    if !body.is_empty() {
        sentences.push(format!("Body: `{{{}}}`.", body.join(", ")));
    }
    let statuses = operation["responses"].as_object().unwrap().keys().map(String::as_str);
    let statuses: Vec<&str> = statuses.filter(|status| status.starts_with('2')).collect();
    if statuses != ["200"] {
        sentences.push(format!("Returns {}.", statuses.join(" or ")));
    }
    sentences.join(" ").replace('|', "\\|")
}

/// Returns the fields of an object's schema, the required ones first.
fn fields(api: &Value, schema: &Value) -> Vec<String> {
    if let Some(reference) = schema["$ref"].as_str() {
        return fields(api, api.pointer(&reference[1..]).unwrap());
    }
    let required: Vec<String> = serde_json::from_value(schema["required"].clone()).unwrap_or_default();
    let names = schema["properties"].as_object().into_iter().flat_map(|properties| properties.keys());
    let optional = names.filter(|name| !required.contains(name)).map(|name| format!("{name}?"));
    required.iter().cloned().chain(optional).collect()
}
