use alloc::{collections::BTreeMap, string::String, vec};

use proptest::prelude::*;
use serde_json::{Value, json};

use super::{Expression, Type};

fn scope() -> BTreeMap<String, Value> {
    let scope = json!({
        "a": {"state": "succeeded", "rows": 3, "metrics": {"auc": 0.75}},
        "b": {"state": "skipped"},
        "each": {"model": ["x", "y", "z"], "metrics": [{"auc": 0.5}, {"auc": 0.9}, {"auc": 0.9}]},
    });
    serde_json::from_value(scope).unwrap()
}

#[test]
fn expressions_have_the_usual_precedence_and_meaning() {
    let cases = [
        ("1 + 2 * 3 - -1", json!(8)),
        ("(1 + 2) / 2", json!(1.5)),
        ("10 - 3 - 2", json!(5)),
        ("a.metrics.auc > 7.4e-1 and a.rows == 3.0", json!(true)),
        ("not a.rows > 5 && !false", json!(true)),
        ("true or false and false", json!(true)),
        ("b.state == 'succeeded' and b.rows > 0", json!(false)),
        ("b.rows ?? a.rows", json!(3)),
        ("b.rows ?? 0 > 1", json!(false)),
        ("each.model[argmax(each.metrics.auc)]", json!("y")),
        ("[min(each.metrics.auc), len(each.model), len(\"año\")]", json!([0.5, 3, 3])),
        ("a['metrics']['auc']", json!(0.75)),
    ];
    for (source, expected) in cases {
        assert_eq!(source.parse::<Expression>().unwrap().evaluate(&scope()), Ok(expected), "{source}");
    }
}

#[test]
fn errors_have_a_position_and_a_reason() {
    let mut types: BTreeMap<String, Type> =
        scope().iter().map(|(name, value)| (name.clone(), Type::of(value))).collect();
    types.insert("state".into(), Type::OneOf(vec!["failed".into()]));
    let cases = [
        ("a.rows = 3", 7, "write == to compare"),
        ("a.rows > 'x", 9, "no end"),
        ("${a.rows}", 0, "without ${"),
        ("a.row > 1", 2, "it has metrics, rows, state"),
        ("a.rows > 'x'", 7, "cannot compare an integer with a string"),
        ("a.rows and true", 2, "a.rows is an integer"),
        ("state == 'fail'", 9, "never 'fail'"),
    ];
    for (source, offset, reason) in cases {
        let error = source.parse::<Expression>().and_then(|parsed| parsed.check(&types)).unwrap_err();
        assert!(error.offset == offset && error.message.contains(reason), "{source}: {error:?}");
    }
    let cases =
        [("b.rows", "state of b is skipped"), ("1 / 0", "division by zero"), ("max([])", "no values")];
    for (source, reason) in cases {
        let error = source.parse::<Expression>().unwrap().evaluate(&scope()).unwrap_err();
        assert!(error.message.contains(reason), "{source}: {error:?}");
    }
}

#[test]
fn deep_nesting_is_rejected() {
    for unit in ["(", "[", "-", "!", "1+", "a."] {
        let error = unit.repeat(2000).parse::<Expression>().unwrap_err();
        assert!(error.message.contains("128 terms"), "{unit}: {error:?}");
    }
}

proptest! {
    #[test]
    fn errors_point_into_the_source(source in r#"(a|each|\.rows|\.model|[-+*/()\[\],'"<>=!?.e ñ019]|max|and){0,12}"#) {
        if let Err(error) = source.parse::<Expression>().and_then(|parsed| parsed.evaluate(&scope())) {
            prop_assert!(source.is_char_boundary(error.offset));
        }
    }
}

#[test]
fn null_tests_of_an_output_are_found() {
    for (source, expected) in [
        ("a.dataset != null", true),
        ("b.ok and not (null == a['dataset'])", true),
        ("b.dataset ?? a.dataset[0] ?? 'old'", true),
        ("b.dataset ?? a.dataset", false),
        ("a.dataset != b.dataset", false),
        ("(a.rows ?? 0) > 0 and a['error'] == null", false),
    ] {
        assert_eq!(
            source.parse::<Expression>().unwrap().tests_for_null("a", "dataset"),
            expected,
            "{source}"
        );
    }
}
