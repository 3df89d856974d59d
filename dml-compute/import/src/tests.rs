//! Tests of LightGBM and XGBoost models. `expected.json` has what LightGBM 4.7 and XGBoost 3.2 compute for the
//! fixtures, which they trained on random data.

use std::collections::BTreeMap;

use serde::Deserialize;
use serde_json::{Value, json};

use crate::{
    InputKind, TreeModel, detect,
    forest::{Forest, Precision},
    model::Scorer,
    refusal,
    tree::{MAX_DEPTH, Node, Test, Tree, ZERO, float32_bound},
};

/// A model that predicts 1 if `a` is at most 0.5, and 2 otherwise.
const STUMP: &str = "tree\nversion=v4\nnum_tree_per_iteration=1\nmax_feature_idx=2\nobjective=regression\n\
    feature_names=a b c\nfeature_infos=none none none\n\nTree=0\nnum_leaves=2\nnum_cat=0\nsplit_feature=0\n\
    threshold=0.5\ndecision_type=2\nleft_child=-1\nright_child=-2\nleaf_value=1 2\nis_linear=0\n\nend of trees\n";

const ENSEMBLE: &str = "/learner/gradient_booster/gbtree/model";

fn fixture(name: &str) -> Vec<u8> {
    std::fs::read(format!("{}/../../fuzz/corpus/tree_model/{name}", env!("CARGO_MANIFEST_DIR"))).unwrap()
}

/// Returns an XGBoost model with one value replaced.
fn xgboost_with(pointer: &str, value: Value) -> String {
    let mut model: Value = serde_json::from_slice(&fixture("xgboost-dart.json")).unwrap();
    *model.pointer_mut(pointer).unwrap() = value;
    model.to_string()
}

fn parse(file: impl AsRef<[u8]>) -> TreeModel {
    TreeModel::parse(file.as_ref()).unwrap()
}

#[track_caller]
fn assert_refused(file: impl AsRef<[u8]>, reason: &str) {
    let error = TreeModel::parse(file.as_ref()).unwrap_err().to_string();
    assert!(error.contains(reason), "{error}");
}

#[test]
fn predictions_shap_values_and_importances_match_the_libraries() {
    #[derive(Deserialize)]
    struct Expected {
        cells: Vec<Option<String>>,
        predictions: Vec<f64>,
        shap: Vec<f64>,
        importance: Vec<f64>,
    }
    let cases: BTreeMap<String, Expected> = serde_json::from_str(include_str!("expected.json")).unwrap();
    for (name, expected) in cases {
        let model = parse(fixture(&name));
        assert_eq!(model.inputs()[0].name, model.stored_name("a b"));
        assert!(model.inputs()[1].encode(Some("unseen")).unwrap().is_nan());
        let cells = expected.cells.iter().zip(model.inputs().iter().cycle());
        let rows: Vec<_> = cells.map(|(cell, input)| input.encode(cell.as_deref()).unwrap()).collect();
        for (actual, expected) in [
            (model.predict(&rows), expected.predictions),
            (model.shap(&rows).unwrap(), expected.shap),
            (model.importance(), expected.importance),
        ] {
            assert_eq!(actual.len(), expected.len(), "{name}");
            for (actual, expected) in actual.iter().zip(expected) {
                assert!(
                    (actual - expected).abs() < 1e-5 * expected.abs().max(0.1),
                    "{name}: {actual} {expected}"
                );
            }
        }
        assert_eq!(model.predict(&rows.repeat(100)), model.predict(&rows).repeat(100), "{name}");
    }
}

#[test]
fn lightgbm_rules_for_missing_values_and_zeros() {
    let rows = [f64::NAN, 0.0, -ZERO, 0.5, 0.5_f64.next_up()].map(|value| [value; 3]);
    for (threshold, decision, expected) in [
        (0.5, 0, [1, 1, 1, 1, 2]),
        (0.5, 4, [2, 2, 2, 1, 2]),
        (0.5, 8, [2, 1, 1, 1, 2]),
        (-ZERO, 2, [2, 2, 2, 2, 2]),
        (-ZERO, 10, [1, 2, 2, 2, 2]),
    ] {
        let file = STUMP.replace("0.5\ndecision_type=2", &format!("{threshold}\ndecision_type={decision}"));
        assert_eq!(parse(file.replace('\n', "\r\n")).predict(rows.as_flattened()), expected.map(f64::from));
    }
}

#[test]
fn lightgbm_links() {
    for (objective, expected) in [
        ("regression sqrt", 4.0),
        ("tweedie", 7.389056),
        ("cross_entropy", 0.880797),
        ("cross_entropy_lambda", 2.126928),
        ("lambdarank", 2.0),
    ] {
        let model = parse(STUMP.replace("regression", objective));
        assert!((model.predict(&[1.0; 3])[0] - expected).abs() < 1e-6, "{objective}");
    }
}

