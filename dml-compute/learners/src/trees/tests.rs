//! Tests of the tree learners' model size, memory estimates and interruption.

use std::{
    collections::BTreeMap,
    sync::{
        Arc, Mutex,
        atomic::{AtomicUsize, Ordering},
    },
    thread::ThreadId,
};

use dml_core::{Digest, Params, Plan, Task, Value};
use proptest::prelude::*;

use super::{
    Tree, TreeEnsemble,
    boosting::{
        boosting_stats::{QuantizedDerivatives, Targets},
        objective::GradientBounds,
        softmax::stored_index,
    },
    histograms::stats::{GradientStats, SplitStats},
    interrupt::Interrupt,
    prediction::{
        ensemble::{Link, MAX_PLAIN_BYTES},
        traversal,
    },
    stored::{compact::leaf_bytes, tree::TreeWriter},
};
use crate::{
    Block, Fit, FitMemory, FitSize, Learner, Moments, Predict, Reduced, Registry, Rows, Shape, WorkError,
    interface::{learner::CachedValue, memory::LeafBounds},
    testing::{TestTable, block, noise, params, probabilities, rings, round_trip, run},
    trees::forests::random_forest::RANDOM_FOREST,
};

fn ints(values: &[(&str, i64)]) -> Params {
    Params(values.iter().map(|(name, value)| (name.to_string(), Value::Int(*value))).collect())
}

/// Returns a table in which the first feature predicts the class roughly.
fn many_classes(rows: usize, classes: usize) -> Block {
    block(rows, |row| {
        let position = (noise(row, 0) + noise(row, 2) * 0.02 + 1.02) / 2.04;
        (vec![noise(row, 0), noise(row, 1)], (position * classes as f64).floor())
    })
}

fn is_compact(model: &TreeEnsemble) -> bool {
    TreeEnsemble::is_compact(&postcard::to_allocvec(model).unwrap())
}

/// Returns the model with every tree in the plain form, as the first release stored it.
fn plain(model: &TreeEnsemble) -> TreeEnsemble {
    let trees = model.trees().iter().map(Tree::to_plain).collect();
    TreeEnsemble::new(model.link(), model.width(), model.base().to_vec()).with_trees(trees).unwrap()
}

#[test]
fn a_forest_with_many_classes_is_sparse_and_predicts_like_the_plain_form() {
    let table = many_classes(1500, 1000);
    let model =
        run(&RANDOM_FOREST, &table, &ints(&[("n_estimators", 4)]), Task::Classification, 1000).unwrap();
    let plain = plain(&model);
    assert!(is_compact(&model) && !is_compact(&plain));
    let [bytes, plain_bytes] = [&model, &plain].map(|model| postcard::to_allocvec(model).unwrap().len());
    assert!(bytes * 500 < plain_bytes, "{bytes} {plain_bytes}");
    for rows in [1, 300] {
        let x = many_classes(rows, 1000).x;
        assert_eq!(model.predict(&x), plain.predict(&x));
    }
    assert_eq!(model.importance(), plain.importance());
    // Partial results in the plain form, as stored results may have it, reduce to the same model.
    assert_eq!(TreeEnsemble::averaging(Task::Classification, 2, plain.trees().to_vec()).unwrap(), model);
}

#[test]
fn a_forest_that_turns_out_small_is_plain() {
    let table = block(3000, |row| (vec![noise(row, 0)], f64::from(noise(row, 0) > 0.0)));
    let model =
        run(&RANDOM_FOREST, &table, &ints(&[("n_estimators", 5)]), Task::Classification, 500).unwrap();
    assert!(
        super::stored::tree::plain_bytes(5 * 1800, 500) > MAX_PLAIN_BYTES,
        "the units grow compact trees"
    );
    assert_eq!(model, plain(&model));
}

#[test]
fn json_has_the_plain_form_unless_that_is_huge() {
    let compact = |outputs: usize, trees: usize| {
        let mut writer = TreeWriter::compact(outputs, 3);
        writer.split(0, 0.5, true, 2.0);
        writer.leaf(&[0.25, 0.0, 0.75]);
        writer.leaf(&[0.0, 1.0, 0.0]);
        TreeEnsemble::new(Link::Shares, 1, vec![0.0; outputs])
            .with_trees(vec![writer.finish(); trees])
            .unwrap()
    };
    let small = compact(3, 2);
    let json = serde_json::to_value(&small).unwrap();
    assert_eq!(json["trees"][0]["values"], serde_json::json!([0.25, 0.0, 0.75, 0.0, 1.0, 0.0]));
    assert_eq!(serde_json::from_str::<TreeEnsemble>(&json.to_string()).unwrap(), plain(&small));
    let json = serde_json::to_value(compact(1 << 16, 300)).unwrap();
    assert_eq!(json["trees"][0]["leaves"], serde_json::json!([[[0, 0.25], [2, 0.75]], [[1, 1.0]]]));
    assert_eq!(json["trees"][0]["nodes"][2], serde_json::json!({"Leaf": {"at": 1}}));
}

