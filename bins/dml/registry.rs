//! `dml registry`: registered models with their versions, aliases and annotations.

use std::{collections::BTreeMap, fs::File, io::Read, path::Path};

use bytes::Bytes;
use comfy_table::Cell;
use dml_core::ledger::{Reference, Selector};
use dml_net::{
    protocol::tensor::TensorSpec,
    serving::onnx::Declaration,
    view::{AliasView, ModelVersionView, NameQuery, NamedVersion, NewModelVersion},
};
use futures_util::{StreamExt, stream};
use serde_json::json;

use crate::{
    args::{DeclarationArgs, VersionCommand},
    connect::{Session, quote},
    console::{Console, ago, name_or_id, right_aligned},
    error::CliError,
    file::show_sharing,
    leaderboard, listing, offline, progress, transfer,
};

pub(crate) async fn run(session: &Session<'_>, command: VersionCommand) -> Result<(), CliError> {
    let console = session.console;
    let client = &session.client;
    match command {
        VersionCommand::Register { model, name, description, tags, expect, declaration } => {
            let mut new = NewModelVersion::new(model);
            new.description = description.unwrap_or_default();
            new.tags.extend(tags);
            new.expect = expect;
            register(session, &name, &new, &declaration).await
        }
        VersionCommand::Versions { name, page } => {
            let page = client.model_versions(&name, &page.query()).await?;
            let headings =
                ["version", "aliases", "algorithm", "score", "training", "author", "created", "tags"];
            listing::show_page(console, &page, &headings, "no more versions", |version| {
                let lineage = &version.lineage;
                vec![
                    right_aligned(version.version),
                    Cell::new(version.aliases.join(", ")),
                    Cell::new(&lineage.kind),
                    Cell::new(leaderboard::headline(lineage.metrics.as_ref(), None).unwrap_or_default()),
                    Cell::new(
                        lineage
                            .training
                            .map(|id| name_or_id(lineage.training_name.as_ref(), &id))
                            .unwrap_or_default(),
                    ),
                    Cell::new(&version.author),
                    Cell::new(ago(version.created_ms)),
                    Cell::new(pairs(&version.tags)),
                ]
            })
        }
        VersionCommand::Alias { alias: reference, version, expect, remove } => {
            let (name, alias) = split_alias(&reference)?;
            match version {
                Some(version) => {
                    let number = match version.parse() {
                        Ok(number) => number,
                        Err(_) => client.model_version(name, &version).await?.version,
                    };
                    let moved = client.set_alias(name, &alias, number, expect).await?;
                    console.notes(&moved.notes);
                    console.show(&moved, || format!("{reference} now points to {moved}"))
                }
                None if remove => {
                    client.remove_alias(name, &alias).await?;
                    console
                        .show(&json!({ "removed": reference }), || format!("removed the alias {reference}"))
                }
                None => {
                    let alias = client.alias(name, &alias).await?;
                    console.show(&alias, || history(console, &alias))
                }
            }
        }
        VersionCommand::Rollback { alias: reference } => {
            let (name, alias) = split_alias(&reference)?;
            let moved = client.roll_back_alias(name, &alias).await?;
            console.notes(&moved.notes);
            console.show(&moved, || format!("{reference} points to {moved} again"))
        }
        VersionCommand::Annotate { name: reference, edit } => {
            let (name, version) = name_and_number(session, &reference).await?;
            client.annotate_model(name, version, &edit.into_change()).await?;
            console.show(&json!({ "name": name, "version": version }), || format!("updated {reference}"))
        }
        VersionCommand::Purge { name: reference } => {
            let (name, version) = name_and_number(session, &reference).await?;
            client.purge_model(name, version).await?;
            console.show(&json!({ "purged": name, "version": version }), || format!("purged {reference}"))
        }
        VersionCommand::Share(share) => {
            let notes = client.set_reader("registry", &share.name, &share.reader, !share.revoke).await?;
            console.notes(&notes);
            show_sharing(console, &share)
        }
    }
}

