//! The encodings of messages and records. `wire.ndjson` has a sample of each variant.
//!
//! Records are stored, so their lines never change. A change of another line needs a new version of the protocol.

use super::*;

const LINES: &str = include_str!("wire.ndjson");

/// One line of `wire.ndjson`.
#[derive(Debug, serde::Serialize, serde::Deserialize)]
#[serde(rename_all = "snake_case")]
enum WireItem {
    Request(alloc::boxed::Box<Request>),
    Response(Response),
    Message(Message),
    Record(alloc::boxed::Box<Record>),
}

#[test]
fn all_wire_samples_round_trip() {
    for line in LINES.lines() {
        let sample: WireItem = serde_json::from_str(line).unwrap_or_else(|error| panic!("{error}: {line}"));
        assert_eq!(serde_json::to_string(&sample).expect("all maps have string keys"), line);
    }
}

#[test]
fn every_variant_has_a_wire_sample() {
    for (place, kinds) in [
        (r#"{"request":"#, kinds::<Request>()),
        (r#""outcome":"#, kinds::<WorkOutcome>()),
        (r#"{"response":"#, kinds::<Response>()),
        (r#""refused":"#, kinds::<Refusal>()),
        (r#"{"message":"#, kinds::<Message>()),
        (r#""body":"#, kinds::<Body>()),
        (r#""work":"#, kinds::<Work>()),
        (r#""split":"#, kinds::<crate::Split>()),
    ] {
        assert!(kinds.len() > 2, "{place} {kinds:?}");
        for kind in kinds {
            let sample = [format!(r#"{place}"{kind}""#), format!(r#"{place}{{"{kind}""#)];
            assert!(sample.iter().any(|sample| LINES.contains(sample.as_str())), "{place} {kind}");
        }
    }
}

/// Returns the variant names of `T`, taken from serde's error for an unknown variant.
fn kinds<T: core::fmt::Debug + serde::de::DeserializeOwned>() -> Vec<String> {
    let error = serde_json::from_str::<T>(r#""?""#).expect_err("the variant does not exist").to_string();
    error.split('`').skip(3).step_by(2).map(String::from).collect()
}
