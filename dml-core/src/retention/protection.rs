//! The one rule of what neither a cleanup nor a prune removes.

use alloc::{
    collections::{BTreeMap, BTreeSet},
    vec::Vec,
};

use serde::{Deserialize, Serialize};

use super::{LedgerItem, LedgerState, Mark, Removal, Summary};
use crate::{id::Digest, ledger::Key, record::RecordKind};

/// The reason why something is kept despite its age.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Protection {
    /// A registered or deployed model was made from it.
    Registered,
    /// It is unfinished, or an unfinished task reads it.
    Running,
    /// A kept run created, used or mentions it.
    Run,
    /// A workflow's definition mentions it.
    Definition,
    /// A training, study, prediction or task that is kept depends on it.
    Dependency,
    /// An alias points to it, or its name would fall back to something older.
    Name,
    /// It is shared with another owner.
    Shared,
    /// Another owner or someone unknown also created it.
    OtherCreator,
}

impl Protection {
    /// Returns the reason as a phrase for users.
    pub fn description(self) -> &'static str {
        match self {
            Self::Registered => "the source of a registered model",
            Self::Running => "unfinished, or read by an unfinished task",
            Self::Run => "used by a kept run",
            Self::Definition => "named in a workflow",
            Self::Dependency => "needed by something that is kept",
            Self::Name => "the current meaning of a reused name or of an alias",
            Self::Shared => "shared with another owner",
            Self::OtherCreator => "created by another owner or someone unknown",
        }
    }
}

/// A type of resource, an owner if the name is private, and the name.
type ScopedName<'a> = (RecordKind, Option<&'a str>, &'a str);

/// The resources with the ways in which they keep each other.
pub(super) struct Graph<'a> {
    summaries: &'a BTreeMap<Digest, Summary>,
    ledger: &'a LedgerState,
    /// The resources that have each name, latest last.
    bearers: BTreeMap<ScopedName<'a>, BTreeSet<(u64, Digest)>>,
    /// The training of each model, and the trainings of each study.
    trainings: BTreeMap<Digest, Vec<Digest>>,
}

impl<'a> Graph<'a> {
    pub(super) fn new(summaries: &'a BTreeMap<Digest, Summary>, ledger: &'a LedgerState) -> Self {
        let mut graph = Self { summaries, ledger, bearers: BTreeMap::new(), trainings: BTreeMap::new() };
        for summary in summaries.values() {
            for name in summary.names.all() {
                let at = summary.names.assigned_at(name).unwrap_or(0).max(summary.names.created_ms());
                let bearers = graph.bearers.entry((summary.kind, summary.owner(), name)).or_default();
                bearers.insert((at, summary.id));
            }
            let study = |(mark, _): (Mark, u64)| if let Mark::Study(id) = mark { Some(id) } else { None };
            for id in summary.marks.iter().filter_map(study).chain(summary.models.iter().copied()) {
                graph.trainings.entry(id).or_default().push(summary.id);
            }
        }
        graph
    }

