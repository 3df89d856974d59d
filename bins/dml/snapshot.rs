//! `dml snapshot` and `dml restore`.

use std::path::Path;

use dml_net::{
    Storage,
    snapshot::{Report, RestoreOptions, SaveOptions, Snapshot, SnapshotError},
};
use serde_json::json;

use crate::{
    connect::Session,
    console::{Console, counted},
    error::CliError,
    progress,
};

/// The number of omissions that the error itself names. All of them are printed before it.
const MAX_NAMED: usize = 5;

pub(crate) async fn create(session: &Session<'_>, place: &Path, prune: bool) -> Result<(), CliError> {
    let mut options = SaveOptions::default();
    options.prune = prune;
    let report =
        run(session.console, place, async |snapshot| snapshot.save(&session.client, options).await).await?;
    show_contents(session.console, place, &report, "")
}

pub(crate) async fn verify(console: &Console, place: &Path) -> Result<(), CliError> {
    let report = run(console, place, async |snapshot| snapshot.verify().await).await?;
    show_contents(console, place, &report, "; all files are intact")
}

pub(crate) async fn restore(
    session: &Session<'_>,
    place: &Path,
    paused: bool,
    skip_damaged: bool,
) -> Result<(), CliError> {
    let mut options = RestoreOptions::default();
    options.paused = paused;
    options.skip_damaged = skip_damaged;
    let report =
        run(session.console, place, async |snapshot| snapshot.restore(&session.client, options).await)
            .await?;
    let mut document = json!(report);
    document["models_as_they_were"] = report.counts.models.into();
    for (field, kinds) in [
        ("failed_models", &["model"][..]),
        ("damaged_datasets", &["dataset"]),
        ("refused", &["training", "study"]),
        ("failed_versions", &["version"]),
        ("failed_deployments", &["deployment"]),
        ("failed_workflows", &["workflow"]),
    ] {
        let omissions = report.omissions.iter().filter(|omission| kinds.contains(&omission.kind.as_str()));
        document[field] = omissions.map(|omission| omission.name.clone()).collect();
    }
    session.console.show(&document, || {
        let models = counted(report.counts.models, "model");
        let mut text = format!("restored {}; {models} identical to the snapshot", report.counts);
        if !report.other_models.is_empty() {
            text.push_str("\nmodels that differ from the snapshot, which another version created: ");
            text.push_str(&report.other_models.join(", "));
        }
        if paused && report.counts.workflows > 0 {
            text.push_str(
                "\nthe restored workflows are paused; `dml workflow resume NAME` starts their triggers",
            );
        }
        text
    })?;
    require_complete(&report, "restored")
}

/// Runs an operation with a progress bar, and prints its notes and omissions.
async fn run(
    console: &Console,
    place: &Path,
    operation: impl AsyncFnOnce(Snapshot) -> Result<Report, SnapshotError>,
) -> Result<Report, CliError> {
    let snapshot = match place.to_str().filter(|place| place.contains("://")) {
        Some(url) => {
            Snapshot::in_bucket(Storage::from_env(url).map_err(|error| CliError::usage(error.to_string()))?)
        }
        None => Snapshot::in_directory(place),
    };
    let bar = progress::items(console);
    let shown = bar.clone();
    let result = operation(snapshot.with_progress(move |activity, done, total| {
        shown.set_message(activity.to_string());
        shown.set_length(total as u64);
        shown.set_position(done as u64);
    }));
    let result = result.await;
    bar.finish_and_clear();
    let report = match result {
        Ok(report) => report,
        Err(SnapshotError::Incomplete(report)) => *report,
        Err(SnapshotError::Cluster(error)) => return Err(error.into()),
        Err(error @ SnapshotError::NotFound(_)) => {
            return Err(CliError::not_found(error.to_string())
                .hint("pass a directory or URL that `dml snapshot` wrote"));
        }
        Err(ref error @ SnapshotError::Damaged(ref files))
            if files.iter().any(|file| file.contains("snapshot.json")) =>
        {
            return Err(CliError::input(error.to_string()).hint(
                "nothing was changed; take the snapshot again, or set this index aside and copy one from `earlier/` in its place",
            ));
        }
        Err(error @ SnapshotError::Damaged(_)) => {
            return Err(CliError::input(error.to_string()).hint(
                "nothing was changed; to repair it, delete those files and take the snapshot again in the same place, or \
                 restore the rest with --skip-damaged",
            ));
        }
        Err(error @ SnapshotError::Version(_)) => return Err(CliError::input(error.to_string())),
        Err(error) => return Err(CliError::failed(error.to_string())),
    };
    report.notes.iter().for_each(|note| console.eprint(&format!("note: {note}")));
    report.omissions.iter().for_each(|omission| console.eprint(&format!("skipped {omission}")));
    Ok(report)
}

fn show_contents(console: &Console, place: &Path, report: &Report, suffix: &str) -> Result<(), CliError> {
    let mut document = json!(report);
    document["directory"] = place.to_string_lossy().into();
    console.show(&document, || {
        format!("{}: {}, {}{suffix}", place.display(), report.counts, counted(report.counts.models, "model"))
    })?;
    require_complete(report, "saved")
}

fn require_complete(report: &Report, action: &str) -> Result<(), CliError> {
    let count = report.omissions.len();
    if count == 0 {
        return Ok(());
    }
    let named = report
        .omissions
        .iter()
        .take(MAX_NAMED)
        .map(|omission| format!("{} {}", omission.kind, omission.name));
    let named: Vec<String> =
        named.chain((count > MAX_NAMED).then(|| format!("and {} more", count - MAX_NAMED))).collect();
    Err(CliError::failed(format!("not {action}: {}", named.join(", ")))
        .hint(format!("everything else was {action}")))
}
