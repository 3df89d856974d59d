//! Finds the outputs of a graph that are probabilities, by interval arithmetic on its operators.
//!
//! Names prove nothing: skl2onnx also calls the margins of a support vector machine `probabilities`.

use std::collections::HashMap;

use dml_net::serving::onnx::protobuf::{Malformed, read_varint, value, values};

use super::fields::*;

/// The longest chain of operators that is followed from an output.
const MAX_DEPTH: usize = 256;

/// The rounding error that the weights of an average may have.
const TOLERANCE: f64 = 1e-4;

/// The inferred properties that hold for every element of a tensor.
#[derive(Clone, Copy)]
struct Bounds {
    low: f64,
    high: f64,
    /// Set if the tensor is a sum over an axis, by which a graph normalizes scores.
    total: Option<Total>,
}

#[derive(Clone, Copy, PartialEq)]
enum Total {
    Sum,
    LogSumExp,
}

impl Bounds {
    const ANY: Self = Self::new(f64::NEG_INFINITY, f64::INFINITY);
    const NON_NEGATIVE: Self = Self::new(0.0, f64::INFINITY);
    const NON_POSITIVE: Self = Self::new(f64::NEG_INFINITY, 0.0);
    const UNIT: Self = Self::new(0.0, 1.0);

    const fn new(low: f64, high: f64) -> Self {
        Self { low, high, total: None }
    }

    fn of(numbers: impl IntoIterator<Item = f64>) -> Option<Self> {
        numbers.into_iter().map(|number| Self::new(number, number)).reduce(Self::union)
    }

    fn is_unit(self) -> bool {
        self.low >= -TOLERANCE && self.high <= 1.0 + TOLERANCE
    }

    fn union(self, other: Self) -> Self {
        Self::new(self.low.min(other.low), self.high.max(other.high))
    }

    /// Applies a function that increases with both arguments. A total stays one, since graphs guard it against zero.
    fn combine(self, other: Self, function: fn(f64, f64) -> f64) -> Self {
        let total = self.total.or(other.total);
        Self { low: function(self.low, other.low), high: function(self.high, other.high), total }
    }

    fn times(self, other: Self) -> Self {
        // Zero times an infinite bound is NaN, which `union` ignores.
        let products = [self.low, self.high].map(|bound| [bound * other.low, bound * other.high]);
        Self::of(products.into_iter().flatten()).unwrap_or(Self::ANY)
    }

    fn reciprocal(self) -> Self {
        if self.low >= 0.0 { Self::new(self.high.recip(), self.low.abs().recip()) } else { Self::ANY }
    }
}

/// Returns the names of the outputs whose values lie between 0 and 1 for every input.
pub(super) fn probability_outputs(graph: &[u8]) -> Result<Vec<String>, Malformed> {
    let mut analysis = Analysis::default();
    for node in values(graph, GRAPH_NODE)? {
        analysis.producers.extend(values(node, NODE_OUTPUT)?.into_iter().map(|output| (output, node)));
    }
    for tensor in values(graph, GRAPH_INITIALIZER)? {
        analysis.initializers.insert(value(tensor, TENSOR_NAME)?, tensor);
    }
    let mut names = Vec::new();
    for output in values(graph, GRAPH_OUTPUT)? {
        let name = value(output, VALUE_NAME)?;
        if analysis.bounds(name, 0).is_unit() {
            names.push(String::from_utf8_lossy(name).into());
        }
    }
    Ok(names)
}

#[derive(Default)]
struct Analysis<'a> {
    producers: HashMap<&'a [u8], &'a [u8]>,
    initializers: HashMap<&'a [u8], &'a [u8]>,
    known: HashMap<&'a [u8], Bounds>,
}

