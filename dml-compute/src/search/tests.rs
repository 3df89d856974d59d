use std::collections::BTreeMap;

use dml_core::{Dimension, Plan, Recipe, Space, Task, TrainingSpec, Validation, Value, job::LearningProblem};
use proptest::{prop_assert, prop_assert_eq, proptest};

use super::*;

fn dimensions(all: &[(&str, Dimension)]) -> BTreeMap<String, Dimension> {
    all.iter().map(|(name, dimension)| (name.to_string(), dimension.clone())).collect()
}

fn space(kind: &str, all: &[(&str, Dimension)]) -> Space {
    let fixed = Params([("fixed".to_string(), Value::Bool(true))].into());
    Space { kind: kind.into(), fixed, dimensions: dimensions(all) }
}

fn ints(values: &[i64]) -> Dimension {
    Dimension::Values(values.iter().map(|value| Value::Int(*value)).collect())
}

fn study(strategy: Strategy, trials: u32, spaces: Vec<Space>) -> StudySpec {
    let plan = Plan { rounds: trials.div_ceil(4), units: 4, fold: true };
    let problem = LearningProblem {
        task: Task::Regression,
        dataset: Digest::of(b"table"),
        target: "y".into(),
        features: vec!["x".into()],
        group: None,
    };
    StudySpec {
        training: TrainingSpec {
            problem,
            models: Vec::new(),
            validation: Validation::Holdout(0.2),
            seed: 3,
            prepare: plan,
            evaluate: plan,
            ensemble: None,
            metric: None,
        },
        spaces,
        strategy,
        trials,
        reduction: 3,
        metric: "rmse".into(),
        keep: 1,
        search: plan,
    }
}

fn finite() -> Vec<Space> {
    let colors = Dimension::Values(["red", "blue"].map(|word| Value::Text(word.into())).to_vec());
    let first = space("first", &[("a", ints(&[1, 2, 4])), ("b", Dimension::Int(-1, 2)), ("c", colors)]);
    vec![first, space("second", &[("d", Dimension::LogInt(1, 5))])]
}

fn mixed() -> Vec<Space> {
    let all =
        [("x", Dimension::Uniform(-5.0, 5.0)), ("y", Dimension::Log(1e-3, 10.0)), ("n", ints(&[0, 1, 2]))];
    vec![space("mixed", &all)]
}

/// Returns a trial whose score is its distance from a fixed optimum.
fn evaluate(spec: &StudySpec, suggestion: Suggestion) -> Trial {
    let params = &suggestion.params;
    let x = params.float("x");
    let y = libm::log10(params.float("y"));
    let score = (x - 2.0).powi(2) + (y + 1.0).powi(2) + (params.int("n") as f64 - 1.0).abs();
    Trial {
        number: suggestion.number,
        space: suggestion.space,
        kind: spec.spaces[suggestion.space as usize].kind.clone(),
        params: suggestion.params,
        score: Some(score),
        metrics: BTreeMap::new(),
        rounds: 1,
        of_rounds: 1,
        error: None,
    }
}

/// Runs a study one batch at a time and returns its trials.
fn run_study(spec: &StudySpec) -> Vec<Trial> {
    let mut done = Vec::new();
    for round in 0..spec.search.rounds {
        let batch = suggest(spec, &done, round * spec.search.units, spec.search.units);
        done.extend(batch.into_iter().map(|suggestion| evaluate(spec, suggestion)).collect::<Vec<_>>());
    }
    done
}

#[test]
fn every_strategy_covers_a_finite_space_once() {
    let size = size(&finite()).unwrap() as u32;
    assert_eq!(size, 3 * 4 * 2 + 5);
    for strategy in
        [Strategy::Grid, Strategy::Random, Strategy::LatinHypercube, Strategy::Tpe, Strategy::Halving]
    {
        let spec = study(strategy, size, finite());
        let names: BTreeSet<Digest> = run_study(&spec).iter().map(|trial| trial.id(spec.id())).collect();
        assert_eq!(names.len(), size as usize, "{strategy:?}");
        let beyond = study(strategy, size + 8, finite());
        assert_eq!(run_study(&beyond).len(), size as usize, "{strategy:?} stops when the space is exhausted");
    }
    let grid = suggest(&study(Strategy::Grid, size, finite()), &[], 0, 3);
    let points: Vec<_> =
        grid.iter().map(|it| (it.params.int("a"), it.params.int("b"), it.params.text("c"))).collect();
    assert_eq!(points, [(1, -1, "red"), (1, -1, "blue"), (1, 0, "red")], "the last dimension varies fastest");
    assert!(grid.iter().all(|it| it.params.bool("fixed")));
}

