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

const GOLDEN: [&str; 12] = [
    "a97e9840cc6187cc",
    "05aeea69670bd981",
    "7d622ff445daf18c",
    "4928081c05cea2c0",
    "b6433cb0237f545b",
    "9b90928820b2c02f",
    "6a8f477030559be8",
    "ecd597a874ee1140",
    "7106534de3e72a4c",
    "bb3bf2e2c66836e5",
    "d1a3d05a01f4464a",
    "287b21fad6ad2437",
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
