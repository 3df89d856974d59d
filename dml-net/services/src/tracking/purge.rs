//! Erases what has been deleted for some time, and the attachments that nothing refers to.

use std::collections::BTreeSet;

use arrow_array::{BooleanArray, RecordBatch};
use dml_core::{Digest, ledger::Namespace, stream::Segment};
use dml_net_protocol::{
    ledger::Consistency,
    problem::Problem,
    view::{PruneView, PrunedItem},
};
use dml_net_worker::{audit, streams::now_ms};

use super::{
    change::{Change, Kind, Rows, Subject},
    log::{Log, STREAM},
    model_files::{bound_version, version_stamp},
    state::{DEFAULT_EXPERIMENT, Entity, State},
};
use crate::{Context, ledger::UserLedger, tracking_log::FILES_TAG};

/// The age from which something without a reference is garbage. Until then, the reference may be on its way, or on a db
/// node that is out of reach.
const GRACE_MS: i64 = 7 * 86_400_000;

/// Adds what one owner, or each, has deleted up to `until_ms` to a prune, and erases it unless that is a dry run.
pub(crate) async fn prune(
    cx: &Context,
    owner: Option<&str>,
    until_ms: i64,
    view: &mut PruneView,
) -> Result<(), Problem> {
    // The attachments are listed before the log is read, so the log has every reference that preceded them.
    let segments = cx.worker.streams.all_segments().await?;
    let logs =
        segments.iter().filter(|(_, segment)| segment.stream == format!("{}:{STREAM}", segment.owner()));
    let mut owners = BTreeSet::from_iter(logs.map(|(_, segment)| segment.owner()));
    owners.retain(|other| owner.is_none_or(|owner| owner == *other));
    for owner in owners {
        cx.worker.streams.require_complete().await?;
        let log = cx.tracking_logs.open(&cx.worker, owner);
        let registered = Registered::read(cx, owner).await?;
        // This is the last wait before the purge, so that a restore has the least time to be missed.
        log.catch_up().await?;
        let cutoff = Cutoff { deleted_ms: until_ms, unreferenced_ms: until_ms.min(now_ms() - GRACE_MS) };
        let (subjects, mut items): (Vec<_>, Vec<_>) =
            log.read(|state| expired(state, &registered, cutoff, owner));
        let garbage = log.read(|state| garbage(state, &segments, &subjects, cutoff, owner));
        items.extend(garbage.iter().filter_map(|(_, item)| item.clone()));
        if !view.dry_run {
            if !subjects.is_empty() {
                log.write(&Vec::from_iter(
                    subjects.into_iter().map(|subject| (subject, vec![Change::Purge])),
                ))
                .await?;
                log.catch_up().await?;
            }
            for (id, _) in garbage {
                cx.worker.streams.detach(id).await?;
            }
            erase_rows(cx, &log).await?;
            audit::note("tracked", items.len());
        }
        view.count += items.len() as u64;
        view.bytes += items.iter().filter_map(|item| item.bytes).sum::<u64>();
        view.items.extend(items);
    }
    Ok(())
}

/// The times up to which things are removed.
#[derive(Clone, Copy)]
struct Cutoff {
    deleted_ms: i64,
    unreferenced_ms: i64,
}

/// The references of an owner's registered versions to their copies.
#[derive(Default)]
struct Registered {
    copies: BTreeSet<String>,
    /// The name of each version's model, and the version's stamp.
    versions: BTreeSet<(String, String)>,
}

impl Registered {
    async fn read(cx: &Context, owner: &str) -> Result<Self, Problem> {
        let ledger = UserLedger::new(cx, Consistency::Linearizable);
        let mut found = Self::default();
        for name in ledger.all_names(Namespace::Model, owner).await? {
            for mut item in ledger.all_versions(&name.key).await? {
                found.copies.extend(item.version.annotations.tags.remove(FILES_TAG));
                let stamp = version_stamp(item.version.number, item.version.created_ms);
                found.versions.insert((name.key.name().into(), stamp));
            }
        }
        Ok(found)
    }

    fn needs(&self, id: &str, copy: &Entity) -> bool {
        let is_live = |(name, stamp): (&str, &str)| self.versions.contains(&(name.into(), stamp.into()));
        self.copies.contains(id) || bound_version(copy).is_some_and(is_live)
    }
}

