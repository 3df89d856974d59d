//! The out-of-fold predictions of finished trainings.

use super::*;

#[test]
fn the_ensemble_of_a_retired_recipe_has_out_of_fold_predictions() {
    let recipe = Recipe::new(Effort::Best);
    let Finished { fixture, mut spec, mut jobs } =
        Finished::run(line_and_step(), &recipe, Validation::Folds(2), &["ridge", "decision_tree"]);
    let Fixture { engine, inputs, .. } = &fixture;
    let id = spec.id();
    let predict = |spec: &TrainingSpec, jobs: &BTreeMap<Digest, Job>, model| {
        let predictor =
            ValidationPredictor::new(engine, spec, id, &[(model, 1.0)], &|job| jobs.get(job), inputs)
                .unwrap();
        (predictor.predict(engine, 0, 0..50, inputs).unwrap().1, predictor.has_other_choices())
    };
    let (expected, has_other_choices) = predict(&spec, &jobs, 2);
    assert!(!has_other_choices && expected["prediction"].null_count() == 0);

    let Work::Fit { params, .. } = &mut jobs.get_mut(&spec.selection_id(id).unwrap()).unwrap().spec.work
    else {
        panic!("not a stage")
    };
    for params in spec.models.iter_mut().map(|model| &mut model.params).chain([params]) {
        params.0.insert("dml.recipe".into(), Value::Int(4));
    }
    assert_eq!(predict(&spec, &jobs, 2), (expected, true));
    assert!(!predict(&spec, &jobs, 0).1, "a single model without a threshold has no choices");
}
