//! Access to a deployment's prediction log, and to the versions that it names.

use dml_compute::table::NameIndex;
use dml_core::ledger::{Deployment, Item, Key, LogSettings, Namespace, Selector};
use dml_net_protocol::{ledger::Consistency, problem::Problem, view::Lineage};
use dml_net_worker::{
    serving::{LogPart, request_ids::GENERATED_ID_COLUMN},
    streams::{Selection, Stream, StreamReader, now_ms},
};

use super::{
    DAY_MS,
    log_settings::TURN_ON,
    matching::Horizon,
    status::{self, own_key},
};
use crate::{
    Context,
    ledger::UserLedger,
    lookup::internal_error,
    registry::{contract::Contract, meaning::Meaning, versions::version_view},
};

/// The log of a deployment that the user may access.
#[derive(Clone)]
pub(crate) struct DeploymentLog {
    pub(super) cx: Context,
    pub(super) key: Key,
    pub(super) deployment: Deployment,
    pub(super) settings: LogSettings,
}

impl DeploymentLog {
    /// Returns the columns that a version uses and the log leaves out.
    pub(super) fn excluded_inputs(&self, contract: &Contract) -> Vec<String> {
        let excluded = NameIndex::new(self.settings.exclude.iter().map(String::as_str));
        let used = contract.columns.iter().filter(|column| !column.is_unused).map(|column| &column.name);
        used.filter(|name| excluded.find(name).is_some()).cloned().collect()
    }

    pub(crate) async fn open(ledger: &UserLedger, name: &str) -> Result<Self, Problem> {
        let key = own_key(ledger, Namespace::Deployment, name)?;
        let deployment = status::deployment(ledger, &key, false).await?.deployment;
        Self::of(ledger, key, deployment)
    }

    /// Like [`Self::open`], for a deployment that has been read.
    pub(super) fn of(ledger: &UserLedger, key: Key, deployment: Deployment) -> Result<Self, Problem> {
        let name = key.relative_to(ledger.own());
        let no_log =
            || Problem::not_found(format!("the deployment '{name}' has no prediction log: {TURN_ON}"));
        let settings = deployment.log.as_deref().cloned().ok_or_else(no_log)?;
        Ok(Self { cx: ledger.cx.clone(), key, deployment, settings })
    }

    pub(super) fn stream(&self, part: LogPart) -> Stream {
        part.stream(&self.key, &self.settings)
    }

    /// Returns the name of the IDs in users' tables.
    pub(super) fn id_column(&self) -> &str {
        self.settings.id_column.as_deref().unwrap_or(GENERATED_ID_COLUMN)
    }

    pub(super) fn retention_ms(&self) -> i64 {
        (self.settings.retention_seconds as i64).saturating_mul(1000)
    }

    pub(super) fn horizon(&self) -> Horizon {
        // Rows keep the retention that they were stored with, which may have been the default.
        let is_complete = now_ms() - (self.settings.epoch as i64) < self.retention_ms().min(30 * DAY_MS);
        let retention_ms = self.retention_ms();
        Horizon { since_ms: now_ms().saturating_sub(retention_ms), retention_ms, is_complete }
    }

    /// Opens a stream. Segments expire whole, so it skips their rows that are past the retention.
    pub(super) async fn read(&self, part: LogPart, mut range: Selection) -> Result<StreamReader, Problem> {
        range.since_ms = range.since_ms.max(Some(self.horizon().since_ms));
        self.cx.worker.streams.read(&self.stream(part), range).await
    }

    /// Returns a logged version, unless it has been purged.
    async fn version(&self, model: &str) -> Result<Option<Item>, Problem> {
        let Some((name, number)) = model.rsplit_once('@') else { return Ok(None) };
        let ledger = UserLedger::new(&self.cx, Consistency::Linearizable);
        let key = ledger.key(Namespace::Model, &format!("{}:{name}", self.key.owner()))?;
        match ledger.get(key, Selector::Number(number.parse().map_err(internal_error)?)).await {
            Err(problem) if problem.status == 404 => Ok(None),
            found => found.map(Some),
        }
    }

    pub(super) async fn lineage(&self, model: &str) -> Result<Option<Lineage>, Problem> {
        let Some(item) = self.version(model).await? else { return Ok(None) };
        Ok(Some(version_view(&item, "")?.lineage))
    }

    pub(super) async fn contract(&self, model: &str) -> Result<Option<Contract>, Problem> {
        let Some(item) = self.version(model).await? else { return Ok(None) };
        Box::pin(Contract::of_version(&self.cx, &item)).await.map(Some)
    }

    /// Returns a logged version's meaning, or the default if it has been purged.
    pub(crate) async fn meaning(&self, model: &str) -> Result<Meaning, Problem> {
        let Some(item) = self.version(model).await? else { return Ok(Meaning::default()) };
        Meaning::of_version(&self.cx, &item).await
    }

    /// Returns the contract of the serving version. If that has no target, it is `outcome`.
    pub(crate) async fn serving_contract(&self) -> Result<Contract, Problem> {
        let serving =
            self.deployment.serving.as_ref().ok_or_else(|| status::undeployed(&self.key, self.cx.own()))?;
        let mut contract = self.contract(&serving.to_string()).await?.unwrap_or_default();
        if contract.target.is_empty() {
            contract.target = "outcome".into();
        }
        Ok(contract)
    }
}
