//! The form that creates a training or a study: its pages and the handlers of its submissions.

mod algorithms;
mod controls;
pub(super) mod forecast;
mod inputs;
mod prefill;
mod request;
mod time_limit;

use axum::{
    Form,
    extract::{Extension, Path},
    response::{IntoResponse, Response},
};
use dml_compute::engine::{default_task, target_notes};
use dml_core::{ErrorCode, Task};
use dml_net_client::{Client, ClientError};
use dml_net_protocol::{
    problem::Problem,
    routes::escape,
    view::{DatasetView, Note},
};
use maud::{Markup, html};
use serde::Deserialize;

use self::{
    inputs::TrainingForm,
    request::{FormFields, study_request, training_request},
};
use crate::{
    extract::{LenientQuery, normalize_newlines},
    format,
    layout::{self, Layout, PageResult, redirect},
    live::Stopping,
    upload,
};

/// The fields whose values are names of columns.
const COLUMN_FIELDS: [&str; 9] =
    ["target", "feature", "group", "weight", "time", "fold_column", "time_of_day", "series", "known"];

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
    Extension(client): Extension<Client>,
    layout: Layout,
    LenientQuery(query): LenientQuery<FormQuery>,
) -> PageResult {
    render(&client, &layout, FormMode::Train, &query, None).await.map_err(layout.error_page())
}

pub(super) async fn tuning_page(
    Extension(client): Extension<Client>,
    layout: Layout,
    LenientQuery(query): LenientQuery<FormQuery>,
) -> PageResult {
    render(&client, &layout, FormMode::Tune, &query, None).await.map_err(layout.error_page())
}

/// Shows the form with the settings of an existing training.
pub(super) async fn rerun_page(
    Extension(client): Extension<Client>,
    layout: Layout,
    Path(id): Path<String>,
) -> PageResult {
    let request = client.get_training_request(&id).await.map_err(layout.error_page())?;
    let dataset = client.dataset(&request.dataset).await.map_err(layout.error_page())?;
    if request.model_kind().capabilities().forecasts {
        return forecast::rerun_page(&client, &layout, &id, request, &dataset)
            .await
            .map_err(layout.error_page());
    }
    let fields = prefill::fields(&request, &column_names(&dataset));
    let query =
        FormQuery { dataset: request.dataset, target: Some(request.target), task: request.options.task };
    let notice = html! {
        p.notice { "These are the settings of " a href={ "trainings/" (escape(&id)) } { "an existing training" }
            ", except for its worker labels, slots and memory. If you keep the name, it moves to the new training." }
    };
    let filled = Some((notice, FormFields(&fields)));
    render(&client, &layout, FormMode::Train, &query, filled).await.map_err(layout.error_page())
}

