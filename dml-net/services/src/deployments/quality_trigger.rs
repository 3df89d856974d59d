//! The reasons why a trigger on a deployment's metric cannot fire.

use dml_compute::metrics::ranking_metrics;
use dml_core::{
    Scope, Task,
    ledger::{Key, Namespace},
    workflow::QualityTrigger,
};
use dml_net_protocol::{problem::Problem, view::QualityQuery};

use super::{join::DeploymentLog, status};
use crate::{Requester, Services};

/// Returns what keeps a workflow's trigger from firing, if anything does.
pub(crate) async fn obstacle(
    services: &Services,
    user: &Requester,
    workflow: &Key,
    trigger: &QualityTrigger,
) -> Result<Option<String>, Problem> {
    let ledger = services.ledger(user, Scope::Read)?;
    let key = workflow.sibling(Namespace::Deployment, &trigger.deployment);
    let name = key.relative_to(ledger.own());
    let deployment = status::find_deployment(&ledger, &key).await?;
    let logging = deployment.filter(|deployment| deployment.log.as_ref().is_some_and(|log| log.enabled));
    let Some(serving) = logging.and_then(|deployment| deployment.serving) else {
        return Ok(Some(format!("{name} logs no predictions; deploy it with --log-predictions")));
    };
    let model = status::version_name(&key, &serving, ledger.own());
    let metric = trigger.metric.as_str();
    let contract = DeploymentLog::open(&ledger, &name).await?.serving_contract().await?;
    let task = if contract.is_classifier { Task::Classification } else { Task::Regression };
    let metrics = ranking_metrics(task, contract.classes.len(), None);
    if !metrics.contains(&metric) {
        return Ok(Some(format!("{model} has no metric {metric}; use one of {}", metrics.join(", "))));
    }
    let mut query = QualityQuery::default();
    query.stale = true;
    let report = services.deployments().quality(user, &name, &query).await?;
    let version = report.versions.iter().find(|version| version.model == model && !version.shadow);
    let is_undefined = version.is_some_and(|version| {
        version.outcomes >= trigger.min_outcomes && !version.metrics.contains_key(metric)
    });
    Ok(is_undefined.then(|| {
        format!("{metric} is undefined on the outcomes of {model}; see `dml deployment quality {name}`")
    }))
}
