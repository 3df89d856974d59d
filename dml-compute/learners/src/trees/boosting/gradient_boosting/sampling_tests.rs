//! Tests of the sampling of rows by their gradients.

use super::{
    testing::{Workers, parse, run, run_weighted, table},
    *,
};
use crate::{
    Predict,
    testing::{TestTable, block, noise, split_in_half, values},
    trees::{
        binning::binned::BinnedTable,
        boosting::row_sampling::{RowSampler, SamplingPlan},
        interrupt::Interrupt,
    },
};

#[test]
fn workers_and_threads_draw_the_samples_of_one_machine() {
    let weights: Vec<f64> = (0..1500).map(|row| libm::exp(2.0 * noise(row, 30))).collect();
    let threads = rayon::ThreadPoolBuilder::new().num_threads(3).build().unwrap();
    // One machine copies a sample unless it is large.
    for (classes, given) in [
        (0, ""),
        (0, "gradient_sampling=0.9,learning_rate=0.4"),
        (0, "objective=poisson,subsample=0.8,random_strength=2.0"),
        (2, "early_stopping=true,keep_best=true,scale_pos_weight=3"),
        (2, "class_weight.0=20,monotone.x1=1"),
        (3, "early_stopping=true,colsample_bytree=0.7"),
        (20, "n_estimators=5,max_leaves=2"),
    ] {
        let table = table(1500, 6, classes);
        let shared = "n_estimators=9,learning_rate=0.15,max_leaves=6,max_bins=24,gradient_sampling=0.3";
        let params = |last: &str| parse(&format!("{shared},{given},{last}"));
        for weights in [None, Some(&weights[..])] {
            let fit = |last, workers| run_weighted(&table, classes, weights, &params(last), workers);
            let expected = fit("", Workers::Steady);
            assert!(fit("gradient_sampling=1", Workers::Steady) != expected, "{given}");
            assert!(threads.install(|| fit("", Workers::Changing)) == expected, "{given}");
        }
    }
}

#[test]
fn a_sample_has_the_planned_size_and_the_sums_of_all_rows() {
    let data = block(20_000, |row| (vec![noise(row, 0)], libm::exp(3.0 * noise(row, 1))));
    let rows = &TestTable::new(&data, 4, 0);
    let params = &parse("gradient_sampling=0.25");
    let fit = &Fit { task: Task::Regression, classes: 0, params, seed: 1, plan: Plan::sequential(1), rows };
    let bins = bins(fit).unwrap();
    let objective = BoostingObjective::new(fit).unwrap();
    let table = BinnedTable::load(fit, &bins).unwrap();
    let ensemble = objective.initial_model(fit).unwrap();
    let sampler = RowSampler::new(fit, &bins, &objective, &ensemble).unwrap().unwrap();
    let scores = ensemble.base().repeat(table.rows());
    let drawn = sampler.draw(&objective, &table, &[], &scores, &Interrupt::default()).unwrap();

    let size = drawn.iter().filter(|&&count| count > 0).count();
    assert!((4500..5500).contains(&size), "{size}");
    let pairs = || table.y.iter().zip(&drawn).map(|(&y, &count)| (y, f64::from(count)));
    assert!((pairs().map(|(_, count)| count).sum::<f64>() / 20_000.0 - 1.0).abs() < 0.06);
    assert!((pairs().map(|(y, count)| y * count).sum::<f64>() / data.y.sum() - 1.0).abs() < 0.06);
    assert!(pairs().filter(|&(y, _)| y > 16.0).all(|(_, count)| count == 1.0));
}

#[test]
fn sampling_costs_little_accuracy() {
    let (training, test) = split_in_half(&table(20_000, 4, 0));
    let [all, sampled] = ["", "gradient_sampling=0.3"].map(|given| {
        let params = parse(&format!("n_estimators=60,max_leaves=8,max_bins=63,{given}"));
        let predicted = values(run(&training, 0, &params, Workers::Steady).predict(&test.x));
        (predicted - &test.y).pow2().mean().unwrap()
    });
    assert!(sampled < 1.06 * all, "{sampled} and {all}");
}

#[test]
fn only_large_tables_are_sampled_by_default() {
    // `parse` fills in the default that the reference lists.
    let is_sampled = |given: &str, rows, classes| SamplingPlan::new(&parse(given), rows, classes).is_some();
    assert!(is_sampled("", 160_000.0, 2) && is_sampled("subsample=0.8", 1e6, 0));
    assert!(!is_sampled("", 159_000.0, 2) && !is_sampled("", 1e6, 100));
    for given in [
        "subsample=0.1",
        "max_leaves=1000",
        "min_samples_leaf=5000",
        "objective=quantile",
        "linear_trend=true",
    ] {
        assert!(!is_sampled(given, 1e6, 0), "{given}");
    }
    assert_eq!(SamplingPlan::new(&parse("gradient_sampling=1"), 1e6, 0), None);
    let mut omitted = parse("");
    omitted.0.remove("gradient_sampling");
    assert_eq!(SamplingPlan::new(&omitted, 1e6, 0), SamplingPlan::new(&parse(""), 1e6, 0));
}

#[test]
fn a_rate_below_a_tenth_is_refused() {
    let check = |given| GradientBoosting.normalize_params(Task::Regression, parse(given));
    assert!(
        check("gradient_sampling=0.1").is_ok() && check("gradient_sampling=0,objective=quantile").is_ok()
    );
    let refusal = check("gradient_sampling=0.05").unwrap_err().to_string();
    assert!(refusal.contains("0, or from 0.1 to 1"), "{refusal}");
}
