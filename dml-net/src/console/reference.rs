//! The REST API for people: what `/openapi.json` says, on a page.

use axum::extract::State as Extract;
use maud::{Markup, html};
use serde_json::{Map, Value as Json};

use super::layout::{Layout, PageResult};
use crate::client::Client;

pub(super) async fn page(Extract(client): Extract<Client>, frame: Layout) -> PageResult {
    let api = client.openapi().await.map_err(frame.error_page())?;
    let paths = api["paths"].as_object().into_iter().flatten();
    let main = html! {
        h1 { "REST API" }
        p { (text(&api["info"]["description"])) " For machines it is described at " a href="openapi.json" { "openapi.json" } "." }
        @for (path, methods) in paths {
            @for (method, operation) in methods.as_object().into_iter().flatten() { (show(path, method, operation)) }
        }
        h2 { "Objects in JSON" }
        @for (name, schema) in api["components"]["schemas"].as_object().into_iter().flatten() { (object(name, schema)) }
    };
    Ok(frame.page("REST API", main))
}

fn show(path: &str, method: &str, operation: &Json) -> Markup {
    let parameters =
        || operation["parameters"].as_array().into_iter().flatten().filter(|one| one["in"] == "query");
    let answers =
        operation["responses"].as_object().into_iter().flatten().filter(|(status, _)| *status != "default");
    html! {
        details.operation {
            summary { code { strong { (method.to_uppercase()) } " " (path) } " " span.quiet { (text(&operation["summary"])) } }
            p { (text(&operation["description"])) }
            table { tbody {
                @for parameter in parameters() {
                    tr { th scope="row" { code { "?" (text(&parameter["name"])) "=" } } td { (text(&parameter["description"])) } }
                }
                @if let Some(content) = operation["requestBody"]["content"].as_object() { tr { th scope="row" { "takes" } td { (forms(content)) } } }
                @for (status, answer) in answers {
                    tr { th scope="row" { (status) } td { (text(&answer["description"])) @if let Some(content) = answer["content"].as_object() { " As " (forms(content)) "." } } }
                }
            } }
        }
    }
}

/// The media types of a body, each with what it has if that is told.
fn forms(content: &Map<String, Json>) -> Markup {
    html! {
        @for (n, (kind, form)) in content.iter().enumerate() {
            @if n > 0 { ", " } (kind)
            @if form["schema"]["$ref"].is_string() { " (" (sort(&form["schema"])) ")" }
        }
    }
}

/// What a type of JSON is made of.
fn object(name: &str, schema: &Json) -> Markup {
    let required =
        |field: &str| schema["required"].as_array().is_some_and(|all| all.iter().any(|one| one == field));
    html! {
        details.operation {
            summary { code { strong { (name) } } " " span.quiet { (text(&schema["description"])) } }
            // A link to what is inside opens it.
            div id=(name) { @if let Some(fields) = schema["properties"].as_object() {
                table { tbody {
                    @for (field, schema) in fields {
                        tr { th scope="row" { code { (field) } } td { (sort(schema)) @if !required(field) { span.quiet { ", may be left out" } } }
                            td { (text(&schema["description"])) } }
                    }
                } }
            } @else { p { (sort(schema)) } } }
        }
    }
}

/// The type of a value, in words; one with fields of its own as a link.
fn sort(schema: &Json) -> Markup {
    let several = ["anyOf", "oneOf", "allOf"].iter().find_map(|word| schema[word].as_array());
    if let Some(name) = schema["$ref"].as_str().and_then(|path| path.rsplit('/').next()) {
        return html! { a href={ "docs#" (name) } { (name) } };
    }
    if let Some(several) = several {
        return html! { @for (n, one) in several.iter().enumerate() { @if n > 0 { " or " } (sort(one)) } };
    }
    if let Some(value) = schema.get("const") {
        return html! { code { (value) } };
    }
    if let Some(values) = schema["enum"].as_array() {
        return html! { @for (n, value) in values.iter().enumerate() { @if n > 0 { " or " } code { (value) } } };
    }
    let words =
        schema["type"].as_array().map_or_else(|| vec![&schema["type"]], |words| words.iter().collect());
    html! {
        @for (n, word) in words.iter().enumerate() {
            @if n > 0 { " or " }
            @match text(word) {
                "array" => { "list of " (sort(&schema["items"])) }
                "object" if schema["additionalProperties"].is_object() => { "object with " (sort(&schema["additionalProperties"])) " by name" }
                "object" if schema["properties"].is_object() => {
                    "{ " @for (n, (field, schema)) in schema["properties"].as_object().into_iter().flatten().enumerate() {
                        @if n > 0 { ", " } code { (field) } ": " (sort(schema))
                    } " }"
                }
                "" => "anything",
                word => (word),
            }
        }
    }
}

fn text(value: &Json) -> &str {
    value.as_str().unwrap_or_default()
}
