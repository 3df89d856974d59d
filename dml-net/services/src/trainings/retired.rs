//! The note on a training or study that was unfinished when its recipe was retired, with the command that repeats it.

use dml_compute::model::FEATURE_SET_MARKER;
use dml_core::{Digest, Recipe, Threshold, TrainingSpec, recipe::VERSION};
use dml_net_protocol::view::{NewSpace, NewValidation, Note, StudyView};
use serde::Serialize;

use super::like::stated_params;

pub(super) fn training_note(id: Digest, spec: &TrainingSpec) -> Note {
    let command = format!("dml train {} --like {}", spec.problem.dataset.short(), id.short());
    note("training", spec.provenance().version, &command)
}

pub(super) fn study_note(study: &StudyView, recipe: &Recipe) -> Note {
    note("study", study.recipe, &tune_command(study, recipe))
}

fn note(noun: &str, version: u32, command: &str) -> Note {
    let message = format!(
        "this {noun} began with recipe {version} and cannot finish, because only recipe {VERSION} trains; what it has \
         finished is kept. To repeat it, run `{command}`"
    );
    Note::warning("recipe-retired", message)
}

/// Returns the command for a POSIX shell that submits the study's request.
fn tune_command(study: &StudyView, recipe: &Recipe) -> String {
    let mut command = format!("dml tune {}", study.dataset.short());
    // With `=`, a value may start with a hyphen.
    let mut add =
        |flag: &str, value: &dyn ToString| command += &format!(" --{flag}={}", quote(&value.to_string()));

    add("target", &study.target);
    add("task", &name_of(study.task));
    for feature in study.features.iter().filter(|name| !name.starts_with(FEATURE_SET_MARKER)) {
        add("features", feature);
    }
    for space in &study.models {
        add("model", &space_argument(space));
    }

    add("strategy", &study.strategy.name().replace('_', "-"));
    add("trials", &study.trials);
    add("keep", &study.keep);
    if let Some(batch) = study.batch {
        add("batch", &batch);
    }
    if let Some(reduction) = study.reduction {
        add("reduction", &reduction);
    }

    // Only the recipe has the power of a metric such as `tweedie_deviance=1.3`.
    add("metric", recipe.metric.as_ref().filter(|metric| metric.contains('=')).unwrap_or(&study.metric));
    match (&recipe.fold_column, study.validation) {
        (Some(column), _) => add("fold-column", column),
        (None, NewValidation::Holdout(fraction)) => add("holdout", &fraction),
        (None, NewValidation::Folds(folds)) => add("folds", &folds),
    }
    match &recipe.threshold {
        Some(Threshold::Fixed(probability)) => add("threshold", probability),
        Some(Threshold::Tuned(metric)) => add("threshold", metric),
        Some(_) | None => {}
    }
    for (column, direction) in &recipe.monotone {
        add("monotone", &format!("{column}={}", name_of(direction)));
    }
    for (flag, value) in [
        ("group", &study.group),
        ("weight", &recipe.weight),
        ("time", &recipe.time),
        ("timezone", &recipe.timezone),
        ("positive", &recipe.positive),
        ("name", &study.name),
    ] {
        if let Some(value) = value {
            add(flag, value);
        }
    }
    if let Some(gap) = recipe.gap {
        add("gap", &gap);
    }
    for column in &recipe.text {
        add("text", column);
    }
    add("seed", &study.seed);
    command
}

/// Formats a search space as `ALGORITHM:NAME=VALUES,…`.
fn space_argument(space: &NewSpace) -> String {
    let fixed = stated_params(&space.params).0.into_iter().map(|(name, value)| format!("{name}={value}"));
    let searched = space.space.iter().map(|(name, domain)| format!("{name}={domain}"));
    format!("{}:{}", space.kind, Vec::from_iter(fixed.chain(searched)).join(","))
}

/// Returns the name that a variant has in JSON.
fn name_of(variant: impl Serialize) -> String {
    serde_json::json!(variant).as_str().unwrap_or_default().into()
}

fn quote(text: &str) -> String {
    if text.chars().all(|c| c.is_ascii_alphanumeric() || "_-.,:=".contains(c)) {
        return text.into();
    }
    // A backquote would end the command in the note's message, so it is set apart from what follows it.
    format!("'{}'", text.replace('\'', r"'\''").replace('`', "`''"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_shell_reads_a_quoted_value_as_it_was() {
        for (text, quoted) in [
            ("ridge:alpha=log:0.1..2", "ridge:alpha=log:0.1..2"),
            ("net income; $(id)", "'net income; $(id)'"),
            ("it's", r"'it'\''s'"),
            ("`id` x", "'`''id`'' x'"),
        ] {
            assert_eq!(quote(text), quoted);
        }
    }
}
