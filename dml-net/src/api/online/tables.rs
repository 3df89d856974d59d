//! Decoding a table by a model's signature, whichever protocol carried it.

use arrow_array::RecordBatch;
use dml_compute::table::{Limits, ReadOptions, TableReader};
use dml_net_protocol::problem::Problem;
use dml_net_worker::serving::{ModelSignature, Queries};

use super::{
    body::too_large,
    frame::{Frame, bad_field},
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
        Some(model) => body.read(&[model], signature.feature_set, JsonShapes::Standard),
        None => ImportedColumns::of(signature).read(body),
    }
}

/// The columns that an imported model takes.
#[derive(Debug, Clone)]
pub(crate) enum ImportedColumns {
    Named(Vec<String>),
    /// Columns in the order of the request, and their number if the model declares it.
    Positional(Option<usize>),
}

impl ImportedColumns {
    pub(crate) fn of(signature: ModelSignature<'_>) -> Self {
        if let Some(columns) = signature.columns {
            return Self::Named(columns.iter().map(|(name, _)| name.clone()).collect());
        }
        let width = signature.inputs.first().and_then(|input| input.shape.get(1));
        let width = width.and_then(|width| usize::try_from(*width).ok());
        Self::Positional(width.filter(|width| *width <= Limits::default().max_columns))
    }

    /// Returns the model's columns of a frame.
    pub(crate) fn select(&self, frame: Frame<'_>) -> Result<RecordBatch, Problem> {
        match self {
            Self::Named(names) => frame.or_named(names.iter().cloned())?.into_selection(names),
            // JSON without rows cannot convey the number of columns.
            Self::Positional(width) if frame.columns().is_empty() => {
                Frame::new(None, vec![Vec::new(); width.unwrap_or(1)])?.into_batch()
            }
            Self::Positional(_) => frame.into_batch(),
        }
    }

    /// Parses a table in any format. JSON rows are objects, or arrays with the model's columns in order.
    fn read(&self, body: RowsBody) -> Result<RequestRows, Problem> {
        let mut rows = body.read_with(reader, |json, keep| {
            let batch = self.read_json(json, keep)?;
            Ok((batch.clone(), batch))
        })?;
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

    fn read_json(&self, json: &[u8], keep: &[String]) -> Result<RecordBatch, Problem> {
        let text = JsonText::new(json)?;
        let mut rows: Datum<'_> = text.parse(ROWS_SHAPE)?;
        if let Datum::Object(fields) = &mut rows
            && let [(key, value)] = &mut fields[..]
            && key == "rows"
        {
            rows = std::mem::take(value);
        }
        let Datum::Array(rows) = rows else { return Err(bad_field(format!("expected {ROWS_SHAPE}"))) };
        if let Some(Datum::Array(_)) = rows.first() {
            return self.select(Frame::from_rows(None, rows)?);
        }
        let frame = Frame::from_records(rows)?;
        match self {
            Self::Named(names) => frame.completed(names, keep)?.into_batch(),
            Self::Positional(_) => self.select(frame),
        }
    }
}

/// Returns a reader that keeps a last row which looks like totals, because every row needs a prediction.
fn reader(mut options: ReadOptions) -> Result<TableReader, Problem> {
    if options.pairs().all(|(name, _)| name != "skip_footer") {
        options.set("skip_footer", "0")?;
    }
    Ok(TableReader::new(options))
}
