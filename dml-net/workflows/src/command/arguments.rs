//! The arguments of the `command` step, and their validation.

use std::collections::{BTreeMap, BTreeSet};

use dml_compute::table::OutputFormat;
use dml_core::Digest;
use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::Value;

use super::programs::is_program_name;

/// The arguments that hold code, and into which no value is ever substituted.
pub(super) const CODE_ARGUMENTS: &[&str] = &["shell", "python", "image", "program"];

/// The programs that run images. They run nothing else, because their own arguments could give away the whole host.
pub(super) const ENGINES: [&str; 2] = ["docker", "podman"];

/// The prefixes with which podman reads an image from the worker's files.
const LOCAL_TRANSPORTS: [&str; 5] =
    ["dir:", "oci:", "oci-archive:", "docker-archive:", "containers-storage:"];

/// The maximum number of entries in each of `args`, `vars` and `env`.
const MAX_VALUES: usize = 256;

/// The maximum number of inputs, and of outputs.
const MAX_DATASETS: usize = 32;

const MAX_NAME_BYTES: usize = 64;

/// The error for a `code` that is still a path, by which the command line finds the directories to store.
pub const UNSTORED_CODE: &str = "this is no digest of stored code: give the file to `dml workflow apply` or `dml workflow run`, \
                                 which store a directory, or use `workflows.store_code` in Python";

/// Runs a script, a program or a container image. Give one of `shell`, `python` and `image`, or only `program`.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct CommandArguments {
    /// A shell script. It stops at the first command that fails.
    pub(super) shell: Option<String>,
    /// A Python script.
    pub(super) python: Option<String>,
    /// A container image.
    pub(super) image: Option<String>,
    /// The name of a program that the worker allows. Defaults to `sh` for `shell`, `python3` for `python`, and `docker`
    /// for `image`.
    program: Option<String>,
    /// A directory of code, as a path relative to the definition's file, or as the digest that replaces it. Python can import
    /// its modules, with the packages in its `requirements.txt`.
    code: Option<String>,
    /// The command-line arguments. A value that is not a string is passed as JSON.
    #[serde(default)]
    pub(super) args: Vec<Value>,
    /// Values that the command reads from the environment variables `DML_VAR_NAME`.
    #[serde(default)]
    pub(super) vars: BTreeMap<String, Value>,
    /// Environment variables of any name, for a container only.
    #[serde(default)]
    pub(super) env: BTreeMap<String, Value>,
    /// Datasets that the command reads from the files `$DML_INPUT_NAME`.
    #[serde(default)]
    pub(super) inputs: BTreeMap<String, Option<String>>,
    /// The inputs that may be null. The variable of a null input is not set.
    #[serde(default)]
    pub(super) optional_inputs: Vec<String>,
    /// The names of the tables that the command writes to the files `$DML_OUTPUT_NAME`. Each becomes a dataset.
    #[serde(default)]
    pub(super) outputs: Vec<String>,
    /// The outputs that the command need not write. Their datasets are then null.
    #[serde(default)]
    pub(super) optional_outputs: Vec<String>,
    /// Versioned files, as `file:NAME[@VERSION]`, that the command reads from `$DML_INPUT_NAME`.
    #[serde(default)]
    pub(super) input_files: BTreeMap<String, String>,
    /// The names of the files or directories that the command writes to `$DML_OUTPUT_NAME`. Each becomes a versioned file.
    #[serde(default)]
    pub(super) output_files: Vec<String>,
    /// The format of the tables: `csv` (the default), `tsv`, `json`, `ndjson`, `parquet` or `feather`.
    format: Option<String>,
}

/// An invalid argument's path, and the error.
pub(super) type ArgumentError = (String, String);

impl CommandArguments {
    /// Returns the name of the program that the worker must allow.
    pub(super) fn program(&self) -> Option<&str> {
        let defaults = [(&self.shell, "sh"), (&self.python, "python3"), (&self.image, "docker")];
        let default = defaults.into_iter().find_map(|(code, program)| code.as_ref().map(|_| program));
        self.program.as_deref().or(default)
    }

    /// Returns the format of the input and output files, unless it is unknown.
    pub(super) fn format(&self) -> Option<OutputFormat> {
        let format = self.format.as_deref().map_or(Some(OutputFormat::Csv), OutputFormat::from_extension);
        format.filter(|format| OutputFormat::ALL.contains(format))
    }

    /// Returns the digest of the stored code, if it is valid.
    pub(super) fn code(&self) -> Option<Digest> {
        self.code.as_ref()?.parse().ok()
    }

