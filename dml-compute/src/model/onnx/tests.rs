//! Tests of the structure of exported files. `tests/onnx/run.sh` checks that a runtime's predictions match.

use std::collections::{BTreeMap, BTreeSet};

use dml_core::{ColumnType, Params, Plan};
use ndarray::Array2;
use serde::{Deserialize, Serialize};

use super::*;
use crate::{
    Algorithm, Encoding, Fit, Learner, Predict, Reduced, Scores, Shape, WorkError,
    learners::{
        gaussian_nb,
        gram::LinearModel,
        trees::{Tree, TreeEnsemble, ensemble::Link, tree::TreeWriter},
    },
};

/// A parsed ONNX file.
struct OnnxFile {
    nodes: Vec<OnnxNode>,
    /// Name, shape, type, and number of bytes or strings.
    constants: Vec<(String, Vec<u64>, u64, usize)>,
    inputs: Vec<(String, u64)>,
    outputs: Vec<(String, u64)>,
    metadata: Vec<(String, String)>,
}

struct OnnxNode {
    operator: String,
    domain: String,
    name: String,
    inputs: Vec<String>,
    outputs: Vec<String>,
    /// The integer list of each attribute.
    ints: BTreeMap<String, Vec<u64>>,
}

/// A field's number and its value.
enum ProtoField<'a> {
    Int(u32, u64),
    Bytes(u32, &'a [u8]),
}

fn varint(bytes: &mut &[u8]) -> u64 {
    let mut value = 0;
    for shift in (0..64).step_by(7) {
        let (byte, rest) = bytes.split_first().expect("the varint is complete");
        *bytes = rest;
        value |= u64::from(byte & 0x7f) << shift;
        if byte & 0x80 == 0 {
            return value;
        }
    }
    panic!("the varint is too long")
}

fn fields(mut bytes: &[u8]) -> Vec<ProtoField<'_>> {
    let mut fields = Vec::new();
    while !bytes.is_empty() {
        let tag = varint(&mut bytes);
        let number = (tag >> 3) as u32;
        match tag & 7 {
            0 => fields.push(ProtoField::Int(number, varint(&mut bytes))),
            2 => {
                let length = varint(&mut bytes) as usize;
                let (value, rest) = bytes.split_at(length);
                bytes = rest;
                fields.push(ProtoField::Bytes(number, value));
            }
            other => panic!("the wire type {other} is not used"),
        }
    }
    fields
}

fn ints(bytes: &[u8], field_number: u32) -> Vec<u64> {
    let int = |field| {
        if let ProtoField::Int(number, value) = field {
            (number == field_number).then_some(value)
        } else {
            None
        }
    };
    fields(bytes).into_iter().filter_map(int).collect()
}

fn parts(bytes: &[u8], field_number: u32) -> Vec<&[u8]> {
    let part = |field| {
        if let ProtoField::Bytes(number, value) = field {
            (number == field_number).then_some(value)
        } else {
            None
        }
    };
    fields(bytes).into_iter().filter_map(part).collect()
}

fn texts(bytes: &[u8], field_number: u32) -> Vec<String> {
    parts(bytes, field_number).into_iter().map(|text| String::from_utf8(text.to_vec()).unwrap()).collect()
}

fn text(bytes: &[u8], field_number: u32) -> String {
    texts(bytes, field_number).concat()
}

impl OnnxFile {
    fn of(bytes: &[u8]) -> Self {
        assert_eq!(ints(bytes, 1), [8]);
        assert_eq!(text(bytes, 2), "dml");
        let opsets = parts(bytes, 8).into_iter().map(|set| (text(set, 1), ints(set, 2)[0]));
        assert_eq!(opsets.collect::<Vec<_>>(), [(String::new(), 17), ("ai.onnx.ml".into(), 5)]);
        let [graph] = parts(bytes, 7)[..] else { panic!("expected one graph") };
        let node = |node| OnnxNode {
            operator: text(node, 4),
            domain: text(node, 7),
            name: text(node, 3),
            inputs: texts(node, 1),
            outputs: texts(node, 2),
            ints: parts(node, 5).into_iter().map(|set| (text(set, 1), ints(set, 8))).collect(),
        };
        let constant = |tensor| {
            let values = parts(tensor, 9).concat().len() + parts(tensor, 6).len();
            (text(tensor, 8), ints(tensor, 1), ints(tensor, 2)[0], values)
        };
        let tensor = |value| {
            let tensor = parts(parts(value, 2)[0], 1)[0];
            (text(value, 1), ints(tensor, 1)[0])
        };
        Self {
            nodes: parts(graph, 1).into_iter().map(node).collect(),
            constants: parts(graph, 5).into_iter().map(constant).collect(),
            inputs: parts(graph, 11).into_iter().map(tensor).collect(),
            outputs: parts(graph, 12).into_iter().map(tensor).collect(),
            metadata: parts(bytes, 14).into_iter().map(|entry| (text(entry, 1), text(entry, 2))).collect(),
        }
    }

