//! The budget of a training, and the sequence of budgets that meets a time limit.

use dml_core::{Effort, ErrorCode, Recipe};

use super::{PlanError, TrainingRequest};

const MIN_BUDGET: f64 = 0.01;
const MAX_BUDGET: f64 = 100.0;

/// The fractions of its budget with which a time-limited training runs in turn. The first stands for the smallest
/// budget. The Python client has the same, for clusters that know no time limit.
const LADDER: [f64; 4] = [0.0, 0.0625, 0.25, 1.0];

impl TrainingRequest {
    /// Returns requests with growing budgets, up to that of this one. To meet a time limit, run them in turn and keep the
    /// last result. Each is an ordinary request, so it reproduces its result on any cluster.
    pub fn budget_ladder(&self) -> Result<Vec<Self>, PlanError> {
        let full = self.valid_budget()?;
        let mut budgets = Vec::from(LADDER.map(|fraction| (full * fraction).max(MIN_BUDGET)));
        budgets.dedup();
        let with_budget = |budget| {
            let mut request = self.clone();
            request.options.budget = Some(budget);
            request.time_limit = None;
            request
        };
        Ok(budgets.into_iter().map(with_budget).collect())
    }

    /// Returns the budget, or an error if one is given that would be ignored.
    pub(super) fn budget(&self, recipe: Option<&Recipe>) -> Result<f64, PlanError> {
        if self.time_limit.is_some() {
            let detail = "only a cluster or Trainer::train enforces a time limit: use one of them, or set a budget instead";
            return Err(PlanError::new(ErrorCode::BadRecipe, detail));
        }
        let applies = self.models.is_empty()
            && recipe.is_some_and(|recipe| recipe.rules().races && recipe.effort != Effort::Fast);
        if self.options.budget.is_some() && !applies {
            let detail = "a budget or time limit scales the portfolio of effort default or best from recipe 3 on: remove it, or \
                          remove models, ensemble, effort and recipe";
            return Err(PlanError::new(ErrorCode::BadRecipe, detail));
        }
        self.valid_budget()
    }

    fn valid_budget(&self) -> Result<f64, PlanError> {
        let budget = self.options.budget.unwrap_or(1.0);
        if (MIN_BUDGET..=MAX_BUDGET).contains(&budget) {
            return Ok(budget);
        }
        let detail = format!("budget must be from {MIN_BUDGET} to {MAX_BUDGET}, not {budget}");
        Err(PlanError::new(ErrorCode::BadRecipe, detail))
    }
}
