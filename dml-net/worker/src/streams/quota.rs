//! Tells a writer whether the owner of its stream has used up its storage quota.

use std::time::Duration;

use dml_net_client::link::{Link, LinkError};
use dml_net_protocol::view::SpaceQuery;
use tokio::{
    sync::Mutex,
    time::{Instant, timeout},
};

/// The time for which a measurement holds. One visits every resource of the cluster.
const TTL: Duration = Duration::from_secs(30);

/// The time for which a measurement may hold up a flush.
const TIMEOUT: Duration = Duration::from_secs(2);

/// The time of the latest measurement, and whether the quota was exhausted.
#[derive(Default)]
pub(super) struct QuotaCheck(Mutex<(Option<Instant>, bool)>);

impl QuotaCheck {
    pub(super) async fn is_exhausted(&self, link: &Link, owner: &str) -> bool {
        let mut state = self.0.lock().await;
        let (measured_at, is_exhausted) = &mut *state;
        if measured_at.is_none_or(|at| at.elapsed() >= TTL) {
            *measured_at = Some(Instant::now());
            if let Ok(Ok(measured)) = timeout(TIMEOUT, measure(link, owner)).await {
                *is_exhausted = measured;
            }
            if *is_exhausted {
                tracing::warn!(owner, "dropping logged rows, because the owner's storage quota is used up");
            }
        }
        *is_exhausted
    }
}

async fn measure(link: &Link, owner: &str) -> Result<bool, LinkError> {
    let Some(limit) = link.storage_quota(owner, None).await? else { return Ok(false) };
    Ok(link.space(&SpaceQuery::of_owner(owner)).await?.total.bytes >= limit)
}