    /// Asserts that every value is defined once and before use, and that every constant matches its shape.
    fn assert_valid(&self) {
        let mut known = BTreeSet::new();
        let named = self.inputs.iter().map(|(name, _)| name).chain(self.constants.iter().map(|c| &c.0));
        for name in named {
            assert!(known.insert(name.clone()), "{name:?} is defined twice");
        }
        for node in &self.nodes {
            assert!(
                node.inputs.iter().all(|input| known.contains(input)),
                "{} uses an undefined input",
                node.name
            );
            for output in &node.outputs {
                assert!(known.insert(output.clone()), "{output:?} is defined twice");
            }
            let ml = ["TreeEnsemble", "LabelEncoder"].contains(&node.operator.as_str());
            assert_eq!(node.domain, if ml { "ai.onnx.ml" } else { "" });
        }
        assert!(self.outputs.iter().all(|(name, _)| known.contains(name)));
        let names: BTreeSet<&String> = self.nodes.iter().map(|node| &node.name).collect();
        assert_eq!(names.len(), self.nodes.len());
        for (name, shape, r#type, length) in &self.constants {
            let size = if *r#type == Type::Text as u64 { 1 } else { 8 };
            assert_eq!(shape.iter().product::<u64>() * size, *length as u64, "{name}");
        }
    }

    fn operators(&self) -> Vec<&str> {
        self.nodes.iter().map(|node| node.operator.as_str()).collect()
    }
}

const DENSE: &str = r#"{"columns": [
    {"name": "x", "type": "float", "code": {"standard": {"mean": 3.0, "std": 0.5}}},
    {"name": "colour", "type": "text", "code": {"one_hot": {"categories": ["red"], "other": true, "blank": true}}}
]}"#;
const CODES: &str = r#"{"columns": [
    {"name": "x", "type": "float", "code": "number"},
    {"name": "new", "type": "boolean", "code": {"places": {"categories": ["false", "true"], "places": [1, 0], "other": null}}},
    {"name": "id", "type": "text", "code": {"ignored": {"reason": "is free text"}}}
]}"#;

