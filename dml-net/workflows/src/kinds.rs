//! The built-in kinds of steps.

use std::sync::LazyLock;

use crate::{
    command::Command,
    models::{
        Alias, Compare, Deploy, DeploymentStep, Evaluate, LogStep, OutcomesStep, Predict, Promote, Register,
        Train, Tune,
    },
    quality::CheckStep,
    registry::{StepKind, StepKinds},
    set::Set,
    sql::SqlStep,
    transfer::{ExportStep, HttpStep, ImportStep, WaitStep},
};

pub(super) fn built_in() -> &'static StepKinds {
    static KINDS: LazyLock<StepKinds> = LazyLock::new(|| {
        StepKinds::from([
            StepKind::entry(Alias),
            StepKind::entry(CheckStep),
            StepKind::entry(Command),
            StepKind::entry(Compare),
            StepKind::entry(Deploy),
            StepKind::entry(DeploymentStep),
            StepKind::entry(Evaluate),
            StepKind::entry(ExportStep),
            StepKind::entry(HttpStep),
            StepKind::entry(ImportStep),
            StepKind::entry(LogStep),
            StepKind::entry(OutcomesStep),
            StepKind::entry(Predict),
            StepKind::entry(Promote),
            StepKind::entry(Register),
            StepKind::entry(Set),
            StepKind::entry(SqlStep),
            StepKind::entry(Train),
            StepKind::entry(Tune),
            StepKind::entry(WaitStep),
        ])
    });
    &KINDS
}

/// Returns the JSON Schema of each built-in kind's outputs, for the manual.
#[doc(hidden)]
pub fn output_schemas() -> impl Iterator<Item = (&'static str, &'static serde_json::Value)> {
    built_in().iter().map(|(name, kind)| (*name, kind.outputs_schema.as_value()))
}
