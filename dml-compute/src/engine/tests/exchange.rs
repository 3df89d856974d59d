//! Golden digests of the states and partial results that workers exchange.
//!
//! During an upgrade, a newer worker may resume a fit that an older one started, so these bytes must be as
//! stable as those of models. A learner that changes them must still read the old ones, and must increment
//! `REVISION` in `engine/rounds.rs`.

use dml_core::{Dimension, Space, Strategy};

use super::*;

#[test]
fn states_and_partials_are_golden() {
    use Task::{Classification, Regression};
    let mut found = Vec::new();
    let mut record = |label: &str, job: &JobSpec, inputs: &MemoryInputs| {
        let engine = Engine::new(Registry::default());
        let all = exchanged_bytes(job, inputs, &engine).concat();
        found.push((label.to_string(), Digest::of(&all).to_string()[..16].to_string()));
    };
    for (csv, task, target) in [(PENGUINS, Classification, "species"), (HOUSES, Regression, "price")] {
        let mut fixture = Fixture::new(csv, task, target);
        let split = Split::Holdout { seed: 3, fraction: 0.2 };
        record("survey", &fixture.stage(&Recipe::default(), &Stage::Survey, Split::All), &fixture.inputs);
        record("prepare", &fixture.prepare(split), &fixture.inputs);
        for kind in fixture.engine.registry().algorithms() {
            if !kind.tasks.contains(&task) || !kind.deterministic {
                continue;
            }
            let mut fit = fixture.fit(kind.name, split);
            if kind.parallel && kind.encoding != crate::Encoding::Codes {
                fit.plan = fixture.with_three_units(fit.plan);
            }
            record(kind.name, &fit, &fixture.inputs);
        }

        let models = vec![(fixture.model("gradient_boosting", split), split)];
        let work = Work::Evaluate { problem: fixture.problem.clone(), models };
        let evaluate =
            job("evaluate", fixture.with_three_units(fixture.engine.plan_evaluate(&fixture.dataset)), work);
        record("evaluate", &evaluate, &fixture.inputs);

        let fixed = Params([("n_estimators".to_string(), dml_core::Value::Int(8))].into());
        let dimensions = [("learning_rate".to_string(), Dimension::Log(0.02, 0.3))].into();
        let space = Space { kind: "gradient_boosting".into(), fixed, dimensions };
        let plan = Plan { rounds: 2, units: 4, fold: true };
        let (_, halving) = fixture.study(Strategy::Halving, 4, plan, vec![space]);
        record("halving", &halving, &fixture.inputs);
    }
    let found: Vec<(&str, &str)> =
        found.iter().map(|(label, digest)| (label.as_str(), digest.as_str())).collect();
    assert_eq!(found, GOLDEN, "{found:#?}");
}

const GOLDEN: [(&str, &str); 36] = [
    ("survey", "86ba3c604cc47d25"),
    ("prepare", "87c2756e96d5c78f"),
    ("decision_tree", "ac22edab5e99db88"),
    ("gaussian_nb", "a0416261c64ff256"),
    ("gradient_boosting", "2686bf21f88af8ec"),
    ("logistic", "4c9b1f314cea768a"),
    ("random_forest", "82cb31258bc8c4df"),
    ("bernoulli_nb", "470ebea10a856731"),
    ("extra_trees", "797db34bf2c42400"),
    ("knn_classifier", "d44c4ec5fcb40d2d"),
    ("linear_svm", "17b3889f1b1764b2"),
    ("multinomial_nb", "73b636100b9b559b"),
    ("neural_network", "3eba20971b8bc761"),
    ("ridge_classifier", "45039ef8a9327c19"),
    ("sgd_classifier", "7686956bcb287c94"),
    ("text_linear", "45895fb748116ee6"),
    ("evaluate", "9eec63593d65e6be"),
    ("halving", "01c4dfdfe72e886b"),
    ("survey", "b7909700532d35a5"),
    ("prepare", "a3d8e97ebc204bd7"),
    ("decision_tree", "658790fab4804d71"),
    ("gradient_boosting", "d3cce713dfcecaac"),
    ("linear", "f0323fcbe98b4375"),
    ("random_forest", "85ce9bc86d0e2931"),
    ("ridge", "6f613399f69c67c4"),
    ("elastic_net", "cc7c0353f3ba6dd6"),
    ("extra_trees", "df2212f5547bd123"),
    ("glm", "bf4580cda3bbed3e"),
    ("knn_regressor", "916fb3888eee0e96"),
    ("lasso", "9ba7e3474c9e2522"),
    ("linear_svr", "9da6c3cce9fb054a"),
    ("neural_network", "5f0eda61f27a142d"),
    ("sgd_regressor", "d1f029d3b433c954"),
    ("text_linear", "8483e877218ff5ac"),
    ("evaluate", "06f6ca8a6b1acd84"),
    ("halving", "28094773e0171188"),
];