/// Renders the page. `filled` has a message for its top, and the values of the fields.
async fn render(
    client: &Client,
    layout: &Layout,
    mode: FormMode,
    query: &FormQuery,
    filled: Option<(Markup, FormFields<'_>)>,
) -> Result<Response, ClientError> {
    let (banner, fields) = filled.unzip();
    let fields = fields.unwrap_or(FormFields(&[]));
    let dataset = client.dataset(&query.dataset).await?;
    let target = query.target.as_ref();
    let exact = dataset.columns.iter().find(|column| Some(&column.name) == target);
    // The dataset's page submits the target with a form, in which browsers convert line endings.
    let converted =
        || dataset.columns.iter().find(|column| Some(&normalize_newlines(&column.name)) == target);
    let Some(column) = exact.or_else(converted) else {
        return Ok(redirect(layout, &format!("datasets/{}", dataset.id)));
    };
    let algorithms = client.kinds().await?;
    let task = query.task.or(dataset.known_task(&column.name)).unwrap_or_else(|| default_task(column));
    let form = TrainingForm { mode, dataset: &dataset, target: column, task, submitted: fields };
    let mut notes = target_notes(column, task);
    if column.nulls > 0 {
        let message = format!(
            "{} of {} have no value and are skipped",
            format::count(column.nulls),
            format::counted(dataset.rows, "row")
        );
        notes.push(Note::info("target-missing", message).in_column(&column.name));
    }
    let title = format!("Train models for {}", column.name);
    let main = html! {
        h1 { (title) }
        @if let Some(banner) = banner { (banner) }
        (upload::notes("Target", &notes))
        (form.render(&algorithms))
    };
    Ok(layout.page(&title, main))
}

pub(super) async fn submit_training(
    Extension(client): Extension<Client>,
    Extension(stopping): Extension<Stopping>,
    layout: Layout,
    Form(fields): Form<Vec<(String, String)>>,
) -> PageResult {
    submit(&client, &layout, stopping, FormMode::Train, fields).await.map_err(layout.error_page())
}

pub(super) async fn submit_study(
    Extension(client): Extension<Client>,
    Extension(stopping): Extension<Stopping>,
    layout: Layout,
    Form(fields): Form<Vec<(String, String)>>,
) -> PageResult {
    submit(&client, &layout, stopping, FormMode::Tune, fields).await.map_err(layout.error_page())
}

/// Applies a feature set to the form's dataset, and redirects to the form for the result.
pub(super) async fn apply_feature_set(
    Extension(client): Extension<Client>,
    layout: Layout,
    Form(mut fields): Form<Vec<(String, String)>>,
) -> PageResult {
    let raw = read_dataset(&client, &mut fields).await.map_err(layout.error_page())?;
    let fields = FormFields(&fields);
    let mode =
        if fields.get("mode") == Some(FormMode::Tune.path()) { FormMode::Tune } else { FormMode::Train };
    // The name of a shared dataset starts with its owner.
    let name = format!("{}.features", format::name(raw.name.as_deref(), &raw.id).replace(':', "-"));
    let feature_set = fields.get("feature_set").unwrap_or_default();
    let applied = client.apply_feature_set(feature_set, fields.dataset(), &name, |_| ()).await;
    let (_, derived) = applied.map_err(layout.error_page())?;
    let task = fields.get("task").map(|task| format!("&task={}", escape(task))).unwrap_or_default();
    Ok(redirect(
        &layout,
        &format!("{}?dataset={}&target={}{task}", mode.path(), derived.id, escape(&fields.target())),
    ))
}

/// Returns the form's dataset. Also restores the line endings in column names, which browsers convert to CRLF.
async fn read_dataset(client: &Client, fields: &mut [(String, String)]) -> Result<DatasetView, ClientError> {
    let dataset = client.dataset(FormFields(fields).dataset()).await?;
    let has_line_break =
        |(field, value): &(String, String)| COLUMN_FIELDS.contains(&field.as_str()) && value.contains('\n');
    for (_, name) in fields.iter_mut().filter(|field| has_line_break(field)) {
        if let Some(column) = dataset.columns.iter().find(|column| normalize_newlines(&column.name) == *name)
        {
            name.clone_from(&column.name);
        }
    }
    Ok(dataset)
}

fn column_names(dataset: &DatasetView) -> Vec<&str> {
    dataset.columns.iter().map(|column| column.name.as_str()).collect()
}

/// Creates the resource. Returns the response that leads to its page.
async fn create(
    client: &Client,
    layout: &Layout,
    stopping: Stopping,
    mode: FormMode,
    dataset: &DatasetView,
    fields: FormFields<'_>,
) -> Result<Response, ClientError> {
    let columns = column_names(dataset);
    Ok(match mode {
        FormMode::Train => {
            let mut request = training_request(fields.0, &columns)?;
            let mut warnings = Vec::new();
            if let Some(model) = fields.get("like") {
                let repeated = client.request_like(model, &request).await?;
                request = repeated.request;
                warnings.extend(repeated.notes.into_iter().filter(|note| note.warning));
            }
            if let Some(limit) = fields.time_limit()? {
                // The page of a time limit leads on by itself, so a warning there would go unread.
                if let Some(warning) = warnings.first() {
                    let detail = format!("{}; to train all the same, remove the time limit", warning.message);
                    return Err(Problem::of(ErrorCode::BadField, detail).into());
                }
                return Ok(time_limit::start(client, layout, stopping, request, limit).await?);
            }
            let training = client.create_training(&request).await?;
            created(layout, &format!("trainings/{}", training.id), &warnings)
        }
        FormMode::Tune => {
            let study = client.create_study(&study_request(fields.0, &columns)?).await?;
            redirect(layout, &format!("studies/{}", study.id))
        }
    })
}

/// Redirects to the created resource, or renders the form again with the error.
async fn submit(
    client: &Client,
    layout: &Layout,
    stopping: Stopping,
    mode: FormMode,
    mut fields: Vec<(String, String)>,
) -> Result<Response, ClientError> {
    let dataset = read_dataset(client, &mut fields).await?;
    let fields = FormFields(&fields);
    let rejected = match create(client, layout, stopping, mode, &dataset, fields).await {
        Ok(response) => return Ok(response),
        Err(ClientError::Problem(problem)) => problem,
        Err(error) => return Err(error),
    };
    let query = FormQuery {
        dataset: fields.dataset().into(),
        target: Some(fields.target()),
        task: fields.task().unwrap_or_default(),
    };
    let page = render(client, layout, mode, &query, Some((layout::alert(&rejected), fields))).await?;
    let status = axum::http::StatusCode::from_u16(rejected.status).unwrap_or_default();
    Ok((status, page).into_response())
}

/// Leads to the page at `path`. The `warnings` come first, because that page does not have them.
fn created(layout: &Layout, path: &str, warnings: &[Note]) -> Response {
    let title = "Submitted with warnings";
    if warnings.is_empty() {
        return redirect(layout, path);
    }
    let main = html! {
        h1 { (title) }
        (upload::notes("Notes", warnings))
        div.actions { a.button href=(path) { "Continue" } }
    };
    layout.page(title, main)
}
