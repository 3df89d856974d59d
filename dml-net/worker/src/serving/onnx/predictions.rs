//! Converts the output tensors of a model to the columns that DML's own models return.

use std::{collections::HashSet, sync::Arc};

use arrow_array::{ArrayRef, BooleanArray, Float64Array, Int64Array, RecordBatch, StringArray};
use dml_compute::{metrics::DecisionThreshold, table::Limits};
use dml_core::Task;
use dml_net_protocol::tensor::{ElementType, Tensor, TensorSpec};

use super::{batch::row_width, declaration::Declaration};
use crate::serving::ModelSignature;

const PREDICTION: &str = "prediction";

/// Maximum number of values in the predictions of one request. Each takes eight bytes.
const MAX_VALUES: usize = 32 << 20;

type Columns = Vec<(String, ArrayRef)>;

/// The roles of a model's outputs, which are identified by their positions.
#[derive(Debug)]
pub(super) enum PredictionColumns {
    Classifier(Classifier),
    /// The first of these outputs is the prediction, and the others keep their names.
    Values(Vec<usize>),
}

/// A model with an output for the predicted class, one for the scores of all classes, or both.
#[derive(Debug)]
pub(super) struct Classifier {
    label_output: Option<usize>,
    score_output: Option<usize>,
    /// The values of the label output, in the order of the scores. Without them, those values are positions.
    classes: Option<Vec<String>>,
    /// The declared names of the classes.
    labels: Option<Vec<String>>,
    softmax: bool,
    /// True if the scores are not known to be probabilities, even after `softmax`.
    is_raw: bool,
    top_k: Option<usize>,
    /// The declared threshold, which overrules the graph's labels.
    threshold: Option<DecisionThreshold>,
}

/// The outputs from which the columns of the predictions come.
#[derive(Debug)]
#[non_exhaustive]
pub struct OutputNames {
    /// The outputs whose values are the first columns, in order.
    pub values: Vec<String>,
    /// The output whose scores follow, with one column per class.
    pub scores: Option<String>,
}

impl PredictionColumns {
    /// `bounded` names the outputs that the graph shows to be probabilities.
    pub(super) fn new(
        outputs: &[TensorSpec],
        classes: Option<Vec<String>>,
        bounded: &[String],
        declaration: Declaration,
    ) -> Result<Self, String> {
        let Declaration { output, labels, softmax, probabilities, top_k, image, .. } = declaration;
        let softmax = softmax.unwrap_or(false);
        let selected: Vec<usize> = match &output {
            Some(name) => {
                let index = outputs.iter().position(|output| output.name == *name);
                vec![index.ok_or_else(|| format!("the model has no output {name:?}"))?]
            }
            None => (0..outputs.len()).collect(),
        };
        let (floats, others): (Vec<usize>, Vec<usize>) =
            selected.iter().partition(|index| is_float(outputs[**index].datatype));
        let score_output = floats.first().copied();
        let label_output = others.first().copied();
        let score_width = score_output.and_then(|index| fixed_width(&outputs[index]));
        let has_roles = floats.len() <= 1
            && others.len() <= 1
            && label_output.is_none_or(|index| fixed_width(&outputs[index]).is_none_or(|width| width == 1));

        let is_declared = labels.is_some() || softmax || top_k.is_some();
        // A single score beside a label is not a probability, but for example that of an outlier.
        let is_evident =
            score_width != Some(1) && (classes.is_some() || selected.len() == 2 || image.is_some());
        if is_declared && !has_roles {
            return Err("it is unclear which output holds the scores of the classes: set `output`".into());
        }
        if !has_roles || !(is_declared || is_evident) {
            return Ok(Self::Values(selected));
        }
        if score_output.is_none() && (softmax || top_k.is_some()) {
            return Err("`softmax` and `top_k` need an output with the scores of the classes".into());
        }
        let class_count = score_width.map(|width| width.max(2)).or(classes.as_ref().map(Vec::len));
        if let (Some(labels), Some(count)) = (&labels, class_count)
            && labels.len() != count
        {
            return Err(format!("there are {} labels, but the model has {count} classes", labels.len()));
        }
        let has_probabilities =
            |index: usize| softmax || probabilities.unwrap_or(bounded.contains(&outputs[index].name));
        let is_raw = !score_output.is_none_or(has_probabilities);
        Ok(Self::Classifier(Classifier {
            label_output,
            score_output,
            classes,
            labels,
            softmax,
            is_raw,
            top_k,
            threshold: None,
        }))
    }

