//! The bytes of models of trees on small tables: the same on any number of threads, with and without a cache, today and
//! tomorrow.

use super::*;

/// Enough for these tables.
const CACHE: usize = 64 << 20;

/// The learner's part of a model, fitted by an engine with so much cache on so many threads.
fn learned(trial: &mut Trial, kind: &str, cache_bytes: usize, threads: usize) -> Digest {
    let split = Split::Holdout { seed: 3, fraction: 0.2 };
    let fit = trial.fit(kind, split);
    let engine = Engine::new(Registry::default()).with_cache_bytes(cache_bytes);
    let pool = rayon::ThreadPoolBuilder::new().num_threads(threads).build().unwrap();
    let model = pool.install(|| engine.run(&fit, &trial.inputs)).unwrap();
    Digest::of(&Model::from_bytes(&model).unwrap().learner)
}

#[test]
fn models_of_trees_are_golden() {
    use Task::{Classification, Regression};
    let tables = [
        (PENGUINS, Classification, "species"),
        (PENGUINS, Classification, "sex"),
        (HOUSES, Regression, "price"),
    ];
    let kinds = ["decision_tree", "extra_trees", "gradient_boosting", "random_forest"];
    let registry = Registry::default();
    let of_trees = registry.algorithms().into_iter().filter(|kind| kind.encoding == crate::Encoding::Codes);
    let mut of_trees: Vec<&str> = of_trees.map(|kind| kind.name).collect();
    of_trees.sort_unstable();
    assert_eq!(of_trees, kinds, "every kind has its golden bytes: the others in learners/golden.rs");
    let mut found = Vec::new();
    for (csv, task, target) in tables {
        let mut trial = Trial::new(csv, task, target);
        for kind in kinds {
            let digest = learned(&mut trial, kind, CACHE, 1);
            for (cache_bytes, threads) in [(0, 1), (CACHE, 4), (0, 4), (1 << 14, 3)] {
                let other = learned(&mut trial, kind, cache_bytes, threads);
                assert_eq!(digest, other, "{kind} of {target}, {cache_bytes} bytes, {threads} threads");
            }
            found.push(digest.to_string()[..16].to_string());
        }
    }
    assert_eq!(found, GOLDEN, "a change here changes what every training gives");
}

/// Boosting over shards of the rows gives the trees of one unit: on machines that remember all, nothing, or whatever
/// they happen to have done before.
#[test]
fn shards_of_rows_leave_no_trace_in_boosting() {
    use Task::{Classification, Regression};
    let tables = [
        (PENGUINS, Classification, "species"),
        (PENGUINS, Classification, "sex"),
        (HOUSES, Regression, "price"),
    ];
    let digest = |bytes: &[u8]| Digest::of(&Model::from_bytes(bytes).unwrap().learner);
    for (csv, task, target) in tables {
        let mut trial = Trial::new(csv, task, target);
        let mut alone = trial.fit("gradient_boosting", Split::Holdout { seed: 3, fraction: 0.2 });
        if let Work::Fit { params, .. } = &mut alone.work {
            params.0.insert("n_estimators".into(), dml_core::Value::Int(7));
            params.0.insert("subsample".into(), dml_core::Value::Float(0.8));
            params.0.insert("early_stopping".into(), dml_core::Value::Bool(true));
        }
        let expected = digest(&trial.engine.run(&alone, &trial.inputs).unwrap());
        for (units, cache_bytes) in [(2, CACHE), (3, 1 << 14), (7, CACHE)] {
            let job = JobSpec { plan: Plan { rounds: 7 * 31, units, fold: true }, ..alone.clone() };
            let engine = Engine::new(Registry::default()).with_cache_bytes(cache_bytes);
            assert_eq!(
                digest(&engine.run(&job, &trial.inputs).unwrap()),
                expected,
                "{units} shards of {target}"
            );
            let engines =
                [0, CACHE, CACHE].map(|bytes| Engine::new(Registry::default()).with_cache_bytes(bytes));
            let any =
                |round, unit| &engines[rng::below(u64::from(units), u64::from(round * 9 + unit), 3) as usize];
            assert_eq!(digest(&scattered_over(&job, &trial.inputs, any)), expected);
        }
    }
}

