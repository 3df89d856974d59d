//! The API reference page, rendered from `/openapi.json`.

use axum::extract::Extension;
use dml_net_client::Client;
use maud::{Markup, html};
use serde_json::{Map, Value as Json};

use crate::layout::{Layout, PageResult};

pub(super) async fn page(Extension(client): Extension<Client>, layout: Layout) -> PageResult {
    let api = client.openapi().await.map_err(layout.error_page())?;
    let paths = api["paths"].as_object().into_iter().flatten();
    let main = html! {
        h1 { "REST API" }
        p { (text(&api["info"]["description"])) " OpenAPI document: " a href="openapi.json" { "openapi.json" } "." }
        @for (path, methods) in paths {
            @for (method, operation) in methods.as_object().into_iter().flatten() { (operation_section(path, method, operation)) }
        }
        h2 { "Schemas" }
        @for (name, schema) in api["components"]["schemas"].as_object().into_iter().flatten() { (schema_section(name, schema)) }
    };
    Ok(layout.page("REST API", main))
}

fn operation_section(path: &str, method: &str, operation: &Json) -> Markup {
    let parameters =
        || operation["parameters"].as_array().into_iter().flatten().filter(|param| param["in"] == "query");
    let responses =
        operation["responses"].as_object().into_iter().flatten().filter(|(status, _)| *status != "default");
    html! {
        details.operation {
            summary { code { strong { (method.to_uppercase()) } " " (path) } " " span.muted { (text(&operation["summary"])) } }
            p { (text(&operation["description"])) }
            table { tbody {
                @for parameter in parameters() {
                    tr { th scope="row" { code { "?" (text(&parameter["name"])) "=" } } td { (text(&parameter["description"])) } }
                }
                @if let Some(content) = operation["requestBody"]["content"].as_object() { tr { th scope="row" { "Request body" } td { (media_types(content)) } } }
                @for (status, response) in responses {
                    tr { th scope="row" { (status) } td { (text(&response["description"])) @if let Some(content) = response["content"].as_object() { " Content type: " (media_types(content)) "." } } }
                }
            } }
        }
    }
}

/// Renders the media types of a body, each with a link to its schema if it has one.
fn media_types(content: &Map<String, Json>) -> Markup {
    html! {
        @for (n, (media_type, body)) in content.iter().enumerate() {
            @if n > 0 { ", " } (media_type)
            @if body["schema"]["$ref"].is_string() { " (" (schema_type(&body["schema"])) ")" }
        }
    }
}

/// Renders a named schema and its fields.
fn schema_section(name: &str, schema: &Json) -> Markup {
    let required = |field: &str| {
        schema["required"].as_array().is_some_and(|names| names.iter().any(|name| name == field))
    };
    html! {
        details.operation {
            summary { code { strong { (name) } } " " span.muted { (text(&schema["description"])) } }
            // The anchor is inside the `details` element, so following a link to it expands the element.
            div id=(name) { @if let Some(fields) = schema["properties"].as_object() {
                table { tbody {
                    @for (field, schema) in fields {
                        tr { th scope="row" { code { (field) } } td { (schema_type(schema)) @if !required(field) { span.muted { ", optional" } } }
                            td { (text(&schema["description"])) } }
                    }
                } }
            } @else { p { (schema_type(schema)) } } }
        }
    }
}

/// Renders the type of a value. A named schema becomes a link.
fn schema_type(schema: &Json) -> Markup {
    let variants = ["anyOf", "oneOf", "allOf"].iter().find_map(|keyword| schema[keyword].as_array());
    if let Some(name) = schema["$ref"].as_str().and_then(|path| path.rsplit('/').next()) {
        return html! { a href={ "docs#" (name) } { (name) } };
    }
    if let Some(variants) = variants {
        return html! { @for (n, variant) in variants.iter().enumerate() { @if n > 0 { " or " } (schema_type(variant)) } };
    }
    if let Some(value) = schema.get("const") {
        return html! { code { (value) } };
    }
    if let Some(values) = schema["enum"].as_array() {
        return html! { @for (n, value) in values.iter().enumerate() { @if n > 0 { " or " } code { (value) } } };
    }
    let types =
        schema["type"].as_array().map_or_else(|| vec![&schema["type"]], |types| types.iter().collect());
    html! {
        @for (n, type_name) in types.iter().enumerate() {
            @if n > 0 { " or " }
            @match text(type_name) {
                "array" => { "array of " (schema_type(&schema["items"])) }
                "object" if schema["additionalProperties"].is_object() => { "map of string to " (schema_type(&schema["additionalProperties"])) }
                "object" if schema["properties"].is_object() => {
                    "{ " @for (n, (field, schema)) in schema["properties"].as_object().into_iter().flatten().enumerate() {
                        @if n > 0 { ", " } code { (field) } ": " (schema_type(schema))
                    } " }"
                }
                "" => "any",
                type_name => (type_name),
            }
        }
    }
}

fn text(value: &Json) -> &str {
    value.as_str().unwrap_or_default()
}
