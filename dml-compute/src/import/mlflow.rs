//! MLflow model directories: the flavor and the signature in their `MLmodel` file.

use std::collections::BTreeSet;

use dml_core::Note;
use dml_import::MAX_FILE_BYTES;
use serde::Deserialize;
use yaml_rust2::{Event, Yaml, YamlLoader, parser::Parser};

use super::{
    ImportError, Imported, Spec,
    declaration::DEFAULT_OUTPUT,
    error, from_file, onnx,
    package::{MAX_METADATA_BYTES, Package},
    python,
};

pub(super) const MANIFEST: &str = "MLmodel";

const FLAVORS: [&str; 4] = ["lightgbm", "xgboost", "catboost", "onnx"];

/// The limits on the nesting of a manifest, and on its nodes with all aliases expanded.
const MAX_DEPTH: usize = 32;
const MAX_EXPANDED_BYTES: usize = 4 * MAX_METADATA_BYTES;

const PICKLE_REMEDY: &str = "DML never loads pickles or other Python objects, except as the flavor python_function on a \
                             worker that allows Python: log the model with that flavor, or as ONNX";

/// A column or a tensor of a signature.
#[derive(Deserialize)]
struct SignatureEntry {
    r#type: String,
    /// A string, or the position of a column that has no name.
    #[serde(default)]
    name: serde_json::Value,
    #[serde(default, rename = "tensor-spec")]
    tensor: serde_json::Value,
}

/// Imports the model whose manifest is at `path`. Its signature supplies the fields that `spec` lacks.
pub(super) fn import(package: &mut Package, path: &str, mut spec: Spec) -> Result<Imported, ImportError> {
    let folder = path.strip_suffix(MANIFEST).unwrap_or_default();
    let manifest = parse(&package.read(path, MAX_METADATA_BYTES)?)?;
    let flavors = &manifest["flavors"];
    let flavor = FLAVORS.into_iter().find(|name| !flavors[*name].is_badvalue());
    let is_pickle = |data: &str| data.ends_with(".pkl") || data.ends_with(".skops");
    let needs_python = flavor.is_none_or(|flavor| flavors[flavor]["data"].as_str().is_some_and(is_pickle))
        || spec.get("runtime").is_some_and(|runtime| runtime == "python");
    if needs_python && !flavors["python_function"].is_badvalue() {
        add_python_fields(&mut spec, &manifest)?;
        return python::import(package, folder, spec);
    }
    let Some(flavor) = flavor else {
        let all = flavors.as_hash().ok_or_else(|| invalid("it has no flavors"))?;
        let names: Vec<&str> = all.keys().filter_map(Yaml::as_str).collect();
        return Err(error(format!(
            "the MLflow model has the flavors {}, but none of {}. {PICKLE_REMEDY}",
            names.join(", "),
            FLAVORS.join(", ")
        )));
    };
    let data = flavors[flavor]["data"].as_str().ok_or_else(|| invalid("its flavor names no file"))?;
    if is_pickle(data) {
        return Err(error(format!("the MLflow model is stored in {data}. {PICKLE_REMEDY}")));
    }
    let mut read = |name: &str| package.read(&format!("{folder}{name}"), MAX_FILE_BYTES);
    let mut file = read(data)?;
    let inputs = entries(&manifest["signature"]["inputs"])?;
    let mut columns = column_names(&inputs);
    if let Some([target]) = column_names(&entries(&manifest["signature"]["outputs"])?).as_deref()
        && columns.as_ref().is_none_or(|columns| !columns.contains(target))
    {
        spec.entry("target").or_insert_with(|| target.as_str().into());
    }
    if flavor == "onnx" {
        file = onnx::embed_weights(&file, &mut read)?;
        match spec.remove(DEFAULT_OUTPUT) {
            None => file.extend(onnx::metadata_suffix(onnx::MLFLOW_KEY, "true")),
            Some(output) if output == "labels" => {}
            Some(_) => return Err(error("the `default_output` of an ONNX model can only be \"labels\"")),
        }
        // Several inputs take their columns by name, whatever the order of the signature.
        if onnx::input_count(&file)? > 1 {
            columns = None;
        }
    }
    if let Some(columns) = columns {
        spec.entry("columns").or_insert_with(|| columns.into());
        // A graph states its own types.
        if flavor != "onnx" {
            add_types(&mut spec, &inputs);
        }
    }
    // Before MLflow recorded the class, it logged only boosters.
    let is_booster = flavors[flavor]["model_class"].as_str().is_none_or(|class| class.ends_with(".Booster"));
    if is_booster && matches!(flavor, "lightgbm" | "xgboost") {
        spec.entry(DEFAULT_OUTPUT).or_insert_with(|| "probabilities".into());
    }
    if flavor == "catboost" {
        spec.entry(DEFAULT_OUTPUT).or_insert_with(|| "label_arrays".into());
    }
    let mut imported = from_file(file, &spec)?;
    let is_classifier =
        matches!(&imported.content, super::Content::Model(model) if !model.classes.is_empty());
    if is_classifier && flavors[flavor]["model_type"].as_str() == Some("CatBoost") {
        let message = "MLflow serves the raw scores of CatBoost's base class, whereas DML serves labels or probabilities";
        imported.notes.push(Note::warning("imported-model", message));
    }
    if manifest["signature"]["params"].as_str().is_some_and(|params| params != "[]") {
        imported.notes.push(Note::warning(
            "imported-model",
            "the MLflow signature has `params`, which are not applied: predictions are those of the library's defaults",
        ));
    }
    Ok(imported)
}

