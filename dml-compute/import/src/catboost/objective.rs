//! Derives a model's link function and class labels from its metadata.

use std::collections::HashSet;

use serde::Deserialize;
use serde_json::value::RawValue;

use super::{Result, ensure, stored::nullable};
use crate::{
    ImportError, Link,
    model::{numbered_classes, parse_level},
};

#[derive(Default, Deserialize)]
pub(super) struct Metadata {
    pub(super) params: Option<Params>,
    #[serde(alias = "multiclass_params")]
    pub(super) class_params: Option<ClassParams>,
    /// A [`Loss`] as JSON, in models that have no training parameters.
    pub(super) loss_function: Option<String>,
    pub(super) binclass_probability_threshold: Option<String>,
    /// The ID of the model from which training continued. Only read from JSON.
    #[serde(rename = "initModel:model_guid")]
    pub(super) initial_model: Option<String>,
}

#[derive(Deserialize)]
pub(super) struct Params {
    loss_function: Option<Loss>,
    pub(super) cat_feature_params: Option<Box<RawValue>>,
}

#[derive(Clone, Deserialize)]
struct Loss {
    #[serde(rename = "type")]
    name: String,
    #[serde(default)]
    params: serde_json::Value,
}

#[derive(Deserialize)]
pub(super) struct ClassParams {
    #[serde(default, deserialize_with = "nullable")]
    class_names: Vec<Box<RawValue>>,
    /// For each class that had training rows, its position in `class_names`, or its label if that is empty.
    class_to_label: Vec<f64>,
}

pub(super) struct Objective {
    pub(super) name: String,
    pub(super) level: Option<f64>,
    pub(super) link: Link,
    pub(super) classes: Option<Vec<String>>,
}

impl Objective {
    pub(super) fn new(metadata: &Metadata, outputs: usize) -> Result<Self> {
        let loss = metadata.params.as_ref().and_then(|params| params.loss_function.clone());
        let loss = loss.or_else(|| serde_json::from_str(metadata.loss_function.as_ref()?).ok());
        let Some(Loss { name, params }) = loss else {
            return Err(ImportError::unsupported(
                "a CatBoost model that names no loss function",
                "keep the key \"params\" in its metadata",
            ));
        };
        let link = match name.as_str() {
            "RMSE" | "MAE" | "MAPE" | "RMSPE" | "Quantile" | "Expectile" | "Huber" | "Lq" | "LogCosh"
            | "LogLinQuantile" => Link::Identity,
            "Poisson" | "Tweedie" => Link::Exp,
            "Logloss" | "CrossEntropy" | "Focal" | "MultiClassOneVsAll" => Link::Logistic(1.0),
            "MultiClass" => Link::Softmax,
            _ => {
                let advice = "train with a built-in loss for regression or classification of one target";
                return Err(ImportError::unsupported(format!("CatBoost's loss function {name:?}"), advice));
            }
        };
        ensure(
            name.starts_with("MultiClass") == (outputs > 1),
            "the number of outputs does not match the loss function",
        )?;
        if metadata
            .binclass_probability_threshold
            .as_ref()
            .is_some_and(|threshold| threshold.parse() != Ok(0.5))
        {
            let advice = "save the model after set_probability_threshold(0.5), and set the threshold in DML";
            return Err(ImportError::unsupported("a probability threshold in a CatBoost model", advice));
        }
        let classes = match &metadata.class_params {
            _ if matches!(link, Link::Identity | Link::Exp) => None,
            Some(params) => Some(params.labels(outputs.max(2))?),
            None => Some(numbered_classes(outputs)),
        };
        let level = match name.as_str() {
            "Quantile" => params.get("alpha").map_or(Some(0.5), |alpha| parse_level(&alpha.to_string())),
            "Tweedie" => parse_level(&params["variance_power"].to_string()),
            _ => None,
        };
        Ok(Self { name, level, link, classes })
    }
}

impl ClassParams {
    fn labels(&self, count: usize) -> Result<Vec<String>> {
        ensure(self.class_to_label.len() == count, "the number of classes does not match the trees")?;
        let mut seen = HashSet::new();
        let mut labels = Vec::new();
        for position in &self.class_to_label {
            let label = match self.class_names.get(*position as usize) {
                Some(name) => label(name.get()),
                None if self.class_names.is_empty() => position.to_string(),
                None => return Err(ImportError::corrupt("a class has no name")),
            };
            ensure(seen.insert(label.clone()), "two classes have the same label")?;
            labels.push(label);
        }
        Ok(labels)
    }
}

/// Converts a JSON scalar to a label. Fractions are float32 values, which CatBoost prints with excess digits.
fn label(json: &str) -> String {
    match json.parse::<f32>() {
        Ok(number) if json.contains('.') => number.to_string(),
        _ => serde_json::from_str(json).unwrap_or_else(|_| json.to_owned()),
    }
}
