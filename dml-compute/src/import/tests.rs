//! The fixtures hold a LightGBM model with the pandas categories 30, 10 and 20, and LightGBM's own predictions.

use std::{
    io::{Cursor, Write},
    sync::Arc,
};

use arrow_array::{ArrayRef, Float64Array, RecordBatch, cast::AsArray, types::Float64Type};
use arrow_ipc::writer::StreamWriter;
use serde_json::{Value, json};
use zip::{ZipWriter, write::SimpleFileOptions};

use super::{protobuf::field, *};
use crate::{
    Registry,
    table::{Limits, ReadOptions, RowDecoder, prepend_columns, read_rows},
};

const BOOSTER: &str = include_str!("fixtures/mlflow/model.lgb");
const MANIFEST: &str = include_str!("fixtures/mlflow/MLmodel");
const STORED: &[u8] = include_bytes!("fixtures/imported-6.dml");

fn import(file: impl Into<Vec<u8>>, spec: Value) -> Result<Imported, ImportError> {
    from_bytes(file.into(), spec.as_object().unwrap())
}

fn archive(files: &[(&str, &str)]) -> Vec<u8> {
    let mut zip = ZipWriter::new(Cursor::new(Vec::new()));
    for (name, content) in files {
        zip.start_file(*name, SimpleFileOptions::default()).unwrap();
        zip.write_all(content.as_bytes()).unwrap();
    }
    zip.finish().unwrap().into_inner()
}

fn rows() -> RecordBatch {
    read_rows(&include_bytes!("fixtures/rows.csv")[..], &Limits::default()).unwrap()
}

fn floats(batch: &RecordBatch, name: &str) -> Vec<f64> {
    batch[name].as_primitive::<Float64Type>().values().to_vec()
}

fn assert_close(found: &[f64], column: &str) {
    let expected = floats(&rows(), column);
    assert_eq!(found.len(), expected.len());
    assert!(found.iter().zip(&expected).all(|(a, b)| (a - b).abs() < 1e-9), "{found:?} != {expected:?}");
}

#[test]
fn a_stored_model_predicts_and_explains_as_lightgbm_does() {
    let model = Model::from_bytes(STORED).unwrap();
    let predictor = model.predictor(&Registry::default()).unwrap();
    assert_close(&floats(&predictor.predict(&rows()).unwrap(), "probability_yes"), "expected");
    assert_close(&predictor.explain(&rows()).unwrap().contributions.column(1).to_vec(), "expected_plan");
    assert_eq!(predictor.evaluate([Ok(rows())]).unwrap().rows, 5);
}

#[test]
fn every_carrier_gives_the_stored_bytes() {
    let labels = json!({"labels": ["no", "yes"], "default_output": "labels"});
    let whole = json!({"labels": ["no", "yes"], "target": "churn", "columns": ["age years", "plan"]});
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("src/import/fixtures/mlflow");
    let mlflow = [("m/MLmodel", MANIFEST), ("m/metadata/MLmodel", MANIFEST), ("m/model.lgb", BOOSTER)];
    for imported in [
        from_path(&directory, labels.as_object().unwrap()),
        import(archive(&mlflow), labels),
        import(archive(&[("a", BOOSTER), ("dml.spec.json", whole.to_string().as_str())]), json!({})),
        import(BOOSTER, whole),
    ] {
        assert_eq!(imported.unwrap().to_bytes(), STORED);
    }
    let booster = import(archive(&mlflow), json!({})).unwrap().into_model().unwrap();
    assert_eq!(super::LibraryOutput::of(&booster), Some(super::LibraryOutput::Probability));
}

