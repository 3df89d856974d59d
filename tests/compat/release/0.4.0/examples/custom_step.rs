//! A custom kind of workflow step: a data-quality check that stops a training if too many values are missing.
//!
//! Besides `dml`, a step needs the crates `async-trait`, `serde` and `schemars`.
//!
//! `cargo run --example custom_step`
#![allow(clippy::print_stdout, reason = "the example prints its results")]

use async_trait::async_trait;
use dml::{
    Cluster,
    net::worker::Resources,
    view::{NewRun, RunState},
    workflows::{Step, StepCheck, StepContext, StepError},
};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

struct Completeness;

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct Arguments {
    /// The dataset to check.
    dataset: String,
    /// The largest share of missing values that any column may have.
    max_missing: f64,
}

#[derive(Serialize, JsonSchema)]
struct Outputs {
    /// The ID of the dataset that was checked.
    dataset: String,
    /// The largest share of missing values in a column.
    missing: f64,
}

#[async_trait]
impl Step for Completeness {
    const NAME: &'static str = "completeness";
    type Arguments = Arguments;
    type Outputs = Outputs;

    fn check(&self, arguments: &Arguments, check: &mut StepCheck) {
        if !(0.0..=1.0).contains(&arguments.max_missing) {
            check.error("max_missing", "the share must be from 0 to 1");
        }
    }

    async fn run(&self, arguments: Arguments, context: &StepContext) -> Result<Outputs, StepError> {
        let dataset = context.client().dataset(&arguments.dataset).await?;
        let mut missing: f64 = 0.0;
        for column in &dataset.columns {
            let share = column.nulls as f64 / dataset.rows as f64;
            let finding = format!("{:.1}% of '{}' is missing", 100.0 * share, column.name);
            if share > arguments.max_missing {
                // The same dataset would fail again, so a retry is pointless.
                return Err(StepError::permanent(finding));
            }
            context.log(finding);
            missing = missing.max(share);
        }
        Ok(Outputs { dataset: dataset.id.to_string(), missing })
    }
}

const WORKFLOW: &str = r#"
name = "checked-training"

[params]
tolerance = { type = "float" }

[steps.quality]
custom = { kind = "completeness", with = { dataset = "penguins", max_missing = "${params.tolerance}" } }

[steps.fit]
train = { dataset = "${quality.dataset}", target = "species", models = [{ kind = "logistic" }] }
"#;

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let mut resources = Resources::default();
    resources.workflows.add_step(Completeness);
    let cluster = Cluster::builder().resources(resources).start()?;
    let client = cluster.client();
    let table = std::fs::read("data/penguins.csv")?;
    client.upload("penguins", "text/csv", futures_util::stream::iter([Ok(table.into())])).await?;

    for (tolerance, expected) in [(0.01, RunState::Failed), (0.05, RunState::Succeeded)] {
        let mut new = NewRun::source(WORKFLOW);
        new.params.insert("tolerance".into(), tolerance.into());
        let started = client.start_run(&new).await?;
        let run = client.watch_run(&started.summary.id, |_| ()).await?;
        println!("with a tolerance of {tolerance}, the run {}", run.summary.state.name());
        for (name, step) in run.ordered_steps() {
            println!("  {name}: {} {}", step.status.state.name(), step.status.detail().unwrap_or_default());
        }
        assert_eq!(run.summary.state, expected);
    }
    cluster.stop().await;
    Ok(())
}
