//! Reads a model's objective from its file.

use dml_core::{Recipe, Task};
use dml_import::TreeModel;

use super::Model;
use crate::metrics::ModelObjective;

impl ModelObjective {
    /// Returns a model's objective. This may decode its trees or its members.
    pub fn of(model: &Model) -> Self {
        if model.task != Task::Regression || Recipe::from_params(&model.params).forecast.is_some() {
            return Self::default();
        }
        if model.params.0.contains_key("library_objective") {
            let level = || TreeModel::parse(&model.learner).ok()?.objective_level();
            return Self::of_library(model.params.text("library_objective"), level);
        }
        let members = model.member_params().unwrap_or_default();
        Self::of_trained(&model.params, members.iter().map(|(_, params)| params))
    }
}