    pub(super) fn set_threshold(&mut self, threshold: Option<DecisionThreshold>) {
        if let Self::Classifier(classifier) = self {
            classifier.threshold = threshold;
        }
    }

    /// Replaces the labels among a graph's outputs with those at the declared threshold, in the graph's own encoding.
    pub(super) fn relabel(&self, mut outputs: Vec<Tensor>) -> Result<Vec<Tensor>, String> {
        let Self::Classifier(classifier) = self else { return Ok(outputs) };
        let (Some(_), Some(label_output), Some(score_output)) =
            (classifier.threshold, classifier.label_output, classifier.score_output)
        else {
            return Ok(outputs);
        };
        let labels = outputs.get(label_output).ok_or("the model returned too few outputs")?;
        let rows: usize = labels.shape().iter().product();
        if rows == 0 {
            return Ok(outputs);
        }
        let (scores, width) = classifier.scores(Matrix::new(&outputs, score_output, rows)?)?;
        let encoded = Vec::from_iter((0..width).map(|class| classifier.encode(class, labels.datatype())));
        let mut data = Vec::new();
        for row in scores.chunks_exact(width) {
            let class =
                classifier.decide(row).ok_or("the model returned NaN, to which no threshold applies")?;
            data.extend_from_slice(&encoded[class]);
        }
        let relabeled = Tensor::new(labels.name(), labels.datatype(), labels.shape().into(), data.into());
        outputs[label_output] = relabeled.map_err(|error| error.to_string())?;
        Ok(outputs)
    }

    pub(super) fn output_names(&self, outputs: &[TensorSpec]) -> OutputNames {
        let name = |index: &usize| outputs[*index].name.clone();
        match self {
            Self::Classifier(classifier) => OutputNames {
                values: classifier.label_output.iter().map(name).collect(),
                scores: classifier.score_output.as_ref().map(name),
            },
            Self::Values(selected) => {
                OutputNames { values: selected.iter().map(name).collect(), scores: None }
            }
        }
    }

    pub(super) fn has_raw_scores(&self) -> bool {
        matches!(self, Self::Classifier(classifier) if classifier.is_raw)
    }

    /// Returns the names of the classes, if the graph or the declaration has them.
    pub(super) fn classes(&self) -> &[String] {
        let Self::Classifier(classifier) = self else { return &[] };
        classifier.labels.as_deref().or(classifier.classes.as_deref()).unwrap_or_default()
    }

    /// Returns the classes, which a regression lacks, if the predictions are those of DML's own models. Otherwise says why not.
    pub(super) fn tabular_classes(&self, outputs: &[TensorSpec]) -> Result<Vec<String>, String> {
        let classifier = match self {
            Self::Classifier(classifier) => classifier,
            Self::Values(selected) => {
                let first = &outputs[selected[0]];
                let is_number = is_float(first.datatype) && fixed_width(first).is_none_or(|width| width == 1);
                if selected.len() > 1 || !is_number {
                    return Err("its output is not one float per row (declare `output` or `labels`)".into());
                }
                return Ok(Vec::new());
            }
        };
        let scores = classifier.score_output.filter(|_| !classifier.is_raw && classifier.top_k.is_none());
        let scores = scores.ok_or("it does not return the probability of every class")?;
        let count = match self.classes().len() {
            0 => fixed_width(&outputs[scores]).ok_or("its classes are unknown (declare `labels`)")?.max(2),
            count => count,
        };
        check_width(count)?;
        let names = classifier.names(count)?;
        if names.iter().collect::<HashSet<_>>().len() < count {
            return Err("its labels are not distinct".into());
        }
        Ok(names)
    }

