//! Jobs that are replaced, because a model fails on only one side of a partition or needs more shards.

use super::{net::*, *};
use crate::{
    Effort, JobRequirements, Recipe,
    recipe::{ENSEMBLE, Race},
    record::Metadata,
};

fn start(seed: u64) -> (TestCluster, Digest) {
    start_recipe(seed, &Recipe::new(Effort::Best))
}

fn start_recipe(seed: u64, recipe: &Recipe) -> (TestCluster, Digest) {
    let mut net = TestCluster::new(2);
    let mut best = training(&[SINGLE_UNIT; 4], seed);
    best.spec.models[3].kind = ENSEMBLE.into();
    best.spec.models.iter_mut().for_each(|model| model.params = recipe.apply(&model.params));
    net.create(1, Body::Dataset(sample_dataset(0)));
    let (id, _) = net.create(1, Body::Training(best));
    (net, id)
}

fn next_unit(net: &mut TestCluster, node: u8) -> Option<Assignment> {
    let claim = Extended::from_this_version(claim("w", 1, 0));
    let ticket = net.send_extended(node, claim.value, claim.extension);
    let Some(Response::Work(mut work)) = net.replies.remove(&ticket) else { panic!("no work") };
    work.pop()
}

/// Reports a result that depends on the job's inputs, or a failure if its role is `failing`.
fn finish(net: &mut TestCluster, node: u8, unit: &Assignment, failing: &str) -> Response {
    let digest = Digest::of_value(&(&unit.spec, unit.lease.slot));
    let outcome = match unit.lease.slot.piece {
        _ if unit.spec.role == failing => WorkOutcome::Failed("out of memory".into()),
        WorkUnit::Unit(_) => WorkOutcome::Partial(digest),
        WorkUnit::Fold => WorkOutcome::State { state: digest, finished: true },
    };
    let extension = Extension { variant: unit.spec.variant(), ..Extension::default() };
    let ticket = net.send_extended(node, report(unit.lease, outcome), extension);
    net.replies.remove(&ticket).unwrap()
}

fn run(net: &mut TestCluster, node: u8, failing: &str) -> usize {
    core::iter::from_fn(|| next_unit(net, node).map(|unit| finish(net, node, &unit, failing))).count()
}

fn results(net: &TestCluster, id: Digest) -> Vec<Option<Digest>> {
    let catalog = &net.nodes[&1].catalog;
    catalog.resource_records(id).iter().map(|id| catalog.job(id)?.result()).collect()
}

#[test]
fn the_sides_converge_on_the_result_without_failures() {
    let failures = [
        ["", "fit/0/0"],
        ["fit/2/0", ""],
        ["fit/0/0", "fit/1/0"],
        ["fit/0/1", "fit/1/1"],
        ["fit/0/1", "fit/1/0"],
    ];
    for (seed, failing) in (0..20).zip(failures.iter().cycle()) {
        let (mut undisturbed, id) = start(seed);
        run(&mut undisturbed, 1, "");
        let (mut net, _) = start(seed);
        net.partition(&[2]);
        run(&mut net, 1, failing[0]);
        run(&mut net, 2, failing[1]);
        net.partition(&[]);
        net.advance(30);
        let repeated = run(&mut net, 1, "");
        net.assert_converged(2);
        assert!(net.nodes.values().all(|node| node.divergences() == 0), "{failing:?}");
        assert_eq!(repeated == 0, failing.contains(&"") || failing == &failures[4], "{failing:?}");
        if failing == &failures[4] {
            // The refit after the complete selection has failed wherever it ran.
            undisturbed = start(seed).0;
            run(&mut undisturbed, 1, failing[0]);
        }
        assert_eq!(results(&net, id), results(&undisturbed, id), "{failing:?}");
    }
}

#[test]
fn the_sides_of_a_race_converge_on_the_result_without_failures() {
    let recipe = Recipe { race: Some(Race::new(1, 500)), ..Recipe::current(Effort::Default) };
    let failures = [["", "fit/0/trial-0"], ["fit/0/trial-0", "fit/1/trial-0"], ["fit/0/0", "evaluate/1"]];
    for (seed, failing) in (0..6).zip(failures.iter().cycle()) {
        let (mut undisturbed, id) = start_recipe(seed, &recipe);
        assert!(run(&mut undisturbed, 1, "") > 0);
        let (mut net, _) = start_recipe(seed, &recipe);
        net.partition(&[2]);
        run(&mut net, 1, failing[0]);
        run(&mut net, 2, failing[1]);
        net.partition(&[]);
        net.advance(30);
        run(&mut net, 1, "");
        net.assert_converged(2);
        assert!(net.nodes.values().all(|node| node.divergences() == 0), "{failing:?}");
        assert_eq!(results(&net, id), results(&undisturbed, id), "{failing:?}");
    }
}

