//! Tests against CatBoost's answers, which `tests/import/catboost_fixtures.py` records, and against damaged files.

use serde_json::{Value, json};

use super::{
    flatbuffer::Buffer,
    stored,
    trees::{Split, Tree},
};
use crate::{ImportError, TreeModel};

const FILES: [(&str, &[u8]); 4] = [
    ("symmetric", include_bytes!("fixtures/symmetric.cbm")),
    ("symmetric", include_bytes!("fixtures/symmetric.json")),
    ("lossguide", include_bytes!("fixtures/lossguide.cbm")),
    ("lossguide", include_bytes!("fixtures/lossguide.json")),
];

fn assert_close(actual: &[f64], expected: &Value, copies: usize) {
    let expected = serde_json::from_value::<Vec<f64>>(expected.clone()).unwrap().repeat(copies);
    assert_eq!(actual.len(), expected.len());
    assert!(
        actual.iter().zip(&expected).all(|(a, b)| (a - b).abs() < 1e-9),
        "{actual:?} is not {expected:?}"
    );
}

/// Parses a model with one split, after replacing the values at some JSON pointers.
fn stump(changes: &[(&str, Value)]) -> Result<TreeModel, ImportError> {
    let mut file = json!({
        "features_info": {"float_features": [{"feature_index": 0, "flat_feature_index": 0, "borders": [0.5]}]},
        "model_info": {"params": {"loss_function": {"type": "RMSE"}}, "class_params": null, "binclass_probability_threshold": null},
        "oblivious_trees": [{"splits": [{"split_index": 0}], "leaf_values": [1, 5], "leaf_weights": [3, 1]}],
        "scale_and_bias": [2, [10]],
        "trees": null,
    });
    for (pointer, value) in changes {
        *file.pointer_mut(pointer).unwrap() = value.clone();
    }
    TreeModel::parse(file.to_string().as_bytes())
}

