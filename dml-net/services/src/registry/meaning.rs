//! The part of a contract that no column or tensor shows: the objective, and the output for MLflow's and KServe's clients.

use dml_compute::{Model, import::LibraryOutput, metrics::ModelObjective};
use dml_core::{Note, ledger::Item};
use dml_net_protocol::problem::Problem;
use dml_net_worker::serving::onnx::OnnxModel;
use serde::{Deserialize, Serialize};

use super::contract::Contract;
use crate::Context;

/// The field with the meaning in a version's details. Its name has the format's version. It only describes the model file,
/// so a node that ignores it gives the same predictions.
#[derive(Default, Serialize, Deserialize)]
pub(super) struct StoredMeaning {
    #[serde(default, rename = "meaning_1", skip_serializing_if = "Option::is_none")]
    pub(super) meaning: Option<Meaning>,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Meaning {
    pub(crate) objective: ModelObjective,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) default_output: Option<LibraryOutput>,
    /// Set if MLflow's clients get the outputs of a graph by name.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    names_outputs: bool,
    /// The keys in the predictions that MLflow's clients get from a Python model.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    keys: Vec<String>,
}

impl Meaning {
    /// Returns the meaning in a version's details or, for one from before release 0.5.0, that of its model file.
    pub(crate) async fn of_version(cx: &Context, item: &Item) -> Result<Self, Problem> {
        match serde_json::from_str(&item.version.details) {
            Ok(StoredMeaning { meaning: Some(stored) }) => Ok(stored),
            Ok(_) | Err(_) => Ok(Box::pin(Contract::derive(cx, item)).await?.meaning.unwrap_or_default()),
        }
    }

    pub(super) fn of_native(model: &Model) -> Self {
        Self {
            objective: ModelObjective::of(model),
            default_output: LibraryOutput::of(model),
            ..Self::default()
        }
    }

    pub(super) fn of_onnx(model: &OnnxModel) -> Self {
        let described = model.described().map(Self::of_native).unwrap_or_default();
        Self { default_output: None, names_outputs: model.names_outputs(), ..described }
    }

    pub(super) fn of_python(described: Option<&Model>, keys: Vec<String>) -> Self {
        Self { objective: described.map(ModelObjective::of).unwrap_or_default(), keys, ..Self::default() }
    }

    /// Returns the declaration of `default_output` that gives a successor the same output.
    pub(crate) fn declared_output(&self) -> Option<&'static str> {
        Some(match self.default_output? {
            LibraryOutput::Probability | LibraryOutput::Probabilities => "probabilities",
            LibraryOutput::LabelArrays => "label_arrays",
        })
    }

    fn output(&self) -> String {
        let output = match self.default_output {
            _ if !self.keys.is_empty() => return format!("objects with the keys {:?}", self.keys),
            _ if self.names_outputs => "the graph's outputs by name",
            Some(LibraryOutput::Probability) => "the probability of the second class",
            Some(LibraryOutput::Probabilities) => "the probabilities of all classes",
            Some(LibraryOutput::LabelArrays) => "each label in an array",
            None => "plain predictions",
        };
        output.into()
    }

    /// Returns a warning for each difference. Each meaning comes with its version.
    pub(crate) fn changes((from, old): (&str, &Self), (to, new): (&str, &Self)) -> Vec<Note> {
        let mut notes = Vec::new();
        let [before, after] = [old, new].map(|meaning| meaning.objective.estimate());
        if before != after {
            let message =
                format!("{to} changes the objective of {from}: it predicts {after} instead of {before}");
            notes.push(Note::warning("objective-changed", message));
        }
        if old.output() != new.output() {
            let remedy = old
                .declared_output()
                .map(|output| format!("; to keep that, declare `default_output` as \"{output}\""));
            let message = format!(
                "{to} changes the output of {from}: MLflow's clients get {} instead of {}{}",
                new.output(),
                old.output(),
                remedy.unwrap_or_default()
            );
            notes.push(Note::warning("default-output-changed", message));
        }
        notes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn format_1_is_golden() {
        for (meaning, words) in [
            (
                r#"{"objective":{"loss":{"pinball":{"quantile":0.9}}}}"#,
                "the mean instead of the 0.9 quantile",
            ),
            (r#"{"objective":{"loss":"absolute"}}"#, "instead of the median"),
            (r#"{"objective":{"loss":"percentage"}}"#, "lowest mape"),
            (r#"{"objective":{"loss":"squared_log"}}"#, "lowest rmsle"),
            (r#"{"objective":{"foreign":"lambdarank"}}"#, "the objective lambdarank"),
            (r#"{"objective":{"loss":{"deviance":{"power":1.5}}},"names_outputs":true}"#, "outputs by name"),
            (r#"{"objective":{},"keys":["price"]}"#, r#"the keys ["price"]"#),
            (r#"{"objective":{},"default_output":"probability"}"#, "the second class"),
        ] {
            let golden = format!(r#"{{"meaning_1":{meaning}}}"#);
            let stored: StoredMeaning = serde_json::from_str(&golden).unwrap();
            assert_eq!(serde_json::to_string(&stored).unwrap(), golden);
            let notes = Meaning::changes(("m@1", &stored.meaning.unwrap()), ("m@2", &Meaning::default()));
            assert!(matches!(&notes[..], [note] if note.message.contains(words)), "{notes:?}");
        }
    }
}