    /// Returns the output whose values are the predictions, unless those are derived from it.
    pub(super) fn source(&self) -> Option<usize> {
        match self {
            Self::Classifier(classifier) => classifier.label_output.filter(|_| classifier.labels.is_none()),
            Self::Values(selected) => selected.first().copied(),
        }
    }

    pub(super) fn task(&self) -> Task {
        match self {
            Self::Classifier(_) => Task::Classification,
            Self::Values(_) => Task::Regression,
        }
    }

    /// Fails if the outputs have a class that follows from no scores.
    pub(super) fn check_labels(&self, outputs: &[Tensor]) -> Result<(), String> {
        let Self::Classifier(Classifier { label_output: Some(_), score_output: Some(index), .. }) = self
        else {
            return Ok(());
        };
        check_values(outputs.get(*index), |score| !score.is_nan())
    }

    /// Fails if some query has no prediction. Only the score of a class that is ruled out may be infinite.
    pub(super) fn check_finite(&self, outputs: &[Tensor]) -> Result<(), String> {
        match self {
            Self::Classifier(classifier) => {
                let scores = classifier.score_output.and_then(|index| outputs.get(index));
                check_values(scores, |score| score < f64::INFINITY)
            }
            Self::Values(selected) => check_values(outputs.get(selected[0]), f64::is_finite),
        }
    }

    /// Returns the first output that gives columns although the graph does not fix their number.
    pub(super) fn open_output<'a>(&self, outputs: &'a [TensorSpec]) -> Option<&'a TensorSpec> {
        let Self::Values(selected) = self else { return None };
        selected
            .iter()
            .map(|index| &outputs[*index])
            .find(|output| output.shape.iter().skip(1).any(|size| *size < 0))
    }

    /// Converts the outputs of a run on `rows` queries.
    pub(super) fn table(&self, outputs: &[Tensor], rows: usize) -> Result<RecordBatch, String> {
        let mut columns = Columns::new();
        match self {
            Self::Classifier(classifier) => columns = classifier.columns(outputs, rows)?,
            Self::Values(selected) => {
                for (position, index) in selected.iter().enumerate() {
                    let matrix = Matrix::new(outputs, *index, rows)?;
                    let name = if position == 0 { PREDICTION } else { outputs[*index].name() };
                    check_width(columns.len() + matrix.width)?;
                    columns.extend((0..matrix.width).map(|column| match matrix.width {
                        1 => (name.into(), matrix.column(column)),
                        _ => (format!("{name}_{column}"), matrix.column(column)),
                    }));
                }
            }
        }
        let mut taken = HashSet::new();
        let columns = columns.into_iter().map(|(mut name, values)| {
            while !taken.insert(name.clone()) {
                name.push('_');
            }
            (name, values, true)
        });
        RecordBatch::try_from_iter_with_nullable(columns).map_err(|_| "the model returned no values".into())
    }
}

/// Returns input tensors as the model's columns. Images and other tensors of a higher rank have none.
pub(super) fn input_table(
    signature: ModelSignature<'_>,
    tensors: &[Tensor],
    rows: usize,
) -> Option<RecordBatch> {
    if rows == 0 || signature.takes_images {
        return None;
    }
    let mut columns = Columns::new();
    for spec in signature.inputs {
        let index =
            tensors.iter().position(|tensor| tensor.name() == spec.name && tensor.shape().len() <= 2)?;
        let matrix = Matrix::new(tensors, index, rows).ok()?;
        check_width(columns.len() + matrix.width).ok()?;
        columns.extend(
            (0..matrix.width).map(|column| (format!("{}_{column}", spec.name), matrix.column(column))),
        );
    }
    if let Some(declared) = signature.columns.filter(|declared| declared.len() == columns.len()) {
        columns.iter_mut().zip(declared).for_each(|(column, (name, _))| column.0.clone_from(name));
    }
    RecordBatch::try_from_iter(columns).ok()
}

