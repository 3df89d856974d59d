//! Saves a cluster of release 0.1.0 or 0.2.0, which cannot export its stored state.

use std::{collections::BTreeSet, fs, mem::take, path::Path, time::Duration};

use axum::body::Body;
use dml_core::{Digest, ErrorCode, id::Digester, ledger::Namespace};
use dml_net_client::{Client, ClientError};
use dml_net_protocol::{
    literal,
    view::{Annotated, Collection, DeploymentView, NameQuery, Page, Paging, Role},
};
use futures_util::StreamExt;
use serde::Serialize;
use serde_json::{Value, json};
use tokio::io::AsyncWriteExt;

use super::{
    contents::{Contents, SavedCanary, SavedDeployment, SavedVersion, SavedWorkflow, finished_models},
    set_aside,
};
use crate::{
    api::DB_NODE_EXPIRY,
    snapshot::{
        index::INDEX,
        report::{Report, SnapshotError, found},
        store::{Store, with_file},
    },
};

/// Collects the items of all pages. `$fetch` requests the page at `$cursor`.
macro_rules! all_pages {
    (|$cursor:ident| $fetch:expr) => {{
        let mut items = Vec::new();
        let mut $cursor: Option<String> = None;
        loop {
            let Some(page) = if_supported($fetch)? else { break items };
            items.extend(page.items);
            $cursor = page.next_cursor;
            if $cursor.is_none() {
                break items;
            }
        }
    }};
}

/// Returns `None` for a list that release 0.1.0 lacks.
fn if_supported<T>(page: Result<Page<T>, ClientError>) -> Result<Option<Page<T>>, SnapshotError> {
    match page {
        Err(ClientError::Problem(problem)) if problem.is(ErrorCode::UpgradeIncomplete) => Ok(None),
        page => found(page),
    }
}

fn paging(cursor: Option<String>) -> Paging {
    Paging { limit: 100, cursor, search: None }
}

fn names(cursor: Option<String>, all_owners: bool) -> NameQuery {
    literal!(NameQuery { cursor, all_owners, ..NameQuery::default() })
}

/// Writes a snapshot beside the previous one, which it replaces only when it is complete.
pub(in crate::snapshot) async fn run(store: &Store, client: &Client) -> Result<Report, SnapshotError> {
    let Some(directory) = store.as_directory().filter(|directory| !directory.join(INDEX).exists()) else {
        let message =
            "the cluster runs release 0.2.0 or earlier, whose snapshot needs a directory without a later one";
        return Err(SnapshotError::Version(message.into()));
    };
    let staging = with_file(directory.into(), |directory| {
        let staging = tempfile::Builder::new().prefix("unfinished-").tempdir_in(directory)?;
        for name in ["datasets", "trainings", "studies", "models", "ledger/content"] {
            let mut builder = fs::DirBuilder::new();
            #[cfg(unix)]
            std::os::unix::fs::DirBuilderExt::mode(&mut builder, 0o700);
            builder.recursive(true).create(staging.path().join(name))?;
        }
        Ok(staging)
    });
    let staging = staging.await?;
    let mut report = Report::default();
    let mut contents = list(client, staging.path(), &mut report).await?;
    if let Ok(earlier) = Contents::read(store).await {
        check_continues(&earlier, &contents)?;
    }
    download(store, client, &mut contents, &mut report).await?;
    if !report.omissions.is_empty() && directory.join("renamed.json").exists() {
        report.notes.push(
            "nothing was saved, so that the previous snapshot stays: use a new directory for the rest".into(),
        );
        return Ok(report);
    }
    write_lists(client, &contents).await?;
    report.counts = contents.counts();
    report.notes.push("the cluster runs release 0.2.0 or earlier, so the snapshot has format 1, and restoring it trains again".into());
    let nodes = client.nodes().await?.into_iter();
    let members = nodes.filter(|node| node.role == Role::Db && node.state != "left");
    let silent = members.filter(|node| !node.active && u128::from(node.age_ms) < DB_NODE_EXPIRY.as_millis());
    report.silent_db_nodes = silent.map(|node| node.id).collect();
    if !report.silent_db_nodes.is_empty() {
        report.notes.push(format!(
            "the snapshot omits what only these unreachable db nodes have: {}",
            report.silent_db_nodes.join(", ")
        ));
    }
    report.notes.extend(set_aside(store).await?);
    let directory = directory.to_owned();
    with_file(staging.path().into(), move |staging| {
        // The earlier snapshot has its own links to the models.
        fs::create_dir_all(directory.join("models"))?;
        for model in fs::read_dir(staging.join("models"))? {
            let model = model?;
            fs::rename(model.path(), directory.join("models").join(model.file_name()))?;
        }
        let lists = ["deployments.json", "workflows.json", "annotations.json", "renamed.json"];
        let mut names = lists.into_iter().chain(["ledger", "studies", "trainings", "datasets"]);
        names.try_for_each(|name| fs::rename(staging.join(name), directory.join(name)))
    })
    .await?;
    Ok(report)
}