/// Values from 1 to 3 are sampled as often as values from 11 to 30.
#[test]
fn each_order_of_magnitude_is_as_likely_as_any_other() {
    for strategy in [Strategy::Random, Strategy::LatinHypercube, Strategy::Halving, Strategy::Tpe] {
        let spec = study(strategy, 200, vec![space("k", &[("n", Dimension::LogInt(1, 1000))])]);
        let tried = suggest(&spec, &[], 0, if strategy == Strategy::Tpe { 10 } else { 200 });
        let small = tried.iter().filter(|trial| trial.params.int("n") <= 31).count();
        // Only 31 such values exist, and none is sampled twice.
        let wanted = if strategy == Strategy::Tpe { 4..=6 } else { 25..=31 };
        assert!(wanted.contains(&small), "{strategy:?}: {small} of {}", tried.len());
        assert!(strategy == Strategy::Tpe || suggest(&spec, &[], 150, 50) == tried[150..], "{strategy:?}");
    }
}

#[test]
fn suggestions_depend_only_on_earlier_trials() {
    for strategy in [Strategy::Random, Strategy::LatinHypercube, Strategy::Tpe] {
        let spec = study(strategy, 40, mixed());
        let done = run_study(&spec);
        assert_eq!(done, run_study(&spec), "{strategy:?}");
        // A work unit that computes only its own trial agrees with the whole batch.
        for n in 0..40 {
            let first = n / 4 * 4;
            let within = n % 4;
            let alone = suggest(&spec, &done[..first as usize], first, within + 1).pop().unwrap();
            assert_eq!(alone.params, done[n as usize].params, "{strategy:?} {n}");
        }
        let other = StudySpec { training: TrainingSpec { seed: 4, ..spec.training.clone() }, ..spec };
        assert_ne!(run_study(&other)[0].params, done[0].params, "the seed changes the trials");
    }
}

/// Returns a study by TPE of which `at_once` trials can run together.
fn tpe_study(trials: u32, at_once: u32, mut spaces: Vec<Space>) -> StudySpec {
    spaces.iter_mut().for_each(|space| space.fixed = Recipe::default().apply(&space.fixed));
    let search = Plan { rounds: trials.div_ceil(at_once), units: at_once, fold: true };
    StudySpec { search, ..study(Strategy::Tpe, trials, spaces) }
}

#[test]
fn a_trial_depends_on_all_scores_before_its_window_and_on_none_within() {
    let spec = tpe_study(36, 12, mixed());
    let done = run_study(&spec);
    for n in 0..36_usize {
        let before = (n + 1).saturating_sub(12);
        for known in [before, n] {
            assert_eq!(suggest(&spec, &done[..known], n as u32, 1)[0].params, done[n].params, "{n}, {known}");
        }
    }
    let last_with_score = |number: usize, score: f64| {
        let mut changed = done.clone();
        changed[number].score = Some(score);
        suggest(&spec, &changed, 35, 1).remove(0).params
    };
    assert_ne!(last_with_score(23, -1.0), last_with_score(23, 1e9));
    assert_eq!(last_with_score(24, -1.0), last_with_score(24, 1e9));
}

#[test]
fn a_window_covers_a_finite_space_once() {
    let size = size(&finite()).unwrap() as u32;
    let spec = tpe_study(size + 3, 12, finite());
    let done = run_study(&spec);
    let distinct = BTreeSet::from_iter(done.iter().map(|trial| trial.id(spec.id())));
    assert_eq!([done.len(), distinct.len()], [size as usize; 2]);
}

