//! The [`Client`] calls that read the cluster's health, the resource usage of nodes and the timelines of jobs.

use dml_net_protocol::{
    compile_once,
    routes::{escape, query},
    view::{HealthView, JobTiming, NodeUsage, Page, Timeline},
};

use crate::{Client, ClientError};

#[compile_once]
impl Client {
    /// Returns what needs attention, such as failing workflows, full disks or an old snapshot.
    pub async fn health(&self) -> Result<HealthView, ClientError> {
        self.get("/v1/health").await
    }

    /// Returns the recent resource usage of up to 100 nodes or, if `nodes` is empty, the latest sample of every node.
    /// Nodes without samples are left out.
    pub async fn usage(&self, nodes: &[&str]) -> Result<Vec<NodeUsage>, ClientError> {
        let path = format!("/v1/usage{}", query(nodes.iter().map(|node| ("node", *node))));
        Ok(self.get::<Page<NodeUsage>>(&path).await?.items)
    }

    /// Returns the timings of up to `limit` trainings, studies and predictions, the most recently active first.
    pub async fn timings(&self, limit: usize) -> Result<Vec<JobTiming>, ClientError> {
        Ok(self.get::<Page<JobTiming>>(&format!("/v1/timelines?limit={limit}")).await?.items)
    }

    /// Returns the work units of a training, study or prediction, given by ID or name.
    pub async fn timeline(&self, id: &str) -> Result<Timeline, ClientError> {
        self.get(&format!("/v1/timelines/{}", escape(id))).await
    }
}