/// Fails if a snapshot lacks half of the previous one, as that of another or an emptied cluster does.
fn check_continues(earlier: &Contents, contents: &Contents) -> Result<(), SnapshotError> {
    let items = |contents: &Contents| -> BTreeSet<Digest> {
        let datasets = contents.datasets.iter().map(|dataset| dataset.id);
        let trainings = contents.trainings.iter().map(|training| training.id);
        let versions = contents.versions.iter().filter_map(|item| Some(item.version.content?.digest));
        datasets.chain(trainings).chain(versions).collect()
    };
    let expected = items(earlier);
    let missing = expected.difference(&items(contents)).count();
    if missing > 0 && 2 * missing >= expected.len() {
        return Err(SnapshotError::Conflict(format!(
            "the cluster lacks {missing} of the {} items in the previous snapshot, which was kept: use a new directory",
            expected.len()
        )));
    }
    Ok(())
}

/// Lists each type before those that it depends on, so that whatever an item refers to is listed too.
async fn list(client: &Client, directory: &Path, report: &mut Report) -> Result<Contents, SnapshotError> {
    let mut contents = Contents { directory: directory.into(), ..Contents::default() };
    contents.studies = all_pages!(|cursor| client.studies(&paging(cursor)).await);
    contents.trainings = all_pages!(|cursor| client.trainings(&paging(cursor)).await);
    for dataset in all_pages!(|cursor| client.datasets(&paging(cursor)).await) {
        let details = found(client.get_dataset(&dataset.id.to_string()).await)?;
        contents.datasets.extend(details.map(|mut details| {
            details.view = dataset;
            details
        }));
    }
    let deployments = all_pages!(|cursor| client.deployments(&names(cursor, true)).await);
    contents.versions = all_pages!(|cursor| client.backup_items(&names(cursor, false)).await);
    for view in deployments {
        match saved_deployment(&contents, &view) {
            Some(saved) => drop(contents.deployments.insert(qualified(&view.owner, &view.name), saved)),
            None => {
                report.notes.push(format!("skipped the deployment {}: it serves no saved model", view.name))
            }
        }
    }
    for view in all_pages!(|cursor| client.workflows(&names(cursor, true)).await) {
        let versions = all_pages!(|cursor| client.workflow_versions(&view.name, &names(cursor, false)).await);
        let applied = versions.into_iter().rev().filter(|version| Some(version.version) <= view.version);
        let mut earlier: Vec<_> = applied.map(|version| version.source).collect();
        let Some(applied) = earlier.pop() else { continue };
        contents.workflows.insert(
            qualified(&view.owner, &view.name),
            SavedWorkflow { earlier, applied, paused: view.paused },
        );
    }
    use Collection::{Datasets, Deployments, Models, Studies, Trainings, Workflows};
    for collection in [Datasets, Trainings, Studies, Models, Deployments, Workflows] {
        let has_owners = matches!(collection, Deployments | Workflows);
        let items: Vec<Annotated<Value>> = all_pages!(|cursor| {
            let cursor = cursor.as_deref().map(|cursor| ("cursor", cursor));
            let parameters =
                Vec::from_iter(cursor.into_iter().chain(has_owners.then_some(("all_owners", "true"))));
            client.annotated_page(collection, &parameters).await
        });
        for item in items {
            let field = |name: &str| item.view[name].as_str().unwrap_or_default();
            let key = if has_owners { qualified(field("owner"), field("name")) } else { field("id").into() };
            contents.annotate(collection, key, &item.annotations);
        }
    }
    Ok(contents)
}

fn qualified(owner: &str, name: &str) -> String {
    if name.contains(':') { name.into() } else { format!("{owner}:{name}") }
}

fn saved_deployment(contents: &Contents, view: &DeploymentView) -> Option<SavedDeployment> {
    let version = |model: &str| {
        let model = qualified(&view.owner, model);
        let mut models = contents.versions.iter().filter(|item| item.key.namespace() == Namespace::Model);
        let item = models.find(|item| {
            format!("{}:{}@{}", item.key.owner(), item.key.name(), item.version.number) == model
        })?;
        Some(SavedVersion { model, digest: item.version.content?.digest })
    };
    let canary = view.canary.as_ref();
    Some(SavedDeployment {
        serving: version(view.serving.as_ref().or(view.loading.as_ref())?)?,
        canary: canary.and_then(|canary| {
            Some(SavedCanary { version: version(&canary.model)?, percent: canary.percent })
        }),
        follows: view.follows.as_ref().map(|alias| qualified(&view.owner, alias)),
        min_workers: view.min_workers,
    })
}