impl<'a> Analysis<'a> {
    fn bounds(&mut self, name: &'a [u8], depth: usize) -> Bounds {
        if let Some(known) = self.known.get(name) {
            return *known;
        }
        // The placeholder ends the walk in a cyclic graph.
        self.known.insert(name, Bounds::ANY);
        let found = match self.producers.get(name) {
            Some(node) if depth < MAX_DEPTH => self.of_node(node, depth + 1),
            Some(_) | None => self.initializers.get(name).and_then(|tensor| of_tensor(tensor)),
        };
        let bounds = found.unwrap_or(Bounds::ANY);
        self.known.insert(name, bounds);
        bounds
    }

    fn of_node(&mut self, node: &'a [u8], depth: usize) -> Option<Bounds> {
        let operator = str::from_utf8(value(node, NODE_OPERATOR).ok()?).ok()?;
        let names = values(node, NODE_INPUT).ok()?;
        let mut input = |index: usize| names.get(index).map_or(Bounds::ANY, |name| self.bounds(name, depth));
        let all = 0..names.len();
        Some(match operator {
            "Identity"
            | "Cast"
            | "CastLike"
            | "ZipMap"
            | "Reshape"
            | "Flatten"
            | "Squeeze"
            | "Unsqueeze"
            | "Transpose"
            | "Expand"
            | "Tile"
            | "Slice"
            | "Split"
            | "Gather"
            | "GatherElements"
            | "GatherND"
            | "ArrayFeatureExtractor"
            | "TopK"
            | "Dropout"
            | "QuantizeLinear"
            | "DequantizeLinear"
            | "ReduceMean"
            | "ReduceMax"
            | "ReduceMin"
            | "GlobalAveragePool"
            | "GlobalMaxPool" => input(0),
            "Hardmax" | "Equal" | "Less" | "LessOrEqual" | "Greater" | "GreaterOrEqual" | "Not" => {
                Bounds::UNIT
            }
            "Constant" => of_attribute(value(node, NODE_ATTRIBUTE).ok()?)?,
            "ConstantOfShape" => attribute(node, "value").map_or(Bounds::of([0.0]), of_attribute)?,
            "Concat" | "Mean" => all.map(input).reduce(Bounds::union)?,
            "Where" => Bounds { total: input(1).total.or(input(2).total), ..input(1).union(input(2)) },
            "Add" | "Sum" => all.map(input).reduce(|a, b| a.combine(b, |a, b| a + b))?,
            "Max" => all.map(input).reduce(|a, b| a.combine(b, f64::max))?,
            "Min" => all.map(input).reduce(|a, b| a.combine(b, f64::min))?,
            "Clip" => {
                // The limits were attributes before opset 11.
                let low = attribute(node, "min").and_then(of_attribute).unwrap_or(input(1)).low;
                let high = attribute(node, "max").and_then(of_attribute).unwrap_or(input(2)).high;
                input(0).combine(Bounds::new(low, low), f64::max).combine(Bounds::new(high, high), f64::min)
            }
            "Sub" if input(1).total == Some(Total::LogSumExp) => Bounds::NON_POSITIVE,
            "Sub" => Bounds::new(input(0).low - input(1).high, input(0).high - input(1).low),
            "Neg" => Bounds::new(-input(0).high, -input(0).low),
            "Mul" => input(0).times(input(1)),
            "Div" if input(1).total == Some(Total::Sum) && input(0).low >= -TOLERANCE => Bounds::UNIT,
            "Div" => input(0).times(input(1).reciprocal()),
            "Reciprocal" => input(0).reciprocal(),
            "Normalizer" | "LpNormalization" if input(0).low >= -TOLERANCE => Bounds::UNIT,
            "Exp" => Bounds::new(input(0).low.exp(), input(0).high.exp()),
            "Abs" | "Relu" | "Sqrt" | "Softplus" => Bounds::NON_NEGATIVE,
            "LogSoftmax" => Bounds::NON_POSITIVE,
            "ReduceLogSumExp" => Bounds { total: Some(Total::LogSumExp), ..Bounds::ANY },
            "ReduceSum" | "ReduceL1" if input(0).low >= -TOLERANCE => {
                Bounds { total: Some(Total::Sum), ..Bounds::NON_NEGATIVE }
            }
            _ => has_probabilities(operator, node).then_some(Bounds::UNIT)?,
        })
    }
}

