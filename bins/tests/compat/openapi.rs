//! Finds the breaking changes between two OpenAPI documents.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use super::{compare::assert_none, fixtures::released_openapi};

/// Describes each change from `old` to `new` that can break a client. Descriptions and schema names are ignored.
pub(super) fn breaking_changes(old: &Value, new: &Value) -> Vec<String> {
    let old = Contract::of(old);
    let new = Contract::of(new);
    let mut changes: Vec<String> = old.features.difference(&new.features).cloned().collect();
    for (parent, requirement) in new.required_inputs.difference(&old.required_inputs) {
        // Old clients do not use a new operation or a new optional object, so those may require anything.
        if old.locations.contains(parent) {
            changes.push(requirement.clone());
        }
    }
    changes
}

/// Returns the upper-case method, the path and the description of each operation.
pub(super) fn operations(document: &Value) -> Vec<(String, &str, &Value)> {
    let mut operations = Vec::new();
    for (path, item) in entries(&document["paths"]) {
        for method in ["get", "head", "put", "post", "patch", "delete"] {
            if let Some(operation) = item.get(method) {
                operations.push((method.to_uppercase(), path.as_str(), operation));
            }
        }
    }
    operations
}

#[derive(Clone, Copy, PartialEq)]
enum Direction {
    Request,
    Response,
}

/// A document flattened into sets, so that comparing two documents is a set difference.
struct Contract<'a> {
    document: &'a Value,
    /// Everything that a client may rely on, each as the message that reports its loss.
    features: BTreeSet<String>,
    /// The operations and schemas, such as `openapi GET /v1/kinds 200 application/json: $.items`.
    locations: BTreeSet<String>,
    /// The inputs that a client must send, each as its location and the message that reports it as new.
    required_inputs: BTreeSet<(String, String)>,
    /// The references being expanded, which ends the traversal of recursive schemas.
    expanding: Vec<&'a str>,
}

impl<'a> Contract<'a> {
    fn of(document: &'a Value) -> Self {
        let mut contract = Self {
            document,
            features: BTreeSet::new(),
            locations: BTreeSet::new(),
            required_inputs: BTreeSet::new(),
            expanding: Vec::new(),
        };
        for (method, path, operation) in operations(document) {
            let route = format!("openapi {method} {path}");
            let shared_parameters = &document["paths"][path]["parameters"];
            for parameter in items(shared_parameters).iter().chain(items(&operation["parameters"])) {
                contract.add_parameter(&route, parameter);
            }
            contract.add_operation(&route, operation);
        }
        contract
    }

    fn add_parameter(&mut self, route: &str, parameter: &'a Value) {
        let parameter = self.resolve(parameter);
        let name = parameter["name"].as_str().unwrap();
        self.features.insert(format!("{route}: parameter {name} is gone"));
        self.add_schema(&format!("{route} {name}: $"), &parameter["schema"], Direction::Request, true);
        if parameter["required"] == true {
            self.required_inputs.insert((route.into(), format!("{route}: parameter {name} is now required")));
        }
    }

    fn add_operation(&mut self, route: &str, operation: &'a Value) {
        self.locations.insert(route.into());
        self.features.insert(format!("{route}: is gone"));
        self.features.insert(format!("{route}: operationId {} is gone", operation["operationId"]));

        let request = self.resolve(&operation["requestBody"]);
        self.add_content(&format!("{route} request"), request, Direction::Request);
        if request["required"] == true {
            self.required_inputs.insert((route.into(), format!("{route}: the body is now required")));
        }

        for (status, response) in entries(&operation["responses"]) {
            let location = format!("{route} {status}");
            let response = self.resolve(response);
            self.add_content(&location, response, Direction::Response);
            for (header, _) in entries(&response["headers"]) {
                self.features.insert(format!("{location}: header {} is gone", header.to_lowercase()));
            }
            self.features.insert(format!("{route}: answer {status} is gone"));
        }
    }

    fn add_content(&mut self, location: &str, message: &'a Value, direction: Direction) {
        for (media_type, content) in entries(&message["content"]) {
            self.features.insert(format!("{location}: {media_type} is gone"));
            self.add_schema(&format!("{location} {media_type}: $"), &content["schema"], direction, true);
        }
    }