pub(crate) async fn list(session: &Session<'_>, query: &NameQuery) -> Result<(), CliError> {
    let page = session.client.registered_models(query).await?;
    listing::note_other_names(session, query, &page).await;
    let empty = format!(
        "no registered models: `{} registry register MODEL NAME` adds one",
        session.connection.command_prefix()
    );
    let headings = ["name", "latest", "aliases", "target", "updated", "shared with", "description"];
    listing::show_page(session.console, &page, &headings, &empty, |model| {
        vec![
            Cell::new(&model.name),
            right_aligned(model.latest.version),
            Cell::new(pairs(&model.aliases)),
            Cell::new(&model.latest.lineage.target),
            Cell::new(ago(model.latest.created_ms)),
            Cell::new(model.readers.join(", ")),
            Cell::new(model.description.lines().next().unwrap_or_default()),
        ]
    })
}

async fn register(
    session: &Session<'_>,
    name: &str,
    new: &NewModelVersion,
    declaration: &DeclarationArgs,
) -> Result<(), CliError> {
    let console = session.console;
    let registered = if is_model_file(&new.model) {
        register_file(session, name, new, declaration).await?
    } else {
        declaration_suffix(&new.model, declaration)?;
        let _spinner = progress::spinner(console, format!("registering {}", new.model));
        session
            .client
            .register(name, new)
            .await
            .map_err(|error| missing_file_hint(&new.model, error.into()))?
    };
    console.notes(&registered.notes);
    console.show(&registered, || format!("registered {} as {registered}", new.model))?;
    if registered.version == 1 {
        let dml = session.connection.command_prefix();
        let champion = quote(&format!("{name}@champion"));
        let is_onnx =
            session.client.model_version(name, "1").await.is_ok_and(|first| first.lineage.is_onnx());
        let usage = match is_onnx {
            true => format!("deploy {champion} --name {}", quote(name)),
            false => format!("predict {champion} NEW.csv"),
        };
        console.eprint(&format!("\nNext steps:\n  {dml} registry alias {champion} 1\n  {dml} {usage}"));
    }
    Ok(())
}

/// Returns `true` if `model` is the path of a native or an ONNX model file.
pub(crate) fn is_model_file(model: &str) -> bool {
    offline::is_file(model) || is_onnx_file(model)
}

fn is_onnx_file(model: &str) -> bool {
    has_onnx_extension(model) && Path::new(model).is_file()
}

fn has_onnx_extension(model: &str) -> bool {
    Path::new(model).extension().is_some_and(|extension| extension.eq_ignore_ascii_case("onnx"))
}

fn missing_file_hint(model: &str, error: CliError) -> CliError {
    if has_onnx_extension(model) && !model.contains(':') {
        return error.hint(format!("there is also no file {model}"));
    }
    error
}

/// Uploads the file `new.model` as the next version of `name`. An ONNX file is extended with its declaration.
pub(crate) async fn register_file(
    session: &Session<'_>,
    name: &str,
    new: &NewModelVersion,
    declaration: &DeclarationArgs,
) -> Result<NamedVersion, CliError> {
    let suffix = declaration_suffix(&new.model, declaration)?.map(Bytes::from);
    let send = |chunks: transfer::Chunks| {
        session.client.register_file(name, new, chunks.chain(stream::iter(suffix.clone().map(Ok))))
    };
    transfer::upload_file(session.console, Path::new(&new.model), send).await
}

/// Returns the bytes that add `--spec` and `--labels` to the file `model`, or `None` if neither is given.
pub(crate) fn declaration_suffix(model: &str, files: &DeclarationArgs) -> Result<Option<Vec<u8>>, CliError> {
    if files.spec.is_none() && files.labels.is_none() {
        return Ok(None);
    }
    if !is_onnx_file(model) {
        return Err(CliError::usage(format!(
            "--spec and --labels need a local ONNX file, and {model} is not one"
        )));
    }
    let invalid = |path: &Path, error| CliError::input(format!("{}: {error}", path.display()));
    let mut declaration = Declaration::default();
    if let Some(path) = &files.spec {
        declaration = Declaration::from_json(&read_text(path)?).map_err(|error| invalid(path, error))?;
    }
    if let Some(path) = &files.labels {
        declaration = declaration.with_labels(&read_text(path)?).map_err(|error| invalid(path, error))?;
    }
    Ok(Some(declaration.to_onnx_suffix()))
}