#[test]
fn pandas_categories_are_matched_with_their_columns() {
    for (infos, lists, expected, warns) in [
        ("[0:1] -1:0:1 [0:1]", r#"[["x","y"]]"#, "number xy number", false),
        ("[0:1] -1:0:1 [0:1]", "null", "number codes number", true),
        ("[0:1] [0:2] -1:0:1", r#"[["l","m","h"],[5,6]]"#, "number lmh 56", true),
        ("-1:0:7 -1:0:1 [0.5:1]", r#"[["x","y"]]"#, "codes xy number", true),
        ("[0:1] [0:1] -1:0:1", r#"[["l","h"],["x","y"]]"#, "codes codes xy", true),
    ] {
        let model = parse(STUMP.replace("none none none", infos) + "pandas_categorical:" + lists);
        let kinds = model.inputs().iter().map(|input| match &input.kind {
            InputKind::Categories(categories) => categories.values().concat(),
            InputKind::Codes => "codes".into(),
            InputKind::Numeric | InputKind::Hashed(_) => "number".into(),
        });
        assert_eq!(kinds.collect::<Vec<_>>().join(" "), expected);
        assert_eq!(expected.contains("codes") || !model.warnings().is_empty(), warns, "{infos}");
    }
    assert_refused(format!("{STUMP}pandas_categorical:[[1],[1],[1],[1]]"), "cannot be matched");
}

#[test]
fn unreliable_xgboost_categories_become_codes() {
    // This is how XGBoost saves the categories "éa" and "b".
    let encoding = json!({"offsets": [0, 2, 3], "values": [-61, -87, 97]});
    let model = parse(xgboost_with(&format!("{ENSEMBLE}/cats/enc/1"), encoding));
    assert!(model.warnings()[0].contains("non-ASCII"));
    assert!(model.inputs()[1].encode(Some("b")).unwrap_err().to_string().contains("integer codes"));
}

#[test]
fn xgboost_categories_may_be_utf8_bytes() {
    // This is how XGBoost 3.5 saves the categories "éa" and "b".
    let encoding = json!({"offsets": [0, 3, 4], "utf8_bytes": [195, 169, 97, 98]});
    let mut file: Value =
        serde_json::from_str(&xgboost_with(&format!("{ENSEMBLE}/cats/enc/1"), encoding)).unwrap();
    file["version"] = json!([3, 5, 1]);
    let model = parse(file.to_string());
    let codes = ["éa", "b"].map(|name| model.inputs()[1].encode(Some(name)).unwrap());
    assert_eq!(codes, [0.0, 1.0]);
}

#[test]
fn xgboost_json_may_have_non_finite_numbers() {
    let file = String::from_utf8(fixture("xgboost-dart.json")).unwrap();
    assert!(file.contains("1E-45"), "the unused threshold of a categorical split");
    let model = parse(file.replace("1E-45", "NaN").replace("a b", r#"\"NaN"#));
    assert_eq!(model.inputs()[0].name, "\"NaN");
    assert_eq!(model.predict(&[1.0; 3]), parse(file).predict(&[1.0; 3]));
}

#[test]
fn float32_bounds_are_tight() {
    for threshold in
        [0.0, -0.0, 0.1, 1.0, 1_f32.next_up(), -3.3, 1e-45, f32::MAX, f32::MIN, f32::NEG_INFINITY]
    {
        let bound = float32_bound(threshold);
        assert!(bound as f32 <= threshold && bound.next_up() as f32 > threshold, "{threshold}");
    }
}

#[test]
fn unsupported_models_are_refused_by_name() {
    assert_refused(STUMP.replace("is_linear=0", "is_linear=1"), "linear trees");
    assert_refused(STUMP.replace("regression", "novel"), "objective \"novel\"");
    assert_refused(STUMP.replace("v4", "v5"), "format \"v5\"");
    for (pointer, value, reason) in [
        ("/learner/gradient_booster", json!({"name": "gblinear", "model": {"weights": [1]}}), "gblinear"),
        ("/learner/learner_model_param/num_target", json!("2"), "several targets"),
        ("/learner/objective/name", json!("novel"), "objective \"novel\""),
        ("/learner/attributes", json!({"scikit_learn": r#"{"missing": -9}"#}), "missing=-9"),
        (&format!("{ENSEMBLE}/trees/0/tree_param/size_leaf_vector"), json!("3"), "multi_output_tree"),
    ] {
        assert_refused(xgboost_with(pointer, value), reason);
    }
    assert_refused(b"\x80\x04\x95", "pickle");
    assert_refused(b"binf\0\0", "old binary format");
    assert_refused(r#"[{"nodeid": 0}]"#, "dump_model");
    assert_refused(r#"{"name": "tree", "max_feature_idx": 1}"#, "dump_model");
    assert!(parse(STUMP).shap(&[0.0; 3]).unwrap_err().to_string().contains("training weights"));
    for table in ["tree\noak\n", r#"{"learner": "Ann"}"#, "x,y\n1,2\n", ""] {
        assert_eq!((detect(table.as_bytes()), refusal(table.as_bytes())), (None, None));
    }
}

#[test]
fn truncated_files_are_refused() {
    for name in ["lightgbm-binary.txt", "xgboost-dart.json", "xgboost-multiclass.ubj"] {
        let file = fixture(name);
        for length in (32..file.len() - 1).step_by(7) {
            let start = &file[..length];
            let text = start.trim_ascii_end();
            if text.ends_with(b"end of trees") || text.ends_with(b"end of parameters") {
                // A complete file can also end here.
                assert!(parse(start).inputs().iter().any(|input| matches!(input.kind, InputKind::Codes)));
            } else {
                assert_refused(start, "truncated");
            }
        }
    }
}

#[test]
fn malformed_trees_are_refused() {
    assert_refused(STUMP.replace("left_child=-1", "left_child=0"), "in tree 0, node 0 is in a cycle");
    assert_refused(STUMP.replace("left_child=-1", "left_child=1"), "does not exist");
    assert_refused(STUMP.replace("split_feature=0", "split_feature=3"), "uses a feature");
    assert_refused(STUMP.replace("=1 2", "=1 nan"), "the value NaN");
    assert_refused(xgboost_with(&format!("{ENSEMBLE}/trees/1/left_children/0"), json!(0)), "cycle");
    assert_refused(xgboost_with(&format!("{ENSEMBLE}/tree_info/0"), json!(1)), "an output");
}

#[test]
fn the_columns_that_a_small_file_states_are_reserved_before_they_are_created() {
    use dml_memory_limit::meter::{Demand, Meter};
    let reserve = |demand: Demand| {
        if demand.data > 400 << 20 { Err(std::io::Error::other("no memory")) } else { Ok(()) }
    };
    Meter::run(Box::new(reserve), || {
        parse(STUMP);
        assert_refused(STUMP.replace("idx=2", "idx=1048575"), "no memory");
        assert_refused(
            xgboost_with("/learner/learner_model_param/num_feature", json!("1048576")),
            "no memory",
        );
    });
}

#[test]
fn sizes_and_depths_are_limited() {
    assert_refused(STUMP.replace("num_leaves=2", "num_leaves=4000000000"), "nodes, which is the limit");
    assert_refused(STUMP.replace("idx=2", "idx=4000000000"), "features, which is the limit");
    assert_refused(xgboost_with("/learner/learner_model_param/num_class", json!("5000")), "classes, which");
    for start in [r#"{"learner":{"attributes":"#, "{i\x07learner{i\x01a"] {
        assert_refused(start.to_owned() + &"[".repeat(100_000), "levels of nesting");
    }
    assert_refused(b"{i\x07learner{i\x01a[$Z#l\x7f\0\0\0", "array of constants");
    let chain = |depth: usize| {
        Tree::new(2 * depth + 1, 0, |index| {
            Ok(random_node(index, (index < depth).then_some([index + 1, depth + 1 + index])))
        })
    };
    assert_eq!(chain(MAX_DEPTH).unwrap().depth, MAX_DEPTH);
    assert!(chain(MAX_DEPTH + 1).unwrap_err().to_string().contains("levels in a tree"));
}

fn random(seed: usize, limit: usize) -> usize {
    let mixed = (seed as u64 + 1).wrapping_mul(0x9E37_79B9_7F4A_7C15);
    ((mixed ^ (mixed >> 29)).wrapping_mul(0xBF58_476D_1CE4_E5B9) >> 33) as usize % limit
}

fn random_node(seed: usize, children: Option<[usize; 2]>) -> Node {
    let value = random(seed, 601) as f64;
    let Some(children) = children else {
        return Node::Leaf { value: (value as f32 / 7.0).into(), cover: 1.0 };
    };
    let test = match random(seed, 3) {
        0 => Test::AtMost(value),
        1 => Test::NonzeroAtMost(value),
        _ => Test::OneOf((0..500).filter(|code| random(seed + *code as usize, 2) == 0).collect()),
    };
    Node::Split {
        feature: random(seed, 5),
        test,
        missing_left: random(seed, 2) == 0,
        children,
        gain: 1.0,
        cover: 1.0,
    }
}

#[test]
fn every_fast_path_equals_plain_traversal() {
    let tree = |(seed, splits): (usize, usize)| {
        let children = |index: usize| (index < splits).then_some([2 * index + 1, 2 * index + 2]);
        Tree::new(2 * splits + 1, seed / 9, |index| Ok(random_node(seed * 100_000 + index, children(index))))
            .unwrap()
    };
    let trees: Vec<_> =
        [0, 1, 30, 255, 256, 7, 900, 6000, 62, 5, 600].into_iter().enumerate().map(tree).collect();
    let special = [f64::NAN, 0.0, -0.5, f64::INFINITY, f64::NEG_INFINITY];
    let value = |seed| special.get(random(seed, 30)).copied().unwrap_or(random(seed, 601) as f64);
    for precision in [Precision::Single, Precision::Double] {
        let forest = Forest::new(trees.clone(), 5, vec![0.5, -1.0], precision).unwrap();
        for count in [0, 1, 11, 12, 301] {
            let rows: Vec<_> = (0..5 * count).map(value).collect();
            let mut fast = vec![0.0; 2 * count];
            let mut plain = fast.clone();
            forest.raw_scores(&rows, &mut fast);
            forest.traverse(&rows, &mut plain);
            assert_eq!(fast, plain);
        }
    }
}