/// Returns the predictions for a table without rows.
pub(crate) fn empty() -> RecordBatch {
    let column: ArrayRef = Arc::new(Float64Array::from_iter_values([]));
    RecordBatch::try_from_iter_with_nullable([(PREDICTION, column, true)]).expect("there is one column")
}

impl Classifier {
    fn columns(&self, outputs: &[Tensor], rows: usize) -> Result<Columns, String> {
        let predicted = self.label_output.map(|index| self.predicted_labels(outputs, index, rows));
        let predicted = predicted.transpose()?;
        let Some(index) = self.score_output else {
            return Ok(predicted.into_iter().map(|values| (PREDICTION.into(), values)).collect());
        };
        let matrix = Matrix::new(outputs, index, rows)?;
        // Only a probability has a complement, so a single raw score gives none for the first class.
        let unscored = usize::from(self.is_raw && matrix.width == 1);
        let (scores, width) = self.scores(matrix)?;
        let noun = if self.is_raw { "score" } else { "probability" };
        let names = self.names(width)?;
        let rows = || scores.chunks_exact(width);
        let predicted =
            predicted.unwrap_or_else(|| strings(rows().map(|row| Some(&names[self.decide(row)?]))));
        let mut columns = vec![(PREDICTION.into(), predicted)];
        let Some(top_k) = self.top_k.map(|top_k| top_k.min(width)) else {
            check_width(width + 1)?;
            for (class, name) in names.iter().enumerate().skip(unscored) {
                columns.push((format!("{noun}_{name}"), floats(rows().map(|row| row[class]))));
            }
            return Ok(columns);
        };
        check_width(2 * top_k + 1)?;
        let ranked: Vec<Vec<usize>> = rows().map(|row| top_classes(row, top_k)).collect();
        for rank in 0..top_k {
            let classes = || ranked.iter().map(|classes| classes.get(rank).copied());
            let scored = classes().map(|class| class.filter(|class| *class >= unscored));
            let values = rows().zip(scored).map(|(row, class)| class.map_or(f64::NAN, |c| row[c]));
            let name = format!("top_{}", rank + 1);
            columns.push((name.clone(), strings(classes().map(|class| Some(&names[class?])))));
            columns.push((format!("{name}_{noun}"), floats(values)));
        }
        Ok(columns)
    }

    /// Returns the class that follows from one query's scores, or `None` if they are NaN.
    fn decide(&self, scores: &[f64]) -> Option<usize> {
        let Some(DecisionThreshold { positive, probability, .. }) = self.threshold else {
            return top_classes(scores, 1).first().copied();
        };
        let score = scores.get(positive).filter(|score| !score.is_nan())?;
        Some(if *score >= probability { positive } else { 1 - positive })
    }

    /// Returns a class as an element of the label output.
    fn encode(&self, class: usize, datatype: ElementType) -> Vec<u8> {
        let value = self.classes.as_ref().and_then(|classes| classes.get(class).cloned());
        let value = value.unwrap_or_else(|| class.to_string());
        match datatype.size() {
            Some(size) => value.parse::<i64>().unwrap_or(class as i64).to_le_bytes()[..size].to_vec(),
            None => [&(value.len() as u32).to_le_bytes()[..], value.as_bytes()].concat(),
        }
    }