proptest! {
    #[test]
    fn the_compact_form_is_lossless(seed: u64, outputs in 1..4usize) {
        let tree = traversal::tests::trees(seed, 1, outputs, 6).remove(0);
        let compact = round_trip(&tree.to_compact());
        prop_assert_eq!(&compact, &tree.to_compact());
        prop_assert_eq!(&compact.to_plain(), &tree);
        prop_assert_eq!((compact.nodes(), compact.values()), (tree.nodes(), tree.values()));
    }

    #[test]
    fn a_corrupt_compact_tree_is_rejected_or_usable(seed: u64, outputs in 1..4usize, at: usize, byte in 0..9u8) {
        let tree = traversal::tests::trees(seed, 1, outputs, 2).remove(0).to_compact();
        let model = TreeEnsemble::new(Link::Shares, 4, vec![0.0; outputs]).with_trees(vec![tree]).unwrap();
        let mut bytes = postcard::to_allocvec(&model).unwrap();
        let at = at % bytes.len();
        bytes[at] = byte;
        if let Ok(model) = postcard::from_bytes::<TreeEnsemble>(&bytes) {
            let x = ndarray::Array2::from_elem((9, 4), 0.5);
            let bits = |model: &TreeEnsemble| model.raw_scores(&x).mapv(f64::to_bits);
            prop_assert_eq!(bits(&model), bits(&plain(&model)));
        }
    }
}

#[test]
fn the_size_limit_bounds_every_tree_and_keeps_most_of_the_accuracy() {
    let table = many_classes(4000, 40);
    let fit = |kib| {
        let given = ints(&[("n_estimators", 8), ("max_tree_kib", kib)]);
        run(&RANDOM_FOREST, &table, &given, Task::Classification, 40).unwrap()
    };
    let bytes = |tree: &Tree| -> u64 {
        let classes = |leaf: &[f64]| leaf.iter().filter(|share| **share > 0.0).count();
        tree.values().chunks(40).map(|leaf| leaf_bytes(classes(leaf))).sum()
    };
    let [unlimited, limited] = [fit(0), fit(12)];
    assert!(unlimited.trees().iter().all(|tree| bytes(tree) > 24 << 10));
    assert!(limited.trees().iter().all(|tree| (11 << 10..=12 << 10).contains(&bytes(tree))));
    let test = many_classes(6000, 40);
    let hits = |model: &TreeEnsemble| {
        let predicted = probabilities(model.predict(&test.x));
        (4000..6000)
            .filter(|&row| predicted.row(row).iter().all(|p| *p <= predicted[[row, test.y[row] as usize]]))
            .count()
    };
    assert!(hits(&limited) * 100 > hits(&unlimited) * 95, "{} {}", hits(&limited), hits(&unlimited));
    assert_eq!(fit(70), unlimited, "a limit that no tree reaches changes nothing");
}

fn shape(rows: u64, classes: usize) -> Shape {
    Shape { rows, columns: 28, chunks: (rows as usize).div_ceil(36_000), classes }
}

fn task(classes: usize) -> Task {
    if classes == 0 { Task::Regression } else { Task::Classification }
}

#[test]
fn only_large_tables_get_a_size_limit_by_default() {
    let registry = Registry::default();
    for kind in ["random_forest", "extra_trees"] {
        let complete =
            |given: &Params, rows| registry.complete(kind, Task::Regression, given, &shape(rows, 0)).unwrap();
        let limit = |given: &[(&str, i64)], rows| complete(&ints(given), rows).0.remove("max_tree_kib");
        let small = complete(&Params::default(), 40_000);
        assert_eq!(small.0.len(), 6, "the hyperparameters of the first release: {small:?}");
        assert_eq!(limit(&[], 70_000), Some(Value::Int(1280)));
        assert_eq!(limit(&[("max_depth", 12)], 1_000_000), None);
        assert_eq!(limit(&[("max_tree_kib", 0)], 1_000_000), Some(Value::Int(0)));
        assert_eq!(complete(&small, 1_000_000), small, "a complete set gets no more defaults");
    }
}

