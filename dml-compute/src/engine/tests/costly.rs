use dml_core::{Space, Strategy};

use super::*;
use crate::{
    Algorithm, Learner,
    learners::{knn_regressor::KnnRegressor, neighbors::Neighbors},
};

const HOLDOUT: Split = Split::Holdout { seed: 1, fraction: 0.5 };

/// k-nearest neighbors that claims the prediction cost of a table at its size limit.
struct Costly;

impl Learner for Costly {
    type State = ();
    type Partial = Neighbors;
    type Model = Neighbors;

    fn kind(&self) -> Algorithm {
        Algorithm { name: "costly", ..KnnRegressor.kind() }
    }

    fn plan(&self, params: &Params, shape: &Shape) -> Plan {
        KnnRegressor.plan(params, shape)
    }

    fn prediction_cost(&self, _: u64, _: usize) -> u64 {
        KnnRegressor.prediction_cost(1 << 21, 2)
    }

    fn start(&self, _: &Fit) -> Result<(), WorkError> {
        Ok(())
    }

    fn unit(&self, fit: &Fit, round: u32, index: u32, (): &()) -> Result<Neighbors, WorkError> {
        KnnRegressor.unit(fit, round, index, &())
    }

    fn fold(
        &self,
        fit: &Fit,
        round: u32,
        (): (),
        all: Vec<Neighbors>,
    ) -> Result<Reduced<(), Neighbors>, WorkError> {
        KnnRegressor.fold(fit, round, (), all)
    }
}

/// Returns 4,000 rows in two chunks, whose target equals the first feature.
fn fixture() -> Fixture {
    let mut inputs = MemoryInputs::default();
    let dataset =
        put_csv(&mut inputs, &generate_csv(4000, 2, |row, column| random_cell(row, column % 2)), 2500);
    let problem = check_problem(&dataset, Task::Regression, "y", None).unwrap();
    let mut registry = Registry::default();
    registry.add(Costly).unwrap();
    Fixture { engine: Engine::new(registry), inputs, dataset, problem }
}

#[test]
fn a_costly_model_is_evaluated_on_a_stated_sample_in_many_units() {
    let mut fixture = fixture();
    let plan = |kind| {
        let training = fixture.training(kind, &[], Validation::Holdout(0.5));
        fixture.engine.plan_evaluate_models(&fixture.dataset, &training)
    };
    assert_eq!(plan("knn_regressor"), fixture.engine.plan_evaluate(&fixture.dataset));
    let plan = plan("costly");
    assert!(plan.units > 20, "{plan:?}");

    let cheap = fixture.model("knn_regressor", HOLDOUT);
    let full = fixture.evaluate(vec![(cheap, HOLDOUT)]).report;
    assert_eq!((full.rows, full.sample_fraction()), (2000, None));

    let models = vec![(fixture.model("costly", HOLDOUT), HOLDOUT)];
    let evaluate = |plan| {
        let work = Work::Evaluate { problem: fixture.problem.clone(), models: models.clone() };
        Evaluation::from_json(&fixture.engine.run(&job("evaluate", plan, work), &fixture.inputs).unwrap())
            .unwrap()
    };
    let sliced = evaluate(plan);
    let fraction = sliced.report.sample_fraction().unwrap();
    assert!(
        fraction < 0.7 && (sliced.report.rows as f64 - 2000.0 * fraction).abs() < 100.0,
        "{:?}",
        sliced.report
    );
    assert!(sliced.report.metric_names().eq(full.metric_names()));
    let rmse = |report: &crate::metrics::Report| report.get("rmse").unwrap();
    assert!((rmse(&sliced.report) / rmse(&full) - 1.0).abs() < 0.1);

    let whole = evaluate(Plan::sequential(1));
    assert_eq!((sliced.report.rows, &sliced.curves), (whole.report.rows, &whole.curves));
    assert!((rmse(&sliced.report) / rmse(&whole.report) - 1.0).abs() < 1e-12);
    assert_same_permutation(&sliced, &whole);
    assert!(sliced.permutation.is_some_and(|found| found.rows < 800 && found.worse["x0"] > 0.3));
}

#[test]
fn trials_of_a_costly_model_are_scored_on_a_sample() {
    let mut fixture = fixture();
    let space = Space { kind: "costly".into(), fixed: Params::default(), dimensions: BTreeMap::new() };
    let (_, search) = fixture.study(Strategy::Grid, 1, Plan::sequential(1), vec![space]);
    let history = History::from_bytes(&fixture.engine.run(&search, &fixture.inputs).unwrap()).unwrap();
    assert!(history.trials[0].metrics["sample_fraction"] < 0.4, "{history:?}");
}

#[test]
fn a_costly_prediction_is_sliced_without_changing_it() {
    let mut fixture = fixture();
    let digest = fixture.model("costly", HOLDOUT);
    let model = Model::from_bytes(&fixture.inputs.blob(digest).unwrap()).unwrap();
    let plan = fixture.engine.plan_prediction(&fixture.dataset, &model);
    assert!(plan.units > 20 && !plan.fold, "{plan:?}");
    let predictions = |plan: Plan| {
        let job = job("predict", plan, Work::Predict { model: digest, dataset: fixture.dataset.id() });
        let unit =
            |index| table::decode(&fixture.engine.unit(&job, 0, index, None, &fixture.inputs).unwrap());
        let chunks: Vec<RecordBatch> = (0..plan.units).map(|index| unit(index).unwrap()).collect();
        arrow_select::concat::concat_batches(&chunks[0].schema(), &chunks).unwrap()
    };
    assert!(predictions(plan) == predictions(fixture.engine.plan_predict(&fixture.dataset)));
}