    /// Returns all errors.
    pub(super) fn errors(&self) -> Vec<ArgumentError> {
        let mut errors = Vec::from_iter(self.code_error().map(|(path, error)| (path.into(), error.into())));
        if self.format().is_none() {
            errors.push((
                "format".into(),
                "the format must be csv, tsv, json, ndjson, parquet or feather".into(),
            ));
        }
        if self.code.is_some() && self.code().is_none() {
            errors.push(("code".into(), UNSTORED_CODE.into()));
        }
        if self.args.len() > MAX_VALUES {
            errors.push(("args".into(), format!("a command can have at most {MAX_VALUES} arguments")));
        }
        for (path, names, limit) in [
            ("vars", Vec::from_iter(self.vars.keys()), MAX_VALUES),
            ("env", Vec::from_iter(self.env.keys()), MAX_VALUES),
            ("inputs", Vec::from_iter(self.inputs.keys()), MAX_DATASETS),
            ("outputs", Vec::from_iter(&self.outputs), MAX_DATASETS),
        ] {
            errors.extend(name_error(&names, limit).map(|error| (path.into(), error)));
        }
        // Files and tables share their variables.
        for (path, files, tables) in [
            ("input_files", Vec::from_iter(self.input_files.keys()), Vec::from_iter(self.inputs.keys())),
            ("output_files", Vec::from_iter(&self.output_files), Vec::from_iter(&self.outputs)),
        ] {
            let error =
                name_error(&[&files[..], &tables].concat(), MAX_DATASETS).filter(|_| !files.is_empty());
            errors.extend(error.map(|error| (path.into(), error)));
        }
        if let Some(name) = self.optional_inputs.iter().find(|name| !self.inputs.contains_key(*name)) {
            errors.push(("optional_inputs".into(), format!("{name:?} is not one of the inputs")));
        }
        let is_output = |name: &String| self.outputs.contains(name) || self.output_files.contains(name);
        if let Some(name) = self.optional_outputs.iter().find(|name| !is_output(name)) {
            errors.push(("optional_outputs".into(), format!("{name:?} is not one of the outputs")));
        }
        for (name, dataset) in &self.inputs {
            if dataset.is_none() && !self.optional_inputs.contains(name) {
                let error = format!(
                    "the input '{name}' is null: give a default with ??, or list it in optional_inputs"
                );
                errors.push(("inputs".into(), error));
            }
        }
        errors
    }

    /// Returns the name and the dataset of each input that is not null.
    pub(super) fn datasets(&self) -> Vec<(&String, &String)> {
        self.inputs.iter().filter_map(|(name, dataset)| Some((name, dataset.as_ref()?))).collect()
    }

    /// Checks the choice of what to run.
    fn code_error(&self) -> Option<(&'static str, &'static str)> {
        let sources = [&self.shell, &self.python, &self.image].into_iter().flatten().count();
        let Some(program) = self.program().filter(|_| sources <= 1) else {
            return Some(("", "give exactly one of shell, python and image, or only a program"));
        };
        if !is_program_name(program) {
            return Some((
                "program",
                "give only the program's name, without a directory: `--allow-exec NAME=PATH` names a path, and \
                 arguments go in args",
            ));
        }
        match (&self.image, ENGINES.contains(&program)) {
            (Some(_), false) => Some(("program", "the program for an image must be docker or podman")),
            (None, true) => {
                Some(("program", "a container engine can only run an image: give image = \"NAME\""))
            }
            (Some(image), true) if !is_image_reference(image) => Some((
                "image",
                "give an image as [REGISTRY/]NAME[:TAG][@DIGEST]; it cannot depend on a value",
            )),
            // Any list of forbidden names would miss one that makes some program run another, as LD_PRELOAD does.
            (None, false) if !self.env.is_empty() => Some((
                "env",
                "only a container can have env: use vars, and read each value from DML_VAR_NAME",
            )),
            (Some(_), true) | (None, false) => None,
        }
    }
}

fn is_image_reference(image: &str) -> bool {
    image.len() <= 512
        && image.starts_with(|c: char| c.is_ascii_alphanumeric())
        && image.chars().all(|c| c.is_ascii_alphanumeric() || "-_./:@".contains(c))
        && !LOCAL_TRANSPORTS.iter().any(|transport| image.starts_with(transport))
}

/// Checks names that become parts of environment variables and of file names.
fn name_error(names: &[&String], limit: usize) -> Option<String> {
    if names.len() > limit {
        return Some(format!("there can be at most {limit} entries, not {}", names.len()));
    }
    let mut seen = BTreeSet::new();
    names.iter().find_map(|name| {
        let is_valid = (1..=MAX_NAME_BYTES).contains(&name.len())
            && name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_');
        if !is_valid {
            Some(format!(
                "{name:?} is not a valid name: use 1 to {MAX_NAME_BYTES} letters, digits and underscores"
            ))
        } else if CODE_ARGUMENTS.contains(&name.as_str()) {
            Some(format!("the name '{name}' is reserved for code: choose another"))
        } else if !seen.insert(name.to_ascii_uppercase()) {
            Some(format!("the name '{name}' occurs twice, ignoring case: rename one"))
        } else {
            None
        }
    })
}