    /// Returns the label output as strings, translated to the declared labels.
    fn predicted_labels(&self, outputs: &[Tensor], index: usize, rows: usize) -> Result<ArrayRef, String> {
        let matrix = Matrix::new(outputs, index, rows)?;
        if matrix.width != 1 {
            return Err(format!("output '{}' must have one class per query", outputs[index].name()));
        }
        let values = matrix.values.into_strings();
        let declared = |value: &String| {
            let labels = self.labels.as_ref()?;
            match &self.classes {
                Some(classes) => labels.get(classes.iter().position(|class| class == value)?),
                None => labels.get(value.parse::<usize>().ok()?),
            }
        };
        Ok(strings(values.iter().map(|value| declared(value).or(Some(value)))))
    }

    /// Returns the scores in row-major order, and the number of classes.
    fn scores(&self, matrix: Matrix) -> Result<(Vec<f64>, usize), String> {
        let (Values::Floats(mut scores), 1..) = (matrix.values, matrix.width) else {
            return Err("the model returned no scores".into());
        };
        if matrix.width == 1 {
            // A single score is that of the second of two classes. The softmax of [0, x] is the sigmoid of x.
            let first = |score: f64| if self.softmax { 0.0 } else { 1.0 - score };
            scores = scores.into_iter().flat_map(|score| [first(score), score]).collect();
        }
        let width = matrix.width.max(2);
        if self.softmax {
            scores.chunks_exact_mut(width).for_each(softmax);
        }
        Ok((scores, width))
    }

    fn names(&self, count: usize) -> Result<Vec<String>, String> {
        match (&self.labels, &self.classes) {
            (Some(labels), _) if labels.len() != count => {
                Err(format!("the model returned {count} scores per query, but has {} labels", labels.len()))
            }
            (Some(names), _) | (None, Some(names)) if names.len() == count => Ok(names.clone()),
            _ => Ok((0..count).map(|class| class.to_string()).collect()),
        }
    }
}

fn check_values(output: Option<&Tensor>, is_valid: impl Fn(f64) -> bool) -> Result<(), String> {
    match output.filter(|output| is_float(output.datatype())).map(Values::of) {
        Some(Values::Floats(values)) if !values.iter().all(|value| is_valid(*value)) => {
            Err("the model returned NaN or infinity: check the query for missing values".into())
        }
        Some(_) | None => Ok(()),
    }
}

fn is_float(datatype: ElementType) -> bool {
    matches!(datatype, ElementType::Fp32 | ElementType::Fp64)
}

/// Returns the number of values per query, if the graph fixes it.
fn fixed_width(output: &TensorSpec) -> Option<usize> {
    let (_, row_shape) = output.shape.split_first()?;
    row_shape.iter().try_fold(1_usize, |width, size| width.checked_mul(usize::try_from(*size).ok()?))
}

fn check_width(columns: usize) -> Result<(), String> {
    let limit = Limits::default().max_columns;
    if columns > limit {
        return Err(format!(
            "the predictions would have more than {limit} columns: declare `top_k` or `output`, or send tensors to /v2/models/NAME/infer"
        ));
    }
    Ok(())
}

fn softmax(scores: &mut [f64]) {
    let max = scores.iter().copied().fold(f64::NEG_INFINITY, f64::max);
    scores.iter_mut().for_each(|score| *score = (*score - max).exp());
    let sum: f64 = scores.iter().sum();
    scores.iter_mut().for_each(|score| *score /= sum);
}

/// Returns the `count` classes with the highest scores, best first. The lower class wins a tie, and NaN never wins.
fn top_classes(scores: &[f64], count: usize) -> Vec<usize> {
    let order = |a: &usize, b: &usize| scores[*b].total_cmp(&scores[*a]).then(a.cmp(b));
    let mut classes: Vec<usize> = (0..scores.len()).filter(|class| !scores[*class].is_nan()).collect();
    if count < classes.len() {
        classes.select_nth_unstable_by(count, order);
        classes.truncate(count);
        classes.shrink_to_fit();
    }
    classes.sort_unstable_by(order);
    classes
}

