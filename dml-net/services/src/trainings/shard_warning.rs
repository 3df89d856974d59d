//! Warns that a job which shards itself may be slow on the current workers.

use dml_core::{Body, JobRequirements};
use dml_net_protocol::{format::counted, problem::Problem, view::Note};

use crate::Context;

/// Returns a warning if a job has more shards than there are workers to run them. Shards are sized for a worker to cache
/// one. Whether it can cache several depends on the encoded rows, which are not known yet.
pub(super) async fn shard_warning(
    cx: &Context,
    body: &Body,
    requirements: &JobRequirements,
) -> Result<Option<Note>, Problem> {
    let fits = body.as_training().map_or(0, |training| training.spec.candidate_count());
    let roles = (0..fits).map(|index| format!("fit/{index}")).chain(["search".into()]);
    let sharded = roles.filter_map(|role| Some((requirements.sharded_plan(&role)?.units, role)));
    let Some((shards, role)) = sharded.max() else { return Ok(None) };
    let class = requirements.of_job(&role);
    let active = cx.worker.active_workers().await?;
    let resources = active.iter().filter_map(|worker| worker.resources.as_ref());
    let workers = resources.filter(|worker| worker.can_hold(&class)).count() as u64;
    let missing = u64::from(shards).saturating_sub(workers);
    if workers == 0 || missing == 0 {
        return Ok(None);
    }
    let message = format!(
        "the table fits no worker, so boosting runs in {shards} shards on {}, and is many times slower if a worker cannot \
         cache all its shards; to avoid that, add {} with as much memory as the largest, even while it runs",
        counted(workers, "worker"),
        counted(missing, "worker")
    );
    Ok(Some(Note::warning("more-shards-than-workers", message)))
}
