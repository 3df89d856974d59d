//! Checks every file that an index refers to.

use futures_util::{StreamExt, stream};

use super::{
    files::{blob_files, read_records},
    index::{Index, describe, label},
    report::{Counts, SnapshotError},
    store::{CONCURRENCY, Store},
    streams,
};

pub(super) async fn run(store: &Store, index: &Index) -> Result<Counts, SnapshotError> {
    let mut counts = Counts::default();
    let mut subjects = Vec::new();
    for resource in &index.resources {
        subjects.push((
            resource.records,
            format!("{} {}", resource.kind.name(), label(resource.id, &resource.names)),
            true,
        ));
    }
    for item in &index.ledger {
        counts.add_item(&item.state);
        // Content that is not listed is among the omissions.
        for records in item.state.contents().iter().filter_map(|content| index.contents.get(&content.id)) {
            subjects.push((*records, describe(&item.key).1, false));
        }
    }
    for (id, records) in index.segments.iter() {
        subjects.push((records, format!("{} {}", streams::KIND, id.short()), false));
    }
    let total = subjects.len();
    let checks = stream::iter(subjects).map(|(records, subject, is_resource)| async move {
        let check = async {
            let resource = read_records(store, records).await?;
            for file in blob_files(&resource) {
                store.read_checked(&file.path, file.digest).await?;
            }
            Ok(is_resource.then_some(resource))
        };
        (subject, check.await)
    });
    let mut checks = checks.buffered(CONCURRENCY).enumerate();
    let mut damage = Vec::new();
    while let Some((done, (subject, result))) = checks.next().await {
        store.progress("verifying", done + 1, total);
        match result {
            Ok(resource) => resource.iter().for_each(|resource| counts.add_resource(resource)),
            Err(SnapshotError::Damaged(files)) => {
                damage.extend(files.iter().map(|file| format!("{file} ({subject})")))
            }
            Err(error) => return Err(error),
        }
    }
    if damage.is_empty() { Ok(counts) } else { Err(SnapshotError::Damaged(damage)) }
}
