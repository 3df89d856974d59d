//! The form that registers a model or an ensemble.

use std::collections::BTreeMap;

use axum::{Form, extract::Extension};
use dml_net_client::Client;
use dml_net_protocol::{literal, view::NewModelVersion};
use maud::{Markup, html};
use serde::Deserialize;

use crate::{
    annotations::{self, AnnotationForm},
    layout::{Layout, PageResult, redirect},
    names::version_path,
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

#[derive(Deserialize)]
pub(super) struct RegistrationForm {
    model: String,
    name: String,
    #[serde(flatten)]
    annotations: AnnotationForm,
}

pub(super) async fn submit(
    Extension(client): Extension<Client>,
    layout: Layout,
    Form(form): Form<RegistrationForm>,
) -> PageResult {
    let change = form.annotations.into_change().map_err(layout.error_page())?;
    let new = literal!(NewModelVersion {
        description: change.description.unwrap_or_default(),
        tags: change.tags.into_iter().filter_map(|(key, value)| Some((key, value?))).collect(),
        ..NewModelVersion::new(form.model)
    });
    let registered = client.register(form.name.trim(), &new).await.map_err(layout.error_page())?;
    Ok(redirect(&layout, &version_path(&registered.name, registered.version)))
}
