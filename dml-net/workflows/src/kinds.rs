//! The built-in kinds of steps.

use std::sync::LazyLock;

use crate::{
    command::Command,
    models::{Alias, Deploy, Evaluate, Predict, Register, Train, Tune},
    registry::{StepKind, StepKinds},
    set::Set,
    sql::SqlStep,
    transfer::{ExportStep, HttpStep, ImportStep, WaitStep},
};

pub(super) fn built_in() -> &'static StepKinds {
    static KINDS: LazyLock<StepKinds> = LazyLock::new(|| {
        StepKinds::from([
            StepKind::entry(Alias),
            StepKind::entry(Command),
            StepKind::entry(Deploy),
            StepKind::entry(Evaluate),
            StepKind::entry(ExportStep),
            StepKind::entry(HttpStep),
            StepKind::entry(ImportStep),
            StepKind::entry(Predict),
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
