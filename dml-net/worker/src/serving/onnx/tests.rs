//! Tests of the conversions around a run, which need no ONNX Runtime. `tests/onnx` runs real models.

use dml_compute::table::{Limits, read_rows, to_json_rows};
use dml_net_protocol::tensor::ElementType::{Bytes as Strings, Fp32, Int32, Int64, Uint8};
use serde_json::{Value, json};

use super::{
    batch::{Concatenation, split},
    wire::{ModelDescription, Resize},
    *,
};

type Specs<'a> = &'a [(&'a str, ElementType, &'a [i64])];

const FEATURES: Specs = &[("x", Fp32, &[-1, 2])];
const PIXELS: Specs = &[("x", Fp32, &[-1, 3, 224, 224])];
const SCORES: Specs = &[("y", Fp32, &[-1, 3])];
const LABEL_AND_SCORES: Specs = &[("label", Int64, &[-1]), ("y", Fp32, &[-1, 3])];

fn signature(inputs: Specs, outputs: Specs, declaration: Value) -> Result<Signature, String> {
    let specs = |specs: Specs| {
        specs
            .iter()
            .map(|(name, datatype, shape)| TensorSpec::new(*name, *datatype, shape.to_vec()))
            .collect()
    };
    Signature::new(ModelDescription {
        inputs: specs(inputs),
        outputs: specs(outputs),
        classes: None,
        probabilities: vec!["y".into()],
        metadata: [(Declaration::KEY.into(), vec![declaration.to_string()])].into(),
    })
}

fn table(csv: &str) -> RecordBatch {
    read_rows(csv.as_bytes(), &Limits::default()).unwrap()
}

fn floats(name: &str, shape: &[usize], values: &[f32]) -> Tensor {
    let data: Vec<u8> = values.iter().flat_map(|value| value.to_le_bytes()).collect();
    Tensor::new(name, Fp32, shape.into(), data.into()).unwrap()
}

fn integer(name: &str, value: i64) -> Tensor {
    Tensor::new(name, Int64, vec![1], value.to_le_bytes().to_vec().into()).unwrap()
}

/// Returns the predictions for the outputs of one query.
fn predicted(outputs: Specs, declaration: Value, tensors: &[Tensor]) -> Value {
    let table = signature(FEATURES, outputs, declaration).unwrap().predictions.table(tensors, 1).unwrap();
    to_json_rows(&table).remove(0).into()
}

#[test]
fn declared_columns_are_selected_by_name_and_others_by_position() {
    let rows = table("b,a\n1,2.5\n3,\n");
    let named = signature(FEATURES, SCORES, json!({"columns": ["a", "b"]})).unwrap();
    assert_eq!(named.tensors(&rows).unwrap(), [floats("x", &[2, 2], &[2.5, 1.0, f32::NAN, 3.0])]);

    let positional = signature(FEATURES, SCORES, json!({})).unwrap();
    assert_eq!(positional.tensors(&rows).unwrap(), [floats("x", &[2, 2], &[1.0, 2.5, 3.0, f32::NAN])]);
    let problem = positional.tensors(&table("a,b,c\n1,2,3\n")).unwrap_err();
    assert!(problem.detail.starts_with("the model takes 2 columns by position"), "{problem}");
}

#[test]
fn a_value_that_does_not_fit_is_reported_with_its_row_and_column() {
    let inputs: Specs = &[("n", Int32, &[-1, 1]), ("x", Fp32, &[-1]), ("s", Strings, &[-1, 1])];
    let model = signature(inputs, SCORES, json!({})).unwrap();
    for (row, column) in
        [(",1,a", "n"), ("3000000000,1,a", "n"), ("1.5,1,a", "n"), ("1,1e300,a", "x"), ("1,one,a", "x")]
    {
        let problem = model.tensors(&table(&format!("n,x,s\n1,1,a\n{row}\n"))).unwrap_err();
        assert_eq!(
            (problem.status, problem.row, problem.column.as_deref()),
            (422, Some(2), Some(column)),
            "{row}"
        );
    }
}

#[test]
fn tensors_must_have_the_names_types_and_shapes_of_the_inputs() {
    let model = signature(FEATURES, SCORES, json!({})).unwrap();
    let valid = floats("x", &[1, 2], &[0.0; 2]);
    assert_eq!(model.check(std::slice::from_ref(&valid)), Ok(()));
    for (tensors, message) in [
        (vec![], "input 'x' is missing"),
        (vec![valid.clone(), valid], "input 'x' is given twice"),
        (vec![floats("z", &[1, 2], &[0.0; 2])], "the model has no input 'z': its inputs are 'x'"),
        (vec![integer("x", 1)], "input 'x' must be FP32, not INT64"),
        (vec![floats("x", &[2], &[0.0; 2])], "input 'x' must have the shape [-1, 2]"),
        (vec![floats("x", &[2, 1], &[0.0; 2])], "input 'x' must have the shape [-1, 2]"),
    ] {
        let problem = model.check(&tensors).unwrap_err();
        assert!(problem.status == 422 && problem.detail.starts_with(message), "{problem}");
    }
}

