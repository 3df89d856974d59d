//! The form that registers a model or an ensemble.

use std::collections::BTreeMap;

use axum::{Form, extract::Extension};
use dml_core::ErrorCode;
use dml_net_client::{Client, ClientError};
use dml_net_protocol::{literal, problem::Problem, view::NewModelVersion};
use maud::{Markup, html};
use serde::Deserialize;

use crate::{
    annotations::{self, AnnotationForm},
    layout::{Layout, PageResult, redirect},
    names::version_path,
    upload,
};

/// Renders the form that registers `model`, which it calls a `noun`, with `name` as the suggested name.
pub(super) fn form(model: &str, name: &str, noun: &str) -> Markup {
    html! {
        h2 { "Register this " (noun) }
        form #register method="post" action="registry" {
            p.muted { "Copies it into the registry as the next version of a name. The version outlives its training." }
            input type="hidden" name="model" value=(model);
            // The name of a training may contain `@` or an owner, which a registered name may not.
            div.inline {
                label { "Name " input type="text" name="name" value=(name.replace(['@', ':'], "-")) required; }
                button { "Register" }
            }
            details { summary { "Description and tags" } (annotations::fields("", &BTreeMap::new())) }
        }
    }
}

/// Renders the form that registers a stored model file.
pub(super) fn import_form() -> Markup {
    html! {
        details {
            summary { "Import a model" }
            form #import method="post" action="registry" {
                p.muted { "First " a href="files" { "upload" } " a file of LightGBM, XGBoost, CatBoost or ONNX, or a ZIP archive of an MLflow model." }
                div.inline {
                    label { "File " input type="text" name="model" value="file:" required; }
                    label { "Register as " input type="text" name="name" required; }
                    label { "Reference dataset for drift " input type="text" name="reference"; }
                }
                label { "Declaration " textarea name="spec" placeholder=r#"{"target": "churn", "labels": ["no", "yes"]}"# {} }
                button { "Import" }
            }
        }
    }
}

#[derive(Deserialize)]
pub(super) struct RegistrationForm {
    model: String,
    name: String,
    #[serde(default)]
    spec: String,
    #[serde(default)]
    reference: String,
    #[serde(flatten)]
    annotations: AnnotationForm,
}

pub(super) async fn submit(
    Extension(client): Extension<Client>,
    layout: Layout,
    Form(form): Form<RegistrationForm>,
) -> PageResult {
    let change = form.annotations.into_change().map_err(layout.error_page())?;
    let spec = serde_json::from_str(if form.spec.trim().is_empty() { "{}" } else { &form.spec });
    let spec = spec.map_err(|why| {
        ClientError::from(Problem::of(
            ErrorCode::BadForm,
            format!("the declaration must be a JSON object: {why}"),
        ))
    });
    let new = literal!(NewModelVersion {
        spec: spec.map_err(layout.error_page())?,
        reference: Some(form.reference.trim().to_owned()).filter(|name| !name.is_empty()),
        description: change.description.unwrap_or_default(),
        tags: change.tags.into_iter().filter_map(|(key, value)| Some((key, value?))).collect(),
        ..NewModelVersion::new(form.model)
    });
    let registered = client.register(form.name.trim(), &new).await.map_err(layout.error_page())?;
    let path = version_path(&registered.name, registered.version);
    if registered.notes.is_empty() {
        return Ok(redirect(&layout, &path));
    }
    let main = html! {
        h1 { "Registered " a href=(path) { (registered.to_string()) } }
        (upload::notes("Before you use it", &registered.notes))
    };
    Ok(layout.page("Registry", main))
}
