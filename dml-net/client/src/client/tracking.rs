//! The [`Client`] calls through which the console reads tracked runs. Other programs use MLflow's clients.

use dml_net_protocol::{
    compile_once,
    routes::{escape, query},
    tracking::{Artifacts, CURVES_PATH, Curve, Experiment, Run, Search},
    view::Page,
};
use serde::Deserialize;

use crate::{Client, ClientError};

#[derive(Deserialize)]
struct Found<T> {
    #[serde(alias = "experiments", alias = "runs", alias = "run")]
    value: T,
    next_page_token: Option<String>,
}

#[compile_once]
impl Client {
    #[doc(hidden)]
    pub async fn experiments(&self) -> Result<Vec<Experiment>, ClientError> {
        let found: Found<_> = self.get("/api/2.0/mlflow/experiments/search?max_results=50000").await?;
        Ok(found.value)
    }

    #[doc(hidden)]
    pub async fn tracked_runs(&self, search: &Search) -> Result<Page<Run>, ClientError> {
        let found: Found<_> = self.post("/api/2.0/mlflow/runs/search", search).await?;
        Ok(Page { items: found.value, next_cursor: found.next_page_token })
    }

    #[doc(hidden)]
    pub async fn tracked_run(&self, id: &str) -> Result<Run, ClientError> {
        let path = format!("/api/2.0/mlflow/runs/get{}", query([("run_id", id)].into_iter()));
        self.get(&path).await.map(|found: Found<_>| found.value)
    }

    #[doc(hidden)]
    pub async fn tracked_curves(&self, ids: &[&str]) -> Result<Vec<Curve>, ClientError> {
        self.get(&format!("{CURVES_PATH}{}", query(ids.iter().map(|id| ("run_ids", *id))))).await
    }

    /// Lists a directory of the artifacts of a run or, if the ID is that of one, of a logged model.
    #[doc(hidden)]
    pub async fn artifacts(&self, id: &str, directory: &str) -> Result<Artifacts, ClientError> {
        let path = if id.starts_with("m-") {
            let query = query([("artifact_directory_path", directory)].into_iter());
            format!("logged-models/{}/artifacts/directories{query}", escape(id))
        } else {
            format!("artifacts/list{}", query([("run_id", id), ("path", directory)].into_iter()))
        };
        self.get(&format!("/api/2.0/mlflow/{path}")).await
    }
}
