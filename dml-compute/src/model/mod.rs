//! A finished model: it carries the whole way from a raw table to labelled predictions, and can be taken away.
//!
//! # The native format, version 1
//!
//! | bytes | what |
//! |---|---|
//! | 8 | `DMLMODEL` |
//! | 2 | the version, little-endian |
//! | n | the fields of [`Model`] in their order, in the [postcard](https://postcard.jamesmunns.com/wire-format) encoding: `params` as JSON text, `learner` as the kind's own postcard bytes |
//! | 32 | the BLAKE3 digest of all bytes before |
//!
//! A field that is added, or changes its meaning, makes a new version. [`Model::to_json`] shows the same content to people;
//! it is not read back.

mod evaluate;
mod onnx;

pub use evaluate::OTHER_CLASS;

use std::{collections::BTreeMap, ops::Deref, sync::Arc};

use arrow_array::{ArrayRef, Float64Array, RecordBatch, StringArray, cast::AsArray};
use arrow_schema::{DataType, Field, Schema};
use dml_core::{
    ColumnType::{self, Text},
    Digest, Params, Task,
};
use ndarray::{Array1, Array2};
use rayon::prelude::*;
use serde::{Deserialize, Serialize};

use crate::{
    error::WorkError,
    learner::Scores,
    metrics::argmax,
    pipeline::Pipeline,
    registry::{AnyModel, Registry},
    table::{self, Location, TableError, canonical_text, column_type},
};

const MAGIC: &[u8; 8] = b"DMLMODEL";
const VERSION: u16 = 1;
const HEAD: usize = MAGIC.len() + 2;
const SEAL: usize = 32;

/// How many rows of a table a thread predicts at a time.
const ROWS: usize = 2048;

/// A model and what it was made of.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Model {
    /// Regression or classification.
    pub task: Task,
    /// The column that it predicts.
    pub target: String,
    /// The classes in their order; none for regression.
    pub classes: Vec<String>,
    /// Its kind.
    pub kind: String,
    /// The kind's parameters, complete.
    #[serde(with = "as_json")]
    pub params: Params,
    /// The source of everything random in its training.
    pub seed: u64,
    /// How many rows it learned from.
    pub rows: u64,
    /// The columns that it predicts from, in the training table's order.
    pub features: Vec<(String, ColumnType)>,
    /// How they become what the learner sees.
    pub pipeline: Pipeline,
    /// The learner's own model: see [`AnyLearner::load`](crate::registry::AnyLearner::load).
    pub learner: Vec<u8>,
}

