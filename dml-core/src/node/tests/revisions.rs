//! Jobs that are replaced, because a model fails on only one side of a partition or their stored plan is sharded.

use super::{net::*, *};
use crate::{
    Effort, Recipe, Value,
    recipe::{ENSEMBLE, Race},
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
    let Response::Work(mut work) = net.request(node, claim("w", 1, 0)) else { panic!("no work") };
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
    net.request(
        node,
        Request::Report(Report { variant: unit.spec.variant(), ..Report::new(unit.lease, outcome) }),
    )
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
    let recipe = Recipe { race: Some(Race::new(1, 500)), ..Recipe::new(Effort::Default) };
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

/// Finishes other work until it gets a unit of the job with `role`.
fn first_unit_of(net: &mut TestCluster, role: &str) -> Assignment {
    loop {
        let unit = next_unit(net, 1).unwrap();
        if unit.spec.role == role {
            return unit;
        }
        finish(net, 1, &unit, "");
    }
}

/// The plan of a fit of 100 iterations with 31 leaves in three shards.
const SHARDED_FIT: Plan = Plan { rounds: 3100, units: 3, fold: true };

/// Returns a cluster with a boosted training or study.
fn start_boosting(is_study: bool) -> TestCluster {
    let given = Params([("n_estimators".into(), Value::Int(100))].into());
    let params = Recipe::new(Effort::Default).apply(&given);
    let kind = String::from("gradient_boosting");
    let body = if is_study {
        let spec = StudySpec {
            training: training(&[], 0).spec,
            spaces: vec![study::Space { kind, fixed: params, dimensions: Default::default() }],
            strategy: study::Strategy::Random,
            trials: 4,
            reduction: 4,
            metric: "rmse".into(),
            keep: 1,
            search: Plan { rounds: 1, units: 4, fold: true },
        };
        Body::Study(Study { spec, priority: 0, stops: 0 })
    } else {
        let mut boosted = training(&[], 0);
        boosted.spec.models.push(ModelSpec { kind, params, plan: Plan::sequential(8) });
        Body::Training(boosted)
    };
    let mut net = TestCluster::new(1);
    net.create(1, Body::Dataset(sample_dataset(0)));
    net.create(1, body);
    net
}

/// Restarts the only node with `job` in place of its own version.
fn restart_with(net: &mut TestCluster, job: &Job) {
    let catalog = &net.nodes[&1].catalog;
    let mut records = BTreeMap::from_iter(catalog.ids().map(|id| (id, catalog.get(&id).unwrap().clone())));
    records.get_mut(&job.spec.id()).unwrap().body = Some(Body::Job(job.clone()));
    net.nodes.insert(1, Node::new(Settings::default(), member(1, 2), records));
    net.update_membership();
    net.advance(5);
}

#[test]
fn a_stored_sharded_job_restarts_unsharded_unless_it_has_finished() {
    let sharded_search = Plan { rounds: u32::MAX, ..SHARDED_FIT };
    for (role, sharded, unsharded) in [
        ("fit/0/0", SHARDED_FIT, Plan::sequential(20)),
        ("search", sharded_search, Plan { rounds: 1, units: 4, fold: true }),
    ] {
        let mut net = start_boosting(role == "search");
        let spec = JobSpec { plan: sharded, ..first_unit_of(&mut net, role).spec };
        let state = Digest::of(b"half of a tree");
        let progress = crate::Progress { round: 7, state: Some(state), units: [(1, state)].into() };
        let unfinished = Job { progress, ..Job::new(spec.clone()) };
        restart_with(&mut net, &unfinished);
        let restarted = Job::new(JobSpec { plan: unsharded, ..spec.clone() });
        assert_eq!(net.nodes[&1].catalog.job(&spec.id()), Some(&restarted));
        assert_eq!(first_unit_of(&mut net, role).spec, restarted.spec);

        // A replica that has not seen the restart does not undo it.
        let mut replica = unfinished.clone();
        crate::Merge::merge(&mut replica, restarted.clone());
        assert_eq!(replica, restarted);

        let failure = Some(String::from("crashed"));
        let failed = Job { failure: failure.clone(), ..unfinished };
        assert_eq!(failed.unsharded(), Some(Job { failure, ..restarted }));

        let progress = crate::Progress::finished(&sharded, Digest::of(b"result"), Vec::new());
        let finished = Job { progress, ..Job::new(spec.clone()) };
        restart_with(&mut net, &finished);
        assert_eq!(net.nodes[&1].catalog.job(&spec.id()), Some(&finished));
    }
}

#[test]
fn plans_merge_in_any_order_and_diverge_only_in_their_results() {
    let whole = first_unit_of(&mut start_boosting(false), "fit/0/0").spec;
    let sharded = JobSpec { plan: SHARDED_FIT, ..whole.clone() };
    assert_ne!(whole.variant(), sharded.variant());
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
            assert_eq!(merged(a, b).is_finished(), a.is_finished() || b.is_finished());
            for c in &jobs {
                assert_eq!(merged(&merged(a, b), c), merged(a, &merged(b, c)));
            }
        }
    }
    assert!(finished(&whole, "a").diverges(&finished(&sharded, "b")));
}
