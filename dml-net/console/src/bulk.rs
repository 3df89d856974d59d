//! Actions on the selected rows of a list: tag, compare and delete.

use axum::{
    Form,
    extract::{Extension, Path},
    http::StatusCode,
    response::IntoResponse,
};
use dml_core::{ErrorCode, RecordKind};
use dml_net_client::{Client, ClientError};
use dml_net_protocol::{
    problem::Problem,
    routes::query,
    view::{AnnotationChange, Collection},
};
use futures_util::{StreamExt, stream};
use maud::{Markup, html};

use crate::{
    format,
    layout::{Layout, PageResult, redirect},
    list::ListQuery,
    names,
};

/// Maximum number of selected rows, which is the largest page.
const MAX_SELECTED: usize = 1000;

/// Maximum number of concurrent requests to the API.
const CONCURRENCY: usize = 8;

/// Returns the question that confirms a deletion, after its first words. Returns `None` if items cannot be deleted.
fn deletion_prompt(collection: Collection) -> Option<&'static str> {
    Some(match collection {
        Collection::Datasets => "and all their names from every node? Models trained on them are kept.",
        Collection::Trainings => "with their models and all their names from every node?",
        Collection::Studies => "from every node? The trainings of their best trials are kept.",
        Collection::Predictions => "and their results from every node?",
        Collection::Files => "from this list? Their versions are kept until they are purged.",
        Collection::Registry => "with all their versions, permanently?",
        Collection::Deployments => "and stop serving their queries?",
        Collection::Tasks => "from this list? Their outputs are kept.",
        Collection::Workflows => "with all their versions and runs?",
        // A model is part of its training.
        Collection::Models | _ => return None,
    })
}

/// Wraps a table with checkboxes in a form that opens the page at `path` for the selected rows.
pub(super) fn comparison_form(path: &str, table: Markup) -> Markup {
    html! {
        form.bulk action=(path) {
            (table)
            div.bulk-actions { span.muted data-selected-count role="status" { "With selected:" } button { "Compare" } }
        }
    }
}

/// Wraps a table with checkboxes in the form for the actions. `list_query` is the query string to return to.
pub(super) fn form(collection: Collection, noun: &str, list_query: &str, table: Markup) -> Markup {
    html! {
        form.bulk method="post" action={ "bulk/" (collection) } {
            input type="hidden" name="list" value=(list_query);
            (table)
            div.bulk-actions {
                span.muted data-selected-count role="status" { "With selected:" }
                // The Enter key activates the first button, which must therefore be the one for this field.
                input type="text" name="tag" placeholder="team=risk" aria-label="Tag, as KEY=VALUE";
                button.secondary name="action" value="tag" { "Set tag" }
                button.secondary name="action" value="untag" { "Remove tag" }
                @if matches!(collection, Collection::Trainings | Collection::Models) {
                    button name="action" value="compare" { "Compare" }
                }
                @if let Some(prompt) = deletion_prompt(collection) {
                    details.confirm {
                        summary.button.secondary { "Delete…" }
                        p { "Delete the selected " (noun) " " (prompt) }
                        button.danger name="action" value="delete" { "Delete selected" }
                    }
                }
            }
        }
    }
}