    /// Adds the types, values and fields of a schema, and its required fields if `with_required` is set.
    fn add_schema(&mut self, location: &str, schema: &'a Value, direction: Direction, with_required: bool) {
        self.locations.insert(location.into());
        if let Some(reference) = schema["$ref"].as_str() {
            if !self.expanding.contains(&reference) {
                self.expanding.push(reference);
                self.add_schema(location, self.resolve(schema), direction, with_required);
                self.expanding.pop();
            }
            return;
        }

        for name in items(&schema["type"]) {
            // A response that is no longer nullable breaks no client.
            if direction == Direction::Request || name != "null" {
                self.features.insert(format!("{location} lost type {}", text(name)));
            }
        }
        for value in items(&schema["enum"]).iter().chain(schema.get("const")) {
            self.features.insert(format!("{location} lost value {value}"));
        }
        if with_required {
            for field in items(&schema["required"]).iter().map(text) {
                match direction {
                    Direction::Request => self
                        .required_inputs
                        .insert((location.into(), format!("{location} now requires {field}"))),
                    Direction::Response => self.features.insert(format!("{location} lost required {field}")),
                };
            }
        }

        for (name, field) in entries(&schema["properties"]) {
            self.features.insert(format!("{location} lost field {name}"));
            self.add_schema(&format!("{location}.{name}"), field, direction, true);
        }
        for keyword in ["items", "additionalProperties"] {
            if schema[keyword].is_object() {
                self.add_schema(&format!("{location}[]"), &schema[keyword], direction, true);
            }
        }
        for keyword in ["allOf", "oneOf", "anyOf"] {
            let branches = items(&schema[keyword]);
            // Two branches usually mean a nullable object. In a larger union, a branch's fields are not always present.
            let with_required = with_required && (keyword == "allOf" || branches.len() <= 2);
            for branch in branches {
                self.add_schema(location, branch, direction, with_required);
            }
        }
    }

    /// Follows `$ref`, if `node` has one.
    fn resolve(&self, node: &'a Value) -> &'a Value {
        let Some(reference) = node["$ref"].as_str() else { return node };
        let target = self.document.pointer(reference.trim_start_matches('#'));
        self.resolve(target.unwrap_or_else(|| panic!("{reference} is not defined")))
    }
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap()
}

/// Returns the entries of an object, or none if it is absent.
fn entries(value: &Value) -> impl Iterator<Item = (&String, &Value)> {
    value.as_object().into_iter().flatten()
}

/// Returns the items of an array. A single string counts as one item, as it does for the keyword `type`.
fn items(value: &Value) -> &[Value] {
    if value.is_string() {
        return std::slice::from_ref(value);
    }
    value.as_array().map_or(&[], Vec::as_slice)
}

/// Returns the breaking changes that `edit` makes to the release's document.
fn changes_after(edit: impl FnOnce(&mut Value)) -> Vec<String> {
    let old = released_openapi();
    let mut new = old.clone();
    edit(&mut new);
    breaking_changes(&old, &new)
}

#[test]
fn additions_are_accepted() {
    assert_none(&changes_after(|document| {
        document["paths"]["/v1/copies"] = document["paths"]["/v1/trainings"].clone();
        let request = &mut document["components"]["schemas"]["NewTraining"];
        request["properties"]["extra"] = json!({"type": "object", "required": ["name"]});
        request["description"] = json!("Reworded.");
    }));
}

#[test]
fn a_removed_route_is_reported() {
    let changes = changes_after(|document| document["paths"]["/v1/kinds"] = json!({}));
    assert!(changes.iter().any(|change| change == "openapi GET /v1/kinds: is gone"), "{changes:#?}");
}

#[test]
fn a_removed_field_is_reported() {
    let changes = changes_after(|document| {
        let fields = &mut document["components"]["schemas"]["NewTraining"]["properties"];
        fields.as_object_mut().unwrap().remove("seed");
    });
    let expected = "openapi POST /v1/trainings request application/json: $ lost field seed";
    assert!(changes.iter().any(|change| change == expected), "{changes:#?}");
}

#[test]
fn a_newly_required_field_is_reported() {
    let changes = changes_after(|document| {
        let required = &mut document["components"]["schemas"]["NewTraining"]["required"];
        required.as_array_mut().unwrap().push(json!("seed"));
    });
    assert_eq!(changes, ["openapi POST /v1/trainings request application/json: $ now requires seed"]);
}