#[test]
fn a_result_of_a_replaced_selection_is_refused() {
    let (mut net, _) = start(0);
    net.partition(&[2]);
    let [partial, complete] = [(1, "fit/0/0"), (2, "")].map(|(node, failing)| {
        loop {
            let unit = next_unit(&mut net, node).unwrap();
            if unit.spec.role == "select" {
                return unit;
            }
            finish(&mut net, node, &unit, failing);
        }
    });
    net.partition(&[]);
    net.advance(15);
    assert!(matches!(finish(&mut net, 1, &partial, ""), Response::Refused(Refusal::StaleLease { .. })));
    assert_eq!(finish(&mut net, 1, &complete, ""), Response::Done);
}

/// Asks for `units` shards in the fits of the first model.
fn shard(net: &mut TestCluster, node: u8, id: Digest, units: u32) {
    let mut requirements = JobRequirements::default();
    requirements.set_sharded_plan("fit/0", Plan { rounds: 9, units, fold: true });
    let body = net.nodes[&node].catalog.get(&id).unwrap().body.clone().unwrap();
    net.request(node, Request::Create { body, name: Some(Metadata::requirements_name(&requirements)) });
}

/// Finishes other work until it gets a unit of the first model's first fit.
fn first_fit(net: &mut TestCluster, node: u8) -> Assignment {
    loop {
        let unit = next_unit(net, node).unwrap();
        if unit.spec.role == "fit/0/0" {
            return unit;
        }
        finish(net, node, &unit, "");
    }
}

#[test]
fn an_open_fit_restarts_with_more_shards_and_refuses_results_of_its_earlier_plan() {
    let (mut net, id) = start_recipe(0, &Recipe::current(Effort::Best));
    let mut earlier = first_fit(&mut net, 1);
    for units in [2, 3] {
        shard(&mut net, 1, id, units);
        assert!(matches!(finish(&mut net, 1, &earlier, ""), Response::Refused(Refusal::StaleLease { .. })));
        earlier = first_fit(&mut net, 1);
        assert_eq!(earlier.spec.plan.units, units);
    }
    shard(&mut net, 1, id, 2);
    assert_eq!(finish(&mut net, 1, &earlier, ""), Response::Done);
    net.advance(5);
    net.assert_converged(2);
}

#[test]
fn a_fit_of_a_released_recipe_keeps_its_plan() {
    let (mut net, id) = start(0);
    shard(&mut net, 1, id, 2);
    assert_eq!(first_fit(&mut net, 1).spec.plan, SINGLE_UNIT);
}

#[test]
fn the_sides_converge_on_the_finished_or_else_the_finer_sharding() {
    for (seed, is_finished) in (0..4).zip([false, true].into_iter().cycle()) {
        let (mut net, id) = start_recipe(seed, &Recipe::current(Effort::Best));
        net.partition(&[2]);
        shard(&mut net, 2, id, 3);
        first_fit(&mut net, 2);
        let whole = first_fit(&mut net, 1);
        if is_finished {
            finish(&mut net, 1, &whole, "");
        }
        net.partition(&[]);
        net.advance(30);
        net.assert_converged(2);
        assert!(net.nodes.values().all(|node| node.divergences() == 0));
        let job = net.nodes[&1].catalog.job(&whole.spec.id()).unwrap();
        assert_eq!((job.is_finished(), job.spec.plan.units), (is_finished, if is_finished { 1 } else { 3 }));
    }
}

#[test]
fn shardings_merge_in_any_order_and_diverge_only_in_their_results() {
    let (mut net, _) = start_recipe(0, &Recipe::current(Effort::Best));
    let whole = first_fit(&mut net, 1).spec;
    let sharded = JobSpec { plan: Plan { rounds: 9, units: 3, fold: true }, ..whole.clone() };
    let finished = |spec: &JobSpec, model: &str| Job {
        progress: crate::Progress::finished(&spec.plan, Digest::of(model.as_bytes()), Vec::new()),
        ..Job::new(spec.clone())
    };
    let failed = |spec: &JobSpec| Job { failure: Some("crashed".into()), ..Job::new(spec.clone()) };
    let jobs =
        [&whole, &sharded].map(|spec| [Job::new(spec.clone()), failed(spec), finished(spec, "a")]).concat();
    let merged = |a: &Job, b: &Job| {
        let mut job = a.clone();
        crate::Merge::merge(&mut job, b.clone());
        job
    };
    for a in &jobs {
        for b in &jobs {
            assert!(!a.diverges(b));
            assert_eq!(merged(a, b), merged(b, a));
            for c in &jobs {
                assert_eq!(merged(&merged(a, b), c), merged(a, &merged(b, c)));
            }
        }
    }
    assert!(finished(&whole, "a").diverges(&finished(&sharded, "b")));
}
