//! Tests of the converter against the merge of version 1, golden records, and names that releases have stored.

use alloc::{format, string::ToString, vec::Vec};

use super::*;
use crate::{JobRequirements, ledger::Actor, rng};

type Entries = BTreeMap<String, u64>;

const HORIZON: &str = "!@compacted=";

/// A record with every kind of entry.
const VERSION_1: &str = include_str!("record-1.json");
const VERSION_2: &str = include_str!("record-2.json");

/// Entries that no release wrote.
const MALFORMED: [&str; 8] = [
    "!@color=red",
    "!@owner",
    "!@share=ops",
    "!@share=",
    "!@created=nobody.1",
    "!@deleted=use.x",
    "!@compacted=1",
    r#"!@mark="pinned""#,
];

fn convert(entries: &Entries) -> Names {
    Names::from_version_1(entries.clone())
}

fn entries(keys: &[&str]) -> Entries {
    keys.iter().map(|key| key.to_string()).zip(1..).collect()
}

/// The merge of release 0.5.0, except that it keeps replaced values and overridden edits, which have no effect.
fn merge_version_1(a: &Entries, b: &Entries) -> Entries {
    let mut merged = a.clone();
    for (key, at) in b {
        let own = merged.entry(key.clone()).or_insert(*at);
        *own = if key.is_empty() { *at.min(own) } else { *at.max(own) };
    }
    if merged.contains_key(HORIZON) {
        for replica in [a, b] {
            let horizon = replica.get(HORIZON).copied().unwrap_or(0);
            let is_hidden = |key: &str| key.is_empty() || key.starts_with('!');
            merged.retain(|key, at| *at >= horizon || is_hidden(key) || replica.get(key) == Some(at));
        }
        let all = merged.clone();
        merged.retain(|key, at| key.strip_prefix("!-").is_none_or(|name| all.get(name) == Some(at)));
    }
    merged
}

/// Returns some of `keys` with small numbers, so that ties are common.
fn replica(keys: &[String], seed: u64) -> Entries {
    let mut draws = 0;
    let mut below = |limit| {
        draws += 1;
        rng::below(seed, draws, limit)
    };
    let mut replica = Entries::new();
    for key in keys {
        if below(2) == 0 {
            continue;
        }
        let at = below(4);
        replica.insert(key.clone(), at);
        if !key.is_empty() && !key.starts_with("!@") && below(2) == 0 {
            replica.insert(format!("!-{key}"), below(at + 1));
        }
    }
    replica
}

#[test]
fn converting_commutes_with_merging() {
    let golden: StoredRecord = serde_json::from_str(VERSION_1).unwrap();
    let mut keys = Vec::from_iter(golden.names.into_keys().filter(|key| !key.starts_with("!-")));
    keys.extend(MALFORMED.map(String::from));
    for field in ["notes", "formats", "spellings", "inputs", "requires", "owner", "deployments"] {
        keys.push(format!("!@{field}=other"));
    }
    for seed in 0..1000 {
        let a = replica(&keys, 2 * seed);
        let b = replica(&keys, 2 * seed + 1);
        let expected = convert(&merge_version_1(&a, &b));
        for (own, other) in [(&a, &b), (&b, &a)] {
            let mut merged = convert(own);
            let changed = merged.merge(convert(other));
            assert_eq!(merged, expected, "seed {seed}");
            assert_eq!(changed, merged != convert(own), "seed {seed}");
            assert!(!merged.merge(convert(other)), "seed {seed}");
        }
    }
}

#[test]
fn version_2_is_golden() {
    let record = Record::from_bytes(VERSION_1.as_bytes()).unwrap();
    assert_eq!(core::str::from_utf8(&record.to_bytes()), Ok(VERSION_2.trim_end()));
    assert_eq!(Record::from_bytes(VERSION_2.as_bytes()), Ok(record));
}

#[test]
fn a_converted_record_reads_as_it_did() {
    let record = Record::from_bytes(VERSION_1.as_bytes()).unwrap();
    let names = &record.names;
    assert_eq!((record.life, names.created_ms(), names.horizon()), (5, 100, Some(90)));
    assert_eq!(Vec::from_iter(names.all()), ["again", "pay"]);
    assert_eq!(["!key", "gone", "again"].map(|name| names.assigned_at(name)), [Some(101), None, Some(104)]);
    assert_eq!(record.id(), record.body.as_ref().map(|body| body.id().owned_by(Some("hr"))));
    let can_read = |owner: &str| record.is_readable_by(&Actor::new(owner, "user", false));
    assert_eq!(["hr", "ops", "sales", "lab", "other"].map(can_read), [true, true, false, false, false]);

    let metadata = names.metadata();
    assert_eq!(metadata.notes::<Vec<String>>(), ["a=b"]);
    assert_eq!([metadata.formats::<u8>(), metadata.time_spellings(), metadata.inputs()], [1, 2, 3]);
    assert!(metadata.requirements().declared.labels.contains("gpu"));
    assert_eq!(metadata.deployments(), ["late"]);
    assert_eq!(metadata.edits().count(), 2);
    assert_eq!(Vec::from_iter(metadata.prefixes()), ["data/1", "data/2"]);
    assert_eq!(Vec::from_iter(Marks::of(names).creators()), [Some("hr".into()), Some("hr".into())]);
}

#[test]
fn what_releases_have_stored_is_understood() {
    for line in include_str!("names-1.jsonl").lines() {
        let names = convert(&serde_json::from_str(line).unwrap());
        assert_eq!(names.known().find(|name| name.starts_with("!@")), None, "{line}");
    }
}

#[test]
fn a_malformed_entry_is_kept_and_grants_nothing() {
    let names = convert(&entries(&MALFORMED));
    assert!(MALFORMED.iter().zip(1..).all(|(key, at)| names.assigned_at(key) == Some(at)));
    assert_eq!((names.latest(), names.metadata()), (None, &Default::default()));
    assert_eq!(names.marks.time(&Mark::Creator(None)), Some(8));

    let unreadable = convert(&entries(&["!@requires={", "!@deployments=late"]));
    assert_eq!(unreadable.metadata().requirements(), JobRequirements::default());
    assert!(unreadable.metadata().deployments().is_empty());
}

#[test]
fn unconverted_names_are_refused() {
    assert!(serde_json::from_str::<Names>(r#"{"!@owner=hr":0}"#).is_err());
}
