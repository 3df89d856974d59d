//! A builder for ONNX graphs. See <https://github.com/onnx/onnx/blob/main/docs/IR.md>, and `onnx.proto` in
//! that repository for the field numbers.
//!
//! Inputs are named after their columns, which may be any string. All other names are generated to avoid
//! collisions with them.

use std::collections::BTreeSet;

use super::proto::ProtoMessage;

/// The ONNX IR version, supported by runtimes since 2022.
const IR_VERSION: i64 = 8;
/// The operator set version of the default domain, unless an operator needs a later one.
const OPSET: i64 = 17;
/// The first operator set version that needs the next IR version.
const IR_9_OPSET: i64 = 19;
/// The operator set version of the classical machine learning domain.
const ML_OPSET: i64 = 5;
const ML_DOMAIN: &str = "ai.onnx.ml";

/// A value in a [`Graph`]: an input, a constant or a node's output.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Value(usize);

/// A tensor's element type. The discriminant is its ONNX `DataType` code.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u8)]
pub enum Type {
    /// Unsigned 8-bit integers.
    Byte = 2,
    /// Signed 64-bit integers.
    Integer = 7,
    /// Strings.
    Text = 8,
    /// 64-bit floating-point numbers.
    Double = 11,
}

/// The value of a node attribute.
#[derive(Debug, Clone, Copy)]
pub enum Attribute<'a> {
    /// An integer.
    Int(i64),
    /// A list of integers.
    Ints(&'a [i64]),
    /// A string.
    Text(&'a str),
    /// A list of strings.
    Texts(&'a [&'a str]),
    /// A one-dimensional tensor of doubles.
    Doubles(&'a [f64]),
    /// A one-dimensional tensor of bytes.
    Bytes(&'a [u8]),
}

/// An ONNX graph under construction.
#[derive(Debug, Default)]
pub struct Graph {
    names: Vec<String>,
    taken: BTreeSet<String>,
    inputs: Vec<ProtoMessage>,
    constants: Vec<ProtoMessage>,
    nodes: Vec<ProtoMessage>,
    outputs: Vec<ProtoMessage>,
    required_opset: i64,
}

impl Graph {
    /// Adds a constant tensor of doubles in row-major order. An empty shape means a scalar.
    pub fn doubles(&mut self, shape: &[usize], values: &[f64]) -> Value {
        self.constant(shape, doubles(values))
    }

    /// Adds a constant tensor of integers in row-major order.
    pub fn integers(&mut self, shape: &[usize], values: &[i64]) -> Value {
        let raw: Vec<u8> = values.iter().flat_map(|value| value.to_le_bytes()).collect();
        self.constant(shape, ProtoMessage::default().int(2, Type::Integer as i64).bytes(9, raw))
    }

    /// Adds a constant one-dimensional tensor of strings.
    pub fn strings(&mut self, values: &[String]) -> Value {
        let tensor = ProtoMessage::default().int(2, Type::Text as i64);
        let tensor = values.iter().fold(tensor, |tensor, text| tensor.bytes(6, text));
        self.constant(&[values.len()], tensor)
    }

    /// Adds a standard operator with named `attributes`, and returns its output.
    pub fn node(&mut self, operator: &str, inputs: &[Value], attributes: &[(&str, Attribute)]) -> Value {
        let [value] = self.operator("", operator, inputs, attributes);
        value
    }

    /// Adds a standard operator that has two outputs, and returns both.
    pub fn node_pair(
        &mut self,
        operator: &str,
        inputs: &[Value],
        attributes: &[(&str, Attribute)],
    ) -> (Value, Value) {
        self.operator("", operator, inputs, attributes).into()
    }

    /// Adds an `ai.onnx.ml` operator, and returns its output.
    pub fn ml_node(&mut self, operator: &str, inputs: &[Value], attributes: &[(&str, Attribute)]) -> Value {
        let [value] = self.operator(ML_DOMAIN, operator, inputs, attributes);
        value
    }

    /// Raises the operator set version of the default domain to at least `version`, which may be 20 at most.
    #[doc(hidden)]
    pub fn require_opset(&mut self, version: i64) {
        self.required_opset = self.required_opset.max(version);
    }

    /// Declares an input of shape `[N, 1]`. Inputs must have distinct names and be declared before any other
    /// value.
    #[doc(hidden)]
    pub fn input(&mut self, name: &str, r#type: Type) -> Value {
        self.inputs.push(value_info(name, r#type, &[None, Some(1)]));
        self.taken.insert(name.into());
        self.names.push(name.into());
        Value(self.names.len() - 1)
    }

    /// Declares `value` as an output; `None` in `shape` is the row axis. Returns the output's name, which is
    /// `name` with underscores appended if it collides with an input.
    #[doc(hidden)]
    pub fn output(&mut self, name: &str, value: Value, r#type: Type, shape: &[Option<usize>]) -> String {
        let mut name = name.to_string();
        while !self.taken.insert(name.clone()) {
            name.push('_');
        }
        let node = ProtoMessage::default().bytes(1, &self.names[value.0]).bytes(2, &name);
        self.nodes.push(node.bytes(3, format!("output_{}", self.outputs.len())).bytes(4, "Identity"));
        self.outputs.push(value_info(&name, r#type, shape));
        name
    }

    /// Serializes the graph as an ONNX file, with `metadata` as its `metadata_props`.
    #[doc(hidden)]
    pub fn into_bytes(self, version: &str, metadata: &[(&str, String)]) -> Vec<u8> {
        let mut graph = ProtoMessage::default();
        graph = self.nodes.iter().fold(graph, |graph, node| graph.message(1, node)).bytes(2, "dml");
        for (field, parts) in [(5, &self.constants), (11, &self.inputs), (12, &self.outputs)] {
            graph = parts.iter().fold(graph, |graph, part| graph.message(field, part));
        }
        let opset = self.required_opset.max(OPSET);
        let ir_version = IR_VERSION + i64::from(opset >= IR_9_OPSET);
        let model =
            ProtoMessage::default().int(1, ir_version).bytes(2, "dml").bytes(3, version).message(7, &graph);
        let model = [("", opset), (ML_DOMAIN, ML_OPSET)].iter().fold(model, |model, (domain, version)| {
            model.message(8, &ProtoMessage::default().bytes(1, domain).int(2, *version))
        });
        let add_entry = |model: ProtoMessage, (key, value): &(&str, String)| {
            model.message(14, &ProtoMessage::default().bytes(1, key).bytes(2, value))
        };
        metadata.iter().fold(model, add_entry).into_bytes()
    }

    fn constant(&mut self, shape: &[usize], tensor: ProtoMessage) -> Value {
        let value = self.new_value();
        let tensor = tensor.ints(1, shape.iter().map(|length| *length as i64)).bytes(8, &self.names[value.0]);
        self.constants.push(tensor);
        value
    }

    fn operator<const OUTPUTS: usize>(
        &mut self,
        domain: &str,
        operator: &str,
        inputs: &[Value],
        attributes: &[(&str, Attribute)],
    ) -> [Value; OUTPUTS] {
        let outputs: [Value; OUTPUTS] = std::array::from_fn(|_| self.new_value());
        let named = |field| move |node: ProtoMessage, name: &String| node.bytes(field, name);
        let node = inputs.iter().map(|input| &self.names[input.0]).fold(ProtoMessage::default(), named(1));
        let node = outputs.iter().map(|output| &self.names[output.0]).fold(node, named(2));
        let node = node.bytes(3, format!("{operator}_{}", self.nodes.len()));
        let node = attributes
            .iter()
            .fold(node.bytes(4, operator), |node, (name, value)| node.message(5, &attribute(name, value)));
        self.nodes.push(if domain.is_empty() { node } else { node.bytes(7, domain) });
        outputs
    }

    /// Creates a value with a unique name.
    fn new_value(&mut self) -> Value {
        let mut name = format!("v{}", self.names.len());
        while !self.taken.insert(name.clone()) {
            name.push('_');
        }
        self.names.push(name);
        Value(self.names.len() - 1)
    }
}

fn doubles(values: &[f64]) -> ProtoMessage {
    let raw: Vec<u8> = values.iter().flat_map(|value| value.to_le_bytes()).collect();
    ProtoMessage::default().int(2, Type::Double as i64).bytes(9, raw)
}

fn attribute(name: &str, value: &Attribute) -> ProtoMessage {
    let message = ProtoMessage::default().bytes(1, name);
    // Field 20 is the attribute type, which selects the field that holds the value.
    match *value {
        Attribute::Int(value) => message.int(3, value).int(20, 2),
        Attribute::Text(text) => message.bytes(4, text).int(20, 3),
        Attribute::Ints(values) => message.ints(8, values.iter().copied()).int(20, 7),
        Attribute::Texts(texts) => {
            texts.iter().fold(message, |message, text| message.bytes(9, text)).int(20, 8)
        }
        Attribute::Doubles(values) => {
            message.message(5, &doubles(values).int(1, values.len() as i64)).int(20, 4)
        }
        Attribute::Bytes(values) => {
            let tensor = ProtoMessage::default().int(2, Type::Byte as i64).bytes(9, values);
            message.message(5, &tensor.int(1, values.len() as i64)).int(20, 4)
        }
    }
}

/// Builds the `ValueInfoProto` of an input or output. The row axis is named `N`.
fn value_info(name: &str, r#type: Type, shape: &[Option<usize>]) -> ProtoMessage {
    let shape = shape.iter().fold(ProtoMessage::default(), |message, length| {
        let axis = ProtoMessage::default();
        message.message(
            1,
            &match length {
                Some(length) => axis.int(1, *length as i64),
                None => axis.bytes(2, "N"),
            },
        )
    });
    let tensor = ProtoMessage::default().int(1, r#type as i64).message(2, &shape);
    ProtoMessage::default().bytes(1, name).message(2, &ProtoMessage::default().message(1, &tensor))
}
