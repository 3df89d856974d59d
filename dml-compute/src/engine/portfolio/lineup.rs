//! Fits the portfolio to a table and a budget.
//!
//! Every table starts with the portfolio of its effort, and a wide one also gets a sparse linear model. A race then
//! replaces the boosted models by the first entries of `tuning::PORTFOLIO` that suit the table. The numbers of entrants
//! and finalists grow with the square root of the budget, and shrink as the table grows. A very large table loses its
//! decision tree and its forests, which need all rows in one worker's memory.

use dml_core::{Dataset, Effort, Params, Recipe, Summary, Task, Value, job::LearningProblem, recipe::Race};

use super::{
    BOOSTING, EXTRA_TREES, FOREST,
    categories::Categories,
    cells_per_iteration, params,
    text::adapt_to_text,
    trees_per_iteration,
    tuning::{self, Condition, Entry, Level},
};
use crate::{
    engine::{Engine, max_folds, problem::FEW_GROUPS, shape},
    learner::Shape,
    learners::{
        neural_network::{NETWORK, dense_parameters},
        text::TEXT_MODEL,
    },
};

/// The hyperparameters that add columns to the table.
const GENERATED_COLUMNS: [&str; 4] =
    ["arithmetic_features", "category_crosses", "group_statistics", "integer_categories"];

impl Engine {
    /// Returns the models of a request that names none, and the settings of their race if there is one.
    pub(crate) fn lineup(
        &self,
        recipe: &Recipe,
        budget: f64,
        dataset: &Dataset,
        problem: &LearningProblem,
    ) -> (Vec<(String, Params)>, Option<Race>) {
        let (mut models, race) = self.general_lineup(recipe, budget, dataset, problem);
        if recipe.monotone.is_empty() && self.registry.get(TEXT_MODEL).is_ok() {
            adapt_to_text(&mut models, recipe, dataset, problem);
        }
        (models, race)
    }

    /// Like [`Self::lineup`], without regard to free text.
    fn general_lineup(
        &self,
        recipe: &Recipe,
        budget: f64,
        dataset: &Dataset,
        problem: &LearningProblem,
    ) -> (Vec<(String, Params)>, Option<Race>) {
        let mut models = self.portfolio(recipe, dataset, problem);
        if recipe.effort == Effort::Fast {
            return (models, None);
        }
        let categories = Categories::new(dataset, problem);
        let shape = shape(dataset, problem);
        let lineup = Lineup {
            level: &categories.levels(&shape)[usize::from(recipe.effort == Effort::Best)],
            categories,
            budget,
            shape,
            task: problem.task,
            has_time: recipe.time.is_some(),
            target: dataset.column(&problem.target).map(|column| &column.summary),
        };
        let is_usable = |kind: &str| {
            self.registry.get(kind).is_ok_and(|learner| {
                learner.kind().tasks.contains(&problem.task)
                    && (recipe.weight.is_none() || learner.supports_weights())
            })
        };
        let entries = tuning::PORTFOLIO.iter().filter(|entry| lineup.suits(entry) && is_usable(entry.kind));
        // Set the sparse linear models apart first, because a wide table gets them even without a race.
        let (sparse, entrants): (Vec<&Entry>, Vec<&Entry>) =
            entries.partition(|entry| entry.condition == Condition::Wide);
        models.extend(sparse.into_iter().map(|entry| lineup.model(entry)));
        let is_small = lineup.shape.rows <= tuning::MAX_UNRACED_ROWS && budget <= 1.0;
        // A race depends on early stopping, which needs enough groups.
        if is_small || entrants.is_empty() || max_folds(dataset, problem) < FEW_GROUPS {
            return (models, None);
        }
        models.retain(|(kind, _)| kind != BOOSTING);
        if lineup.is_large() {
            models.retain(|(kind, _)| !["decision_tree", FOREST, EXTRA_TREES].contains(&kind.as_str()));
        }
        // The portfolio starts with its most generally useful entries, so a small budget keeps those.
        models.extend(entrants.into_iter().take(lineup.entrants()).map(|entry| lineup.model(entry)));
        (models, Some(Race::new(lineup.finalists(), lineup.trial_permille())))
    }
}

/// A table with the work that may be spent on it.
struct Lineup<'a> {
    level: &'a Level,
    categories: Categories,
    budget: f64,
    shape: Shape,
    task: Task,
    has_time: bool,
    target: Option<&'a Summary>,
}

