use dml_core::{Digest, rng::mix};

use super::{
    artifacts::Location,
    change::{Change, Kind, Origin, Point, PointSource, StoredFile, UsedDataset},
    history::ThinnedCurve,
    limits::MAX_STATE_BYTES,
    session::check_size,
    state::State,
};

fn point(step: i64, value: f64) -> Point {
    Point { step, time: 7, bits: value.to_bits(), source: None }
}

/// Returns one change of each type. Their values depend on `variant`.
fn every_change(variant: u64) -> Vec<Change> {
    let text = || format!("v{}", variant % 3);
    let number = variant as i64 % 3;
    let source = PointSource { dataset_name: text(), dataset_digest: "d".into(), run: "r".into() };
    let file = StoredFile { attachment: Some(Digest::from_bytes([1; 32])), bytes: variant };
    vec![
        Change::Create(
            Origin { time: number, experiment: "0".into(), user: text(), ..Origin::default() }.into(),
        ),
        Change::Name(text()),
        Change::Description(text()),
        Change::Status(text()),
        Change::EndTime(number),
        Change::UpdateTime(number),
        Change::DeletionTime((number > 0).then_some(number)),
        Change::Tag("t".into(), (number > 0).then(text)),
        Change::Param("p".into(), text()),
        Change::Point("m".into(), point(number / 2, [0.0, f64::NAN, -1.5][number as usize])),
        Change::Point("m".into(), Point { source: Some(source.into()), ..point(0, 1.0) }),
        Change::Dataset(UsedDataset { name: "n".into(), source: text(), ..UsedDataset::default() }.into()),
        Change::ModelInput(text()),
        Change::ModelOutput(text(), number),
        Change::File("a/b".into(), (number > 0).then_some(file)),
    ]
}

#[test]
fn format_1_is_written_and_read() {
    // Never change this file. A new format gets one of its own.
    let fixture = include_str!("changes-1.json");
    let changes = [every_change(1), vec![Change::Purge]].concat();
    assert_eq!(serde_json::from_str::<Vec<Change>>(fixture).unwrap(), changes);
    assert_eq!(serde_json::to_string(&changes).unwrap(), fixture.replace('\n', ""));
}

#[test]
fn the_state_does_not_depend_on_the_order_or_the_repetition_of_rows() {
    for seed in 0..200 {
        let row = |number: u64| {
            let random = mix(seed * 100 + number);
            let mut changes = every_change(random % 7);
            changes.retain(|change| !mix(random ^ format!("{change:?}").len() as u64).is_multiple_of(3));
            changes.extend((seed.is_multiple_of(10) && number == 5).then_some(Change::Purge));
            // Two workers may assign one order.
            ((random >> 8) as i64 % 4 + 1, number as i64, changes)
        };
        let state = |numbers: Vec<u64>| {
            let mut state = State::default();
            for (order, time, changes) in numbers.into_iter().map(row) {
                state.apply(Kind::Run.of("r"), order, time, changes);
            }
            state
        };
        let mut shuffled = Vec::from_iter(0..16);
        shuffled.sort_by_key(|number| mix(seed ^ number << 32));
        assert_eq!(
            state(shuffled.iter().map(|number| number % 8).collect()),
            state((0..8).collect()),
            "{seed}"
        );
    }
}

#[test]
fn a_place_identifies_its_point() {
    for value in [0.0, -0.0, 1.5, -1.5, f64::INFINITY, f64::NEG_INFINITY, f64::NAN] {
        assert_eq!(Point::at(point(3, value).place()), point(3, value));
    }
}

#[test]
fn a_long_curve_keeps_its_range_in_any_order() {
    let curve = |steps: Vec<i64>| {
        let mut curve = ThinnedCurve::default();
        steps.into_iter().for_each(|step| curve.add(point(step, step as f64 / 2.0)));
        curve.points()
    };
    let points = curve((0..10_000).collect());
    assert_eq!(points, curve((0..10_000).rev().collect()));
    assert_eq!((points.len(), points[0], points[312]), (313, (31, 15.5), (9999, 4999.5)));
}

#[test]
fn an_artifact_path_cannot_leave_its_run() {
    let run = "0123456789abcdef0123456789abcdef";
    let parse = |path: &str| Location::parse(&format!("7/{run}/artifacts/{path}"));
    let location = parse("artifacts/año 1..2.txt").unwrap();
    assert_eq!((location.subject, location.path.as_str()), (Kind::Run.of(run), "artifacts/año 1..2.txt"));
    // MLflow 2 names images like this.
    assert!(parse("images/cat%step%25%timestamp%1700000000000%k1.png").is_ok());
    for path in [
        "..",
        "../x",
        "a/../../x",
        "/etc/x",
        "a//b",
        "./a",
        "a\\..\\b",
        "%2E%2e/x",
        "%252e",
        "C:x",
        "a/c:/x",
        "a\0",
        "a#",
    ] {
        assert!(parse(path).is_err(), "{path}");
    }
    for path in ["", "7", "7/x/artifacts/a", &format!("../{run}/artifacts/a"), &format!("7/{run}/other")] {
        assert!(Location::parse(path).is_err(), "{path}");
    }
}

#[test]
fn what_is_created_after_an_unseen_deletion_of_its_experiment_stays() {
    for kind in [Kind::Run, Kind::Model] {
        let mut state = State::default();
        for (id, order) in [("before", 1), ("after", 3)] {
            let origin = Origin { experiment: "0".into(), ..Origin::default() };
            state.apply(kind.of(id), order, 0, Change::creation(origin).into());
        }
        state.apply(Kind::Experiment.of("0"), 2, 0, vec![Change::DeletionTime(Some(9))]);
        let times =
            Vec::from_iter(state.all(kind).map(|(id, entity)| (id, state.deletion_time(kind, entity))));
        assert_eq!(times, [("after", None), ("before", Some(9))]);
    }
}

#[test]
fn a_full_state_takes_no_new_entry_until_some_are_purged() {
    let mut state = State::default();
    let run = Kind::Run.of("r");
    let tag = |key: &str| vec![Change::Tag(key.into(), Some("x".repeat(900)))];
    state.apply(run.clone(), 1, 0, [tag("a"), tag("a"), tag("b")].concat());
    assert_eq!(state.bytes, 2002);
    state.bytes += MAX_STATE_BYTES - 1000;
    assert!(check_size(&state, &run, &tag("c")).is_err());
    assert!(check_size(&state, &run, &[Change::Status("FINISHED".into()), Change::Purge]).is_ok());
    state.apply(run, 2, 0, vec![Change::Purge]);
    assert!(check_size(&state, &Kind::Run.of("next"), &tag("c")).is_ok());
}