#[test]
fn outputs_become_prediction_columns() {
    let scores = [floats("y", &[1, 3], &[0.25, 0.5, 0.25])];
    assert_eq!(
        predicted(SCORES, json!({}), &scores),
        json!({"prediction_0": 0.25, "prediction_1": 0.5, "prediction_2": 0.25})
    );
    assert_eq!(
        predicted(SCORES, json!({"labels": ["crane", "owl", "crane"]}), &scores),
        json!({"prediction": "owl", "probability_crane": 0.25, "probability_owl": 0.5, "probability_crane_": 0.25})
    );
    assert_eq!(
        predicted(SCORES, json!({"top_k": 2}), &scores),
        json!({"prediction": "1", "top_1": "1", "top_1_probability": 0.5, "top_2": "0", "top_2_probability": 0.25})
    );
    // The model's own label wins over the highest score, because it may apply a threshold.
    let outputs = [integer("label", 2), scores[0].clone()];
    assert_eq!(predicted(LABEL_AND_SCORES, json!({"labels": ["a", "b", "c"]}), &outputs)["prediction"], "c");
}

#[test]
fn scores_are_probabilities_only_if_the_graph_or_the_declaration_says_so() {
    let margins: Specs = &[("label", Int64, &[-1]), ("margins", Fp32, &[-1, 2])];
    let outputs = [integer("label", 1), floats("margins", &[1, 2], &[0.25, 0.75])];
    let row = |declaration| predicted(margins, declaration, &outputs);
    assert_eq!(row(json!({})), json!({"prediction": "1", "score_0": 0.25, "score_1": 0.75}));
    assert_eq!(row(json!({"top_k": 1})), json!({"prediction": "1", "top_1": "1", "top_1_score": 0.75}));
    assert_eq!(row(json!({"probabilities": true}))["probability_1"], 0.75);
    assert!(row(json!({"softmax": true}))["probability_1"].is_number());

    let declaration = json!({"labels": ["no", "yes"], "probabilities": false});
    let single = predicted(&[("y", Fp32, &[-1, 1])], declaration, &[floats("y", &[1, 1], &[3.0])]);
    assert_eq!(single, json!({"prediction": "yes", "score_yes": 3.0}));
}

#[test]
fn a_single_score_is_a_value_unless_labels_are_declared() {
    let one: Specs = &[("y", Fp32, &[-1, 1])];
    let score = |value| [floats("y", &[1, 1], &[value])];
    assert_eq!(predicted(one, json!({}), &score(0.75)), json!({"prediction": 0.75}));
    assert_eq!(predicted(one, json!({}), &score(f32::INFINITY)), json!({"prediction": null}));
    assert_eq!(
        predicted(one, json!({"labels": ["no", "yes"]}), &score(0.75)),
        json!({"prediction": "yes", "probability_no": 0.25, "probability_yes": 0.75})
    );
    assert_eq!(predicted(one, json!({"softmax": true}), &score(0.0))["probability_1"], 0.5);
}

#[test]
fn a_declared_threshold_decides_the_labels_of_tables_and_tensors() {
    let mut declaration =
        json!({"columns": ["a", "b"], "labels": ["fraud", "legit"], "positive": "fraud", "threshold": 0.25});
    let with_label: Specs = &[("label", Int64, &[-1]), ("y", Fp32, &[-1, 2])];
    let model = signature(FEATURES, with_label, declaration.clone()).unwrap();
    let rule = model.tabular.as_ref().unwrap().threshold().unwrap();
    assert_eq!((rule.positive, rule.probability), (0, 0.25));
    for (fraud, position, label) in [(0.25, 0, "fraud"), (0.125, 1, "legit")] {
        let scores = floats("y", &[1, 2], &[fraud, 1.0 - fraud]);
        let outputs = model.predictions.relabel(vec![integer("label", 1), scores.clone()]).unwrap();
        assert_eq!(outputs, [integer("label", position), scores.clone()]);
        assert_eq!(predicted(with_label, declaration.clone(), &outputs)["prediction"], label);
        assert_eq!(predicted(&with_label[1..], declaration.clone(), &[scores])["prediction"], label);
    }

    declaration["threshold"] = Value::Null;
    let outputs = vec![integer("label", 1), floats("y", &[1, 2], &[0.75, 0.25])];
    let model = signature(FEATURES, with_label, declaration).unwrap();
    assert_eq!(model.predictions.relabel(outputs.clone()).unwrap(), outputs);
    assert_eq!(model.tabular.unwrap().positive_class(), Some(0));
}