#[test]
fn declarations_supply_what_the_file_lacks() {
    let coded = BOOSTER.replace("[[30, 10, 20]]", "null");
    let warns = |imported: &Imported, code: &str| imported.notes.iter().any(|note| note.code == code);
    let bare = import(coded.as_str(), json!({})).unwrap();
    assert!(warns(&bare, "category-codes") && warns(&bare, "numbered-classes"));

    let predict = |missing: Option<f64>| {
        let spec = json!({"columns": ["age years", "plan"], "categories": {"plan": ["30", "10", "20"]}, "missing": missing});
        let declared = import(coded.as_str(), spec).unwrap();
        assert!(!warns(&declared, "category-codes"));
        floats(
            &declared.into_model().unwrap().predict(&Registry::default(), &rows()).unwrap(),
            "probability_1",
        )
    };
    assert_close(&predict(None), "expected");
    // Only its age of 55 makes this row positive.
    assert!(predict(Some(55.0))[2] < 0.5);
}

/// Returns whether each row of a file is positive. With plan 10, those are the ages above 50.5.
fn positives(model: &Model, file: &[u8]) -> Vec<bool> {
    let (rows, _) = model.reader(ReadOptions::default()).read_batch(file, 1 << 20).unwrap();
    let predicted = model.predict(&Registry::default(), &rows).unwrap();
    floats(&predicted, "probability_1").into_iter().map(|probability| probability > 0.5).collect()
}

#[test]
fn the_original_column_names_need_no_declaration() {
    let model = import(BOOSTER, json!({"types": {"age years": "long"}})).unwrap().into_model().unwrap();
    assert_close(
        &floats(&model.predict(&Registry::default(), &rows()).unwrap(), "probability_1"),
        "expected",
    );
    assert_eq!(positives(&model, b"plan,age years\n10,55\n10,30\n"), [true, false]);
    let row = serde_json::from_value(json!({"age years": 55, "plan": 10})).unwrap();
    let decoded =
        RowDecoder::new(model.signature(), ReadOptions::default()).decode_json(&[row], &[]).unwrap();
    assert_eq!(floats(&decoded.rows, "age_years"), [55.0]);
}

#[test]
fn a_name_with_surrounding_spaces_is_explained() {
    let padded = BOOSTER.replace("age_years", "_age_years");
    let model = import(padded.as_str(), json!({})).unwrap().into_model().unwrap();
    for (name, has_hint) in [("age years", true), ("height", false)] {
        let message = model.find_inputs(&["plan", name]).unwrap_err().to_string();
        assert_eq!(message.contains("`columns`"), has_hint, "{message}");
    }
    let declared = import(padded, json!({"columns": [" age years", "plan"]})).unwrap().into_model().unwrap();
    assert_eq!(positives(&declared, b"plan, age years\n10,55\n10,30\n"), [true, false]);
}

#[test]
fn an_infinity_is_not_a_missing_value() {
    let model = import(BOOSTER, json!({})).unwrap().into_model().unwrap();
    assert_eq!(positives(&model, b"age years,plan\ninf,10\n-inf,10\n,10\n"), [true, false, false]);

    let column = |values: [f64; 3]| -> ArrayRef { Arc::new(Float64Array::from(values.to_vec())) };
    let ages = column([f64::INFINITY, f64::NEG_INFINITY, f64::NAN]);
    let batch = RecordBatch::try_from_iter([("age years", ages), ("plan", column([10.0; 3]))]).unwrap();
    let mut writer = StreamWriter::try_new(Vec::new(), &batch.schema()).unwrap();
    writer.write(&batch).unwrap();
    assert_eq!(positives(&model, &writer.into_inner().unwrap()), [true, false, false]);
}

#[test]
fn a_kept_feature_has_its_infinities() {
    let model = import(BOOSTER, json!({})).unwrap().into_model().unwrap();
    let file: &[u8] = b"age_years,plan\ninf,10\n-inf,10\n1.7976931348623157e308,10\n";
    let (rows, _) = model.reader(ReadOptions::default()).read_batch(file, 1 << 20).unwrap();
    let predicted = model.predict(&Registry::default(), &rows).unwrap();
    let kept = prepend_columns(&[rows], &["age_years".into()], &predicted).unwrap();
    assert_eq!(floats(&kept, "age_years"), [f64::INFINITY, f64::NEG_INFINITY, f64::MAX]);
}