#[test]
fn latin_hypercube_covers_every_stratum() {
    for (strategy, trials) in [(Strategy::LatinHypercube, 20), (Strategy::Tpe, STARTUP_TRIALS)] {
        let spec = study(strategy, trials, mixed());
        let done = run_study(&spec);
        for (name, dimension) in &spec.spaces[0].dimensions {
            if matches!(dimension, Dimension::Values(_)) {
                continue;
            }
            let at = |trial: &Trial| space::encode(dimension, trial.params.0.get(name));
            let parts: BTreeSet<u32> =
                done.iter().map(|trial| (at(trial) * f64::from(trials)) as u32).collect();
            assert_eq!(parts, (0..trials).collect(), "{strategy:?} {name}");
        }
    }
}

#[test]
fn tpe_beats_random_search() {
    let total_best_score = |strategy| {
        let bests = (0..5).map(|seed| {
            let spec = study(strategy, 60, mixed());
            let spec = StudySpec { training: TrainingSpec { seed, ..spec.training.clone() }, ..spec };
            run_study(&spec).into_iter().filter_map(|trial| trial.score).fold(f64::INFINITY, f64::min)
        });
        bests.sum::<f64>()
    };
    let tpe = total_best_score(Strategy::Tpe);
    let random = total_best_score(Strategy::Random);
    assert!(tpe < random / 3.0, "{tpe} against {random}");
}

#[test]
fn trials_are_ranked_and_those_that_failed_come_last() {
    let spec = study(Strategy::Random, 6, mixed());
    let mut done = run_study(&spec);
    let scores = [Some(2.0), None, Some(1.0), Some(2.0), Some(0.5), Some(9.0)];
    done.iter_mut().zip(scores).for_each(|(trial, score)| trial.score = score);
    // This trial has completed only half of its training.
    done[4].rounds = 1;
    done[4].of_rounds = 2;
    let history = History { trials: done, ..History::default() };
    let order = |metric| history.ranked(metric).iter().map(|trial| trial.number).collect::<Vec<_>>();
    assert_eq!(order("rmse"), [2, 0, 3, 5, 4, 1]);
    assert_eq!(order("accuracy"), [5, 0, 3, 2, 4, 1]);
}

#[test]
fn halving_promotes_a_third_and_triples_the_budget() {
    assert_eq!([rungs(27, 3, 100), rungs(27, 3, 8), rungs(2, 3, 8), rungs(64, 4, 8)], [4, 3, 1, 3]);
    assert_eq!(rungs(1000, 2, 1), 1, "a single-round fit cannot be pruned");
    let plan = Plan { rounds: 3, units: 4, fold: true };
    let spec = StudySpec { search: plan, ..study(Strategy::Halving, 9, mixed()) };
    assert_eq!([0, 1, 2].map(|round| fit_budget(&spec, round, 18)), [2, 6, 18]);
    let trials =
        suggest(&spec, &[], 0, 9).into_iter().map(|suggestion| evaluate(&spec, suggestion)).collect();
    let history = History { trials, ..History::default() };
    let all = |round| rung_trials(&spec, round, &history, |count| 0..count);
    let mut best: Vec<u32> = history.ranked("rmse").iter().take(3).map(|trial| trial.number).collect();
    assert_eq!((all(0).len(), all(2)), (9, vec![best[0]]));
    best.sort_unstable();
    assert_eq!(all(1), best);
    // A trial whose fit finished early is ranked by score alone.
    let mut trials = history.trials.clone();
    let worst = history.ranked("rmse")[8].number as usize;
    trials.iter_mut().for_each(|trial| (trial.rounds, trial.of_rounds) = (2, 18));
    trials[worst].rounds = 18;
    assert_eq!(rung_trials(&spec, 1, &History { trials, ..History::default() }, |count| 0..count), best);
    let shares: Vec<u32> = (0..4)
        .flat_map(|unit| rung_trials(&spec, 0, &history, |count| plan.unit_range(unit, count)))
        .collect();
    assert_eq!(shares, (0..9).collect::<Vec<_>>(), "each trial is in exactly one work unit");
}