/// Reads a part of a declaration, without its byte order mark.
fn read_text(path: &Path) -> Result<String, CliError> {
    let mut bytes = Vec::new();
    let read = File::open(path)
        .and_then(|file| file.take(Declaration::MAX_BYTES as u64 + 1).read_to_end(&mut bytes));
    let invalid = |why: &str| CliError::input(format!("{} {why}", path.display()));
    if read.map_err(|error| CliError::file(path, &error))? > Declaration::MAX_BYTES {
        return Err(invalid(&format!("is larger than {} MiB", Declaration::MAX_BYTES >> 20)));
    }
    let text = str::from_utf8(&bytes).map_err(|_| invalid("is not UTF-8 text"))?;
    Ok(text.trim_start_matches('\u{feff}').into())
}

fn parse(reference: &str) -> Result<Reference<'_>, CliError> {
    Reference::parse(reference)
        .map_err(|error| CliError::input(format!("'{reference}' is not valid: {error}")))
}

fn split_alias(reference: &str) -> Result<(&str, String), CliError> {
    let Reference { name, selector: Some(Selector::Alias(alias)), .. } = parse(reference)? else {
        let hint = "an alias starts with a letter and is not 'latest', as in churn@champion";
        return Err(CliError::usage(format!("'{reference}' is not of the form NAME@ALIAS")).hint(hint));
    };
    Ok((name, alias))
}

/// Splits `NAME[@VERSION-or-ALIAS]`, and resolves the version to its number.
pub(crate) async fn name_and_number<'a>(
    session: &Session<'_>,
    reference: &'a str,
) -> Result<(&'a str, Option<u64>), CliError> {
    let Reference { name, selector, .. } = parse(reference)?;
    match selector {
        Some(selector) => {
            Ok((name, Some(session.client.model_version(name, &selector.to_string()).await?.version)))
        }
        None => Ok((name, None)),
    }
}

/// Returns the version that `NAME@NUMBER` refers to.
pub(crate) async fn version(session: &Session<'_>, reference: &str) -> Result<ModelVersionView, CliError> {
    let Reference { name, selector, .. } = parse(reference)?;
    Ok(session.client.model_version(name, &selector.unwrap_or_default().to_string()).await?)
}

/// Returns the fields that describe a version beyond its model.
pub(crate) fn version_fields(version: &ModelVersionView) -> Vec<(&'static str, String)> {
    let lineage = &version.lineage;
    let origin = |name: &Option<String>, id: Option<dml_core::Digest>| match (name, id) {
        (Some(name), Some(id)) => format!("{name} ({})", id.short()),
        (_, id) => id.map(|id| id.short()).unwrap_or_default(),
    };
    let tensors = |specs: &[TensorSpec]| specs.iter().map(ToString::to_string).collect::<Vec<_>>().join("; ");
    vec![
        ("inputs", tensors(&lineage.inputs)),
        ("outputs", tensors(&lineage.outputs)),
        ("description", version.description.clone()),
        ("aliases", version.aliases.join(", ")),
        ("tags", pairs(&version.tags)),
        ("registered by", version.author.clone()),
        ("training", origin(&lineage.training_name, lineage.training)),
        ("dataset", origin(&lineage.dataset_name, lineage.dataset)),
        ("copied from", lineage.source.clone().unwrap_or_default()),
    ]
}

pub(crate) fn pairs(map: &BTreeMap<String, impl std::fmt::Display>) -> String {
    map.iter().map(|(key, value)| format!("{key}={value}")).collect::<Vec<_>>().join(", ")
}

fn history(console: &Console, alias: &AliasView) -> String {
    let mut table = console.table(&["version", "change", "author", "time"]);
    for step in &alias.history {
        let change = match step.version {
            None => "removed",
            Some(_) if step.is_rollback => "rolled back",
            Some(_) => "set",
        };
        let version = step.version.map(|version| version.to_string()).unwrap_or_default();
        table.add_row(vec![
            right_aligned(version),
            Cell::new(change),
            Cell::new(&step.author),
            Cell::new(ago(step.time_ms)),
        ]);
    }
    let state = alias.version.map_or("was removed".into(), |version| format!("points to version {version}"));
    format!("{}@{} {state}\n\n{}", alias.name, alias.alias, table.trim_fmt())
}
