//! The inputs that select algorithms and set their hyperparameters.

use dml_net_protocol::format::plain_value;
use maud::{Markup, html};
use serde_json::Value as Json;

use super::{
    FormMode,
    inputs::{TrainingForm, field},
};
use crate::{format, trainings::task_name};

/// The end of the name of a hyperparameter that is set for each column, such as `monotone.COLUMN`.
const COLUMN_PLACEHOLDER: &str = "COLUMN";
/// The same for a class.
const CLASS_PLACEHOLDER: &str = "CLASS";

impl TrainingForm<'_> {
    /// Renders the algorithms for the task. `all` is the response of `GET /v1/kinds`.
    pub(super) fn algorithms_fieldset(&self, all: &Json) -> Markup {
        let is_eligible = |algorithm: &&Json| {
            let supports_task = items(&algorithm["tasks"]).iter().any(|task| *task == task_name(self.task));
            supports_task && (self.mode == FormMode::Train || !items(&algorithm["params"]).is_empty())
        };
        let example = if self.mode == FormMode::Train {
            "random_forest:max_depth=8"
        } else {
            "random_forest:max_depth=4..12"
        };
        let inputs = html! {
            @for algorithm in items(&all["items"]).iter().filter(is_eligible) { (self.algorithm(algorithm)) }
            div.fields {
                (field("Further models", "--model", self.submitted.textarea("models", example), "One per line. An algorithm may occur more than once."))
            }
        };
        let has_selection = self.submitted.get("kind").or(self.submitted.get("models")).is_some();
        html! {
            fieldset {
                legend { "Algorithms" }
                @match self.mode {
                    FormMode::Train => details open[has_selection] {
                        summary { "Select algorithms (by default, DML chooses them for the table and the effort)" }
                        (inputs)
                        @let is_default = [self.submitted.get("effort"), self.submitted.get("algorithm_effort")].contains(&Some("default"));
                        label { input type="checkbox" name="algorithm_effort" value="default" checked[has_selection && is_default];
                            " Validate and refit them as the default effort does, instead of fitting each once" }
                    },
                    FormMode::Tune => (inputs),
                }
            }
        }
    }

    /// Renders an algorithm's checkbox and its hyperparameter inputs.
    fn algorithm(&self, algorithm: &Json) -> Markup {
        let name = algorithm["name"].as_str().unwrap_or_default();
        let params = items(&algorithm["params"]);
        let is_default = self.mode == FormMode::Tune && name == "gradient_boosting";
        let checked = self.submitted.is_selected("kind", name, is_default);
        html! {
            div.algorithm {
                label { input type="checkbox" name="kind" value=(name) checked[checked]; " " strong { (name) }
                    " " span.muted { (about(algorithm)) } }
                @if !params.is_empty() {
                    details open[checked && !self.submitted.0.is_empty()] {
                        summary { (format::counted(params.len() as u64, "hyperparameter")) }
                        @if self.mode == FormMode::Tune {
                            p.muted { "Enter a range (" code { "0.1..10" } " or " code { "log:0.1..10" } "), a list (" code { "1,2,5" } ") or a fixed value. "
                                "Leave all fields empty to use the default search space. " code { "--param" } }
                        }
                        @for param in params { (self.parameter(name, param)) }
                    }
                }
            }
        }
    }

    /// Renders the input of a hyperparameter. An untouched input is empty, so that the request leaves it out.
    fn parameter(&self, algorithm: &str, param: &Json) -> Markup {
        let name = param["name"].as_str().unwrap_or_default();
        if let Some(prefix) = name.strip_suffix(COLUMN_PLACEHOLDER) {
            return self.per_column_parameter(&format!("{algorithm}.{prefix}"), param);
        }
        if name.ends_with(CLASS_PLACEHOLDER) {
            return html! {
                p.parameter { code { (name) } " " span.muted { (about(param)) " Enter it under Further models." } }
            };
        }
        let field = format!("{algorithm}.{name}");
        let choices: Vec<String> = match param["type"] == "bool" {
            true => vec!["true".into(), "false".into()],
            false => items(&param["choices"]).iter().map(plain_value).collect(),
        };
        let default = plain_value(&param["default"]);
        let value = self.submitted.get(&field);
        html! {
            label.parameter {
                code { (name) } " "
                @if choices.is_empty() {
                    input type="text" inputmode="decimal" name=(field) value=[value] placeholder=(default) size="10";
                    " " span.muted { (plain_value(&param["min"])) " to " (plain_value(&param["max"])) "; " (about(param)) }
                } @else if self.mode == FormMode::Tune {
                    input type="text" name=(field) value=[value] size="20";
                    " " span.muted { (choices.join(",")) "; " (about(param)) }
                } @else {
                    select name=(field) {
                        option value="" { "default (" (default) ")" }
                        @for choice in &choices { option selected[value == Some(choice.as_str())] { (choice) } }
                    }
                    " " span.muted { (about(param)) }
                }
            }
        }
    }

    /// Renders one input for each numeric column. Its field is `prefix` followed by the column's name.
    fn per_column_parameter(&self, prefix: &str, param: &Json) -> Markup {
        let columns = self.listed_columns().into_iter().filter(|column| column.r#type.is_numeric());
        let fields: Vec<_> =
            columns.map(|column| (&column.name, format!("{prefix}{}", column.name))).collect();
        html! {
            @if !fields.is_empty() {
                details open[fields.iter().any(|(_, field)| self.submitted.get(field).is_some())] {
                    summary { code { (plain_value(&param["name"])) } " " span.muted { (about(param)) } }
                    @for (column, field) in &fields {
                        label.parameter { code { (column) } " "
                            input type="text" name=(field) value=[self.submitted.get(field)] placeholder=(plain_value(&param["default"])) size="4"; }
                    }
                }
            }
        }
    }
}

fn items(array: &Json) -> &[Json] {
    array.as_array().map_or(&[], Vec::as_slice)
}

fn about(described: &Json) -> &str {
    described["about"].as_str().unwrap_or_default()
}
