//! Checks every file that an index refers to, and the references between the saved items.

use dml_core::Digest;
use futures_util::{StreamExt, stream};

use super::{
    files::{blob_files, read_records},
    index::{Index, describe, label},
    references::{self, References},
    report::{Report, SnapshotError},
    store::{CONCURRENCY, Store},
    streams,
};

/// The content of a file of records.
#[derive(Clone, Copy)]
enum Held {
    Resource(Digest),
    Content,
    Segment,
}

/// Returns the counts, the omissions of the index, and the items that refer to something which it lacks.
pub(super) async fn run(store: &Store, index: &Index, skips_damaged: bool) -> Result<Report, SnapshotError> {
    let mut report = Report { omissions: index.omissions.clone(), ..Report::default() };
    let mut subjects = Vec::new();
    for resource in &index.resources {
        subjects.push((
            resource.records,
            format!("{} {}", resource.kind.name(), label(resource.id, &resource.names)),
            Held::Resource(resource.id),
        ));
    }
    for item in &index.ledger {
        report.counts.add_item(&item.state);
        for records in item.state.contents().iter().filter_map(|content| index.contents.get(&content.id)) {
            subjects.push((*records, describe(&item.key).1, Held::Content));
        }
    }
    for (id, records) in index.segments.iter() {
        subjects.push((records, format!("{} {}", streams::KIND, id.short()), Held::Segment));
    }
    let total = subjects.len();
    let checks = stream::iter(subjects).map(|(records, subject, held)| async move {
        let check = async {
            let resource = read_records(store, records).await?;
            for file in blob_files(&resource) {
                store.read_checked(&file.path, file.digest).await?;
            }
            Ok::<_, SnapshotError>(resource)
        };
        (subject, held, check.await)
    });
    let mut checks = checks.buffered(CONCURRENCY).enumerate();
    let mut references = References::default();
    let mut damage = Vec::new();
    while let Some((done, (subject, held, result))) = checks.next().await {
        store.progress("verifying", done + 1, total);
        let result = match (result, held) {
            (Ok(resource), Held::Resource(id)) => {
                report.counts.add_resource(&resource);
                references.add_resource(id, &resource);
                Ok(())
            }
            (Ok(segment), Held::Segment) => references.add_segment(store, &segment).await,
            (result, _) => result.map(drop),
        };
        match result {
            Err(SnapshotError::Damaged(files)) => {
                damage.extend(files.iter().map(|file| format!("{file} ({subject})")))
            }
            result => result?,
        }
    }
    if !damage.is_empty() && !skips_damaged {
        return Err(SnapshotError::Damaged(damage));
    }

    references.count_tracked(&mut report.counts);
    let dangling = references.dangling(store, index).await?;
    for reference in dangling.iter().filter(|reference| reference.is_required) {
        reference.omit(&mut report, "is not in the snapshot");
    }
    report.notes = references::notes(&dangling);
    Ok(report)
}
