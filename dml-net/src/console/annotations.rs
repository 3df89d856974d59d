//! The description and tags of a registered model or version, and the form that edits them.

use std::collections::BTreeMap;

use maud::{Markup, html};
use serde::Deserialize;

use crate::{
    client::ClientError,
    protocol::{problem::Problem, view::AnnotationChange},
};

type Tags = BTreeMap<String, String>;

/// The submitted [`fields`].
#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct AnnotationForm {
    description: String,
    /// One `KEY=VALUE` per line.
    tags: String,
    /// The tags that the form showed, in JSON.
    shown_tags: String,
}

impl AnnotationForm {
    /// Returns the description, and the tags that the user changed. Tags that others have changed since stay as they
    /// are.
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
                return Err(Problem::unprocessable("bad-field", detail).into());
            };
            tags.insert(key.trim().into(), Some(value.trim().into()));
        }
        // A browser submits line breaks as CRLF, and a description may not contain carriage returns.
        Ok(AnnotationChange { description: Some(self.description.replace("\r\n", "\n")), tags })
    }
}

fn tag_line(key: &str, value: &str) -> String {
    format!("{key}={value}")
}

pub(super) fn tag_badges(tags: &Tags) -> Markup {
    html! { @for (key, value) in tags { span.badge.text { (tag_line(key, value)) } " " } }
}

/// Renders a description and tags. If there is an `action`, a form posts changes to it.
pub(super) fn section(description: &str, tags: &Tags, action: Option<&str>) -> Markup {
    html! {
        @if !description.is_empty() { p.text { (description) } }
        @if !tags.is_empty() { p { (tag_badges(tags)) } }
        @if let Some(action) = action {
            details {
                summary { "Edit description and tags" }
                form method="post" action=(action) {
                    (fields(description, tags))
                    div.actions { button { "Save" } }
                }
            }
        }
    }
}

/// Renders the fields of an [`AnnotationForm`].
pub(super) fn fields(description: &str, tags: &Tags) -> Markup {
    html! {
        div.fields.large {
            // HTML drops the first line break in a text area, so this one protects the description's own.
            label { "Description" textarea name="description" rows="3" { "\n" (description) } }
            label { "Tags, one per line" textarea name="tags" rows="3" placeholder="team=risk" {
                @for (key, value) in tags { (tag_line(key, value)) "\n" }
            } }
        }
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
