//! The result of a prediction.

use dml_core::Note;
use ndarray::{Array1, Array2};

use super::Error;
use crate::{Model, Scores, metrics::decide};

/// The predictions for a table, in the order of its rows.
#[derive(Debug, Clone, PartialEq)]
pub struct Predictions {
    scores: Scores,
    classes: Vec<String>,
    /// The index of each row's class. Empty for regression.
    decisions: Vec<usize>,
    notes: Vec<Note>,
}

impl Predictions {
    pub(super) fn new(model: &Model, scores: Scores, notes: Vec<Note>) -> Self {
        let mut decisions = Vec::new();
        if let Scores::Probabilities(probabilities) = &scores {
            let threshold = model.threshold();
            let rows = probabilities.outer_iter();
            decisions.extend(rows.map(|row| decide(row, threshold, model.decision_weights())));
        }
        Self { scores, classes: model.classes.clone(), decisions, notes }
    }

    /// Returns each row's value. Fails for a classifier.
    pub fn values(&self) -> Result<&Array1<f64>, Error> {
        match &self.scores {
            Scores::Values(values) => Ok(values),
            Scores::Probabilities(_) => {
                Err(Error::input("a classifier predicts no values: use labels or probabilities"))
            }
        }
    }

    /// Returns each row's class, after the model's threshold or decision weights. Fails for a regression.
    pub fn labels(&self) -> Result<Vec<&str>, Error> {
        self.probabilities()?;
        Ok(self.decisions.iter().map(|class| self.classes[*class].as_str()).collect())
    }

    /// Returns the probabilities, with a column for each of the [classes](Self::classes). Fails for a regression.
    pub fn probabilities(&self) -> Result<&Array2<f64>, Error> {
        match &self.scores {
            Scores::Probabilities(probabilities) => Ok(probabilities),
            Scores::Values(_) => Err(Error::input("a regression predicts no classes: use values")),
        }
    }

    /// Returns the model's class labels, or none for a regression.
    pub fn classes(&self) -> &[String] {
        &self.classes
    }

    /// Returns the notes on the rows, with warnings first: for example, on categories that were not seen in training.
    pub fn notes(&self) -> &[Note] {
        &self.notes
    }
}