/// Returns the estimate for the default hyperparameters.
fn estimate(kind: &str, shape: Shape, spills: bool) -> FitMemory {
    let registry = Registry::default();
    let learner = registry.get(kind).unwrap();
    let params = registry.complete(kind, task(shape.classes), &Params::default(), &shape).unwrap();
    let plan = learner.plan(&params, &shape);
    let leaves = LeafBounds::UNKNOWN;
    learner.memory(
        &params,
        &FitSize {
            text_bytes: 0.0,
            spills,
            shape,
            width: shape.columns,
            chunk_rows: 36_000,
            plan,
            threads: 4,
            leaves,
        },
    )
}

#[test]
fn default_forests_have_bounded_estimates() {
    for kind in ["random_forest", "extra_trees", "decision_tree"] {
        for (rows, classes) in
            [(300_000, 0), (1_000_000, 0), (1_000_000, 2), (20_000, 1000), (1_000_000, 1000)]
        {
            let FitMemory { peak, model, .. } = estimate(kind, shape(rows, classes), false);
            assert!(peak < 400 << 20 && model < 128 << 20, "{kind} {rows} {classes}: {peak} {model}");
        }
        assert!(estimate(kind, shape(u64::MAX, 1000), false).peak > 1 << 60);
    }
}

#[test]
fn the_boosting_estimate_falls_with_the_rows_on_disk() {
    for classes in [0, 2, 5] {
        let [in_memory, on_disk] = [false, true]
            .map(|spills| estimate("gradient_boosting", shape(20_000_000, classes), spills).peak);
        assert!(on_disk * 4 < in_memory, "{classes}: {on_disk} and {in_memory}");
    }
}

#[test]
fn many_classes_get_more_work_units() {
    let params = RANDOM_FOREST.kind().check(&params(&[])).unwrap();
    let units = |rows, classes| RANDOM_FOREST.plan(&params, &shape(rows, classes)).units;
    assert_eq!(units(2000, 100), units(2000, 2));
    assert!(units(20_000, 1000) > 10 * units(20_000, 2));
}

#[test]
fn recomputed_probabilities_equal_stored_ones() {
    let table = many_classes(150, 7);
    let rows = TestTable::new(&table, 1, 7);
    let params = &Params([("class_weight".into(), Value::Text("balanced".into()))].into());
    let fit = Fit { task: task(7), classes: 7, params, seed: 0, plan: Plan::sequential(1), rows: &rows };
    let objective = super::boosting::objective::BoostingObjective::new(&fit).unwrap();
    let scores: Vec<f64> = (0..1050).map(|at| noise(at, 0) * 30.0).collect();
    let stored = objective.predictions(&scores, &Interrupt::default()).unwrap().unwrap();
    let normalizers = objective.normalizers(&scores, &Interrupt::default()).unwrap();
    let columns = Vec::from_iter(
        (0..7).map(|k| super::boosting::softmax::class_probabilities(&normalizers, &scores, k)),
    );
    for at in 0..scores.len() {
        assert_eq!(columns[at % 7][at / 7], stored[stored_index(at / 7, at % 7, 7)]);
    }

    // The vectorized derivatives of stored probabilities equal the scalar ones of recomputed probabilities.
    let targets = Targets { y: table.y.as_slice().unwrap(), ..Targets::default() };
    let bounds = GradientBounds { gradient: 2.0, hessian: 1.0 };
    for (k, column) in columns.iter().enumerate() {
        let recompute = |row: usize| column[row];
        let scalar = GradientStats::<3>::compute_with(&objective, k, bounds, targets, recompute);
        let vectorized = GradientStats::<3>::compute(&objective, k, bounds, targets, &stored);
        assert_eq!((vectorized.0.words(), vectorized.1), (scalar.0.words(), scalar.1));
    }
}

/// Rows with a cache, which report a cancellation once, at a chosen interrupt check.
struct CancellingRows<'a> {
    table: TestTable<'a>,
    cache: Mutex<BTreeMap<Digest, CachedValue>>,
    checks: AtomicUsize,
    cancel_at: usize,
    /// The thread that runs the fit, and the number of checks on it.
    owner: (ThreadId, AtomicUsize),
}

impl<'a> CancellingRows<'a> {
    fn new(table: &'a Block, classes: usize, cancel_at: usize) -> Self {
        let table = TestTable::new(table, 4, classes);
        let owner = (std::thread::current().id(), 0.into());
        Self { table, cache: Mutex::default(), checks: 0.into(), cancel_at, owner }
    }