impl Lineup<'_> {
    fn is_large(&self) -> bool {
        let (rows, values) = tuning::LARGE_TABLE;
        self.shape.rows >= rows || self.shape.rows.saturating_mul(self.shape.columns as u64) >= values
    }

    /// Returns the factor by which the table's rows raise the work of a boosted model.
    fn growth(&self) -> f64 {
        (self.shape.rows as f64 / tuning::GROWING_WORK_ROWS).max(1.0)
    }

    fn scale_count(&self, count: f64) -> f64 {
        (count * self.budget.sqrt()).round().max(1.0)
    }

    /// Returns how many times the table fits into `cells` at this budget.
    fn passes(&self, cells: f64) -> f64 {
        cells * self.budget / cells_per_iteration(&self.shape) as f64
    }

    fn finalists(&self) -> u32 {
        self.passes(self.level.finalist_cells).clamp(1.0, self.scale_count(self.level.finalists)) as u32
    }

    fn entrants(&self) -> usize {
        let useful = tuning::ENTRANTS_PER_FINALIST * f64::from(self.finalists());
        self.scale_count(self.level.entrants).min(useful) as usize
    }

    fn trial_permille(&self) -> u32 {
        let mut share =
            self.passes(self.level.trial_cells).max(tuning::MIN_TRIAL_ROWS / self.shape.rows as f64);
        if self.task == Task::Classification
            && let Some(Summary::Numeric { counts, .. } | Summary::Categories { top: counts, .. }) =
                self.target
        {
            let rows = || counts.iter().map(|count| count.rows);
            let minority = rows().sum::<u64>() - rows().max().unwrap_or(0);
            share = share.max(tuning::MIN_TRIAL_MINORITY_ROWS / minority.max(1) as f64);
        }
        (1000.0 * share.min(1.0)).ceil() as u32
    }

    fn suits(&self, entry: &Entry) -> bool {
        let columns = self.shape.columns as u64;
        let is_regression = self.task == Task::Regression;
        let holds = match entry.condition {
            Condition::Always => true,
            Condition::SpareBudget => self.finalists() > 1,
            Condition::Wide => {
                columns >= tuning::WIDE_COLUMNS && self.shape.rows <= tuning::WIDE_ROWS_PER_COLUMN * columns
            }
            Condition::Codes => self.categories.are_codes(),
            Condition::DiscreteClasses => self.categories.have_discrete_classes(&self.shape),
            Condition::Regression => is_regression,
            Condition::Forecast => is_regression && self.has_time,
            Condition::SkewedTarget => {
                is_regression
                    && matches!(self.target, Some(Summary::Numeric { min, mean, std, .. }) if *min >= 0.0 && std > mean)
            }
        };
        holds && entry.rows.contains(&self.shape.rows)
    }

    fn model(&self, entry: &Entry) -> (String, Params) {
        let mut given = parse(entry.params);
        let mut all = match entry.kind {
            BOOSTING => {
                let leaves = self.leaves(&given);
                given.0.insert("max_leaves".into(), Value::Int(leaves));
                self.schedule(&given)
            }
            NETWORK => {
                let (one_hot, replaced) = self.categories.one_hot;
                let per_row = dense_parameters(&given, self.shape.columns - replaced, self.shape.classes)
                    + (one_hot as i64 * given.int("hidden_units")) as f64;
                let work = self.level.network_work * self.budget;
                let affordable = work / (per_row * self.shape.rows as f64);
                let epochs = affordable.clamp(tuning::MIN_EPOCHS, self.level.epochs) as i64;
                params([("max_iter", Value::Int(epochs)), ("n_iter_no_change", Value::Int(epochs / 2))])
            }
            "logistic" => {
                let noise = (2.0 * self.shape.rows as f64 * libm::log(self.shape.columns as f64)).sqrt();
                params([("C", rounded(tuning::SPARSE_LOGISTIC_C / noise))])
            }
            _ => Params::default(),
        };
        all.0.extend(given.0);
        (entry.kind.into(), all)
    }

    /// Returns the number of leaves that a boosted model may have for each class.
    fn total_leaves(&self) -> f64 {
        self.scale_count(self.level.leaves) / trees_per_iteration(&self.shape) as f64
    }

    fn leaves(&self, given: &Params) -> i64 {
        let leaves = given.int("max_leaves");
        let (rows, factor) = tuning::MORE_LEAVES;
        let wanted = leaves as f64 * if self.shape.rows >= rows { factor } else { 1.0 };
        let wanted = wanted * self.growth().sqrt().min(tuning::MAX_LEAF_GROWTH);
        let affordable = self.total_leaves() * tuning::MAX_LEARNING_RATE / tuning::TOTAL_STEP;
        wanted.min(affordable.max(tuning::MIN_LEAVES)) as i64
    }

    /// Returns the iterations, the learning rate and the early stopping that the budget allows a boosted model.
    fn schedule(&self, given: &Params) -> Params {
        let columns = self.shape.columns.max(1) as f64;
        let generated: i64 = GENERATED_COLUMNS.iter().map(|name| given.int(name)).sum();
        // Limit the iterations by the work, to which generated columns add, and by the size of the model.
        let by_work =
            self.passes(self.level.fit_cells * self.growth()) * columns / (columns + generated as f64);
        let by_size = self.total_leaves() / given.int("max_leaves") as f64;
        let iterations = self.scale_count(self.level.iterations).min(by_work).min(by_size);
        let iterations = iterations.clamp(tuning::ITERATIONS.0, tuning::ITERATIONS.1);
        // The rate follows from the iterations: fewer of them need larger steps to get as far.
        let lowest_rate = self.level.learning_rate / self.budget.sqrt();
        let rate = lowest_rate.max(tuning::TOTAL_STEP / iterations);
        let rate = rate.min(tuning::MAX_LEARNING_RATE);
        let (min_share, max_share) = tuning::STOPPING_SHARE;
        let held_out = (tuning::STOPPING_ROWS / self.shape.rows as f64).clamp(min_share, max_share);
        let mut schedule = params([
            ("n_estimators", Value::Int(iterations as i64)),
            ("learning_rate", rounded(rate)),
            ("early_stopping", Value::Bool(true)),
            ("keep_best", Value::Bool(true)),
            ("validation_fraction", rounded(held_out)),
            ("n_iter_no_change", Value::Int((tuning::STOPPING_STEP / rate).round() as i64)),
        ]);
        let (many_columns, bins) = tuning::COARSE_BINS;
        if self.shape.columns >= many_columns {
            schedule.0.insert("max_bins".into(), Value::Int(bins));
        }
        schedule
    }
}

