//! The effect of a rollout on the canary and the shadow that a deployment already has.

use dml_core::{
    Note,
    ledger::{Deployment, Key, ModelVersion, MonitoringChange, Selector},
};
use dml_net_protocol::view::NewDeployment;

use super::status::version_name;

/// The way in which a version is deployed.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Role {
    Serving,
    Canary(u8),
    Shadow,
}

impl Role {
    pub(super) fn of(new: &NewDeployment) -> Self {
        new.canary.map_or(if new.shadow { Self::Shadow } else { Self::Serving }, Self::Canary)
    }

    /// Returns `true` if a version in this role takes the place of one in the `other`.
    fn replaces(self, other: Self) -> bool {
        self == Self::Serving || std::mem::discriminant(&self) == std::mem::discriminant(&other)
    }
}

/// The deployment `key` before a change, as the owner `own` sees it.
pub(super) struct Trials<'a> {
    pub(super) key: &'a Key,
    pub(super) own: &'a str,
    pub(super) before: &'a Deployment,
}

impl<'a> Trials<'a> {
    /// Returns the shadow, if a request names the serving version only to change settings. The ledger ends every
    /// trial when the serving version is deployed, so such a request must deploy the shadow instead.
    pub(super) fn kept_shadow(
        &self,
        new: &NewDeployment,
        monitoring: &MonitoringChange,
        (name, number): (&str, u64),
        selector: &Selector,
    ) -> Option<&'a ModelVersion> {
        let before = self.before;
        let has_settings = new.min_workers.is_some() || *monitoring != MonitoringChange::default();
        let is_serving =
            before.serving.as_ref().is_some_and(|serving| serving.name == name && serving.number == number);
        let follows =
            if let Selector::Alias(alias) = selector { Some((name.into(), alias.clone())) } else { None };
        let is_plain = Role::of(new) == Role::Serving && new.champion.is_none();
        if !(is_plain && has_settings && is_serving && follows == before.follows) {
            return None;
        }
        match before.loading_trial() {
            Some((shadow, None)) => Some(shadow),
            Some(_) | None => before.shadow.as_ref().filter(|_| before.rollout.is_none()),
        }
    }

    pub(super) fn kept_note(&self, shadow: &ModelVersion) -> Note {
        let shadow = version_name(self.key, shadow, self.own);
        let name = self.key.relative_to(self.own);
        let message = format!(
            "the settings are changed, and {shadow} remains the shadow; to remove it, use `dml deployment withdraw \
             {name} {shadow}`"
        );
        Note::info("shadow-kept", message)
    }

    /// Returns the warnings for a move of the followed alias to `target`. A move to the serving version ends no trial.
    pub(super) fn alias_warnings(&self, target: &str) -> Vec<Note> {
        let serving = self.before.serving.as_ref().map(|serving| version_name(self.key, serving, self.own));
        if serving.as_deref() == Some(target) {
            Vec::new()
        } else {
            self.warnings(target, Role::Serving, None)
        }
    }

    /// Returns a warning for each other version whose trial ends when `deployed` gets a role. The shadow `kept` stays.
    pub(super) fn warnings(&self, deployed: &str, role: Role, kept: Option<&ModelVersion>) -> Vec<Note> {
        let before = self.before;
        let canary = before.canary.as_ref().map(|(canary, percent)| (canary, Role::Canary(*percent)));
        let shadow = before.shadow.as_ref().map(|shadow| (shadow, Role::Shadow));
        let mut trials = Vec::from_iter(canary.into_iter().chain(shadow));
        // Any rollout stops the one in progress.
        let loading = before
            .loading_trial()
            .filter(|(loading, _)| Some(*loading) != kept && trials.iter().all(|(open, _)| open != loading));
        trials.retain(|(_, open)| role.replaces(*open) && (kept.is_none() || *open != Role::Shadow));
        trials
            .extend(loading.map(|(version, percent)| (version, percent.map_or(Role::Shadow, Role::Canary))));

        let name = self.key.relative_to(self.own);
        let mut warnings = Vec::new();
        for (version, role) in trials {
            let version = version_name(self.key, version, self.own);
            let (noun, option) = match role {
                Role::Canary(percent) => ("canary", format!("--canary {percent}")),
                Role::Serving | Role::Shadow => ("shadow", "--shadow".into()),
            };
            if version != deployed {
                let message = format!(
                    "deploying {deployed} removes the {noun} {version} before it was promoted or withdrawn; to resume \
                     its trial, use `dml deploy {version} --name {name} {option}`"
                );
                warnings.push(Note::warning("trial-ended", message));
            }
        }
        warnings
    }
}