/// Downloads the data, and leaves out the items that have been deleted meanwhile or cannot be read.
async fn download(
    store: &Store,
    client: &Client,
    contents: &mut Contents,
    report: &mut Report,
) -> Result<(), SnapshotError> {
    let directory = contents.directory.clone();
    let staged = Store::directory(directory.clone());
    let mut is_saved = |kind: &str, name: String, result: Result<(), SnapshotError>| {
        Ok::<_, SnapshotError>(report.tolerate(kind, name, found(result))?.flatten().is_some())
    };
    let count = contents.datasets.len();
    for (done, dataset) in take(&mut contents.datasets).into_iter().enumerate() {
        store.progress("saving datasets", done, count);
        let id = dataset.id.to_string();
        let save = async {
            let path = directory.join(format!("datasets/{id}.arrows"));
            let digest = write_body(&path, client.content(&id).await?).await?;
            staged.write(&format!("datasets/{id}.digest"), digest.to_string().into()).await
        };
        if is_saved("dataset", dataset.id.short(), save.await)? {
            contents.datasets.push(dataset);
        }
    }
    let count = contents.trainings.len();
    for (done, training) in take(&mut contents.trainings).into_iter().enumerate() {
        store.progress("saving trainings", done, count);
        let save = async {
            for model in finished_models(&training) {
                let Some(digest) = model.digest else { continue };
                let file = client.download(&model.id.to_string(), "native").await?;
                staged.write(&format!("models/{digest}.dml"), file).await?;
            }
            Ok(())
        };
        if is_saved("training", training.id.short(), save.await)? {
            contents.trainings.push(training);
        }
    }
    let count = contents.versions.len();
    for (done, item) in take(&mut contents.versions).into_iter().enumerate() {
        store.progress("saving files and registered models", done, count);
        let save = async {
            let Some(content) = item.version.content else { return Ok(()) };
            let path = directory.join(format!("ledger/content/{}", content.digest));
            write_body(&path, client.backup_content(&item, false).await?).await.map(drop)
        };
        if is_saved("version", format!("{}@{}", item.key, item.version.number), save.await)? {
            contents.versions.push(item);
        }
    }
    for file in contents.data_files() {
        file.check().await?;
    }
    Ok(())
}

/// Writes a response to a file, and returns its digest.
async fn write_body(path: &Path, body: Body) -> Result<Digest, SnapshotError> {
    let failed = |error: std::io::Error| SnapshotError::Storage(format!("{}: {error}", path.display()));
    let mut file = tokio::fs::File::create(path).await.map_err(failed)?;
    let mut digester = Digester::default();
    let mut chunks = body.into_data_stream();
    while let Some(chunk) = chunks.next().await {
        let chunk = chunk.map_err(|error| ClientError::Garbled(error.to_string()))?;
        digester.update(&chunk);
        file.write_all(&chunk).await.map_err(failed)?;
    }
    file.flush().await.map_err(failed)?;
    file.sync_all().await.map_err(failed)?;
    Ok(digester.finish())
}

fn to_json(value: &impl Serialize) -> Vec<u8> {
    serde_json::to_vec(value).expect("views have string keys")
}

async fn write_lists(client: &Client, contents: &Contents) -> Result<(), SnapshotError> {
    let mut files = Vec::new();
    let mut renamed = BTreeSet::new();
    for dataset in &contents.datasets {
        files.push((format!("datasets/{}.json", dataset.id), to_json(dataset)));
        let Some(name) = &dataset.name else { continue };
        renamed.extend(
            found(client.dataset(name).await)?.filter(|bearer| bearer.id != dataset.id).map(|_| dataset.id),
        );
    }
    for training in &contents.trainings {
        files.push((format!("trainings/{}.json", training.id), to_json(training)));
        let Some(name) = &training.name else { continue };
        renamed.extend(
            found(client.training(name).await)?
                .filter(|bearer| bearer.id != training.id)
                .map(|_| training.id),
        );
    }
    for study in &contents.studies {
        files.push((format!("studies/{}.json", study.id), to_json(study)));
        let Some(name) = &study.name else { continue };
        renamed.extend(
            found(client.study(name, Duration::ZERO).await)?
                .filter(|bearer| bearer.id != study.id)
                .map(|_| study.id),
        );
    }
    let lists = [
        ("renamed.json", json!(renamed)),
        ("ledger/versions.json", json!({ "format": 1, "items": contents.versions })),
        ("deployments.json", json!({ "format": 1, "deployments": contents.deployments })),
        ("workflows.json", json!({ "format": 1, "workflows": contents.workflows })),
        ("annotations.json", json!({ "format": 1, "annotations": contents.annotations })),
    ];
    files.extend(lists.map(|(name, list)| (name.into(), to_json(&list))));
    let staged = Store::directory(contents.directory.clone());
    for (name, bytes) in files {
        staged.write(&name, bytes.into()).await?;
    }
    Ok(())
}
