//! Reading a model file of any supported library.

use std::collections::HashSet;

use crate::{
    ImportError, Library, MAX_FILE_BYTES, TreeModel, catboost, detect, error::check_limit, lightgbm, refusal,
    xgboost,
};

impl TreeModel {
    /// Reads a model file, whose format is recognized by its content.
    pub fn parse(bytes: &[u8]) -> Result<Self, ImportError> {
        check_limit(bytes.len(), MAX_FILE_BYTES, "bytes")?;
        let model = match detect(bytes) {
            Some(Library::LightGbm) => lightgbm::parse(bytes),
            Some(Library::XgBoost) => xgboost::parse(bytes),
            Some(Library::CatBoost) => catboost::parse(bytes),
            None => Err(refusal(bytes).unwrap_or(ImportError::Unrecognized)),
        }?;
        if model.inputs.is_empty() || model.outputs == 0 {
            return Err(ImportError::corrupt("it has no features or no outputs"));
        }
        if model.classes().map_or(model.outputs != 1, |classes| classes.len() != model.outputs.max(2)) {
            return Err(ImportError::corrupt("the number of outputs does not match the objective"));
        }
        let mut names = HashSet::new();
        if let Some(input) = model.inputs.iter().find(|input| !names.insert(&input.name)) {
            let what = format!("two features named {:?}", input.name);
            return Err(ImportError::unsupported(what, "give each feature its own name"));
        }
        Ok(model)
    }
}