/// Rounds a hyperparameter to four decimals, to keep it readable.
fn rounded(value: f64) -> Value {
    Value::Float((value * 1e4).round() / 1e4)
}

/// Parses [`Entry::params`].
fn parse(text: &str) -> Params {
    let assignments = text.split_whitespace().map(|assignment| {
        let (name, value) = assignment.split_once('=').expect("the portfolio has only assignments");
        (name.into(), serde_json::from_str(value).unwrap_or_else(|_| Value::Text(value.into())))
    });
    Params(assignments.collect())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Registry;

    fn lineup(rows: u64, columns: usize, budget: f64) -> Lineup<'static> {
        let shape = Shape { rows, columns, chunks: 1, classes: 0 };
        Lineup {
            level: &tuning::DEFAULT,
            categories: Categories::default(),
            budget,
            shape,
            task: Task::Regression,
            has_time: false,
            target: None,
        }
    }

    #[test]
    fn every_entry_is_valid_at_any_size_and_budget() {
        let registry = Registry::default();
        for entry in tuning::PORTFOLIO {
            let task = if entry.kind == "logistic" { Task::Classification } else { Task::Regression };
            for lineup in [lineup(50, 30, 100.0), lineup(250_000, 10_000, 0.01)] {
                let (kind, params) = lineup.model(entry);
                let checked = registry.check(&kind, task, &Recipe::new(Effort::Default).apply(&params));
                assert!(checked.is_ok(), "{}: {checked:?}", entry.params);
            }
        }
    }

    #[test]
    fn a_large_table_gets_more_leaves_and_no_fewer_trees() {
        let [small, large] =
            [1_000_000, 7_000_000].map(|rows| lineup(rows, 28, 1.0).model(&tuning::PORTFOLIO[2]).1);
        assert!(large.int("n_estimators") >= small.int("n_estimators") && small.int("n_estimators") > 300);
        assert!(large.int("max_leaves") > small.int("max_leaves"));
    }

    #[test]
    fn a_larger_budget_buys_more_of_everything() {
        let [low, high] = [0.25, 4.0].map(|budget| {
            let lineup = lineup(1_000_000, 28, budget);
            let iterations = lineup.schedule(&parse("max_leaves=31")).int("n_estimators");
            [lineup.entrants() as u32, lineup.finalists(), lineup.trial_permille(), iterations as u32]
        });
        assert!(low.iter().zip(&high).all(|(low, high)| low < high), "{low:?} {high:?}");
    }
}