fn model<M: serde::Serialize>(kind: &str, classes: &[&str], pipeline: &str, learned: &M) -> Model {
    let pipeline: crate::preprocess::pipeline::Pipeline = serde_json::from_str(pipeline).unwrap();
    Model {
        task: if classes.is_empty() { Task::Regression } else { Task::Classification },
        target: "y".into(),
        classes: classes.iter().map(|class| (*class).to_string()).collect(),
        kind: kind.into(),
        params: Params::default(),
        seed: 7,
        rows: 300,
        features: pipeline.columns().iter().map(|column| (column.name.clone(), column.r#type)).collect(),
        pipeline,
        learner: postcard::to_allocvec(learned).unwrap(),
    }
}

fn file(model: &Model) -> (OnnxFile, String) {
    let bytes = model.to_onnx_with_version(&Registry::default(), "an id", "1.2.3").unwrap();
    let file = OnnxFile::of(&bytes);
    file.assert_valid();
    (file, Digest::of(&bytes).to_string())
}

fn affine() -> LinearModel {
    LinearModel { intercept: 1.0, weights: vec![2.0, 4.0, 0.0, -1.0] }
}

fn stump(values: &[&[f64]]) -> Tree {
    let mut writer = TreeWriter::new(values[0].len());
    if let [low, high] = values {
        let split = writer.split(1, 0.5, true, 2.0);
        writer.leaf(low);
        writer.right(split);
        writer.leaf(high);
    } else {
        writer.leaf(values[0]);
    }
    writer.finish()
}

fn ensemble(link: Link, base: &[f64], trees: Vec<Tree>) -> TreeEnsemble {
    TreeEnsemble::new(link, 2, base.to_vec()).with_trees(trees).unwrap()
}

#[test]
fn each_model_shape_has_a_golden_file() {
    let class = |mean: f64, prior: f64| gaussian_nb::ClassGaussian {
        prior,
        mean: vec![mean; 4],
        variance: vec![0.5; 4],
    };
    let softmax = |classes: usize, outputs: usize| crate::learners::softmax::Softmax {
        classes,
        outputs: (0..outputs).map(|k| vec![k as f64 + 0.5; 5]).collect(),
    };
    let single = || vec![stump(&[&[-0.5], &[0.25]]), stump(&[&[1.5]])];
    let shares = vec![stump(&[&[0.0, 1.0], &[0.75, 0.25]]), stump(&[&[0.5, 0.5]])];
    let cases = [
        ("affine", model("ridge", &[], DENSE, &affine())),
        ("two classes", model("logistic", &["no", "yes"], DENSE, &softmax(2, 1))),
        ("three classes", model("logistic", &["a", "b", "c"], DENSE, &softmax(3, 3))),
        (
            "gaussian",
            model(
                "gaussian_nb",
                &["no", "yes"],
                DENSE,
                &gaussian_nb::GaussianNbModel(vec![class(0.0, 0.25), class(1.0, 0.75)]),
            ),
        ),
        ("sum", model("gradient_boosting", &[], CODES, &ensemble(Link::Identity, &[3.0], single()))),
        ("mean", model("random_forest", &[], CODES, &ensemble(Link::Mean, &[0.0], single()))),
        ("shares", model("random_forest", &["no", "yes"], CODES, &ensemble(Link::Shares, &[0.0; 2], shares))),
        (
            "odds",
            model("gradient_boosting", &["no", "yes"], CODES, &ensemble(Link::Logistic, &[0.5], single())),
        ),
        (
            "turns",
            model("gradient_boosting", &["a", "b"], CODES, &ensemble(Link::Softmax, &[0.1, 0.2], single())),
        ),
        ("no trees", model("gradient_boosting", &[], CODES, &ensemble(Link::Identity, &[3.0], vec![]))),
    ];
    let digests: Vec<_> = cases.iter().map(|(shape, model)| (*shape, file(model).1)).collect();
    let digests: Vec<_> = digests.iter().map(|(shape, digest)| (*shape, &digest[..16])).collect();
    assert_eq!(digests, GOLDEN);
}

/// Returns a compact stump whose leaves have these values for their first classes.
fn compact_stump(outputs: usize, [low, high]: [&[f64]; 2]) -> Tree {
    let mut writer = TreeWriter::compact(outputs, 3);
    writer.split(1, 0.5, true, 2.0);
    writer.leaf(low);
    writer.leaf(high);
    writer.finish()
}

#[test]
fn compact_trees_export_like_plain_ones() {
    use crate::Predict;
    let graph = |trees: Vec<Tree>| {
        let mut graph = Graph::default();
        let x = graph.input("x", Type::Double);
        ensemble(Link::Shares, &vec![0.0; trees[0].outputs()], trees).onnx(&mut graph, x).unwrap();
        graph.into_bytes("1.2.3", &[])
    };
    for leaves in [[&[-0.5][..], &[0.25]], [&[0.0, 1.0, 0.0], &[0.75, 0.0, 0.25]]] {
        assert_eq!(graph(vec![compact_stump(leaves[0].len(), leaves)]), graph(vec![stump(&leaves)]));
    }
    let many_classes = compact_stump(1000, [&[1.0], &[0.0, 1.0]]);
    assert!(graph(vec![many_classes; 50]).len() < 5 * 8000, "equal leaves share their values");
}

#[test]
fn an_export_that_would_be_too_large_is_rejected_before_it_is_built() {
    let trees = (1..5000).map(|tree| compact_stump(1 << 16, [&[1.0], &[1.0 / f64::from(tree)]]));
    let forest = ensemble(Link::Shares, &vec![0.0; 1 << 16], trees.collect());
    let result =
        model("random_forest", &["no", "yes"], CODES, &forest).to_onnx(&Registry::default(), "an id");
    assert!(matches!(result, Err(OnnxError::Size(_))));
}

/// The digest prefix of each file.
const GOLDEN: [(&str, &str); 10] = [
    ("affine", "4276a452440caad0"),
    ("two classes", "d9f2d550358d6b35"),
    ("three classes", "916cf01a08eb3bd9"),
    ("gaussian", "f6483702d0043429"),
    ("sum", "cee6e872fa1fbb02"),
    ("mean", "9fa5740083490527"),
    ("shares", "e0924a35cc8b60a0"),
    ("odds", "1a0175fc8f4c9306"),
    ("turns", "b2ef7e77cff5d2e5"),
    ("no trees", "e887a46713234e4d"),
];

#[test]
fn nearest_neighbors_are_golden() {
    let known: Vec<f64> = (0..12).map(f64::from).collect();
    let file = |by_distance: bool| {
        let mut graph = Graph::default();
        let inputs = ["a", "b", "c"].map(|name| graph.input(name, Type::Double));
        let x = graph.node("Concat", &inputs, &[("axis", Attribute::Int(1))]);
        let (distances, rows) = graph.nearest(x, &known, 3, 2, 3);
        let shares = graph.neighbor_weights(distances, 3, by_distance);
        let mean = graph.weighted_mean(rows, shares, &[1.0, 2.0, 3.0, 4.0]);
        let votes = graph.votes(rows, shares, &[0, 1, 1, 0], 2);
        graph.output("prediction", mean, Type::Double, &[None, Some(1)]);
        graph.output("probabilities", votes, Type::Double, &[None, Some(2)]);
        let bytes = graph.into_bytes("1.2.3", &[]);
        let file = OnnxFile::of(&bytes);
        file.assert_valid();
        assert_eq!(file.operators().iter().filter(|operator| **operator == "Add").count(), 2);
        let top = file.nodes.iter().find(|node| node.operator == "TopK").unwrap();
        assert_eq!(top.outputs.len(), 2);
        Digest::of(&bytes).to_string()[..16].to_string()
    };
    assert_eq!([file(false), file(true)], ["c9eca602bc9507a2", "92568955b3fa3d1e"]);
}

#[test]
fn file_has_the_expected_graph_and_metadata() {
    let model = model("ridge", &[], DENSE, &affine());
    let (file, _) = file(&model);
    let double = Type::Double as u64;
    assert_eq!(file.inputs, [("x".into(), double), ("colour".into(), Type::Text as u64)]);
    assert_eq!(file.outputs, [("prediction".into(), double)]);
    let nodes =
        "Sub Div IsNaN IsInf Or Where LabelEncoder Equal Cast Concat MatMul Add IsNaN Where Clip Identity";
    assert_eq!(file.operators().join(" "), nodes);
    let entry = |name: &str| {
        file.metadata.iter().find(|(key, _)| key == name).map(|(_, value)| value.as_str()).unwrap()
    };
    assert_eq!((entry("dml.version"), entry("dml.model"), entry("dml.kind")), ("1.2.3", "an id", "ridge"));
    assert_eq!((entry("dml.task"), entry("dml.target"), entry("dml.classes")), ("regression", "y", "[]"));
    assert_eq!(entry("dml.digest"), Digest::of(&model.to_bytes()).to_string());
    assert_eq!(entry("dml.outputs"), r#"["prediction"]"#);
    let schema = r#"[{"blank":"NaN","input":"double","name":"x","type":"float"},"#;
    assert!(entry("dml.schema").starts_with(schema), "{}", entry("dml.schema"));
    assert_eq!(entry("dml.params"), "{}");
}

#[test]
fn columns_may_have_any_name() {
    for name in ["prediction", "prediction_", "v2", "v3_", "Sub_0", "N", "größe \"netto\"\n", "/../", "dml"]
    {
        let mut model = model("ridge", &[], DENSE, &affine());
        let pipeline = DENSE.replace("\"colour\"", &json!(name).to_string());
        model.pipeline = serde_json::from_str(&pipeline).unwrap();
        model.features[1].0 = name.into();
        let (file, _) = file(&model);
        assert_eq!(file.inputs[1].0, name);
        let output = if name == "prediction" { "prediction_" } else { "prediction" };
        assert_eq!(file.outputs[0].0, output);
    }
}

#[test]
fn missing_markers_exclude_categories() {
    let words: Vec<&str> = super::pipeline::missing_markers(&["NA".into(), "x".into()]).collect();
    assert!(
        ["", "nan", "None"].iter().all(|word| words.contains(word)) && !words.contains(&"NA"),
        "{words:?}"
    );
}

#[test]
fn unused_columns_are_still_inputs() {
    let model =
        model("random_forest", &[], CODES, &ensemble(Link::Mean, &[0.0], vec![stump(&[&[1.0], &[2.0]])]));
    let (file, _) = file(&model);
    assert_eq!(file.inputs.iter().map(|(name, _)| name.as_str()).collect::<Vec<_>>(), ["x", "new", "id"]);
    assert!(file.nodes.iter().all(|node| !node.inputs.contains(&"id".to_string())));
}

#[test]
fn root_children_have_distinct_ids_unless_the_tree_is_a_leaf() {
    let stump = || stump(&[&[-0.5], &[0.25]]);
    let mut writer = TreeWriter::new(1);
    let root = writer.split(0, 1.0, false, 1.0);
    writer.leaf(&[7.0]);
    writer.right(root);
    let below = writer.split(1, 2.0, false, 1.0);
    writer.leaf(&[8.0]);
    writer.right(below);
    writer.leaf(&[9.0]);
    // With naive numbering, the second tree's root would have split 2 on one side and leaf 2 on the other.
    let trees = ensemble(Link::Identity, &[0.0], vec![stump(), writer.finish(), stump()]);
    let (file, _) = file(&model("gradient_boosting", &[], CODES, &trees));
    let node = file.nodes.iter().find(|node| node.operator == "TreeEnsemble").unwrap();
    let column = |name: &str| node.ints[name].clone();
    assert_eq!(column("tree_roots"), [0, 1, 3]);
    assert_eq!((column("nodes_truenodeids"), column("nodes_trueleafs")), (vec![0, 4, 3, 5], vec![1; 4]));
    assert_eq!(
        (column("nodes_falsenodeids"), column("nodes_falseleafs")),
        (vec![1, 2, 2, 6], vec![1, 0, 1, 1])
    );
}

#[test]
fn mixed_single_and_multi_output_trees_are_rejected() {
    let trees = vec![stump(&[&[1.0, 2.0]]), stump(&[&[1.0]])];
    let model = model("random_forest", &["a", "b"], CODES, &ensemble(Link::Shares, &[0.0; 2], trees));
    assert!(matches!(model.to_onnx(&Registry::default(), ""), Err(OnnxError::Kind { .. })));
}

/// An algorithm without ONNX export.
struct NoExport;

#[derive(Serialize, Deserialize)]
struct FirstColumnModel;

impl Learner for NoExport {
    type State = ();
    type Partial = ();
    type Model = FirstColumnModel;

    fn kind(&self) -> Algorithm {
        Algorithm {
            name: "silent",
            about: "",
            tasks: vec![Task::Regression],
            params: vec![],
            default: false,
            parallel: false,
            deterministic: true,
            exportable: vec!["native", "json"],
            encoding: Encoding::Dense,
        }
    }

    fn plan(&self, _: &Params, _: &Shape) -> Plan {
        Plan::sequential(1)
    }

    fn start(&self, _: &Fit) -> Result<(), WorkError> {
        Ok(())
    }

    fn unit(&self, _: &Fit, _: u32, _: u32, (): &()) -> Result<(), WorkError> {
        Ok(())
    }

    fn fold(&self, _: &Fit, _: u32, (): (), _: Vec<()>) -> Result<Reduced<(), FirstColumnModel>, WorkError> {
        Ok(Reduced::Done(FirstColumnModel))
    }
}

impl Predict for FirstColumnModel {
    fn predict(&self, x: &Array2<f64>) -> Scores {
        Scores::Values(x.column(0).to_owned())
    }
}

#[test]
fn unsupported_algorithm_is_rejected_with_alternatives() {
    let mut registry = Registry::default();
    registry.add(NoExport).unwrap();
    let model = model("silent", &[], DENSE, &FirstColumnModel);
    let error = model.to_onnx(&registry, "").unwrap_err().to_string();
    assert!(error.starts_with("silent models cannot be exported to ONNX; supported algorithms: "));
    assert!(error.contains("ridge") && !error.ends_with("silent"), "{error}");
    let damaged = Model { learner: vec![1], kind: "ridge".into(), ..model };
    assert!(matches!(damaged.to_onnx(&registry, ""), Err(OnnxError::Model(WorkError::Corrupt { .. }))));
}

#[test]
fn non_text_inputs_are_doubles() {
    use ColumnType::{Boolean, Date, DateTime, Float, Integer};
    for r#type in [Integer, Float, Boolean, Date, DateTime] {
        assert_eq!(pipeline::input_type(r#type), Type::Double);
    }
    assert_eq!(pipeline::input_type(ColumnType::Text), Type::Text);
}