/// Returns `true` if an operator yields probabilities whatever its input is.
fn has_probabilities(operator: &str, node: &[u8]) -> bool {
    // This includes quantized and fused variants, and the functions that PyTorch exports.
    let name = operator.to_ascii_lowercase();
    if name.contains("softmax") || name.contains("sigmoid") {
        return !name.contains("log");
    }
    let numbers = |name| attribute(node, name).and_then(of_attribute);
    let transform = attribute(node, "post_transform").and_then(|found| value(found, ATTRIBUTE_STRING).ok());
    match (operator, transform.unwrap_or(b"NONE")) {
        (_, b"SOFTMAX" | b"LOGISTIC" | b"SOFTMAX_ZERO") => true,
        // This operator numbers those three transforms.
        ("TreeEnsemble", _) => numbers("post_transform").is_some_and(|code| (1.0..=3.0).contains(&code.low)),
        ("SVMClassifier", b"NONE") => numbers("prob_a").is_some(),
        // The leaves of a forest hold class frequencies. Those of boosted trees hold margins of both signs.
        ("TreeEnsembleClassifier", b"NONE") => {
            numbers("class_weights").or(numbers("class_weights_as_tensor")).is_some_and(Bounds::is_unit)
                && numbers("base_values").is_none_or(|base| base.low == 0.0 && base.high == 0.0)
        }
        _ => false,
    }
}

fn attribute<'a>(node: &'a [u8], name: &str) -> Option<&'a [u8]> {
    let attributes = values(node, NODE_ATTRIBUTE).ok()?;
    attributes.into_iter().find(|attribute| value(attribute, ATTRIBUTE_NAME) == Ok(name.as_bytes()))
}

fn of_attribute(attribute: &[u8]) -> Option<Bounds> {
    of_floats(&packed(attribute, ATTRIBUTE_FLOATS))
        .or_else(|| of_tensor(value(attribute, ATTRIBUTE_TENSOR).ok()?))
        .or_else(|| of_floats(&packed(attribute, ATTRIBUTE_FLOAT)))
        .or_else(|| of_varints(&packed(attribute, ATTRIBUTE_INTEGER)))
}

fn of_tensor(tensor: &[u8]) -> Option<Bounds> {
    let raw = value(tensor, TENSOR_RAW_DATA).ok()?;
    match read_varint(&mut value(tensor, TENSOR_TYPE).ok()?).ok()? {
        FLOAT => of_floats(raw).or(of_floats(&packed(tensor, TENSOR_FLOATS))),
        DOUBLE => of_words(raw, f64::from_le_bytes)
            .or(of_words(&packed(tensor, TENSOR_DOUBLES), f64::from_le_bytes)),
        INT64 => of_words(raw, |word| i64::from_le_bytes(word) as f64)
            .or(of_varints(&packed(tensor, TENSOR_INTEGERS))),
        _ => None,
    }
}

/// Returns the bytes of a repeated number, whether or not it is packed.
fn packed(message: &[u8], field: u8) -> Vec<u8> {
    values(message, field).unwrap_or_default().concat()
}

fn of_words<const N: usize>(bytes: &[u8], decode: fn([u8; N]) -> f64) -> Option<Bounds> {
    Bounds::of(bytes.as_chunks().0.iter().copied().map(decode))
}

fn of_floats(bytes: &[u8]) -> Option<Bounds> {
    of_words(bytes, |word| f32::from_le_bytes(word).into())
}

fn of_varints(mut bytes: &[u8]) -> Option<Bounds> {
    Bounds::of(std::iter::from_fn(|| Some(read_varint(&mut bytes).ok()?.cast_signed() as f64)))
}