#[test]
fn predictions_and_explanations_equal_catboosts() {
    let answers: Value = serde_json::from_str(include_str!("fixtures/answers.json")).unwrap();
    for (name, bytes) in FILES {
        let answers = &answers[name];
        let model = TreeModel::parse(bytes).unwrap();
        let rows: Vec<Vec<String>> = serde_json::from_value(answers["rows"].clone()).unwrap();
        let cells = rows.iter().flat_map(|row| row.iter().zip(model.inputs()));
        let rows: Vec<_> =
            cells.map(|(cell, input)| input.encode((!cell.is_empty()).then_some(cell)).unwrap()).collect();
        // Single rows, and a full block followed by a partial one.
        for copies in [1, 19] {
            assert_close(&model.predict(&rows.repeat(copies)), &answers["predictions"], copies);
            assert_close(&model.shap(&rows.repeat(copies)).unwrap(), &answers["shap"], copies);
        }
        let total: f64 = model.importance().iter().sum();
        let percentages: Vec<_> = model.importance().iter().map(|value| 100.0 * value / total).collect();
        assert_close(&percentages, &answers["importance"], 1);
        assert!(model.has_input_names());
        assert!(model.warnings()[0].contains(r#""city", "shop", "member""#));
    }
}

#[test]
fn inputs_are_rounded_to_float32_and_scores_are_scaled() {
    let model = stump(&[]).unwrap();
    assert_eq!(model.predict(&[0.5, 0.5 + 1e-9, 0.5 + 1e-7, f64::NAN]), [12.0, 12.0, 20.0, 12.0]);
    assert_eq!(model.shap(&[0.0, 1.0]).unwrap(), [-2.0, 14.0, 6.0, 14.0]);
    assert!(!model.has_input_names());
    let unweighted = stump(&[("/oblivious_trees/0/leaf_weights", json!([]))]).unwrap();
    assert!(unweighted.shap(&[0.0]).unwrap_err().to_string().contains("leaf weights"));
}

#[test]
fn every_number_of_borders_is_binned_alike() {
    for count in [2, 300, 65_535] {
        let borders = ("/features_info/float_features/0/borders", (1..=count).collect());
        let model = stump(&[borders, ("/oblivious_trees/0/splits/0/split_index", json!(count - 1))]).unwrap();
        let last = f64::from(count);
        assert_eq!(model.predict(&[0.0, last, last + 0.5, f64::NAN]), [12.0, 12.0, 20.0, 12.0]);
    }
}

#[test]
fn classes_keep_their_labels() {
    assert_eq!(TreeModel::parse(FILES[2].1).unwrap().classes().unwrap(), ["high", "low", "mid"]);
    for (names, positions, expected) in [
        (json!([false, true]), [0, 1], ["false", "true"]),
        (json!([0.100_000_001_5, 123_456_789]), [0, 1], ["0.1", "123456789"]),
        (json!(["1.0", "absent", "a"]), [0, 2], ["1.0", "a"]),
        (json!([]), [2, 4], ["2", "4"]),
    ] {
        let params = json!({"class_names": names, "class_to_label": positions});
        let model = stump(&[
            ("/model_info/params/loss_function/type", json!("Logloss")),
            ("/model_info/class_params", params),
        ]);
        assert_eq!(model.unwrap().classes().unwrap(), expected);
    }
}

#[test]
fn text_and_embedding_features_are_refused_by_name() {
    let error = |bytes| TreeModel::parse(bytes).unwrap_err().to_string();
    assert!(error(include_bytes!("fixtures/text.cbm")).contains("CatBoost's text features"));
    assert!(error(include_bytes!("fixtures/embedding.cbm")).contains("CatBoost's embedding features"));
}

#[test]
fn json_that_lost_a_ctr_table_is_refused() {
    let mut trained: Value = serde_json::from_slice(FILES[1].1).unwrap();
    let mut summed = trained.clone();
    let mut continued = trained.clone();
    let ctrs =
        [1, 5].map(|count| json!({"ctr_type": "Borders", "target_binarization": {"border_count": count}}));
    trained["model_info"]["params"]["cat_feature_params"] = json!({"simple_ctrs": ctrs});
    summed["model_info"] = json!({"loss_function": r#"{"type": "RMSE"}"#});
    continued["model_info"]["initModel:model_guid"] = json!("1");
    for file in [trained, summed, continued] {
        let error = TreeModel::parse(file.to_string().as_bytes()).unwrap_err();
        assert!(error.to_string().ends_with("save the model as .cbm"), "{error}");
    }
}

#[test]
fn errors_name_the_problem() {
    let split = json!({"split_index": 0});
    let chain = |depth| {
        (0..depth)
            .fold(json!({"value": 1}), |left, _| json!({"split": split, "left": left, "right": {"value": 2}}))
    };
    for (pointer, value, expected) in [
        ("/model_info/params/loss_function/type", json!("YetiRank"), "loss function \"YetiRank\""),
        ("/model_info/params/loss_function/type", json!("MultiClass"), "number of outputs"),
        ("/model_info/params", json!({}), "names no loss function"),
        ("/model_info/binclass_probability_threshold", json!("0.7"), "probability threshold"),
        ("/features_info/float_features/0/flat_feature_index", json!(3), "drop_unused_features"),
        ("/oblivious_trees/0/splits/0/split_index", json!(1), "split 1 does not exist"),
        ("/oblivious_trees/0/splits", json!(vec![&split; 17]), "more than 16 levels"),
        ("/oblivious_trees/0/leaf_values", json!([1, 2, 3]), "number of leaf values"),
        ("/oblivious_trees/0/leaf_values", json!(vec![0; 10_000]), "more than 4096 outputs"),
        ("/trees", json!([chain(65)]), "more than 64 levels"),
        ("/trees", json!([chain(130)]), "recursion limit"),
    ] {
        let error = stump(&[(pointer, value)]).unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
    }
}

#[test]
fn cycles_and_shared_nodes_are_refused() {
    for children in [[0, 1], [1, 1]] {
        let nodes = vec![
            stored::Node::Split { split: 0, children },
            stored::Node::Leaf { values: vec![1.0], weight: 1.0 },
        ];
        let error = Tree::new(stored::Tree::NonSymmetric(nodes), &[Split::default()], 1).unwrap_err();
        assert!(error.to_string().contains("cycle"), "{error}");
    }
}

#[test]
fn a_shared_vector_cannot_multiply_a_files_size() {
    let buffer = Buffer::new(&FILES[0].1[8..]);
    let root = buffer.root().unwrap();
    assert_eq!(
        (0..10_000).find_map(|_| root.string(0).err()),
        Some(ImportError::corrupt("its arrays overlap"))
    );
}

#[test]
fn truncated_files_are_refused() {
    for (name, bytes) in FILES {
        for length in (32..bytes.len()).rev().step_by(37) {
            let error = TreeModel::parse(&bytes[..length]).unwrap_err();
            assert!(matches!(error, ImportError::Corrupt(_)), "{name} at {length}: {error}");
        }
    }
}

#[test]
fn damaged_files_cause_no_panic() {
    for (_, bytes) in FILES {
        for at in (0..bytes.len()).step_by(if bytes[0] == b'{' { 23 } else { 4 }) {
            let mut damaged = bytes.to_vec();
            damaged[at] ^= [1, 4, 0xff][at % 3];
            let Ok(model) = TreeModel::parse(&damaged) else { continue };
            let row: Vec<_> = model.inputs().iter().map(|input| input.encode(Some("1")).unwrap()).collect();
            assert!(!model.predict(&row).is_empty());
            assert_eq!(model.importance().len(), row.len());
            drop(model.shap(&row));
        }
    }
}