#[test]
fn the_types_of_a_signature_apply() {
    let with_type = |from: &str, to: &str, booster: &str| {
        import(
            archive(&[("MLmodel", MANIFEST.replace(from, to).as_str()), ("model.lgb", booster)]),
            json!({}),
        )
    };
    for (name, is_above) in [("double", true), ("float", false)] {
        let model = Model::from_bytes(&with_type("double", name, BOOSTER).unwrap().to_bytes()).unwrap();
        assert_eq!(positives(&model, b"age years,plan\n50.5000001,10\n"), [is_above]);
    }
    assert!(with_type("double", "datetime", BOOSTER).unwrap_err().to_string().contains("takes numbers"));
    let coded = BOOSTER.replace("[[30, 10, 20]]", "null");
    assert!(
        with_type("long", "string", &coded).unwrap_err().to_string().contains("declare its `categories`")
    );
}

#[test]
fn xgboost_warns_until_its_missing_value_is_declared() {
    let file = include_str!("../../../fuzz/corpus/tree_model/xgboost-dart.json");
    for (spec, warns) in
        [(json!({}), true), (json!({"missing": null}), false), (json!({"missing": 0}), false)]
    {
        let notes = import(file, spec).unwrap().notes;
        assert_eq!(notes.iter().any(|note| note.message.contains("sparse matrix")), warns);
    }
}

#[test]
fn contradictory_declarations_are_refused() {
    for (spec, expected) in [
        (json!({"columns": ["plan", "age years"]}), "order of training"),
        (json!({"columns": ["a"]}), "the model takes 2"),
        (json!({"labels": ["a", "b", "c"]}), "2 classes"),
        (json!({"labels": ["a", "a"]}), "twice"),
        (json!({"categories": {"plan": ["10", "20", "30"]}}), "other categories"),
        (json!({"categories": {"city": "codes"}}), "not one of its columns"),
        (json!({"target": "plan"}), "one of its input columns"),
        (json!({"softmax": true}), "unknown field"),
    ] {
        let message = import(BOOSTER, spec).unwrap_err().to_string();
        assert!(message.contains(expected), "{message}");
    }
}

#[test]
fn other_mlflow_models_are_python_code() {
    for manifest in [MANIFEST.replace("model.lgb", "model.pkl"), MANIFEST.replace("lightgbm:", "sklearn:")] {
        let imported =
            import(archive(&[("MLmodel", &manifest), ("model.pkl", "opaque")]), json!({})).unwrap();
        assert!(matches!(imported.content, Content::Python(_)));
    }
}

#[test]
fn unusable_mlflow_models_are_refused() {
    let without_python = MANIFEST.replace("python_function:", "other:");
    for (manifest, expected) in [
        (without_python.replace("model.lgb", "model.pkl"), "never loads pickles"),
        (without_python.replace("lightgbm:", "sklearn:"), "flavors sklearn, other"),
        (MANIFEST.replace("model.lgb", "../model.lgb"), "has no file"),
        ("- ".repeat(100), "32 levels"),
        (format!("[&a [1], {}]", "*a , ".repeat(100)), "aliases"),
        (String::new(), "MLmodel is invalid"),
    ] {
        let file = archive(&[("MLmodel", manifest.as_str()), ("model.lgb", BOOSTER)]);
        assert!(import(&file[..file.len() / 2], json!({})).is_err());
        let message = import(file, json!({})).unwrap_err().to_string();
        assert!(message.contains(expected), "{message}");
    }
}

#[test]
fn external_weights_must_lie_within_their_file() {
    let model = |tensor: &[u8]| field(7, &field(5, tensor));
    let entry =
        |key: &str, value: &str| field(13, &[field(1, key.as_bytes()), field(2, value.as_bytes())].concat());
    let embed = |length: &str| {
        let tensor = [entry("location", "w"), entry("offset", "1"), entry("length", length)].concat();
        onnx::embed_weights(&model(&tensor), &mut |_: &str| Ok(b"abcd".to_vec()))
    };
    assert_eq!(embed("2").unwrap(), model(&field(9, b"bc")));
    assert!(embed("4").is_err());
}