/// Who have folded the same rounds tell each other less, and come to the same trees.
#[test]
fn workers_that_go_on_together_leave_no_trace_in_boosting() {
    use Task::{Classification, Regression};
    const UNITS: u32 = 3;
    for (csv, task, target) in [
        (PENGUINS, Classification, "species"),
        (PENGUINS, Classification, "sex"),
        (HOUSES, Regression, "price"),
    ] {
        let mut trial = Trial::new(csv, task, target);
        let mut alone = trial.fit("gradient_boosting", Split::All);
        if let Work::Fit { params, .. } = &mut alone.work {
            params.0.insert("n_estimators".into(), dml_core::Value::Int(7));
        }
        let learned = |model: &[u8]| Model::from_bytes(model).unwrap().learner;
        let expected = learned(&trial.engine.run(&alone, &trial.inputs).unwrap());
        let job = JobSpec { plan: Plan { rounds: 7 * 31, units: UNITS, fold: true }, ..alone };
        // How many bytes they exchange if they bring their state so often. In between one of them is away at times.
        let exchanged = |leg: u32, cache_bytes: usize| {
            let engines = [(); 2].map(|()| Engine::new(Registry::default()).with_cache_bytes(cache_bytes));
            let (mut bytes, mut round, mut state) = (0, 0, None::<Vec<u8>>);
            loop {
                let there = if round % 3 == 1 { [0, 0] } else { [0, 1] };
                let new =
                    |i: usize| FitSession::new(&engines[i], &job, round, state.as_deref(), &trial.inputs);
                let mut workers = there.map(|i| new(i).unwrap());
                for _ in 0..leg {
                    let units =
                        (0..UNITS).map(|unit| workers[unit as usize % 2].units(&[unit]).unwrap().remove(0));
                    let units: Vec<Vec<u8>> = units.collect();
                    bytes += units.iter().map(Vec::len).sum::<usize>();
                    let units: Vec<&[u8]> = units.iter().map(Vec::as_slice).collect();
                    let [one, other] = workers.each_mut().map(|worker| worker.reduce(&units).unwrap());
                    assert_eq!(one, other);
                    if let Some(model) = one {
                        assert_eq!(learned(&model), expected, "{target}, {leg} rounds");
                        return bytes;
                    }
                }
                let [one, other] = workers.each_ref().map(|worker| worker.state().unwrap());
                assert_eq!(one, other);
                (round, state) = (workers[0].round(), Some(one));
            }
        };
        let all = exchanged(1, CACHE);
        assert!(exchanged(1000, 0) * 4 < all * 3, "{} of {all}", exchanged(1000, 0));
        assert!(exchanged(4, CACHE) < all);
    }
}

#[test]
fn who_comes_later_cannot_follow_and_loses_nothing() {
    let mut trial = Trial::new(HOUSES, Task::Regression, "price");
    let job = trial.fit("gradient_boosting", Split::All);
    let job = JobSpec { plan: Plan { rounds: 100 * 31, units: 2, fold: true }, ..job };
    let engines = [(); 2].map(|()| Engine::new(Registry::default()));
    let mut first = FitSession::new(&engines[0], &job, 0, None, &trial.inputs).unwrap();
    let units = first.units(&[0, 1]).unwrap();
    assert!(first.reduce(&[&units[0], &units[1]]).unwrap().is_none());
    let state = first.state().unwrap();
    let mut later = FitSession::new(&engines[1], &job, 1, Some(&state), &trial.inputs).unwrap();
    let news = first.units(&[0, 1]).unwrap();
    let refused = later.reduce(&[&news[0], &news[1]]);
    assert!(matches!(refused, Err(WorkError::Corrupt { .. })), "{refused:?}");
    assert_eq!((later.round(), &later.state().unwrap()), (1, &state));
    let units = later.units(&[0, 1]).unwrap();
    let again = FitSession::new(&engines[0], &job, 1, Some(&state), &trial.inputs).unwrap();
    assert_eq!(again.units(&[0, 1]).unwrap(), units, "who has told news of a round can tell all of it");
    assert!(later.origin() == again.origin() && later.origin() != first.origin());
    assert_ne!(later.origin(), Digest::of(&state), "by that alone go versions that fold otherwise");
    assert!(later.reduce(&[&units[0]]).is_err(), "one is missing");
    assert!(later.reduce(&[&units[0], &units[1]]).unwrap().is_none());
    assert!(first.reduce(&[&news[0], &news[1]]).unwrap().is_none());
    assert_eq!(later.state().unwrap(), first.state().unwrap());
}

const GOLDEN: [&str; 12] = [
    "3517d33c7288f342",
    "55bf5753891c17a4",
    "6fc3c7a57a75b363",
    "9318c19cdf96ce4b",
    "5b0addbde6955821",
    "f229f01988c8ffb5",
    "60a9d745221fabfe",
    "403790c5bfa8a05f",
    "32ba1f4c5b3a21f2",
    "be14aa72ac7ce892",
    "a7485b9b869a91b1",
    "e77f401f5ca92d9b",
];
