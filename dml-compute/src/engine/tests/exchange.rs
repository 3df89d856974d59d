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
    ("survey", ""),
    ("prepare", "634f3cc87ea561af"),
    ("decision_tree", "c21d8ad2a8d85bce"),
    ("gaussian_nb", "462bcf882961aba4"),
    ("gradient_boosting", "7e440ee8c79c179d"),
    ("logistic", "dd413edb2ab58cee"),
    ("random_forest", "e7124ba92653dde4"),
    ("bernoulli_nb", "b714cc0c27b32c9f"),
    ("extra_trees", "d0a7a6273ac3bdf0"),
    ("knn_classifier", "dd8a032171133a98"),
    ("linear_svm", "cadf59f4e183f1c9"),
    ("multinomial_nb", "41786620105b75cb"),
    ("neural_network", "32c0e8eb067db759"),
    ("ridge_classifier", "1e623a493ea3fb07"),
    ("sgd_classifier", "80fac71558892fc4"),
    ("text_linear", "1ca23fa1415f5c6f"),
    ("evaluate", "d0c68fb655608f60"),
    ("halving", "e6d8659a546e104e"),
    ("survey", ""),
    ("prepare", "9da102e14eefd2ce"),
    ("decision_tree", "56e981c55daa16e0"),
    ("gradient_boosting", "7633ba43b7e21bb1"),
    ("linear", "ea5ec6a63c628f20"),
    ("random_forest", "1b4cec7bf22f57e2"),
    ("ridge", "5dbc78de87368042"),
    ("elastic_net", "3a5b165c9726cf8b"),
    ("extra_trees", "e5f3fafcd4a254ac"),
    ("glm", "7141b1b5c62186ea"),
    ("knn_regressor", "7916e5b2cadc2af5"),
    ("lasso", "30e6130cc82e0b98"),
    ("linear_svr", "199c4a6d14f1e40c"),
    ("neural_network", "8aa9919468dbba07"),
    ("sgd_regressor", "e730601a8619cff7"),
    ("text_linear", "33dfcf41473b7457"),
    ("evaluate", "8f5e5c5044cbdb4f"),
    ("halving", "295459c2c5e86d6b"),
];
