//! The notes and tags of a resource, and the form that edits them. The API calls the notes a description.

use std::collections::BTreeMap;

use axum::{
    Form,
    extract::{Extension, Path},
};
use dml_core::ErrorCode;
use dml_net_client::{Client, ClientError};
use dml_net_protocol::{
    problem::Problem,
    view::{AnnotationChange, Annotations, Collection},
};
use maud::{Markup, html};
use serde::Deserialize;

use crate::{
    layout::{Layout, PageResult, redirect},
    names::resource_path,
    sharing,
};

type Tags = BTreeMap<String, String>;

/// The submitted [`fields`].
#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct AnnotationForm {
    description: String,
    /// One `KEY=VALUE` per line.
    tags: String,
    /// The description that the form showed.
    shown_description: Option<String>,
    /// The tags that the form showed, in JSON.
    shown_tags: String,
}

impl AnnotationForm {
    /// Returns what the user changed. Whatever else others have changed since stays as it is.
    pub(super) fn into_change(self) -> Result<AnnotationChange, ClientError> {
        let shown: Tags = serde_json::from_str(&self.shown_tags).unwrap_or_default();
        let mut lines: Vec<&str> = self.tags.lines().filter(|line| !line.trim().is_empty()).collect();
        let mut tags = BTreeMap::new();
        // Whole lines are compared, because a key that was set through the API may itself contain `=`.
        for (key, value) in shown {
            match lines.iter().position(|line| *line == tag_line(&key, &value)) {
                Some(unchanged) => drop(lines.remove(unchanged)),
                None => drop(tags.insert(key, None)),
            }
        }
        for line in lines {
            let Some((key, value)) = line.split_once('=') else {
                let start: String = line.chars().take(80).collect();
                let detail = format!("the tag '{start}' has no value: write one KEY=VALUE per line");
                return Err(Problem::of(ErrorCode::BadField, detail).into());
            };
            tags.insert(key.trim().into(), Some(value.trim().into()));
        }
        // A browser submits line breaks as CRLF, and a description may not contain carriage returns.
        let description = self.description.replace("\r\n", "\n");
        let is_changed =
            self.shown_description.is_none_or(|shown| shown.replace("\r\n", "\n") != description);
        Ok(AnnotationChange { description: is_changed.then_some(description), tags })
    }
}

pub(super) fn tag_line(key: &str, value: &str) -> String {
    format!("{key}={value}")
}

pub(super) fn tag_badges(tags: &Tags) -> Markup {
    html! { @for (key, value) in tags { span.badge.tag { (tag_line(key, value)) } " " } }
}

/// Reads and renders the notes, tags and readers of a resource. Renders nothing if they are unavailable.
pub(super) async fn panel(client: &Client, collection: Collection, id: &str) -> Markup {
    let Ok(annotations) = client.annotations(collection, id).await else { return html! {} };
    let access = client.sharing(collection, id).await.ok();
    html! {
        @if access.as_ref().is_none_or(|access| access.is_writable) { (editable(collection, id, &annotations)) } @else {
            (section(&annotations.description, &annotations.tags, None))
        }
        @if let Some(access) = &access { (sharing::panel(collection, id, access)) }
    }
}

/// Renders notes and tags with the form that changes them.
pub(super) fn editable(collection: Collection, id: &str, annotations: &Annotations) -> Markup {
    let action = format!("annotations/{}", resource_path(collection, id));
    section(&annotations.description, &annotations.tags, Some(&action))
}

/// Renders a description and tags. If there is an `action`, a form posts changes to it.
pub(super) fn section(description: &str, tags: &Tags, action: Option<&str>) -> Markup {
    html! {
        div.annotations {
            @if !description.is_empty() { p.text { (description) } }
            (tag_badges(tags))
            @if let Some(action) = action {
                details {
                    summary { "Edit notes and tags" }
                    form method="post" action=(action) {
                        (fields(description, tags))
                        div.actions { button { "Save" } }
                    }
                }
            }
        }
    }
}

pub(super) async fn submit(
    Extension(client): Extension<Client>,
    layout: Layout,
    Path((collection, id)): Path<(Collection, String)>,
    Form(form): Form<AnnotationForm>,
) -> PageResult {
    let change = form.into_change().map_err(layout.error_page())?;
    client.annotate(collection, &id, &change).await.map_err(layout.error_page())?;
    Ok(redirect(&layout, &resource_path(collection, &id)))
}

/// Renders the fields of an [`AnnotationForm`].
pub(super) fn fields(description: &str, tags: &Tags) -> Markup {
    html! {
        div.fields.large {
            // HTML drops the first line break in a text area, so this one protects the description's own.
            label { "Notes" textarea name="description" rows="3" { "\n" (description) } }
            label { "Tags, one per line" textarea name="tags" rows="3" placeholder="team=risk" {
                @for (key, value) in tags { (tag_line(key, value)) "\n" }
            } }
        }
        input type="hidden" name="shown_description" value=(description);
        input type="hidden" name="shown_tags" value=(serde_json::json!(tags));
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_changed_tags_are_sent() {
        let form = |tags: &str| AnnotationForm {
            description: "a\r\nb".into(),
            shown_description: None,
            tags: tags.into(),
            shown_tags: json!({ "kept": "1", "k=ept": " 2", "edited": "3", "re=moved": "4" }).to_string(),
        };
        let change = form("kept=1\r\nk=ept= 2\r\n\r\nedited = x=y\r\nnew=").into_change().unwrap();
        assert_eq!(
            json!(change),
            json!({ "description": "a\nb", "tags": { "edited": "x=y", "re=moved": null, "new": "" } })
        );
        assert!(form("no value").into_change().unwrap_err().to_string().contains("KEY=VALUE"));
    }
}