/// Returns the subjects to purge, each with its description.
fn expired(
    state: &State,
    registered: &Registered,
    cutoff: Cutoff,
    owner: &str,
) -> (Vec<Subject>, Vec<PrunedItem>) {
    let deleted_at =
        |kind, entity| state.deletion_time(kind, entity).filter(|time| *time <= cutoff.deleted_ms);
    let members = [Kind::Run, Kind::Model]
        .into_iter()
        .flat_map(|kind| state.all(kind).map(move |(_, entity)| (kind, entity)));
    let kept = members.filter(|(kind, entity)| deleted_at(*kind, entity).is_none());
    let mut needed = BTreeSet::from_iter(kept.map(|(_, entity)| entity.origin().experiment.as_str()));
    needed.insert(DEFAULT_EXPERIMENT);
    let mut found = (Vec::new(), Vec::new());
    for kind in [Kind::Experiment, Kind::Run, Kind::Model, Kind::Version] {
        for (id, entity) in state.all(kind) {
            let time = match kind {
                Kind::Experiment if needed.contains(id) => None,
                Kind::Version if registered.needs(id, entity) => None,
                Kind::Version => deleted_at(kind, entity)
                    .or(Some(entity.origin().time).filter(|time| *time <= cutoff.unreferenced_ms)),
                Kind::Experiment | Kind::Run | Kind::Model | Kind::Name => deleted_at(kind, entity),
            };
            found.extend(time.map(|time| (kind.of(id), item(kind, id, entity, owner, time))));
        }
    }
    found
}

fn item(kind: Kind, id: &str, entity: &Entity, owner: &str, time: i64) -> PrunedItem {
    PrunedItem {
        kind: if kind == Kind::Version { "artifact" } else { kind.noun() }.into(),
        id: id.into(),
        name: Some(entity.name.value.clone()),
        owner: owner.into(),
        bytes: Some(entity.files_in("").map(|(_, file)| file.bytes).sum()),
        used_ms: time as u64,
    }
}

/// Returns the attachments to delete. Each has a description, unless that of a subject in `purged` covers it.
fn garbage(
    state: &State,
    segments: &[(Digest, Segment)],
    purged: &[Subject],
    cutoff: Cutoff,
    owner: &str,
) -> Vec<(Digest, Option<PrunedItem>)> {
    let purged = BTreeSet::from_iter(purged);
    let files = state.all_known().flat_map(|(_, entity)| entity.files_in(""));
    let referenced = BTreeSet::from_iter(files.filter_map(|(_, file)| file.attachment));
    let prefix = format!("{owner}:{STREAM}/");
    let describe = |(id, segment): &(Digest, Segment)| {
        let (subject, _) = segment.stream.strip_prefix(&prefix)?.rsplit_once('/')?;
        let subject = Subject::parse(subject)?;
        if purged.contains(&subject) || state.known(&subject).is_some_and(|entity| entity.is_purged) {
            return Some((*id, None));
        }
        let ([time, ..], _) = *segment.bounds.first()?;
        let item = PrunedItem {
            kind: "artifact".into(),
            id: id.to_string(),
            name: None,
            owner: owner.into(),
            bytes: Some(segment.chunks.iter().map(|chunk| chunk.bytes).sum()),
            used_ms: time as u64,
        };
        (!referenced.contains(id) && time <= cutoff.unreferenced_ms).then_some((*id, Some(item)))
    };
    segments.iter().filter_map(describe).collect()
}

/// Removes the rows of purged subjects from the log. The purge itself stays, and hides any row that returns.
async fn erase_rows(cx: &Context, log: &Log) -> Result<(), Problem> {
    let purged = log.read(|state| {
        let purged = state.all_known().filter(|(_, entity)| entity.is_purged);
        BTreeSet::from_iter(purged.map(|(subject, _)| subject.to_string()))
    });
    if purged.is_empty() {
        return Ok(());
    }
    let keep = |table: &RecordBatch| {
        let rows = Rows::of(table);
        let is_erased = |row| {
            rows.as_ref().is_ok_and(|rows| {
                purged.contains(rows.subjects.value(row))
                    && rows.changes(row).is_ok_and(|changes| changes != [Change::Purge])
            })
        };
        BooleanArray::from_iter((0..table.num_rows()).map(|row| Some(!is_erased(row))))
    };
    cx.worker.streams.retain(&log.stream, &keep).await
}

#[cfg(test)]
mod tests {
    use super::{super::change::Origin, *};

    #[test]
    fn an_old_copy_stays_while_its_version_exists() {
        let mut state = State::default();
        let changes = vec![
            Change::Create(Origin::default().into()),
            Change::Name("churn".into()),
            Change::Tag("version".into(), Some(version_stamp(1, 5))),
        ];
        state.apply(Kind::Version.of("copy"), 1, 0, changes);
        let is_purged = |name: &str, created_ms| {
            let versions = [(name.into(), version_stamp(1, created_ms))].into();
            let registered = Registered { versions, ..Registered::default() };
            let cutoff = Cutoff { deleted_ms: 9, unreferenced_ms: 9 };
            !expired(&state, &registered, cutoff, "me").0.is_empty()
        };
        assert_eq!(
            [is_purged("churn", 5), is_purged("churn", 6), is_purged("other", 5)],
            [false, true, true]
        );
    }
}
