//! The form that creates a training or a study: its pages and the handlers of its submissions.

mod algorithms;
mod inputs;
mod request;

use axum::{
    Form,
    extract::State as Extract,
    response::{IntoResponse, Response},
};
use dml_compute::engine::{default_task, target_notes};
use dml_core::Task;
use maud::html;
use serde::Deserialize;

use self::{
    inputs::TrainingForm,
    request::{FormFields, study_request, training_request},
};
use super::{
    extract::{LenientQuery, normalize_newlines},
    layout::{self, Layout, PageResult, redirect},
};
use crate::{
    client::{Client, ClientError},
    protocol::{problem::Problem, view::NewRequirements},
};

/// The type of resource that the form creates.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum FormMode {
    /// A training with fixed hyperparameters.
    Train,
    /// A study that searches for the best hyperparameters.
    Tune,
}

impl FormMode {
    /// Returns the path that serves the form and accepts its submission.
    fn path(self) -> &'static str {
        match self {
            Self::Train => "train",
            Self::Tune => "tune",
        }
    }

    fn button(self) -> &'static str {
        match self {
            Self::Train => "Start training",
            Self::Tune => "Start tuning",
        }
    }
}

/// The dataset, target and task of the form.
#[derive(Debug, Default, Deserialize)]
pub(super) struct FormQuery {
    #[serde(default)]
    dataset: String,
    target: Option<String>,
    task: Option<Task>,
}

pub(super) async fn page(
    Extract(client): Extract<Client>,
    layout: Layout,
    LenientQuery(query): LenientQuery<FormQuery>,
) -> PageResult {
    render(&client, &layout, FormMode::Train, &query, None).await.map_err(layout.error_page())
}

pub(super) async fn tuning_page(
    Extract(client): Extract<Client>,
    layout: Layout,
    LenientQuery(query): LenientQuery<FormQuery>,
) -> PageResult {
    render(&client, &layout, FormMode::Tune, &query, None).await.map_err(layout.error_page())
}

async fn render(
    client: &Client,
    layout: &Layout,
    mode: FormMode,
    query: &FormQuery,
    rejected: Option<(&Problem, FormFields<'_>)>,
) -> Result<Response, ClientError> {
    let (problem, fields) = rejected.unzip();
    let fields = fields.unwrap_or(FormFields(&[]));
    let dataset = client.dataset(&query.dataset).await?;
    let Some(column) = dataset.columns.iter().find(|column| Some(&column.name) == query.target.as_ref())
    else {
        return Ok(redirect(layout, &format!("datasets/{}", dataset.id)));
    };
    let algorithms = client.kinds().await?;
    let task = query.task.unwrap_or_else(|| default_task(column));
    let form = TrainingForm { mode, dataset: &dataset, target: column, task, submitted: fields };
    let title = format!("Train models for {}", column.name);
    let main = html! {
        h1 { (title) }
        @if let Some(problem) = problem { (layout::alert(problem)) }
        (super::upload::notes("Target", &target_notes(column, task)))
        (form.render(&algorithms))
    };
    Ok(layout.page(&title, main))
}

pub(super) async fn submit_training(
    Extract(client): Extract<Client>,
    layout: Layout,
    Form(fields): Form<Vec<(String, String)>>,
) -> PageResult {
    let fields = restore_column_names(&client, fields).await.map_err(layout.error_page())?;
    let created = async {
        let request = training_request(&fields)?;
        let options = FormFields(&fields).recipe_options()?;
        let training = client.train_with_options(&request, &options, NewRequirements::default()).await?;
        Ok(format!("trainings/{}", training.id))
    };
    respond(&client, &layout, FormMode::Train, &FormFields(&fields), created.await).await
}

pub(super) async fn submit_study(
    Extract(client): Extract<Client>,
    layout: Layout,
    Form(fields): Form<Vec<(String, String)>>,
) -> PageResult {
    let fields = restore_column_names(&client, fields).await.map_err(layout.error_page())?;
    let created = async {
        let request = study_request(&fields)?;
        let options = FormFields(&fields).recipe_options()?;
        let study = client.tune_with_options(&request, &options, NewRequirements::default()).await?;
        Ok(format!("studies/{}", study.id))
    };
    respond(&client, &layout, FormMode::Tune, &FormFields(&fields), created.await).await
}

/// Restores the original line endings in submitted column names, which browsers convert to CRLF.
async fn restore_column_names(
    client: &Client,
    mut fields: Vec<(String, String)>,
) -> Result<Vec<(String, String)>, ClientError> {
    let has_line_break = |(field, value): &(String, String)| {
        ["target", "feature", "group", "weight", "time"].contains(&field.as_str()) && value.contains('\n')
    };
    if fields.iter().any(has_line_break) {
        let dataset = client.dataset(FormFields(&fields).get("dataset").unwrap_or_default()).await?;
        for (_, name) in fields.iter_mut().filter(|field| has_line_break(field)) {
            if let Some(column) =
                dataset.columns.iter().find(|column| normalize_newlines(&column.name) == *name)
            {
                name.clone_from(&column.name);
            }
        }
    }
    Ok(fields)
}

/// Redirects to the created resource, or renders the form again with the error.
async fn respond(
    client: &Client,
    layout: &Layout,
    mode: FormMode,
    fields: &FormFields<'_>,
    created: Result<String, ClientError>,
) -> PageResult {
    let rejected = match created {
        Ok(page) => return Ok(redirect(layout, &page)),
        Err(ClientError::Problem(problem)) => problem,
        Err(error) => return Err(layout.error_page()(error)),
    };
    let query = FormQuery {
        dataset: fields.get("dataset").unwrap_or_default().into(),
        target: Some(fields.target()),
        task: fields.task().unwrap_or_default(),
    };
    let page = render(client, layout, mode, &query, Some((&rejected, *fields)))
        .await
        .map_err(layout.error_page())?;
    let status = axum::http::StatusCode::from_u16(rejected.status).unwrap_or_default();
    Ok((status, page).into_response())
}