pub(super) async fn submit(
    Extension(client): Extension<Client>,
    layout: Layout,
    Path(collection): Path<Collection>,
    Form(fields): Form<Vec<(String, String)>>,
) -> PageResult {
    let field =
        |name: &str| fields.iter().find(|(other, _)| other == name).map_or("", |(_, value)| value.as_str());
    let reject = |detail: &str| layout.error_page()(Problem::of(ErrorCode::BadField, detail).into());
    let ids: Vec<String> = fields.iter().filter(|(name, _)| name == "id").map(|(_, id)| id.clone()).collect();
    if !(1..=MAX_SELECTED).contains(&ids.len()) {
        return Err(reject(&format!("go back and select from 1 to {MAX_SELECTED} rows")));
    }
    let (key, value) = field("tag").split_once('=').unwrap_or((field("tag"), ""));
    let tag_change = |value: Option<&str>| AnnotationChange {
        description: None,
        tags: [(key.trim().into(), value.map(Into::into))].into(),
    };
    let change = match field("action") {
        "compare" => {
            let name = if collection == Collection::Models { "model" } else { "id" };
            return Ok(redirect(
                &layout,
                &format!("compare{}", query(ids.iter().map(|id| (name, id.as_str())))),
            ));
        }
        "tag" | "untag" if key.trim().is_empty() => {
            return Err(reject("go back and enter a tag, such as team=risk"));
        }
        "tag" => Some(tag_change(Some(value.trim()))),
        "untag" => Some(tag_change(None)),
        "delete" => None,
        _ => return Err(reject("the action must be tag, untag, compare or delete")),
    };

    let selected = ids.len();
    let results = stream::iter(ids).map(|id| apply(&client, collection, id, change.as_ref()));
    let results: Vec<_> = results.buffered(CONCURRENCY).collect().await;
    let failures: Vec<_> = results.into_iter().filter_map(Result::err).collect();
    let parameters = url::form_urlencoded::parse(field("list").as_bytes()).into_owned().collect();
    let list = ListQuery::new(parameters).href(&collection.to_string());
    if failures.is_empty() {
        return Ok(redirect(&layout, &list));
    }
    let verb = if change.is_some() { "changed" } else { "deleted" };
    let title =
        format!("{} of {} could not be {verb}", failures.len(), format::counted(selected as u64, "item"));
    Ok((StatusCode::CONFLICT, layout.page(&title, failure_report(&title, collection, &failures, &list)))
        .into_response())
}

/// Changes the tags of a resource, or deletes it if there is no `change`. An error is returned with the ID.
async fn apply(
    client: &Client,
    collection: Collection,
    id: String,
    change: Option<&AnnotationChange>,
) -> Result<(), (String, ClientError)> {
    let result = match change {
        Some(change) => client.annotate(collection, &id, change).await,
        None => match delete(client, collection, &id).await {
            // Someone else has deleted it, or the form was submitted twice.
            result if names::is_not_found(&result) => Ok(()),
            result => result,
        },
    };
    result.map_err(|error| (id, error))
}

async fn delete(client: &Client, collection: Collection, id: &str) -> Result<(), ClientError> {
    match collection {
        Collection::Datasets => client.delete(RecordKind::Dataset, id).await.map(drop),
        Collection::Trainings => client.delete(RecordKind::Training, id).await.map(drop),
        Collection::Studies => client.delete(RecordKind::Study, id).await.map(drop),
        Collection::Predictions => client.delete(RecordKind::Prediction, id).await.map(drop),
        Collection::Files => client.delete_file(id, None).await.map(drop),
        Collection::Registry => client.purge_model(id, None).await,
        Collection::Deployments => client.remove_deployment(id).await,
        Collection::Tasks => client.remove_task(id).await,
        Collection::Workflows => client.remove_workflow(id).await,
        Collection::Models => {
            Err(Problem::of(ErrorCode::InUse, "a model is deleted with its training").into())
        }
        _ => Err(Problem::not_found("there is no such page").into()),
    }
}

fn failure_report(
    title: &str,
    collection: Collection,
    failures: &[(String, ClientError)],
    list: &str,
) -> Markup {
    html! {
        h1 { (title) }
        div.alert role="alert" {
            ul.notes {
                @for (id, error) in failures {
                    li {
                        a href=(names::resource_path(collection, id)) { (id.parse().map_or_else(|_| id.clone(), |id: dml_core::Digest| id.short())) }
                        ": " (error)
                    }
                }
            }
        }
        p { "The action succeeded for any other selected items." }
        a.button href=(list) { "Back to the list" }
    }
}