/// Why a table could not be predicted.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum PredictError {
    /// The table lacks a column of the model, or has values of another type in it.
    #[error(transparent)]
    Table(#[from] TableError),
    /// The model itself is at fault.
    #[error(transparent)]
    Model(#[from] WorkError),
}

impl Model {
    /// The native format.
    pub fn to_bytes(&self) -> Vec<u8> {
        let mut bytes = MAGIC.to_vec();
        bytes.extend(VERSION.to_le_bytes());
        bytes.extend(postcard::to_allocvec(self).expect("a model is plain data"));
        let seal = Digest::of(&bytes);
        bytes.extend(seal.as_bytes());
        bytes
    }

    /// From the native format.
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, WorkError> {
        let corrupt = |why: String| WorkError::Corrupt { what: "a model", why };
        if bytes.get(..MAGIC.len()) != Some(MAGIC) {
            return Err(corrupt("it does not begin with DMLMODEL".into()));
        }
        let Some((version, _)) = bytes[MAGIC.len()..].split_first_chunk() else {
            return Err(corrupt(format!("it ends after {} bytes", bytes.len())));
        };
        let version = u16::from_le_bytes(*version);
        if version != VERSION {
            return Err(corrupt(format!(
                "it has the format version {version}, and this program knows {VERSION}"
            )));
        }
        let Some((content, seal)) =
            bytes.split_last_chunk::<SEAL>().filter(|(content, _)| content.len() >= HEAD)
        else {
            return Err(corrupt(format!("it ends after {} bytes", bytes.len())));
        };
        if Digest::of(content).as_bytes() != seal {
            return Err(corrupt("its checksum is wrong: bytes are missing or changed".into()));
        }
        match postcard::take_from_bytes::<Self>(&content[HEAD..]) {
            Ok((model, [])) if model.encodes_its_features() => Ok(model),
            Ok((_, [])) => Err(corrupt("its features are not those that it encodes".into())),
            Ok((_, rest)) => Err(corrupt(format!("{} bytes too many", rest.len()))),
            Err(error) => Err(corrupt(error.to_string())),
        }
    }

    fn encodes_its_features(&self) -> bool {
        let encoded = self.pipeline.columns().iter().map(|column| (&column.name, column.r#type));
        encoded.eq(self.features.iter().map(|(name, r#type)| (name, *r#type)))
    }

    /// All that the model consists of, to be read by people and by other programs. What was learned is one long line: that of
    /// a forest has millions of numbers.
    pub fn to_json(&self, registry: &Registry) -> Result<String, WorkError> {
        let predictor = self.predictor(registry)?;
        let features: Vec<_> = self
            .features
            .iter()
            .map(|(name, r#type)| serde_json::json!({"name": name, "type": r#type}))
            .collect();
        let head = serde_json::json!({
            "format": "dml-model",
            "version": VERSION,
            "task": self.task,
            "target": self.target,
            "classes": self.classes,
            "kind": self.kind,
            "params": self.params,
            "seed": self.seed,
            "rows": self.rows,
            "features": features,
            "pipeline": self.pipeline,
            "encoded": self.pipeline.names(),
            "importance": predictor.importance(),
        });
        let head = format!("{head:#}");
        let head = head.strip_suffix("\n}").expect("it is an object with fields");
        Ok(format!("{head},\n  \"model\": {}\n}}\n", predictor.loaded.json()?))
    }

    /// The columns that a table to be predicted must have, and their types: as in the training table, but that any
    /// number will do where whole numbers were learned from.
    pub fn inputs(&self) -> Vec<(String, ColumnType)> {
        let wanted = |r#type| if r#type == ColumnType::Integer { ColumnType::Float } else { r#type };
        self.features.iter().map(|(name, r#type)| (name.clone(), wanted(*r#type))).collect()
    }

    /// The model made ready to predict.
    pub fn predictor(&self, registry: &Registry) -> Result<Predictor<&Self>, WorkError> {
        Predictor::new(self, registry)
    }

    /// Predicts every row of a table: see [`Predictor::predict`].
    pub fn predict(&self, registry: &Registry, batch: &RecordBatch) -> Result<RecordBatch, PredictError> {
        self.predictor(registry)?.predict(batch)
    }

    /// The columns of its predictions: `prediction` (a number, or a class in text), then for a classifier
    /// `probability_<class>` for each class.
    pub fn output(&self, scores: &Scores) -> RecordBatch {
        let (prediction, probabilities): (ArrayRef, _) = match scores {
            Scores::Values(values) => {
                (Arc::new(Float64Array::from_iter_values(values.iter().copied())), None)
            }
            Scores::Probabilities(p) => {
                let labels =
                    p.rows().into_iter().map(|row| self.classes.get(argmax(row)).map(String::as_str));
                (Arc::new(labels.collect::<StringArray>()), Some(p))
            }
        };
        let mut fields = vec![Field::new("prediction", prediction.data_type().clone(), true)];
        let mut arrays = vec![prediction];
        for (class, p) in self.classes.iter().zip(probabilities.iter().flat_map(|p| p.columns())) {
            fields.push(Field::new(format!("probability_{class}"), DataType::Float64, true));
            arrays.push(Arc::new(Float64Array::from_iter_values(p.iter().copied())));
        }
        RecordBatch::try_new(Arc::new(Schema::new(fields)), arrays).expect("every column has a value a row")
    }
}

/// A model that is ready to predict, borrowed or owned.
pub struct Predictor<M> {
    model: M,
    inputs: Vec<(String, ColumnType)>,
    loaded: Box<dyn AnyModel>,
}

impl<M: Deref<Target = Model> + Sync> Predictor<M> {
    /// Makes a model ready: what takes time for many trees, and is to be done once.
    pub fn new(model: M, registry: &Registry) -> Result<Self, WorkError> {
        let learner = registry.get(&model.kind).map_err(|error| WorkError::Input(error.to_string()))?;
        Ok(Self { inputs: model.inputs(), loaded: learner.load(&model.learner)?, model })
    }

    /// What was made ready.
    pub fn model(&self) -> &Model {
        &self.model
    }

    /// See [`Model::inputs`].
    pub fn inputs(&self) -> &[(String, ColumnType)] {
        &self.inputs
    }

    /// Predicts every row: [`Model::output`] says what comes back. Columns are found by name and read as
    /// [`Model::inputs`] says; others may stand beside them, in any order. Blanks and unseen categories are no errors: see
    /// [`crate::pipeline`].
    pub fn predict(&self, batch: &RecordBatch) -> Result<RecordBatch, PredictError> {
        Ok(self.model.output(&self.scores(batch)?))
    }

    /// What the model says of every row.
    pub fn scores(&self, batch: &RecordBatch) -> Result<Scores, PredictError> {
        let pipeline = &self.model.pipeline;
        let cast;
        let columns = match pipeline.input_columns(batch) {
            Ok(columns) => columns,
            Err(_) => {
                cast = self.as_learned(batch)?;
                pipeline.input_columns(&cast)?
            }
        };
        let rows: Vec<usize> = (0..batch.num_rows()).collect();
        let scores = |rows: &[usize]| self.score_encoded(&pipeline.encode_values(&columns, rows));
        if rows.len() <= ROWS {
            return Ok(scores(&rows)?);
        }
        let blocks = rows.par_chunks(ROWS).map(scores);
        let parts = blocks.collect::<Result<Vec<_>, _>>()?;
        Ok(concat_scores(self.model.task, self.model.classes.len(), parts))
    }

    /// The columns in the types that were learned from. Where texts were learned and the table has numbers, the category is
    /// meant that is such a number: `250.10` was stored as 250.1.
    fn as_learned(&self, batch: &RecordBatch) -> Result<RecordBatch, PredictError> {
        let cast = table::cast(batch, &self.inputs)?;
        let mut arrays = cast.columns().to_vec();
        for (column, array) in self.model.pipeline.columns().iter().zip(&mut arrays) {
            let found = batch.column_by_name(&column.name).and_then(|found| column_type(found.data_type()));
            let Some(found) = found.filter(|found| column.r#type == Text && *found != Text) else { continue };
            let mut meant: BTreeMap<String, Vec<&str>> = BTreeMap::new();
            for category in column.code.categories() {
                if let Some(written) = canonical_text(category, found) {
                    meant.entry(written).or_default().push(category);
                }
            }
            let category = |(row, text): (u64, Option<&str>)| match text.and_then(|text| meant.get(text)) {
                None => Ok(text.map(String::from)),
                Some(one) if one.len() == 1 => Ok(Some(one[0].into())),
                Some(several) => Err(TableError::Ambiguous {
                    place: Location { row: Some(row), line: None, column: Some(column.name.clone()) },
                    value: text.unwrap_or_default().into(),
                    texts: several.iter().copied().map(Into::into).collect(),
                }),
            };
            let texts = (1..).zip(array.as_string::<i32>()).map(category);
            *array = Arc::new(texts.collect::<Result<StringArray, _>>()?);
        }
        Ok(RecordBatch::try_new(cast.schema(), arrays).expect("every column is as long as before"))
    }

    /// What the model says of encoded rows.
    pub(crate) fn score_encoded(&self, x: &Array2<f64>) -> Result<Scores, WorkError> {
        let scores = self.loaded.predict(x);
        let fits = match &scores {
            Scores::Values(values) => self.model.classes.is_empty() && values.len() == x.nrows(),
            Scores::Probabilities(p) => p.dim() == (x.nrows(), self.model.classes.len()),
        };
        let (kind, task) = (&self.model.kind, self.model.task);
        let why = || format!("the scores of {kind} do not fit its rows and its task ({task:?})");
        if fits { Ok(scores) } else { Err(WorkError::Corrupt { what: "a model", why: why() }) }
    }

    /// What the model would say of encoded rows had it been stopped earlier, for each number of steps looked at.
    pub(crate) fn staged(&self, x: &Array2<f64>, each: &mut dyn FnMut(u32, Scores)) {
        self.loaded.staged(x, each);
    }

    /// The share of each feature in the model's predictions, summing to 1; none if the kind cannot tell. A feature that
    /// contributes nothing has 0, and one with a column a category the mean of what those contribute.
    pub fn importance(&self) -> Option<BTreeMap<String, f64>> {
        let encoded = self.loaded.importance()?;
        let features = &self.model.features;
        let mut means = vec![0.0; features.len()];
        for (i, value) in encoded.iter().enumerate() {
            let source = self.model.pipeline.source(i);
            if let Some(mean) = means.get_mut(source).filter(|_| value.is_finite()) {
                *mean += value / self.model.pipeline.columns()[source].code.width() as f64;
            }
        }
        let total: f64 = means.iter().sum();
        let scale = if total > 0.0 { total } else { 1.0 };
        Some(features.iter().zip(means).map(|((name, _), sum)| (name.clone(), sum / scale)).collect())
    }
}

/// A model's probabilities with a column for every class, 0 for those that it did not learn.
pub(crate) fn align_classes(scores: Scores, learned: &[String], classes: &[String]) -> Scores {
    match scores {
        Scores::Probabilities(p) if learned != classes => {
            let mut all = Array2::zeros((p.nrows(), classes.len()));
            for (label, column) in learned.iter().zip(p.columns()) {
                if let Some(place) = classes.iter().position(|class| class == label) {
                    all.column_mut(place).assign(&column);
                }
            }
            Scores::Probabilities(all)
        }
        Scores::Probabilities(_) | Scores::Values(_) => scores,
    }
}

/// The scores of several batches as if they were one.
pub(crate) fn concat_scores(task: Task, classes: usize, parts: Vec<Scores>) -> Scores {
    let mut flat = Vec::new();
    for part in parts {
        match part {
            Scores::Values(values) => flat.extend(values),
            Scores::Probabilities(p) => flat.extend(p),
        }
    }
    match task {
        Task::Regression => Scores::Values(Array1::from_vec(flat)),
        Task::Classification => {
            let rows = flat.len() / classes.max(1);
            let p = Array2::from_shape_vec((rows, classes), flat);
            Scores::Probabilities(p.expect("every row has a probability a class"))
        }
    }
}

/// Parameters as JSON text: their values tell their types by themselves, which the binary encoding cannot.
mod as_json {
    use dml_core::Params;
    use serde::{Deserialize, Deserializer, Serializer, de::Error as _, ser::Error as _};

    pub(super) fn serialize<S: Serializer>(params: &Params, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&serde_json::to_string(params).map_err(S::Error::custom)?)
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Params, D::Error> {
        serde_json::from_slice(String::deserialize(deserializer)?.as_bytes()).map_err(D::Error::custom)
    }
}

// Names from release 0.1.0, kept for compatibility.

#[doc(hidden)]
#[allow(deprecated)]
pub use evaluate::OTHER;

#[cfg(test)]
mod tests;