/// Declares the inputs and the version of Python of a model that runs as the flavor `python_function`.
fn add_python_fields(spec: &mut Spec, manifest: &Yaml) -> Result<(), ImportError> {
    if let Some(version) = manifest["flavors"]["python_function"]["python_version"].as_str() {
        spec.entry("python").or_insert_with(|| Vec::from_iter(version.split('.').take(2)).join(".").into());
    }
    if let Some(outputs) = column_names(&entries(&manifest["signature"]["outputs"])?) {
        spec.insert("outputs".into(), outputs.into());
    }
    if ["width", "image"].iter().any(|field| spec.contains_key(*field)) {
        return Ok(());
    }
    let inputs = entries(&manifest["signature"]["inputs"])?;
    if matches!(&inputs[..], [only] if only.r#type == "binary") {
        spec.insert("image".into(), true.into());
    } else if let Some(columns) = column_names(&inputs) {
        spec.entry("columns").or_insert_with(|| columns.into());
        add_types(spec, &inputs);
    } else if let Some(first) = inputs.first().filter(|first| first.r#type == "tensor") {
        let width = match (first.tensor["shape"].as_array().map(Vec::as_slice), inputs.len()) {
            (Some([_]), 1) => None,
            (Some([_, width]), 1) => width.as_u64(),
            _ => {
                return Err(error(
                    "a Python model takes a table or images, not these tensors: export it as ONNX",
                ));
            }
        };
        if !spec.contains_key("columns") {
            spec.insert("width".into(), width.into());
        }
    }
    Ok(())
}

fn invalid(why: impl std::fmt::Display) -> ImportError {
    error(format!("{MANIFEST} is invalid: {why}"))
}

fn parse(bytes: &[u8]) -> Result<Yaml, ImportError> {
    let text = str::from_utf8(bytes).map_err(invalid)?;
    // The loader recurses and copies aliased nodes, so the limits are checked first.
    let mut parser = Parser::new_from_str(text);
    let mut depth = 0_usize;
    let mut expanded = 0;
    loop {
        expanded += size_of::<Yaml>();
        match parser.next_token().map_err(invalid)?.0 {
            Event::StreamEnd => break,
            Event::MappingStart(..) | Event::SequenceStart(..) => depth += 1,
            Event::MappingEnd | Event::SequenceEnd => depth = depth.saturating_sub(1),
            Event::Scalar(value, ..) => expanded += value.len(),
            // An alias at most repeats everything before it.
            Event::Alias(_) => expanded *= 2,
            Event::Nothing | Event::StreamStart | Event::DocumentStart | Event::DocumentEnd => {}
        }
        if depth > MAX_DEPTH || expanded > MAX_EXPANDED_BYTES {
            return Err(invalid(format!(
                "it has more than {MAX_DEPTH} levels, or too many nodes or aliases"
            )));
        }
    }
    YamlLoader::load_from_str(text).map_err(invalid)?.pop().ok_or_else(|| invalid("it is empty"))
}

/// Declares the signature's type for each of the declared columns that has none.
fn add_types(spec: &mut Spec, inputs: &[SignatureEntry]) {
    let columns: BTreeSet<String> = serde_json::from_value(spec["columns"].clone()).unwrap_or_default();
    let Some(types) = spec.entry("types").or_insert_with(|| Spec::new().into()).as_object_mut() else {
        return;
    };
    for input in inputs {
        if let Some(name) = input.name.as_str().filter(|name| columns.contains(*name)) {
            types.entry(name).or_insert_with(|| input.r#type.as_str().into());
        }
    }
}

/// Parses one side of a signature.
fn entries(side: &Yaml) -> Result<Vec<SignatureEntry>, ImportError> {
    serde_json::from_str(side.as_str().unwrap_or("[]"))
        .map_err(|why| invalid(format!("in its signature, {why}")))
}

/// Returns the names in one side of a signature, if it consists of named columns.
fn column_names(entries: &[SignatureEntry]) -> Option<Vec<String>> {
    let name =
        |entry: &SignatureEntry| entry.name.as_str().filter(|_| entry.r#type != "tensor").map(String::from);
    entries.iter().map(name).collect::<Option<Vec<_>>>().filter(|names| !names.is_empty())
}
