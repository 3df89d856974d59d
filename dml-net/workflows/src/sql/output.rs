//! Turns the result of either engine into a dataset or into records.

use std::sync::Arc;

use arrow_array::RecordBatch;
use arrow_schema::{Field, Schema};
use dml_compute::table::{InputFormats, OutputFormat, TimeSpellings, data_type, to_json_rows};
use dml_core::{ColumnType, Note};
use dml_net_client::client::upload_batches;
use dml_net_protocol::{
    problem::Problem,
    view::{DatasetView, UploadOptions},
};
use dml_net_sql::{QueryResult, over_limit};
use serde_json::{Map, Value};

use super::{blocking, duckdb::ResultFile};
use crate::{StepContext, StepError};

/// The size at which reading a result as data stops. The limit on a step's outputs is lower, and is checked later.
const MAX_DATA_BYTES: usize = 1 << 20;

pub(super) struct ResultSummary {
    pub(super) columns: Vec<(String, ColumnType)>,
    pub(super) rows: u64,
    /// The formats that a dataset inherits from the tables.
    pub(super) formats: InputFormats,
    pub(super) time_spellings: TimeSpellings,
}

pub(super) enum ResultRows {
    Sqlite(Box<QueryResult>),
    DuckDb(ResultFile),
}

impl ResultRows {
    /// Passes at least one batch to `consume`. This blocks.
    fn for_each_batch(
        &self,
        summary: &ResultSummary,
        context: &StepContext,
        consume: &mut dyn FnMut(RecordBatch) -> Result<(), Problem>,
    ) -> Result<(), Problem> {
        if summary.rows == 0 {
            let fields =
                summary.columns.iter().map(|(name, r#type)| Field::new(name, data_type(*r#type), true));
            return consume(RecordBatch::new_empty(Arc::new(Schema::new(Vec::from_iter(fields)))));
        }
        match self {
            Self::Sqlite(result) => result.for_each_batch(consume)?,
            Self::DuckDb(file) => warn(context, file.for_each_batch(&summary.columns, consume)?),
        }
        Ok(())
    }

    /// Stores the rows as a dataset, and returns its ID.
    pub(super) async fn store(
        self,
        summary: ResultSummary,
        name: &str,
        tables: &[(String, DatasetView)],
        context: &StepContext,
    ) -> Result<String, StepError> {
        let client = context.client();
        let formats = summary.formats.clone();
        let spellings = summary.time_spellings.clone();
        let name = (!name.is_empty()).then(|| name.to_owned());
        let options = UploadOptions { name, ..UploadOptions::default() };
        let dataset = match self {
            Self::DuckDb(file) if file.is_final && summary.rows > 0 => {
                client.create_dataset(&options, OutputFormat::Parquet.media_type(), file.bytes()?).await?
            }
            rows @ (Self::Sqlite(_) | Self::DuckDb(_)) => {
                let attempt = context.clone();
                let upload =
                    |chunks| client.create_dataset(&options, OutputFormat::Arrow.media_type(), chunks);
                upload_batches(move |sink| rows.for_each_batch(&summary, &attempt, sink), upload).await?
            }
        };
        warn(context, dataset.notes.clone());
        // A query that changes nothing yields its table, which must keep its formats.
        let unchanged = tables.iter().find(|(_, table)| table.id == dataset.id);
        let formats = unchanged.map_or(&formats, |(_, table)| &table.formats);
        let id = dataset.id.to_string();
        if !formats.is_empty() {
            client.set_dataset_formats(&id, formats).await?;
        }
        let spellings = unchanged.map_or(&spellings, |(_, table)| &table.time_spellings);
        if !spellings.is_empty() {
            client.set_dataset_time_spellings(&id, spellings).await?;
        }
        Ok(id)
    }

    pub(super) async fn records(
        self,
        summary: ResultSummary,
        context: StepContext,
    ) -> Result<Vec<Map<String, Value>>, StepError> {
        blocking(move || {
            let mut records = Vec::new();
            let mut bytes = 0;
            self.for_each_batch(&summary, &context, &mut |batch| {
                for record in to_json_rows(&batch) {
                    bytes += serde_json::to_vec(&record).map_or(0, |json| json.len());
                    records.push(record);
                }
                if bytes > MAX_DATA_BYTES {
                    return Err(over_limit(
                        "the result is too large for a step's outputs: store it with output = \"dataset\"",
                    ));
                }
                Ok(())
            })?;
            Ok(records)
        })
        .await
    }
}

/// Passes on the warnings about lost values and a replaced dataset. Other notes are about files that users write.
fn warn(context: &StepContext, mut notes: Vec<Note>) {
    let codes = ["infinite-values", "out-of-range", "replaced-by-empty"];
    notes.retain(|note| codes.contains(&note.code.as_str()));
    context.add_notes(&notes);
}