/// Builds a float column. Tables hold only finite numbers, so the others become missing values.
fn floats(values: impl Iterator<Item = f64>) -> ArrayRef {
    let values = Float64Array::from_iter_values(values);
    if values.values().iter().all(|value| value.is_finite()) {
        return Arc::new(values);
    }
    Arc::new(
        values.unary_opt::<_, arrow_array::types::Float64Type>(|value| value.is_finite().then_some(value)),
    )
}

fn strings<'a>(values: impl Iterator<Item = Option<&'a String>>) -> ArrayRef {
    Arc::new(values.collect::<StringArray>())
}

/// An output with one row per query.
struct Matrix {
    values: Values,
    width: usize,
}

/// The elements of a tensor, widened to the types of table columns.
enum Values {
    Booleans(Vec<bool>),
    Integers(Vec<i64>),
    Floats(Vec<f64>),
    Strings(Vec<String>),
}

impl Matrix {
    fn new(outputs: &[Tensor], index: usize, rows: usize) -> Result<Self, String> {
        let tensor = outputs.get(index).ok_or("the model returned too few outputs")?;
        let width = row_width(tensor, rows)?;
        if rows * width > MAX_VALUES {
            return Err(format!("the predictions exceed {MAX_VALUES} values: send fewer rows at a time"));
        }
        Ok(Self { values: Values::of(tensor), width })
    }

    fn column(&self, index: usize) -> ArrayRef {
        fn column<T>(values: &[T], index: usize, width: usize) -> impl Iterator<Item = &T> {
            values.iter().skip(index).step_by(width)
        }
        match &self.values {
            Values::Booleans(values) => {
                Arc::new(column(values, index, self.width).map(|v| Some(*v)).collect::<BooleanArray>())
            }
            Values::Integers(values) => {
                Arc::new(Int64Array::from_iter_values(column(values, index, self.width).copied()))
            }
            Values::Floats(values) => floats(column(values, index, self.width).copied()),
            Values::Strings(values) => strings(column(values, index, self.width).map(Some)),
        }
    }
}

impl Values {
    fn of(tensor: &Tensor) -> Self {
        fn widen<T: Into<U>, U, const N: usize>(data: &[u8], decode: impl Fn([u8; N]) -> T) -> Vec<U> {
            data.as_chunks().0.iter().map(|bytes| decode(*bytes).into()).collect()
        }
        let data = tensor.data();
        match tensor.datatype() {
            ElementType::Bool => Self::Booleans(widen(data, |[byte]| byte != 0)),
            ElementType::Uint8 => Self::Integers(widen(data, u8::from_le_bytes)),
            ElementType::Uint16 => Self::Integers(widen(data, u16::from_le_bytes)),
            ElementType::Uint32 => Self::Integers(widen(data, u32::from_le_bytes)),
            // Integer columns are signed. Text keeps every value exact.
            ElementType::Uint64 => Self::Strings(widen(data, |bytes| u64::from_le_bytes(bytes).to_string())),
            ElementType::Int8 => Self::Integers(widen(data, i8::from_le_bytes)),
            ElementType::Int16 => Self::Integers(widen(data, i16::from_le_bytes)),
            ElementType::Int32 => Self::Integers(widen(data, i32::from_le_bytes)),
            ElementType::Int64 => Self::Integers(widen(data, i64::from_le_bytes)),
            ElementType::Fp32 => Self::Floats(widen(data, f32::from_le_bytes)),
            ElementType::Fp64 => Self::Floats(widen(data, f64::from_le_bytes)),
            ElementType::Bytes => {
                Self::Strings(tensor.strings().map(|string| String::from_utf8_lossy(string).into()).collect())
            }
            _ => unreachable!("every element type is listed"),
        }
    }

    fn into_strings(self) -> Vec<String> {
        match self {
            Self::Booleans(values) => values.iter().map(bool::to_string).collect(),
            Self::Integers(values) => values.iter().map(i64::to_string).collect(),
            Self::Floats(values) => values.iter().map(f64::to_string).collect(),
            Self::Strings(values) => values,
        }
    }
}
