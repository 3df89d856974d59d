//! The ledger's part in cleanups, and its size after many runs.

use std::{collections::BTreeMap, time::Duration};

use dml_core::{
    Digest,
    ledger::{
        Actor, Annotations, Batch, Command, ContentRef, Expiry, Key, Namespace, Operation, Rejection,
        WorkflowChange,
    },
    retention::{Plan, Policy, Target},
    workflow::FanOut,
};
use serde_json::json;

use super::{
    HOUR, hourly,
    model::{Model, claim, definition, key, step, success},
    reruns::{restore, upgraded},
};

fn file() -> Key {
    key("w").sibling(Namespace::File, "out.csv")
}

/// Performs the next hour's run, which adds a version of the file. Returns its time.
fn export(model: &mut Model) -> u64 {
    model.pass(HOUR);
    let grant = model.begin(&claim("w", 1)).remove(0);
    let mut actor = Actor::new("team", "workflow w", false);
    actor.run = grant.run.clone().map(Box::new);
    let time_ms = model.wall_ms();
    let id = Digest::of_value(&time_ms);
    let content = ContentRef::new(id, model.ledger.stamp(), 1, id);
    let append = Operation::Append {
        content,
        details: String::new(),
        annotations: Annotations::default(),
        expect: None,
    };
    let command = Command::new(id, actor, file(), append).unwrap();
    model.ledger.apply(&Batch::new(time_ms, u64::MAX, vec![command]))[0].unwrap();
    model.end(&grant, success());
    time_ms
}

fn removable(model: &Model) -> Vec<u64> {
    selected(model, &Policy::Cleanup)
}

fn selected(model: &Model, policy: &Policy) -> Vec<u64> {
    let plan = Plan::new(policy, &BTreeMap::new(), &model.ledger.retention_state(), 0);
    let number = |target| if let Target::Ledger(_, number) = target { Some(number) } else { None };
    plan.removals.into_iter().filter_map(|removal| number(removal.target)).collect()
}

fn set_cleanup(model: &mut Model, cleanup: bool) {
    let mut definition = model.ledger.workflow(&key("w")).unwrap().current().definition.clone();
    definition.cleanup = cleanup;
    model.apply("w", definition);
}

#[test]
fn versions_go_only_if_their_run_and_the_current_definition_ask_for_it() {
    let mut model = upgraded(hourly(|definition| definition.keep_runs = 1));
    export(&mut model);
    set_cleanup(&mut model, true);
    let times = [(); 3].map(|()| export(&mut model));
    model.restart();
    assert_eq!(removable(&model), [2, 3]);
    set_cleanup(&mut model, false);
    assert!(removable(&model).is_empty());
    set_cleanup(&mut model, true);
    model.change("w", WorkflowChange::Remove).unwrap();
    assert_eq!(removable(&model), [2, 3], "the file must not go back to its first version");
    let stored = json!(model.ledger);
    assert_eq!(stored["expiries"], json!({"workflow:team:w": times[2]}));
    assert_eq!(stored["entries"]["file:team:out.csv"]["versions"][1]["is_temporary"], true);

    let describe =
        Operation::Annotate { version: Some(3), description: Some("keep".into()), tags: BTreeMap::new() };
    model.commit(&file(), describe).unwrap();
    let expire = |number, time_ms| Operation::Expire(Expiry::new(number, time_ms, true));
    assert_eq!(json!(expire(2, 5)), json!({"expire": {"number": 2, "time_ms": 5, "is_cleanup": true}}));
    assert_eq!(model.commit(&file(), expire(2, 5)), Err(Rejection::NoVersion));
    assert_eq!(model.commit(&file(), expire(2, times[0])), Ok(2));
    assert_eq!(model.commit(&file(), expire(3, times[1])), Err(Rejection::Unexpected(3)));
    assert_eq!(model.commit(&file(), expire(4, times[2])), Err(Rejection::Unexpected(4)));
}

