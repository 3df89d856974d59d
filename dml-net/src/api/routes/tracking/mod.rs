//! MLflow's REST API for tracking, artifacts and the model registry. MLflow documents these routes, so they are unlisted.

mod artifacts;
mod experiments;
mod logged_models;
mod registry;
mod runs;

use crate::api::operations::Operations;

pub(super) fn declare(api: &mut Operations) {
    experiments::declare(api);
    runs::declare(api);
    logged_models::declare(api);
    artifacts::declare(api);
    registry::declare(api);
}
