//! The declaration of an imported model: what its graph does not say about columns, labels and images.

use std::collections::BTreeSet;

use dml_compute::import::onnx::{DECLARATION_KEY, declaration_suffix};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

/// Maximum length of a column name or a label.
const MAX_NAME_BYTES: usize = 1 << 10;

/// Maximum height and width of a resized image.
pub(super) const MAX_IMAGE_SIDE: u32 = 4_096;

/// The reason why a declaration is invalid.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct DeclarationError(String);

/// The column names, labels and image preprocessing of an ONNX model. It is stored as JSON in the model's
/// `metadata_props`, under [`Declaration::KEY`].
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, expecting = "an object")]
pub struct Declaration {
    /// The names of the table columns that fill the inputs, in order.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) columns: Option<Vec<String>>,
    /// The name of the column that the model predicts.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) target: Option<String>,
    /// The output that holds the predictions or the scores.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) output: Option<String>,
    /// The name of each class, in the order of the scores.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) labels: Option<Vec<String>>,
    /// The class that thresholds, precision and recall refer to.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) positive: Option<String>,
    /// The probability from which the positive class is predicted.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) threshold: Option<f64>,
    /// True if the scores are logits.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) softmax: Option<bool>,
    /// Whether the scores are probabilities. By default, the graph decides.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) probabilities: Option<bool>,
    /// Report only this many of the most probable classes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) top_k: Option<usize>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) image: Option<ImageDeclaration>,
}

/// The preprocessing of an image, in the terms of torchvision's transforms.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields, expecting = "an object")]
pub(super) struct ImageDeclaration {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) resize: Option<ImageSize>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) crop: Option<ImageSize>,
    pub(super) interpolation: Interpolation,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) channels: Option<Channels>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) layout: Option<TensorLayout>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) scale: Option<f32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) mean: Option<Vec<f32>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) std: Option<Vec<f32>>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(untagged, expecting = "a size must be a number of pixels or [height, width]")]
pub(super) enum ImageSize {
    Side(u32),
    Exact([u32; 2]),
}

impl ImageSize {
    /// Returns the height and the width, taking a single number as a square.
    pub(super) fn sides(self) -> [u32; 2] {
        match self {
            Self::Side(side) => [side, side],
            Self::Exact(sides) => sides,
        }
    }
}

/// A resampling filter, as Pillow defines it.
#[doc(hidden)]
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Interpolation {
    Nearest,
    #[default]
    Bilinear,
    Bicubic,
    Lanczos,
}

/// The channels of an image input, in order.
#[doc(hidden)]
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Channels {
    Rgb,
    Bgr,
    Gray,
}

impl Channels {
    /// Returns the number of channels.
    pub fn count(self) -> usize {
        match self {
            Self::Rgb | Self::Bgr => 3,
            Self::Gray => 1,
        }
    }
}

/// The order of an image input's dimensions: batch, channels, height and width.
#[doc(hidden)]
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum TensorLayout {
    Nchw,
    Nhwc,
}

impl Declaration {
    /// The key in `metadata_props`.
    pub const KEY: &str = DECLARATION_KEY;

    /// Maximum size of a declaration in JSON.
    pub const MAX_BYTES: usize = 4 << 20;

    /// Parses a declaration, and checks what can be checked without the model.
    pub fn from_json(json: &str) -> Result<Self, DeclarationError> {
        if json.len() > Self::MAX_BYTES {
            return Err(too_large());
        }
        // serde would also read a struct from an array.
        serde_json::from_str::<Map<String, Value>>(json).map_err(invalid_json)?;
        let declaration: Self = serde_json::from_str(json).map_err(invalid_json)?;
        declaration.check().map_err(DeclarationError)?;
        Ok(declaration)
    }

    /// Sets the labels from a text with one label per line.
    pub fn with_labels(mut self, lines: &str) -> Result<Self, DeclarationError> {
        let lines = lines.replace("\r\n", "\n").replace('\r', "\n");
        self.labels = Some(lines.trim_end().lines().map(|line| line.trim().into()).collect());
        self.check().map_err(DeclarationError)?;
        if self.to_json().len() > Self::MAX_BYTES {
            return Err(too_large());
        }
        Ok(self)
    }

