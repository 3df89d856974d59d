//! Decoding a table by a model's signature, whichever protocol carried it.

use arrow_array::RecordBatch;
use dml_compute::table::{DecodedRows, Limits, Note, ReadOptions, RowDecoder};
use dml_net_protocol::problem::Problem;
use dml_net_worker::serving::{ModelSignature, Queries, onnx::OnnxModel};

use super::{
    body::too_large,
    frame::{Frame, bad_field},
    ids,
    json::{Datum, JsonText},
    rows::{JsonShapes, ROWS_SHAPE, RequestRows, RowsBody},
};

/// Maximum number of predictions and probabilities in a response. A classifier multiplies the size of a request.
const MAX_OUTPUT_VALUES: usize = 16_000_000;

/// Returns the rows as queries, unless their predictions would exceed [`MAX_OUTPUT_VALUES`].
pub(super) fn limited(signature: ModelSignature<'_>, rows: RecordBatch) -> Result<Queries, Problem> {
    let width = signature.trained.map_or(0, |model| model.classes.len() + 1);
    if rows.num_rows().saturating_mul(width) > MAX_OUTPUT_VALUES {
        return Err(too_large(&format!("the response would have more than {MAX_OUTPUT_VALUES} values")));
    }
    Ok(Queries::Rows(rows))
}

/// Parses a table in any format.
pub(super) fn read(signature: ModelSignature<'_>, body: RowsBody) -> Result<RequestRows, Problem> {
    match signature.trained {
        Some(_) => body.read(signature, JsonShapes::Standard),
        None => ImportedColumns::of(signature).read(signature, body),
    }
}

/// Decodes the model's columns of a frame, and adds the warnings to `notes`.
pub(super) fn from_frame(
    signature: ModelSignature<'_>,
    mut frame: Frame<'_>,
    notes: &mut Vec<Note>,
) -> Result<Queries, Problem> {
    let given = frame.take_ids(signature, &[]);
    let queries = decode_frame(signature, frame, notes)?;
    ids::attach_to(signature, queries, given, notes)
}

/// Like [`from_frame`], without the IDs.
pub(super) fn decode_frame(
    signature: ModelSignature<'_>,
    frame: Frame<'_>,
    notes: &mut Vec<Note>,
) -> Result<Queries, Problem> {
    let frame = match (signature.feature_set, signature.trained) {
        (Some(feature_set), _) if feature_set.is_applied(frame.names().iter().map(String::as_str))? => {
            return limited(signature, frame.into_batch()?);
        }
        (Some(feature_set), _) => frame.into_raw_columns(feature_set)?,
        (None, Some(model)) => frame.into_features(model)?,
        (None, None) => {
            let columns = ImportedColumns::of(signature);
            notes.extend(columns.ignored_names(signature, &frame));
            columns.select(frame)?
        }
    };
    let decoded = frame.decode(&signature.decoder(ReadOptions::default()), &[])?;
    notes.extend(decoded.notes);
    limited(signature, decoded.rows)
}

/// The columns that an imported model takes.
#[derive(Debug, Clone)]
enum ImportedColumns {
    Named(Vec<String>),
    /// Columns in the order of the request, and their number if the model declares it.
    Positional(Option<usize>),
}

impl ImportedColumns {
    fn of(signature: ModelSignature<'_>) -> Self {
        if let Some(columns) = signature.columns {
            return Self::Named(columns.iter().map(|(name, _)| name.clone()).collect());
        }
        let width = signature.inputs.first().and_then(|input| input.shape.get(1));
        let width = width.and_then(|width| usize::try_from(*width).ok());
        Self::Positional(width.filter(|width| *width <= Limits::default().max_columns))
    }

    /// Returns a warning if a frame has names, but only their order counts. Many JSON libraries sort keys.
    fn ignored_names(&self, signature: ModelSignature<'_>, frame: &Frame<'_>) -> Option<Note> {
        let has_order = match self {
            Self::Positional(None) => !signature.is_python(),
            Self::Positional(Some(width)) => *width > 1,
            Self::Named(_) => false,
        };
        // pandas numbers the columns of a frame that has no names.
        let has_names = || frame.names().iter().enumerate().any(|(at, name)| name.parse::<usize>() != Ok(at));
        (has_order && frame.names().len() > 1 && has_names()).then(OnnxModel::positional_note)
    }

    /// Returns the model's columns of a frame.
    fn select<'a>(&self, frame: Frame<'a>) -> Result<Frame<'a>, Problem> {
        match self {
            Self::Named(names) => frame.or_named(names.iter().cloned())?.into_selection(names),
            // JSON without rows cannot convey the number of columns.
            Self::Positional(width) if frame.columns().is_empty() => {
                Frame::new(None, vec![Vec::new(); width.unwrap_or(1)])
            }
            Self::Positional(_) => Ok(frame),
        }
    }

    /// Parses a table in any format. JSON rows are objects, or arrays with the model's columns in order.
    fn read(&self, signature: ModelSignature<'_>, body: RowsBody) -> Result<RequestRows, Problem> {
        let mut rows =
            body.read_with(signature, |decoder, json, keep| self.read_json(signature, decoder, json, keep))?;
        // Without names, a column to keep can be told from a feature only by the number of columns.
        if matches!(self, Self::Positional(Some(width)) if rows.batch.num_columns() > *width) {
            for name in rows.kept_columns().to_vec() {
                if let Ok(position) = rows.batch.schema_ref().index_of(&name) {
                    rows.batch.remove_column(position);
                }
            }
        }
        Ok(rows)
    }

    fn read_json(
        &self,
        signature: ModelSignature<'_>,
        decoder: &RowDecoder,
        json: &[u8],
        keep: &[String],
    ) -> Result<DecodedRows, Problem> {
        let text = JsonText::new(json)?;
        let mut rows: Datum<'_> = text.parse(ROWS_SHAPE)?;
        if let Datum::Object(fields) = &mut rows
            && let [(key, value)] = &mut fields[..]
            && key == "rows"
        {
            rows = std::mem::take(value);
        }
        let Datum::Array(rows) = rows else { return Err(bad_field(format!("expected {ROWS_SHAPE}"))) };
        let mut given = None;
        let frame = match (rows.first(), self) {
            (Some(Datum::Array(_)), _) => self.select(Frame::from_rows(None, rows)?)?,
            (_, Self::Named(names)) => {
                let mut frame = Frame::from_records(rows)?;
                given = frame.take_ids(signature, keep);
                frame.remove_trial_columns(signature, keep);
                frame.completed(names, keep)?
            }
            (_, Self::Positional(_)) => self.select(Frame::from_records(rows)?)?,
        };
        let note = self.ignored_names(signature, &frame);
        let mut decoded = frame.decode(decoder, keep)?;
        decoded.notes.extend(note);
        decoded.rows = ids::attach(signature, decoded.rows, given, &mut decoded.notes)?;
        Ok(decoded)
    }
}
