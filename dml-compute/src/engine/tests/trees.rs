//! Tests that tree models are bit-identical across thread counts, cache sizes and releases.

use super::*;

/// A cache size that holds these tables.
const CACHE: usize = 64 << 20;

/// Fits a model with the given cache size and thread count, and returns the digest of its learner bytes.
fn learner_digest(fixture: &mut Fixture, kind: &str, cache_bytes: usize, threads: usize) -> Digest {
    let split = Split::Holdout { seed: 3, fraction: 0.2 };
    let fit = fixture.fit(kind, split);
    let engine = Engine::new(Registry::default()).with_cache_bytes(cache_bytes);
    let pool = rayon::ThreadPoolBuilder::new().num_threads(threads).build().unwrap();
    let model = pool.install(|| engine.run(&fit, &fixture.inputs)).unwrap();
    Digest::of(&Model::from_bytes(&model).unwrap().learner)
}

#[test]
fn tree_models_are_golden() {
    use Task::{Classification, Regression};
    let tables = [
        (PENGUINS, Classification, "species"),
        (PENGUINS, Classification, "sex"),
        (HOUSES, Regression, "price"),
    ];
    let kinds = ["decision_tree", "extra_trees", "gradient_boosting", "random_forest"];
    let registry = Registry::default();
    let tree_algorithms =
        registry.algorithms().into_iter().filter(|kind| kind.encoding == crate::Encoding::Codes);
    let mut tree_algorithms: Vec<&str> = tree_algorithms.map(|kind| kind.name).collect();
    tree_algorithms.sort_unstable();
    assert_eq!(
        tree_algorithms, kinds,
        "every algorithm has golden bytes; the others are in learners/golden.rs"
    );
    let mut found = Vec::new();
    for (csv, task, target) in tables {
        let mut fixture = Fixture::new(csv, task, target);
        for kind in kinds {
            let digest = learner_digest(&mut fixture, kind, CACHE, 1);
            for (cache_bytes, threads) in [(0, 1), (CACHE, 4), (0, 4), (1 << 14, 3)] {
                let other = learner_digest(&mut fixture, kind, cache_bytes, threads);
                assert_eq!(digest, other, "{kind} of {target}, {cache_bytes} bytes, {threads} threads");
            }
            found.push(digest.to_string()[..16].to_string());
        }
    }
    assert_eq!(found, GOLDEN, "a change here changes the result of every training");
}

/// Sharded boosting produces the same trees as a single unit, whether the caches are full, empty or partly
/// filled.
#[test]
fn sharding_does_not_change_boosted_trees() {
    use Task::{Classification, Regression};
    let tables = [
        (PENGUINS, Classification, "species"),
        (PENGUINS, Classification, "sex"),
        (HOUSES, Regression, "price"),
    ];
    let digest = |bytes: &[u8]| Digest::of(&Model::from_bytes(bytes).unwrap().learner);
    for (csv, task, target) in tables {
        let mut fixture = Fixture::new(csv, task, target);
        let mut unsharded = fixture.fit("gradient_boosting", Split::Holdout { seed: 3, fraction: 0.2 });
        if let Work::Fit { params, .. } = &mut unsharded.work {
            params.0.insert("n_estimators".into(), dml_core::Value::Int(7));
            params.0.insert("subsample".into(), dml_core::Value::Float(0.8));
            params.0.insert("early_stopping".into(), dml_core::Value::Bool(true));
        }
        let expected = digest(&fixture.engine.run(&unsharded, &fixture.inputs).unwrap());
        for (units, cache_bytes) in [(2, CACHE), (3, 1 << 14), (7, CACHE)] {
            let job = JobSpec { plan: Plan { rounds: 7 * 31, units, fold: true }, ..unsharded.clone() };
            let engine = Engine::new(Registry::default()).with_cache_bytes(cache_bytes);
            assert_eq!(
                digest(&engine.run(&job, &fixture.inputs).unwrap()),
                expected,
                "{units} shards of {target}"
            );
            let engines =
                [0, CACHE, CACHE].map(|bytes| Engine::new(Registry::default()).with_cache_bytes(bytes));
            let any =
                |round, unit| &engines[rng::below(u64::from(units), u64::from(round * 9 + unit), 3) as usize];
            assert_eq!(digest(&run_shuffled_on(&job, &fixture.inputs, any)), expected);
        }
    }
}