    /// Returns the bytes that add this declaration to an ONNX file when they are appended to it.
    ///
    /// Protocol Buffers merges concatenated messages, so the file itself need not be parsed.
    pub fn to_onnx_suffix(&self) -> Vec<u8> {
        declaration_suffix(&self.to_json())
    }

    /// Combines the declarations in a file. A field of a later one replaces that of an earlier one.
    pub(super) fn merge(texts: &[String]) -> Result<Self, DeclarationError> {
        texts.iter().try_fold(Self::default(), |earlier, text| {
            let later = Self::from_json(text)?;
            Ok(Self {
                columns: later.columns.or(earlier.columns),
                target: later.target.or(earlier.target),
                output: later.output.or(earlier.output),
                labels: later.labels.or(earlier.labels),
                positive: later.positive.or(earlier.positive),
                threshold: later.threshold.or(earlier.threshold),
                softmax: later.softmax.or(earlier.softmax),
                probabilities: later.probabilities.or(earlier.probabilities),
                top_k: later.top_k.or(earlier.top_k),
                image: later.image.or(earlier.image),
            })
        })
    }

    /// Returns `true` if the predictions are not the graph's outputs as they are.
    pub(super) fn changes_outputs(&self) -> bool {
        self.output.is_some()
            || self.labels.is_some()
            || self.softmax == Some(true)
            || self.top_k.is_some()
            || self.image.is_some()
    }

    fn to_json(&self) -> String {
        serde_json::to_string(self).expect("a declaration has string keys")
    }

    fn check(&self) -> Result<(), String> {
        if let Some(columns) = &self.columns {
            check_names("column", columns)?;
            let mut seen = BTreeSet::new();
            if let Some(repeated) = columns.iter().find(|column| !seen.insert(*column)) {
                return Err(format!("`columns` has {repeated:?} twice"));
            }
        }
        if self.target.is_some() {
            check_names("target", self.target.as_slice())?;
        }
        // Labels may repeat: ImageNet has two classes named "crane".
        if let Some(labels) = &self.labels {
            check_names("label", labels)?;
        }
        if self.top_k == Some(0) {
            return Err("`top_k` must be at least 1".into());
        }
        self.image.as_ref().map_or(Ok(()), ImageDeclaration::check)
    }
}

impl ImageDeclaration {
    fn check(&self) -> Result<(), String> {
        let mut sides = self.resize.into_iter().chain(self.crop).flat_map(ImageSize::sides);
        if sides.any(|side| !(1..=MAX_IMAGE_SIDE).contains(&side)) {
            return Err(format!("`image.resize` and `image.crop` must be 1 to {MAX_IMAGE_SIDE} pixels"));
        }
        if self.crop.is_some() && self.resize.is_none() {
            return Err("`image.crop` needs `image.resize`, the size from which to crop".into());
        }
        if self.mean.iter().flatten().any(|mean| !mean.is_finite()) {
            return Err("`image.mean` must be finite".into());
        }
        if self.std.iter().flatten().chain(&self.scale).any(|value| !value.is_finite() || *value <= 0.0) {
            return Err("`image.scale` and `image.std` must be positive and finite".into());
        }
        Ok(())
    }
}

fn check_names(noun: &str, names: &[String]) -> Result<(), String> {
    if names.is_empty() {
        return Err(format!("there are no {noun}s"));
    }
    let is_invalid =
        |name: &String| name.is_empty() || name.len() > MAX_NAME_BYTES || name.chars().any(char::is_control);
    match names.iter().position(is_invalid) {
        Some(index) => Err(format!(
            "{noun} {} must have 1 to {MAX_NAME_BYTES} bytes and no control characters",
            index + 1
        )),
        None => Ok(()),
    }
}

fn invalid_json(error: serde_json::Error) -> DeclarationError {
    let prefix = if error.is_data() { "" } else { "it is not valid JSON: " };
    DeclarationError(format!("{prefix}{error}"))
}

fn too_large() -> DeclarationError {
    DeclarationError(format!("a declaration may have at most {} MiB", Declaration::MAX_BYTES >> 20))
}
