//! The budget of a training, and the sequence of budgets that meets a time limit.

use dml_core::{Effort, ErrorCode, Note, Recipe};

use super::{PlanError, TrainingRequest};
use crate::metrics::{self, Report};

const MIN_BUDGET: f64 = 0.01;
const MAX_BUDGET: f64 = 100.0;

/// The fractions of its budget with which a time-limited training runs in turn. The first stands for the smallest
/// budget.
const LADDER: [f64; 4] = [0.0, 0.0625, 0.25, 1.0];

/// The budgets that follow the ladder if the request states none.
const LARGER_BUDGETS: [f64; 3] = [4.0, 16.0, MAX_BUDGET];

/// Returns `true` if a time limit must keep the result with the metrics `best`, although a larger budget has finished. The
/// validation splits do not depend on the budget, so both were scored on the same rows.
pub fn keeps_smaller_budget(metric: &str, best: &Report, larger: &Report) -> bool {
    metrics::rank(metric, |name| best.get(name), |name| larger.get(name)).is_lt()
}

/// Returns the notes of a time limit whose result has `budget`, and whose last finished training has `reached`.
pub fn budget_notes(budget: f64, reached: f64) -> Vec<Note> {
    let surpassed =
        format!("the time limit reached a budget of {reached}, but a smaller one validated better");
    let repeat = format!("to reproduce this result, replace the time limit with a budget of {budget}");
    let surpassed = (reached > budget).then(|| Note::info("larger-budget-worse", surpassed));
    surpassed.into_iter().chain([Note::info("time-limit-budget", repeat)]).collect()
}

impl TrainingRequest {
    /// Returns requests with growing budgets, up to that of this one. To meet a time limit, run them in turn and keep the
    /// best result. Each is an ordinary request, so it reproduces its result on any cluster.
    pub fn budget_ladder(&self) -> Result<Vec<Self>, PlanError> {
        let full = self.valid_budget()?;
        let mut budgets = Vec::from(LADDER.map(|fraction| (full * fraction).max(MIN_BUDGET)));
        budgets.dedup();
        Ok(budgets.into_iter().map(|budget| self.with_budget(budget)).collect())
    }

    /// Returns the requests with which a time limit goes on after the [ladder](Self::budget_ladder).
    #[doc(hidden)]
    pub fn larger_budgets(&self) -> Vec<Self> {
        let is_open = self.options.budget.is_none();
        LARGER_BUDGETS.into_iter().filter(|_| is_open).map(|budget| self.with_budget(budget)).collect()
    }

    fn with_budget(&self, budget: f64) -> Self {
        let mut request = self.clone();
        request.options.budget = Some(budget);
        request.time_limit = None;
        request
    }

    /// Returns the budget, or an error if one is given that would be ignored.
    pub(super) fn budget(&self, recipe: &Recipe) -> Result<f64, PlanError> {
        if self.time_limit.is_some() {
            let detail = "only a cluster or Trainer::train enforces a time limit: use one of them, or set a budget instead";
            return Err(PlanError::new(ErrorCode::BadRecipe, detail));
        }
        let applies = self.models.is_empty() && recipe.effort != Effort::Fast;
        if self.options.budget.is_some() && !applies {
            let detail = "a budget or time limit scales the portfolio of effort default or best: remove it, or remove \
                          models, ensemble and effort";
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