    /// Fits a model, repeating any step that is cancelled. Returns it with the number of repeated steps.
    fn fit(&self, kind: &str, given: &Params) -> (Vec<u8>, usize) {
        let registry = Registry::default();
        let learner = registry.get(kind).unwrap();
        let shape = self.table.shape();
        let params = &registry.check(kind, task(shape.classes), given).unwrap();
        let plan = learner.plan(params, &shape);
        let fit =
            &Fit { task: task(shape.classes), classes: shape.classes, params, seed: 1, plan, rows: self };
        let mut repeats = 0;
        let mut state = retry(&mut repeats, || learner.state(fit, None));
        for round in 0..plan.rounds {
            let unit = |index| retry(&mut repeats, || learner.unit(fit, round, index, &state));
            let partials: Vec<_> = (0..plan.units).map(unit).collect();
            let partials: Vec<_> = partials.iter().map(Vec::as_slice).collect();
            match retry(&mut repeats, || learner.fold(fit, round, state.clone(), &partials)) {
                Reduced::Next(next) => state = next,
                Reduced::Done(model) => return (model, repeats),
            }
        }
        panic!("{kind} did not finish")
    }
}

fn retry<T>(repeats: &mut usize, step: impl Fn() -> Result<T, WorkError>) -> T {
    step().unwrap_or_else(|error| {
        assert!(matches!(error, WorkError::Cancelled), "{error}");
        *repeats += 1;
        step().unwrap()
    })
}

impl Rows for CancellingRows<'_> {
    fn chunks(&self) -> usize {
        self.table.chunks()
    }

    fn block(&self, chunk: usize) -> Result<Arc<Block>, WorkError> {
        self.table.block(chunk)
    }

    fn sample(&self) -> Result<Block, WorkError> {
        self.table.sample()
    }

    fn width(&self) -> usize {
        self.table.width()
    }

    fn class_rows(&self) -> Vec<u64> {
        self.table.class_rows()
    }

    fn target(&self) -> Option<Moments> {
        self.table.target()
    }

    fn recall(&self, name: Digest) -> Option<CachedValue> {
        self.cache.lock().unwrap().get(&name).cloned()
    }

    fn keep(&self, name: Digest, _: usize, value: CachedValue) {
        self.cache.lock().unwrap().insert(name, value);
    }

    fn forget(&self, name: Digest) {
        self.cache.lock().unwrap().remove(&name);
    }

    fn check_interrupt(&self) -> Result<(), WorkError> {
        self.owner.1.fetch_add(usize::from(std::thread::current().id() == self.owner.0), Ordering::Relaxed);
        match self.checks.fetch_add(1, Ordering::Relaxed) == self.cancel_at {
            true => Err(WorkError::Cancelled),
            false => Ok(()),
        }
    }
}

#[test]
fn a_fit_that_resumes_after_a_cancellation_is_bit_identical() {
    let table = block(3000, rings);
    let mut boosting = ("gradient_boosting", ints(&[("n_estimators", 3), ("max_leaves", 5)]));
    boosting.1.0.insert("early_stopping".into(), Value::Bool(true));
    let forest = |kind| (kind, ints(&[("n_estimators", 2), ("max_depth", 2)]));
    let tree = ("decision_tree", ints(&[("max_depth", 2)]));
    for (kind, given) in [tree, forest("random_forest"), forest("extra_trees"), boosting] {
        for classes in [0, 3] {
            let uninterrupted = CancellingRows::new(&table, classes, usize::MAX);
            let (expected, _) = uninterrupted.fit(kind, &given);
            let checks = uninterrupted.checks.into_inner();
            assert!(checks > 10, "{kind}: {checks}");
            for cancel_at in (0..checks).step_by(checks.div_ceil(40)) {
                let rows = CancellingRows::new(&table, classes, cancel_at);
                let (model, repeats) = rows.fit(kind, &given);
                // The number of checks varies a little with the timing of the threads.
                let was_cancelled = rows.checks.into_inner() > cancel_at;
                assert_eq!(repeats, usize::from(was_cancelled), "{kind} at {cancel_at}");
                assert!(model == expected, "{kind} with {classes} classes at {cancel_at}");
            }
        }
    }
}

/// Only the unit's own thread can be suspended.
#[test]
fn every_boosting_iteration_checks_on_the_calling_thread() {
    let table = block(300, rings);
    let checks = |iterations| {
        let rows = CancellingRows::new(&table, 3, usize::MAX);
        rows.fit("gradient_boosting", &ints(&[("n_estimators", iterations)]));
        rows.owner.1.into_inner()
    };
    assert!(checks(200) > 200 * 3);
}