#[test]
fn image_sizes_and_layout_default_to_those_of_the_input() {
    let pipeline =
        |inputs, image| signature(inputs, SCORES, json!({ "image": image })).unwrap().image.unwrap();
    let cropped = pipeline(PIXELS, json!({"resize": 256}));
    assert_eq!(
        (cropped.resize, cropped.crop, cropped.layout),
        (Resize::ShorterSide(256), [224; 2], TensorLayout::Nchw)
    );
    let gray = pipeline(&[("x", Uint8, &[1, 28, 20, 1])], json!({}));
    assert_eq!(
        (gray.resize, gray.channels, gray.layout),
        (Resize::Exact([28, 20]), Channels::Gray, TensorLayout::Nhwc)
    );
}

#[test]
fn declarations_that_are_invalid_or_contradict_the_model_are_rejected() {
    let any_size: Specs = &[("x", Fp32, &[-1, 3, -1, -1])];
    for (inputs, declaration, message) in [
        (FEATURES, json!([["a", "b"]]), "invalid type: sequence"),
        (FEATURES, json!({"lables": []}), "unknown field `lables`"),
        (FEATURES, json!({"columns": ["a"]}), "`columns` has 1 names, but the model takes 2 columns"),
        (FEATURES, json!({"columns": ["a", "a"]}), "`columns` has \"a\" twice"),
        (FEATURES, json!({"labels": ["a", "b"]}), "there are 2 labels, but the model has 3 classes"),
        (FEATURES, json!({"labels": ["a", "", "c"]}), "label 2 must have"),
        (FEATURES, json!({"output": "z"}), "the model has no output \"z\""),
        (FEATURES, json!({"threshold": 0.2}), "need a tabular classifier, but it has no column names"),
        (FEATURES, json!({"columns": ["a", "b"], "labels": ["x", "y", "z"], "positive": "x"}), "two classes"),
        (FEATURES, json!({"top_k": 0}), "`top_k` must be at least 1"),
        (FEATURES, json!({"image": {}}), "four dimensions"),
        (PIXELS, json!({"columns": ["a"]}), "`columns` needs inputs"),
        (PIXELS, json!({"image": {"resize": 200}}), "smaller than the crop"),
        (PIXELS, json!({"image": {"resize": 256, "crop": 200}}), "the input's size is [224, 224]"),
        (PIXELS, json!({"image": {"resize": 100_000}}), "1 to 4096 pixels"),
        (PIXELS, json!({"image": {"crop": 224}}), "needs `image.resize`"),
        (PIXELS, json!({"image": {"mean": [0, 0]}}), "one per channel"),
        (PIXELS, json!({"image": {"std": [0]}}), "positive"),
        (PIXELS, json!({"image": {"channels": "gray"}}), "the input has 3 channels"),
        (any_size, json!({"image": {}}), "set `image.resize`"),
    ] {
        let error = signature(inputs, SCORES, declaration).unwrap_err();
        assert!(error.contains(message), "{error}");
    }
}

#[test]
fn an_appended_declaration_is_one_metadata_entry_that_extends_an_earlier_one() {
    let suffix = Declaration::default().with_labels("a\r\n b\n\n").unwrap().to_onnx_suffix();
    let entry = protobuf::value(&suffix, 14).unwrap();
    assert_eq!(protobuf::value(entry, 1).unwrap(), Declaration::KEY.as_bytes());
    let appended = String::from_utf8(protobuf::value(entry, 2).unwrap().into()).unwrap();
    let merged = Declaration::merge(&[r#"{"labels": ["z"], "top_k": 1}"#.into(), appended]);
    assert_eq!(merged, Declaration::from_json(r#"{"labels": ["a", "b"], "top_k": 1}"#));
    assert!((1..suffix.len()).all(|length| protobuf::value(&suffix[..length], 14).is_err()));
}

#[test]
fn padded_batches_join_to_the_original() {
    let strings = Tensor::from_strings("s", vec![3, 2], ["a", "", "bcd", "e", "f", "gh"]).unwrap();
    for tensor in [strings, floats("x", &[3], &[1.0, 2.0, 3.0])] {
        let mut joined = Concatenation::default();
        for (batch, kept) in split(&tensor, 3, 2).unwrap().zip([2, 1]) {
            joined.push(&[batch.unwrap()], 2, kept).unwrap();
        }
        assert_eq!(joined.finish().unwrap(), [tensor]);
    }
}

#[tokio::test]
async fn a_missing_host_program_is_blamed_on_the_worker() {
    let options = OnnxOptions { program: "/nonexistent/dml".into(), ..OnnxOptions::default() };
    let memory = dml_net_transport::memory::Reservation::of_request();
    let error = OnnxModel::load(&options, 1, Bytes::from_static(b"\x08\x08"), memory).await.err();
    assert!(
        matches!(&error, Some(LoadError::Unsupported(why)) if why.contains("/nonexistent/dml")),
        "{error:?}"
    );
}
