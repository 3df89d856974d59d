//! The reference for hyperparameters, from the registry of built-in algorithms.

use dml_compute::{Algorithm, Domain, Param, Registry};

use super::{markdown, table};
use crate::generated;

#[test]
fn the_page_is_current() {
    let mut algorithms = Registry::default().algorithms();
    algorithms.sort_by_key(|algorithm| algorithm.name);
    let mut text = table(["Algorithm", "Tasks", "Trained by default"], algorithms.iter().map(summary));
    for Algorithm { name, about, params, .. } in &algorithms {
        text += &format!("## {name}\n\n{}\n\n", markdown(about));
        text += &table(["Hyperparameter", "Default", "Values", "Description"], params.iter().map(row));
        if params.is_empty() {
            text += "It has no hyperparameters.\n\n";
        }
    }
    generated::check("docs/reference/hyperparameters.md", "hyperparameters", &text);
}

fn summary(algorithm: &Algorithm) -> [String; 3] {
    let tasks: Vec<String> = algorithm.tasks.iter().map(|task| format!("{task:?}").to_lowercase()).collect();
    let default = if algorithm.default { "yes" } else { "no" };
    [format!("[`{0}`](#{0})", algorithm.name), tasks.join(", "), default.into()]
}

fn row(param: &Param) -> [String; 4] {
    let (default, values) = match param.domain {
        Domain::Float { default, min, max } => {
            (number(default), format!("{} to {}", number(min), number(max)))
        }
        Domain::Int { default, min, max } => (default.to_string(), format!("integer, {min} to {max}")),
        Domain::Bool { default } => (default.to_string(), "`true`, `false`".into()),
        Domain::Choice { default, choices } => (default.into(), format!("`{}`", choices.join("`, `"))),
    };
    [format!("`{}`", param.name), format!("`{default}`"), values, markdown(param.about)]
}

fn number(value: f64) -> String {
    if value == 0.0 || (1e-3..1e6).contains(&value.abs()) { value.to_string() } else { format!("{value:e}") }
}