/// A worker that is short of memory shards a fit through its plan alone, which must not show in the model file.
#[test]
fn sharding_through_the_plan_gives_the_same_model_file() {
    for (csv, task, target) in
        [(PENGUINS, Task::Classification, "species"), (HOUSES, Task::Regression, "price")]
    {
        let mut fixture = Fixture::new(csv, task, target);
        let mut job = fixture.fit("gradient_boosting", Split::Holdout { seed: 3, fraction: 0.2 });
        let Work::Fit { params, .. } = &mut job.work else { panic!("the job is a fit") };
        params.0.insert("n_estimators".into(), Value::Int(9));
        let mut planned = params.clone();
        let expected = fixture.engine.run(&job, &fixture.inputs).unwrap();
        for shards in [2, 5] {
            planned.0.insert("shards".into(), Value::Int(shards));
            let shape = shape(&fixture.dataset, &fixture.problem);
            job.plan = fixture.engine.plan_fit("gradient_boosting", &planned, &shape).unwrap();
            assert_eq!(i64::from(job.plan.units), shards);
            assert!(
                fixture.engine.run(&job, &fixture.inputs).unwrap() == expected,
                "{shards} shards of {target}"
            );
        }
    }
}

/// Workers that have reduced the same rounds exchange less data and produce the same trees.
#[test]
fn fit_sessions_do_not_change_boosted_trees() {
    use Task::{Classification, Regression};
    const UNITS: u32 = 3;
    for (csv, task, target) in [
        (PENGUINS, Classification, "species"),
        (PENGUINS, Classification, "sex"),
        (HOUSES, Regression, "price"),
    ] {
        let mut fixture = Fixture::new(csv, task, target);
        let mut unsharded = fixture.fit("gradient_boosting", Split::All);
        if let Work::Fit { params, .. } = &mut unsharded.work {
            params.0.insert("n_estimators".into(), dml_core::Value::Int(7));
        }
        let learner_bytes = |model: &[u8]| Model::from_bytes(model).unwrap().learner;
        let expected = learner_bytes(&fixture.engine.run(&unsharded, &fixture.inputs).unwrap());
        let job = JobSpec { plan: Plan { rounds: 7 * 31, units: UNITS, fold: true }, ..unsharded };
        // Returns the bytes exchanged with a checkpoint every `interval` rounds. One engine is sometimes
        // absent.
        let exchanged = |interval: u32, cache_bytes: usize| {
            let engines = [(); 2].map(|()| Engine::new(Registry::default()).with_cache_bytes(cache_bytes));
            let mut bytes = 0;
            let mut round = 0;
            let mut state = None::<Vec<u8>>;
            loop {
                let present = if round % 3 == 1 { [0, 0] } else { [0, 1] };
                let new =
                    |i: usize| FitSession::new(&engines[i], &job, round, state.as_deref(), &fixture.inputs);
                let mut workers = present.map(|i| new(i).unwrap());
                for _ in 0..interval {
                    let units =
                        (0..UNITS).map(|unit| workers[unit as usize % 2].units(&[unit]).unwrap().remove(0));
                    let units: Vec<Vec<u8>> = units.collect();
                    bytes += units.iter().map(Vec::len).sum::<usize>();
                    let units: Vec<&[u8]> = units.iter().map(Vec::as_slice).collect();
                    let [one, other] = workers.each_mut().map(|worker| worker.reduce(&units).unwrap());
                    assert_eq!(one, other);
                    if let Some(model) = one {
                        assert_eq!(learner_bytes(&model), expected, "{target}, {interval} rounds");
                        return bytes;
                    }
                }
                let [one, other] = workers.each_ref().map(|worker| worker.state().unwrap());
                assert_eq!(one, other);
                round = workers[0].round();
                state = Some(one);
            }
        };
        let all = exchanged(1, CACHE);
        assert!(exchanged(1000, 0) * 4 < all * 3, "{} of {all}", exchanged(1000, 0));
        assert!(exchanged(4, CACHE) < all);
    }
}

