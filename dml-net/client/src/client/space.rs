//! The [`Client`] calls for the space in use and for quotas.

use dml_net_protocol::{
    compile_once,
    routes::{escape, query},
    view::{Quota, SpaceQuery, SpaceView},
};
use hyper::Method;

use super::request::json;
use crate::{Client, ClientError};

#[compile_once]
impl Client {
    /// Returns what takes the space, by owner, type and workflow, with the largest items and the quotas.
    pub async fn space(&self, of: &SpaceQuery) -> Result<SpaceView, ClientError> {
        let limit = of.limit.map(|limit| limit.to_string());
        let pairs = [("owner", &of.owner), ("limit", &limit)];
        let query = query(pairs.into_iter().filter_map(|(name, value)| Some((name, value.as_deref()?))));
        self.get(&format!("/v1/space{query}")).await
    }

    /// Replaces an owner's quota, and returns its space. The default quota removes the limits. Only administrators may.
    pub async fn set_quota(&self, owner: &str, quota: Quota) -> Result<SpaceView, ClientError> {
        json(self.send_json(Method::PUT, &format!("/v1/quotas/{}", escape(owner)), &quota).await?).await
    }
}