#[test]
fn scheduled_runs_leave_no_outcomes_and_cleanup_resumes_after_a_restore() {
    let mut model = upgraded(hourly(|definition| {
        definition.keep_runs = 1;
        definition.cleanup = true;
    }));
    for _ in 0..3 {
        model.pass(HOUR);
        let grant = model.begin(&claim("w", 1)).remove(0);
        let begin: Batch = serde_json::from_str(model.log.last().unwrap()).unwrap();
        model.restart();
        assert_eq!(model.ledger.apply(&begin), [Ok(1)], "a repeated command has its first outcome");
        model.end(&grant, success());
    }
    let stored = json!(model.ledger);
    assert_eq!((stored["outcomes"].as_array().unwrap().len(), stored.get("begun")), (1, None));

    let mut restored = restore(&model);
    assert!(restored.ledger.expiries().is_empty());
    restored.now = model.now;
    export(&mut restored);
    assert_eq!(restored.ledger.expiries().len(), 1);
}

#[test]
fn a_kept_run_keeps_the_version_that_it_read_however_it_named_the_file() {
    let cases: [(&str, &[u64]); 8] = [
        ("file:in/a.csv", &[1, 3]),
        ("file:team:in/a.csv@latest", &[1, 3]),
        ("in/a.csv", &[1, 3]),
        ("file:in/", &[1, 3]),
        ("file:in/${item}.csv", &[1, 3]),
        ("file:in/a.csv@${index + 1}", &[2, 3]),
        ("file:in/a", &[1, 2, 3]),
        ("file:other:in/a.csv", &[1, 2, 3]),
    ];
    for (reference, expected) in cases {
        let mut model = upgraded(Model::new());
        let mut read = step("read", &[]);
        read.arguments = json!({"dataset": reference});
        read.for_each = Some(FanOut::List(vec!["a".into()]));
        model.apply("w", definition(vec![read]));
        for number in 1..=4 {
            let id = Digest::of_value(&("content", number));
            let content = ContentRef::new(id, model.ledger.stamp(), 1, id);
            let append = Operation::Append {
                content,
                details: String::new(),
                annotations: Annotations::default(),
                expect: None,
            };
            model.commit(&key("w").sibling(Namespace::File, "in/a.csv"), append).unwrap();
            model.pass(HOUR);
            if number == 2 {
                model.start("w");
                model.work(|_| success());
                model.pass(HOUR);
            }
        }
        assert_eq!(
            selected(&model, &Policy::Prune { until_ms: u64::MAX, owner: None }),
            expected,
            "{reference}"
        );
    }
}

#[test]
fn a_run_keeps_its_input_although_the_leaders_clocks_differ() {
    // The run starts at 3 hours and reads version 2, which seems to be created later or replaced earlier.
    for (times, expected) in
        [([0, 3 * HOUR + 60, 5 * HOUR, 6 * HOUR], [3]), ([0, HOUR, 3 * HOUR - 60, 6 * HOUR], [1])]
    {
        let mut model = upgraded(Model::new());
        let mut read = step("read", &[]);
        read.arguments = json!({"dataset": "file:out.csv"});
        model.apply("w", definition(vec![read]));
        for (number, seconds) in (1..=4).zip(times) {
            model.now = Duration::from_secs(seconds);
            let id = Digest::of_value(&("content", number));
            let content = ContentRef::new(id, model.ledger.stamp(), 1, id);
            let append = Operation::Append {
                content,
                details: String::new(),
                annotations: Annotations::default(),
                expect: None,
            };
            model.commit(&file(), append).unwrap();
            if number == 2 {
                model.now = Duration::from_secs(3 * HOUR);
                model.start("w");
                model.work(|_| success());
            }
        }
        assert_eq!(selected(&model, &Policy::Prune { until_ms: u64::MAX, owner: None }), expected);
    }
}

#[test]
fn what_a_displaced_run_created_stays_until_it_falls_out_of_keep_runs() {
    let mut model = upgraded(hourly(|definition| definition.keep_runs = 4));
    set_cleanup(&mut model, true);
    let mut large = definition(vec![step("only", &[])]);
    large.source = "#".repeat(20_000);
    model.apply("other:w", large);
    model.quota = 40_000;
    let times = [(); 4].map(|()| export(&mut model));
    assert_eq!(model.runs("w").len(), 2);
    assert!(removable(&model).is_empty());
    assert_eq!(
        json!(model.ledger.workflow(&key("w")))["displaced"],
        json!([{"runs": 1, "from_ms": times[0]}, {"runs": 1, "from_ms": times[1]}])
    );
    model.restart();
    export(&mut model);
    export(&mut model);
    assert_eq!(removable(&model), [1, 2]);
}