    /// Returns the resources that have a name, latest first.
    fn bearers_of(&self, name: ScopedName<'a>) -> impl Iterator<Item = &'a Summary> {
        let summaries = self.summaries;
        self.bearers.get(&name).into_iter().flatten().rev().map(move |(_, id)| &summaries[id])
    }

    /// Returns the resources that a name can mean. It stays with an earlier training until the latest has a model.
    fn meanings(&self, name: ScopedName<'a>) -> Vec<&'a Summary> {
        let is_usable = |bearer: &&Summary| {
            !bearer.is_unsettled && (bearer.kind != RecordKind::Training || !bearer.models.is_empty())
        };
        self.bearers_of(name).take(1).chain(self.bearers_of(name).find(is_usable)).collect()
    }

    fn is_meant_by(&self, summary: &'a Summary, name: &'a str) -> bool {
        self.meanings((summary.kind, summary.owner(), name)).iter().any(|meant| meant.id == summary.id)
    }

    /// Returns `true` if only removed workflows gave a resource this name. The name may then fall back, as it does when
    /// a user deletes its bearer.
    fn is_abandoned(&self, summary: &Summary, name: &str) -> bool {
        let creators = || summary.marks.temporary_creators();
        creators().next().is_some()
            && creators().all(|(workflow, _)| !self.ledger.history(&workflow).exists)
            && summary.marks.time(&Mark::PermanentName(name.into())).is_none()
    }

    /// Returns `true` if a resource that is kept must also keep this name.
    pub(super) fn protects_name(&self, summary: &'a Summary, name: &'a str) -> bool {
        let is_mentioned = self.ledger.references.find_name(name, summary.owner()).is_some();
        let has_others = self.bearers_of((summary.kind, summary.owner(), name)).nth(1).is_some();
        self.is_meant_by(summary, name) && (is_mentioned || has_others && !self.is_abandoned(summary, name))
    }

    /// Returns the protection that does not depend on which other resources are kept.
    fn direct_protection(&self, summary: &'a Summary) -> Option<Protection> {
        let references = &self.ledger.references;
        let by_id = summary.models.iter().chain([&summary.id]).filter_map(|id| references.find_id(id));
        let by_name = summary.names.all().filter_map(|name| {
            references.find_name(name, summary.owner()).filter(|_| self.is_meant_by(summary, name))
        });
        let is_kept =
            |(mark, at): (Mark, u64)| mark.workflow().is_some_and(|key| self.ledger.history(key).keeps(at));
        let own = [
            summary.is_unsettled.then_some(Protection::Running),
            summary.marks.iter().any(is_kept).then_some(Protection::Run),
            summary.is_shared.then_some(Protection::Shared),
        ];
        by_id.chain(by_name).chain(own.into_iter().flatten()).min()
    }

    /// Returns the resources that must stay as long as this one does.
    fn kept_by(&self, summary: &'a Summary) -> Vec<(Digest, Protection)> {
        let linked = summary.inputs.iter().chain([&summary.id]).filter_map(|id| self.trainings.get(id));
        let mut kept: Vec<_> =
            linked.flatten().chain(&summary.inputs).map(|id| (*id, Protection::Dependency)).collect();
        for name in summary.names.all() {
            let meanings = self.meanings((summary.kind, summary.owner(), name));
            let meanings = meanings.into_iter().filter(|meant| !self.is_abandoned(meant, name));
            kept.extend(meanings.map(|meant| (meant.id, Protection::Name)));
            // The training of a study without marks is known only by its name and its dataset.
            if summary.kind == RecordKind::Study && !summary.marks.has_origin() {
                let namesakes = self.bearers_of((RecordKind::Training, summary.owner(), name));
                let own = namesakes.filter(|training| training.inputs == summary.inputs);
                kept.extend(own.map(|training| (training.id, Protection::Dependency)));
            }
        }
        kept
    }

    /// Returns `true` if removing a resource would turn one of its private names into a common one.
    fn hides_common_name(&self, summary: &'a Summary) -> bool {
        let hides = |name: &'a str| {
            self.bearers.contains_key(&(summary.kind, None, name))
                && self.is_meant_by(summary, name)
                && !self.is_abandoned(summary, name)
        };
        summary.owner().is_some() && summary.names.all().any(hides)
    }

    /// Returns the [stage](Removal::stage) of a resource, which is after those of all that could keep it.
    pub(super) fn stage(&self, summary: &'a Summary) -> u8 {
        let dependents = [RecordKind::Prediction, RecordKind::Study, RecordKind::Training];
        let position = dependents.iter().take_while(|kind| **kind != summary.kind).count() as u8;
        2 * position + u8::from(summary.names.all().any(|name| self.is_meant_by(summary, name)))
    }

    /// Takes the protected resources out of `candidates`, and returns the reason for each.
    pub(super) fn protect(&self, candidates: &mut BTreeSet<Digest>) -> Vec<Protection> {
        let mut reasons = Vec::new();
        candidates.retain(|id| {
            let summary = &self.summaries[id];
            let reason = self
                .direct_protection(summary)
                .or(self.hides_common_name(summary).then_some(Protection::Name));
            reasons.extend(reason);
            reason.is_none()
        });
        let mut pending =
            Vec::from_iter(self.summaries.values().filter(|kept| !candidates.contains(&kept.id)));
        while let Some(summary) = pending.pop().filter(|_| !candidates.is_empty()) {
            for (id, reason) in self.kept_by(summary) {
                if candidates.remove(&id) {
                    reasons.push(reason);
                    pending.push(&self.summaries[&id]);
                }
            }
        }
        reasons
    }
}

impl LedgerState {
    /// Returns the selected tasks and versions that may be removed, and the reason for each of the others.
    pub(super) fn protect(
        &self,
        is_selected: impl Fn(&LedgerItem) -> bool,
    ) -> (Vec<&LedgerItem>, Vec<Protection>) {
        let mut removable = Vec::new();
        let mut reasons = Vec::new();
        let mut kept_outputs: BTreeSet<&Key> = BTreeSet::new();
        let mut last_kept: Option<&Key> = None;
        for item in &self.items {
            let key = item.removal.target.key();
            if is_selected(item) {
                let is_output = key.is_some_and(|key| kept_outputs.contains(&key));
                let indirect = [
                    is_output.then_some(Protection::Dependency),
                    (item.is_newest && last_kept == key).then_some(Protection::Name),
                ];
                let Some(reason) = self.direct_protection(item).or(indirect.into_iter().flatten().next())
                else {
                    removable.push(item);
                    continue;
                };
                reasons.push(reason);
            }
            kept_outputs.extend(item.output.as_ref());
            last_kept = key;
        }
        (removable, reasons)
    }

    fn direct_protection(&self, item: &LedgerItem) -> Option<Protection> {
        let Removal { owner, used_ms, .. } = &item.removal;
        let by_name =
            item.names.iter().filter_map(|name| self.references.find_name(name, Some(owner.as_str())));
        let by_id = item.content.and_then(|id| self.references.find_id(&id));
        let is_kept = item.workflow.as_ref().is_some_and(|workflow| self.history(workflow).keeps(*used_ms));
        by_name.chain(by_id).chain(is_kept.then_some(Protection::Run)).chain(item.protection).min()
    }
}