#[test]
fn late_session_rejects_deltas_and_keeps_its_state() {
    let mut fixture = Fixture::new(HOUSES, Task::Regression, "price");
    let job = fixture.fit("gradient_boosting", Split::All);
    let job = JobSpec { plan: Plan { rounds: 100 * 31, units: 2, fold: true }, ..job };
    let engines = [(); 2].map(|()| Engine::new(Registry::default()));
    let mut first = FitSession::new(&engines[0], &job, 0, None, &fixture.inputs).unwrap();
    let units = first.units(&[0, 1]).unwrap();
    assert!(first.reduce(&[&units[0], &units[1]]).unwrap().is_none());
    let state = first.state().unwrap();
    let mut later = FitSession::new(&engines[1], &job, 1, Some(&state), &fixture.inputs).unwrap();
    let deltas = first.units(&[0, 1]).unwrap();
    let rejected = later.reduce(&[&deltas[0], &deltas[1]]);
    assert!(matches!(rejected, Err(WorkError::Corrupt { .. })), "{rejected:?}");
    assert_eq!((later.round(), &later.state().unwrap()), (1, &state));
    let units = later.units(&[0, 1]).unwrap();
    let again = FitSession::new(&engines[0], &job, 1, Some(&state), &fixture.inputs).unwrap();
    assert_eq!(
        again.units(&[0, 1]).unwrap(),
        units,
        "an engine that sent deltas can still send full partial results"
    );
    assert!(later.origin() == again.origin() && later.origin() != first.origin());
    assert_ne!(
        later.origin(),
        Digest::of(&state),
        "versions with other reduce logic use the plain state digest"
    );
    assert!(later.reduce(&[&units[0]]).is_err(), "a partial result is missing");
    assert!(later.reduce(&[&units[0], &units[1]]).unwrap().is_none());
    assert!(first.reduce(&[&deltas[0], &deltas[1]]).unwrap().is_none());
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

#[test]
fn boosting_options_are_checked_against_the_dataset() {
    use crate::{learners::gradient_boosting::check_dataset, testing::params};
    let rejection = |task, target, name, value| {
        let Fixture { dataset, problem, .. } = Fixture::new(PENGUINS, task, target);
        check_dataset(&params(&[(name, value)]), &dataset, &problem).err().map(|error| error.to_string())
    };
    assert_eq!(rejection(Task::Classification, "sex", "monotone.body_mass_g", Value::Int(1)), None);
    assert_eq!(rejection(Task::Regression, "year", "objective", Value::Text("poisson".into())), None);
    for (task, target, name, message) in [
        (Task::Classification, "species", "monotone.year", "needs regression or two classes"),
        (Task::Regression, "year", "monotone.island", "the type of 'island' is text"),
        (Task::Regression, "year", "monotone.year", "must name a feature"),
        (Task::Regression, "year", "monotone.body_mass", "Did you mean 'body_mass_g'?"),
    ] {
        let error = rejection(task, target, name, Value::Int(-1)).unwrap();
        assert!(error.contains(message), "{error}");
    }
}

#[test]
fn a_table_is_binned_once_for_all_tree_models() {
    let mut fixture = Fixture::new(PENGUINS, Task::Classification, "sex");
    let kinds = ["decision_tree", "gradient_boosting", "random_forest"];
    let [first, others @ ..] = kinds.map(|kind| fixture.fit(kind, Split::All));
    let inputs = WithoutChunks(&fixture.inputs);
    assert!(fixture.engine.run(&first, &inputs).is_err());
    fixture.engine.run(&first, &fixture.inputs).unwrap();
    for fit in others {
        fixture.engine.run(&fit, &inputs).unwrap();
    }
}

struct WithoutChunks<'a>(&'a MemoryInputs);

impl Inputs for WithoutChunks<'_> {
    fn dataset(&self, id: Digest) -> Result<Arc<Dataset>, WorkError> {
        self.0.dataset(id)
    }

    fn blob(&self, digest: Digest) -> Result<bytes::Bytes, WorkError> {
        self.0.blob(digest)
    }

    fn chunk(&self, _: Digest, _: usize) -> Result<bytes::Bytes, WorkError> {
        Err(WorkError::Unavailable("a chunk was read".into()))
    }
}
