//! `dml features`: stores, lists, applies and removes feature sets.

use comfy_table::Cell;
use dml_net::{
    sql::{FEATURE_SET_PREFIX, FeatureSet, FeatureSetVersion},
    view::{DatasetView, NameQuery, ReadOptions},
};
use serde_json::json;

use crate::cli::{
    args::{FeaturesCommand, FitArgs},
    atomic_file::refuse_inside,
    connect::Session,
    console::{Console, ago, counted, name_or_id, right_aligned},
    error::CliError,
    input, listing,
    output::TableFile,
    progress, sql,
};

pub(crate) async fn run(session: &Session<'_>, command: FeaturesCommand) -> Result<(), CliError> {
    match command {
        FeaturesCommand::Put(options) => {
            let query = sql::query_text(&options.query)?;
            let example = input::dataset(session, &options.example, options.read.options(&[])?).await?;
            let types = options.query.result_types.into_iter().collect();
            let (version, set) =
                session.client.put_feature_set(&options.name, &query, &example.id.to_string(), types).await?;
            let warnings =
                session.client.feature_set_warnings(&options.name, &example.id.to_string()).await?;
            session.console.notes(&warnings);
            show(session.console, &version, &set)
        }
        FeaturesCommand::Ls(page) => list(session, page.query()).await,
        FeaturesCommand::Show { name } => {
            let (version, set) = session.client.feature_set(&name).await?;
            show(session.console, &version, &set)
        }
        FeaturesCommand::Apply(options) => {
            refuse_inside(&options.table, options.output.as_deref())?;
            let file = options.output.as_deref().map(TableFile::create).transpose()?;
            let raw = input::dataset(session, &options.table, options.read.options(&[])?).await?;
            sql::show_result(session, &apply(session, &options.feature_set, &raw, options.name).await?, file)
                .await
        }
        FeaturesCommand::Rm { name } => {
            session.client.delete_file(&file_name(&name), None).await?;
            let text = || format!("removed the feature set {name}; the models that use it keep working");
            session.console.show(&json!({ "removed": name }), text)
        }
    }
}

/// Returns the name of the versioned file that holds the feature set `[OWNER:]NAME`.
pub(crate) fn file_name(name: &str) -> String {
    let (owner, name) = name.split_at(name.find(':').map_or(0, |colon| colon + 1));
    format!("{owner}{FEATURE_SET_PREFIX}{name}")
}

/// Returns the dataset of a training or a study, after its feature set if it has one. Uploads the validation table
/// too, and makes `fit` refer to its dataset.
pub(crate) async fn training_dataset(
    session: &Session<'_>,
    fit: &mut FitArgs,
) -> Result<DatasetView, CliError> {
    let mut dataset = input::dataset(session, &fit.table, fit.read_options()?).await?;
    upload_validation_table(session, fit, &dataset).await?;
    if let Some(feature_set) = &fit.feature_set {
        let derived = apply(session, feature_set, &dataset, None).await?;
        let raw = std::mem::replace(&mut dataset, derived);
        dataset.notes = raw.notes;
        dataset.formats = raw.formats;
        dataset.time_spellings = raw.time_spellings;
    }
    Ok(dataset)
}

/// Replaces the table of `--validate-on` with the ID of its dataset. A file is read like the `training` table.
pub(crate) async fn upload_validation_table(
    session: &Session<'_>,
    fit: &mut FitArgs,
    training: &DatasetView,
) -> Result<(), CliError> {
    let Some(table) = &fit.validate_on else { return Ok(()) };
    if table == "-" && fit.table == "-" {
        return Err(CliError::usage("stdin can hold only one table").hint("pass a file to --validate-on"));
    }
    let validation = match input::is_file(table) {
        true => input::upload_like_dataset(session, table, training, &fit.read_options()?).await?,
        false => input::dataset_using(session, table, ReadOptions::default(), |_| false).await?,
    };
    fit.validate_on = Some(validation.id.to_string());
    Ok(())
}

async fn apply(
    session: &Session<'_>,
    feature_set: &str,
    raw: &DatasetView,
    name: Option<String>,
) -> Result<DatasetView, CliError> {
    let source = name_or_id(raw.name.as_ref(), &raw.id);
    // The name of a shared dataset starts with its owner.
    let name = name.unwrap_or_else(|| format!("{}.features", source.replace(':', "-")));
    let spinner = progress::spinner(session.console, "computing features".into());
    let bar = spinner.clone();
    let on_progress = move |rows| bar.set_message(format!("computing features: {}", counted(rows, "row")));
    let applied =
        session.client.apply_feature_set(feature_set, &raw.id.to_string(), &name, on_progress).await;
    spinner.finish_and_clear();
    let (version, derived) = applied?;
    session.console.notes(&session.client.feature_set_warnings(feature_set, &raw.id.to_string()).await?);
    session.console.eprint(&format!("applied the feature set {version}"));
    Ok(derived)
}

async fn list(session: &Session<'_>, mut query: NameQuery) -> Result<(), CliError> {
    query.prefix = Some(FEATURE_SET_PREFIX.into());
    let mut page = session.client.files(&query).await?;
    for file in &mut page.items {
        file.name = file.name.replacen(FEATURE_SET_PREFIX, "", 1);
    }
    let empty =
        format!("no feature sets yet: `{} features put` stores one", session.connection.command_prefix());
    listing::show_page(session.console, &page, &["name", "version", "author", "updated"], &empty, |file| {
        vec![
            Cell::new(&file.name),
            right_aligned(file.version),
            Cell::new(&file.author),
            Cell::new(ago(file.created_ms)),
        ]
    })
}

fn show(console: &Console, version: &FeatureSetVersion, set: &FeatureSet) -> Result<(), CliError> {
    let document = json!({
        "name": version.name(),
        "version": version.number(),
        "query": set.query,
        "inputs": set.inputs,
        "outputs": set.outputs,
    });
    console.show(&document, || {
        let mut inputs = console.table(&["input", "type"]);
        inputs.add_rows(set.inputs.iter().map(|column| [column.name.as_str(), column.r#type.name()]));
        let mut outputs = console.table(&["output", "type"]);
        outputs.add_rows(set.outputs.iter().map(|column| [column.name.as_str(), column.r#type.name()]));
        format!("{version}\n\n{}\n\n{inputs}\n\n{outputs}", set.query.trim())
    })
}
