//! Export of trials as an Arrow table.

use std::{collections::BTreeSet, sync::Arc};

use arrow_array::{ArrayRef, Float64Array, Int64Array, RecordBatch, StringArray};

use super::Trial;

/// Returns one row per trial, in the given order: rank, trial number, algorithm, score, training progress,
/// one column per hyperparameter that any trial sets, and the error message.
pub fn table(metric: &str, trials: &[&Trial]) -> RecordBatch {
    let numbers = |field: fn(&Trial) -> u32| -> ArrayRef {
        Arc::new(trials.iter().map(|trial| i64::from(field(trial))).collect::<Int64Array>())
    };
    let strings = |field: &dyn Fn(&Trial) -> Option<String>| -> ArrayRef {
        Arc::new(trials.iter().map(|trial| field(trial)).collect::<StringArray>())
    };
    let ranks: Int64Array = (1..).take(trials.len()).collect();
    let scores: Float64Array = trials.iter().map(|trial| trial.score).collect();
    let mut columns: Vec<(String, ArrayRef)> = vec![
        ("rank".into(), Arc::new(ranks)),
        ("trial".into(), numbers(|trial| trial.number)),
        ("kind".into(), strings(&|trial| Some(trial.kind.clone()))),
        (metric.into(), Arc::new(scores)),
        ("rounds".into(), numbers(|trial| trial.rounds)),
        ("of_rounds".into(), numbers(|trial| trial.of_rounds)),
    ];
    let names: BTreeSet<&String> = trials.iter().flat_map(|trial| trial.params.0.keys()).collect();
    for name in names {
        let value = |trial: &Trial| trial.params.0.get(name).map(ToString::to_string);
        columns.push((format!("param.{name}"), strings(&value)));
    }
    columns.push(("error".into(), strings(&|trial| trial.error.clone())));
    RecordBatch::try_from_iter_with_nullable(columns.into_iter().map(|(name, column)| (name, column, true)))
        .expect("all columns have one row per trial")
}
