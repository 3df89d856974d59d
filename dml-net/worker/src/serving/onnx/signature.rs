//! A model's signature: its graph's inputs and outputs, combined with its declaration.

use std::sync::Arc;

use arrow_array::RecordBatch;
use dml_compute::{
    Model,
    import::onnx::MLFLOW_KEY,
    table::{InputColumn, InputFormats, InputSignature},
};
use dml_core::{ColumnType, ErrorCode, Params};
use dml_net_protocol::{
    problem::Problem,
    tensor::{ElementType, Tensor, TensorSpec},
    view::Lineage,
};
use dml_net_sql::FeatureSetVersion;
use serde::{Deserialize, de::DeserializeOwned};

use super::{
    declaration::Declaration,
    image_input,
    predictions::{OutputNames, PredictionColumns},
    table_input::TableInput,
    wire::{ImagePipeline, ModelDescription},
};

/// Maximum number of names that an error message lists.
const MAX_LISTED_NAMES: usize = 20;

#[derive(Debug)]
pub(super) struct Signature {
    pub(super) inputs: Vec<TensorSpec>,
    pub(super) outputs: Vec<TensorSpec>,
    /// The number of rows in every run, if the graph fixes it.
    pub(super) batch_size: Option<usize>,
    /// `None` if an input has more than two dimensions.
    pub(super) table: Option<TableInput>,
    /// `None` unless the model takes columns by name.
    pub(super) columns: Option<Arc<InputSignature>>,
    /// The declared `output` and `top_k`.
    pub(super) selection: (Option<String>, Option<usize>),
    pub(super) image: Option<ImagePipeline>,
    pub(super) predictions: PredictionColumns,
    /// The type of the graph's labels, if it defines that of the predictions.
    pub(super) label_type: Option<ElementType>,
    /// Set for a model of MLflow whose declaration leaves its outputs as they are.
    pub(super) output_names: Option<OutputNames>,
    /// True if the declaration has `positive` or `threshold`.
    pub(super) declares_rule: bool,
    /// The description of the model as one of DML's own, or the reason why it has none.
    pub(super) tabular: Result<Model, String>,
}

/// An entry of `dml.schema`, in a model that DML exported.
#[derive(Deserialize)]
struct ExportedColumn {
    name: String,
    r#type: ColumnType,
}

