//! The operations of the API. Each file declares a group of them, and contains their handlers.

mod annotations;
mod audit;
mod backup;
mod cluster;
mod cluster_changes;
mod datasets;
mod deployments;
mod ensembles;
mod files;
mod forecasts;
mod inference;
mod isolation;
mod ledger;
mod login;
mod long_running;
mod models;
mod prediction_log;
mod predictions;
mod prune;
mod quotas;
mod registry;
mod studies;
mod time_limit;
mod tokens;
mod tracking;
mod trainings;
mod workflows;

use dml_net_protocol::permission::Permission::Read;

use super::operations::{Operations, document};

pub(super) fn declare(api: &mut Operations) {
    api.group("Datasets", datasets::declare);
    api.group("Trainings", trainings::declare);
    api.group("Studies", studies::declare);
    api.group("Models", models::declare);
    api.group("Ensembles", ensembles::declare);
    api.group("Batch predictions", predictions::declare);
    api.group("Files", files::declare);
    api.group("Registry", registry::declare);
    api.group("Tracking", tracking::declare);
    api.group("Deployments", deployments::declare);
    api.group("Deployments", prediction_log::declare);
    api.group("Online inference", inference::declare);
    api.group("Workflows", workflows::declare);
    api.group("Annotations", annotations::declare);
    api.group("Owners", isolation::declare);
    api.group("Quotas", quotas::declare);
    api.group("Retention", prune::declare);
    api.group("Ledger", ledger::declare);
    api.group("Backup", backup::declare);
    api.group("Tokens", tokens::declare);
    api.group("Sign-in", login::declare);
    api.group("Audit trail", audit::declare);
    api.group("Cluster", cluster::declare);
    api.group("Cluster", cluster_changes::declare);
    api.get("/openapi.json", Read, document, "Describes the API").unlisted();
}