#[test]
fn importance_identifies_the_influential_hyperparameter() {
    let spec = study(Strategy::Random, 60, mixed());
    let mut done = run_study(&spec);
    done.iter_mut().for_each(|trial| trial.score = Some(trial.params.float("x")));
    let shares = importance(&spec, &done);
    assert!(shares["x"] > 0.8 && shares["y"] < 0.2 && shares["n"] < 0.2, "{shares:?}");
    assert!(importance(&spec, &done[..5]).is_empty(), "five trials are too few");
    done.iter_mut().for_each(|trial| trial.score = Some(1.0));
    assert!(importance(&spec, &done).values().all(|share| *share == 0.0));
}

#[test]
fn tpe_gives_no_importance_to_a_hyperparameter_without_effect() {
    let mut spaces = mixed();
    spaces[0].dimensions.insert("unused".into(), Dimension::Uniform(0.0, 1.0));
    let mut spec = study(Strategy::Tpe, 200, spaces);
    let mut uncorrected = 0.0;
    let mut corrected = 0.0;
    for seed in 0..5 {
        spec.training.seed = seed;
        let done = run_study(&spec);
        let as_random = StudySpec { strategy: Strategy::Random, ..spec.clone() };
        uncorrected += importance(&as_random, &done)["unused"];
        let shares = importance(&spec, &done);
        corrected += shares["unused"];
        assert!(shares["unused"] < 0.05, "seed {seed}: {shares:?}");
        assert!(shares["x"] > 0.1 && shares.values().sum::<f64>() <= 1.0, "seed {seed}: {shares:?}");
        // The four hyperparameters together have more groups than ten trials can tell apart.
        let early = importance(&spec, &done[..10]);
        assert!(early.len() == 4 && early.values().all(|share| (0.0..=1.0).contains(share)), "{early:?}");
    }
    assert!(
        uncorrected > corrected,
        "these trials must mislead an estimate without the correction: {uncorrected}"
    );
}

#[test]
fn truncated_or_reordered_history_is_rejected() {
    let spec = study(Strategy::Random, 4, mixed());
    let mut history = History { trials: run_study(&spec), ..History::default() };
    history.states.insert(2, vec![vec![1, 2, 3]]);
    let bytes = history.to_bytes();
    assert_eq!(History::from_bytes(&bytes).unwrap(), history);
    for end in 0..bytes.len() {
        assert!(History::from_bytes(&bytes[..end]).is_err(), "truncated to {end}");
    }
    history.trials.swap(0, 1);
    assert!(History::from_bytes(&history.to_bytes()).unwrap_err().to_string().contains("order"));
}

proptest! {
    #[test]
    fn values_lie_in_their_dimension(x in 0.0..=1.0f64, low in -1000i64..1000, width in 1i64..1000) {
        let from = low as f64;
        let to = (low + width) as f64;
        let above = 2000.0 + from;
        for dimension in [
            Dimension::Uniform(from, to),
            Dimension::Log(above, above + width as f64),
            Dimension::Int(low, low + width),
            Dimension::LogInt(low + 1001, low + 1001 + width),
            ints(&[1, 2, 3]),
        ] {
            let value = space::decode(&dimension, x);
            let inside = match (&dimension, &value) {
                (Dimension::Uniform(a, b) | Dimension::Log(a, b), Value::Float(v)) => (a..=b).contains(&v),
                (Dimension::Int(a, b) | Dimension::LogInt(a, b), Value::Int(v)) => (a..=b).contains(&v),
                (Dimension::Values(values), v) => values.contains(v),
                _ => false,
            };
            prop_assert!(inside, "{dimension:?} {value:?}");
            let again = space::decode(&dimension, space::encode(&dimension, Some(&value)));
            match (&value, &again) {
                (Value::Float(a), Value::Float(b)) => prop_assert!((a - b).abs() <= 1e-9 * a.abs().max(1.0)),
                (a, b) => prop_assert_eq!(a, b),
            }
        }
    }
}