impl Signature {
    /// Fails if the declaration is invalid or contradicts the graph.
    pub(super) fn new(model: ModelDescription) -> Result<Self, String> {
        if model.inputs.is_empty() || model.outputs.is_empty() {
            return Err("the ONNX model must have at least one input and one output".into());
        }
        let texts = model.metadata.get(Declaration::KEY).map_or(&[][..], Vec::as_slice);
        let declaration = Declaration::merge(texts)
            .map_err(|error| format!("the model's declaration ({}) is invalid: {error}", Declaration::KEY))?;
        let mismatch = |why| format!("the declaration does not fit the model: {why}");

        let exported: Vec<ExportedColumn> = metadata(&model, "dml.schema").unwrap_or_default();
        let exported: Vec<_> = exported.into_iter().map(|column| (column.name, column.r#type)).collect();
        let table =
            TableInput::new(&model.inputs, declaration.columns.as_deref(), &exported).map_err(mismatch)?;
        let columns = table
            .as_ref()
            .and_then(TableInput::columns)
            .map(|columns| input_signature(&model, columns).into());
        let selection = (declaration.output.clone(), declaration.top_k);
        let image = declaration.image.as_ref().map(|image| image_input::pipeline(image, &model.inputs));
        let image = image.transpose().map_err(mismatch)?;
        let target = declaration.target.clone().or_else(|| model.metadata.get("dml.target")?.last().cloned());
        let params: Params = metadata(&model, "dml.params").unwrap_or_default();
        let exported_classes: Option<Vec<String>> = metadata(&model, "dml.classes");
        // DML's own exports have probabilities, and string labels whatever type the target had.
        let is_exported = exported_classes.is_some();
        let mut bounded = model.probabilities;
        bounded.extend(is_exported.then(|| "probabilities".into()));
        let classes = exported_classes.or(model.classes);
        let classes = classes.filter(|classes| !classes.is_empty());
        let is_from_mlflow = model.metadata.contains_key(MLFLOW_KEY) && !declaration.changes_outputs();
        let positive = declaration.positive.clone();
        let threshold = declaration.threshold;
        let declares_rule = positive.is_some() || threshold.is_some();
        let mut predictions =
            PredictionColumns::new(&model.outputs, classes, &bounded, declaration).map_err(mismatch)?;
        let label_type =
            predictions.source().filter(|_| !is_exported).map(|index| model.outputs[index].datatype);
        let output_names = is_from_mlflow.then(|| predictions.output_names(&model.outputs));
        let describe = || -> Result<Model, String> {
            let named = table
                .as_ref()
                .and_then(TableInput::columns)
                .ok_or("it has no column names (declare `columns`)")?;
            let classes = predictions.tabular_classes(&model.outputs)?;
            let described = Model::external(Lineage::ONNX, named, target.unwrap_or_default(), classes);
            Ok(Model { params, ..described.map_err(|error| error.to_string())? })
        };
        let mut tabular = describe();
        if declares_rule {
            let not_tabular =
                |why| format!("`positive` and `threshold` need a tabular classifier, but {why}");
            let described = tabular.map_err(not_tabular).map_err(mismatch)?;
            let described = described.with_declared_rule(positive.as_deref(), threshold).map_err(mismatch)?;
            predictions.set_threshold(described.threshold());
            tabular = Ok(described);
        }
        let first_dimensions = model.inputs.iter().filter_map(|input| input.shape.first());
        let batch_size = first_dimensions.filter(|size| **size > 0).map(|size| *size as usize).next();
        Ok(Self {
            inputs: model.inputs,
            outputs: model.outputs,
            batch_size,
            columns,
            selection,
            table,
            image,
            predictions,
            label_type,
            output_names,
            declares_rule,
            tabular,
        })
    }

    /// Checks that `tensors` are exactly the graph's inputs, with their types and shapes.
    pub(super) fn check(&self, tensors: &[Tensor]) -> Result<(), Problem> {
        let bad_tensor = |detail| Err(Problem::of(ErrorCode::BadTensor, detail));
        let mut is_given = vec![false; self.inputs.len()];
        for tensor in tensors {
            let name = tensor.name();
            let Some(index) = self.inputs.iter().position(|input| input.name == name) else {
                let names = list_names(&self.inputs);
                return bad_tensor(format!("the model has no input '{name}': its inputs are {names}"));
            };
            if std::mem::replace(&mut is_given[index], true) {
                return bad_tensor(format!("input '{name}' is given twice"));
            }
            let TensorSpec { datatype, shape, .. } = &self.inputs[index];
            if tensor.datatype() != *datatype {
                let found = tensor.datatype().name();
                return bad_tensor(format!("input '{name}' must be {}, not {found}", datatype.name()));
            }
            if !fits(tensor.shape(), shape) {
                return bad_tensor(format!(
                    "input '{name}' must have the shape {shape:?}, where -1 is any size, not {:?}",
                    tensor.shape()
                ));
            }
        }
        match self.inputs.iter().zip(is_given).find(|(_, is_given)| !is_given) {
            Some((TensorSpec { name, datatype, shape, .. }, _)) => {
                bad_tensor(format!("input '{name}' is missing: add it as {} {shape:?}", datatype.name()))
            }
            None => Ok(()),
        }
    }

    /// Converts a table to the graph's inputs.
    pub(super) fn tensors(&self, rows: &RecordBatch) -> Result<Vec<Tensor>, Problem> {
        let Some(table) = &self.table else {
            let remedy = match self.image {
                Some(_) => "send JPEG or PNG files",
                None if self.inputs.iter().all(|input| input.shape.len() <= 2) => {
                    "give a task a column of lists for each input, in JSON or CSV, or send tensors to /v2/models/NAME/infer"
                }
                None => "send tensors to /v2/models/NAME/infer, or register it with an `image` declaration",
            };
            return Err(Problem::of(ErrorCode::BadTensor, format!("this model takes no tables: {remedy}")));
        };
        table.tensors(&self.inputs, rows)
    }
}

/// Returns the signature of named columns. DML's own exports have the formats of their training files.
fn input_signature(model: &ModelDescription, columns: &[(String, ColumnType)]) -> InputSignature {
    if !model.metadata.contains_key("dml.schema") {
        return InputSignature::declared(columns.iter().cloned());
    }
    let params: Params = metadata(model, "dml.params").unwrap_or_default();
    // With a feature set, the formats are those of its raw columns.
    let is_raw = FeatureSetVersion::find(columns.iter().map(|(name, _)| name.as_str())).is_none();
    let formats = params.formats().and_then(InputFormats::from_json).filter(|_| is_raw);
    let columns: Vec<_> = columns.iter().map(|(name, r#type)| InputColumn::new(name, *r#type)).collect();
    InputSignature::of_columns(&columns, |_| true, &formats.unwrap_or_default())
}

/// ONNX Runtime reports an unknown rank like a scalar, so it is left to check inputs without dimensions.
fn fits(shape: &[usize], expected: &[i64]) -> bool {
    let fits = |(size, expected): (&usize, &i64)| *expected < 0 || *size as i64 == *expected;
    expected.is_empty() || (shape.len() == expected.len() && shape.iter().zip(expected).all(fits))
}

fn list_names(specs: &[TensorSpec]) -> String {
    let names: Vec<_> = specs.iter().take(MAX_LISTED_NAMES).map(|spec| format!("'{}'", spec.name)).collect();
    let ellipsis = if specs.len() > names.len() { ", …" } else { "" };
    format!("{}{ellipsis}", names.join(", "))
}

fn metadata<T: DeserializeOwned>(model: &ModelDescription, key: &str) -> Option<T> {
    serde_json::from_str(model.metadata.get(key)?.last()?).ok()
}
