//! Presents datasets to DuckDB as views over Parquet files.

use std::{collections::BTreeSet, fs::File, sync::Arc};

use arrow_array::{ArrayRef, RecordBatch, cast::AsArray, types::TimestampMillisecondType};
use arrow_buffer::Buffer;
use arrow_ipc::reader::StreamDecoder;
use dml_core::ColumnType;
use dml_net_protocol::{format::count, view::DatasetView};
use futures_util::StreamExt;
use parquet::{
    arrow::ArrowWriter,
    errors::ParquetError,
    file::properties::{EnabledStatistics, WriterProperties},
};
use tokio::task::JoinSet;

use super::{
    process::Process,
    quote::{identifier, list, subquery},
};
use crate::{StepContext, StepError};

/// The number of chunks that are encoded at once, at most.
const MAX_WRITERS: usize = 8;

/// Creates a table without rows, against which a query can be checked before anything is downloaded.
pub(super) async fn declare(
    process: &mut Process<'_>,
    table: &str,
    dataset: &DatasetView,
) -> Result<(), StepError> {
    if table.is_empty() || table.contains(char::is_control) {
        return Err(StepError::permanent(format!("{table:?} cannot name a table: use printable characters")));
    }
    let mut seen = BTreeSet::new();
    let mut columns = Vec::new();
    for column in &dataset.columns {
        if !seen.insert(column.name.to_ascii_lowercase()) {
            return Err(StepError::permanent(format!(
                "the table '{table}' has two columns named '{}', because SQL ignores case: rename one",
                column.name
            )));
        }
        columns.push(format!("null::{} as {}", sql_type(column.r#type), identifier(&column.name)));
    }
    let select = format!("select {} where false", list(columns));
    let create = format!("create view {} as from {}", identifier(table), subquery(&select));
    process.execute(&create).await.map(drop)
}

pub(super) fn sql_type(column: ColumnType) -> &'static str {
    match column {
        ColumnType::Integer => "bigint",
        ColumnType::Float => "double",
        ColumnType::Boolean => "boolean",
        ColumnType::Text => "varchar",
        ColumnType::Date => "date",
        ColumnType::DateTime => "timestamp",
    }
}

/// Fills a declared table. With `names`, it keeps only the first column and those with these lowercase names.
pub(super) async fn load(
    process: &mut Process<'_>,
    table: &str,
    dataset: &DatasetView,
    names: Option<&BTreeSet<String>>,
    context: &StepContext,
) -> Result<(), StepError> {
    let id = dataset.id.to_string();
    // Two tables can be the same dataset.
    if !process.directory.join(&id).exists() {
        let mut columns = Vec::from_iter(0..dataset.columns.len());
        if let Some(names) = names {
            columns.retain(|index| {
                *index == 0 || names.contains(&dataset.columns[*index].name.to_ascii_lowercase())
            });
        }
        download(process, table, dataset, &columns, context).await?;
    }
    let create =
        format!("create or replace view {} as from read_parquet('{id}/*.parquet')", identifier(table));
    process.execute(&create).await.map(drop)
}

/// Writes each chunk to a file of its own, so that chunks are encoded in parallel while later ones arrive.
async fn download(
    process: &Process<'_>,
    table: &str,
    dataset: &DatasetView,
    columns: &[usize],
    context: &StepContext,
) -> Result<(), StepError> {
    let failed = |why: String| StepError::new(format!("cannot copy the table '{table}' to TMPDIR: {why}"));
    let id = dataset.id.to_string();
    let directory = process.directory.join(&id);
    std::fs::create_dir(&directory)?;
    let mut body =
        context.client().content(&id, "application/vnd.apache.arrow.stream").await?.into_data_stream();
    let mut decoder = StreamDecoder::new();
    let mut writers = JoinSet::<Result<(), ParquetError>>::new();
    let mut loaded = 0;
    while let Some(bytes) = body.next().await {
        let mut buffer = Buffer::from(bytes.map_err(|error| failed(error.to_string()))?);
        while let Some(chunk) = decoder.decode(&mut buffer).map_err(|error| failed(error.to_string()))? {
            if writers.len() >= process.limits.threads.min(MAX_WRITERS)
                && let Some(written) = writers.join_next().await
            {
                written.map_err(StepError::new)?.map_err(|error| failed(error.to_string()))?;
            }
            // A writer outlives a cancellation, so it must not create a file while the directory is being removed.
            let file = File::create(directory.join(format!("{loaded:020}.parquet")))?;
            let chunk = chunk.project(columns).map_err(StepError::new)?;
            loaded += chunk.num_rows() as u64;
            writers.spawn_blocking(move || write(&chunk, file));
            context.progress(format!("loading {table}: {} of {} rows", count(loaded), count(dataset.rows)));
        }
    }
    for written in writers.join_all().await {
        written.map_err(|error| failed(error.to_string()))?;
    }
    if loaded == dataset.rows { Ok(()) } else { Err(failed(format!("it ended after {loaded} rows"))) }
}

fn write(chunk: &RecordBatch, file: File) -> Result<(), ParquetError> {
    let columns = chunk.schema_ref().fields().iter().zip(chunk.columns()).map(|(field, array)| {
        // With a time zone, DuckDB would read a TIMESTAMPTZ, whose functions are much slower.
        let array: ArrayRef = match array.as_primitive_opt::<TimestampMillisecondType>() {
            Some(times) => Arc::new(times.clone().with_timezone_opt(None::<String>)),
            None => array.clone(),
        };
        (field.name(), array, true)
    });
    let chunk = RecordBatch::try_from_iter_with_nullable(columns)?;
    // The file is read once, so dictionaries and compression would cost more than they save.
    let properties = WriterProperties::builder()
        .set_dictionary_enabled(false)
        .set_statistics_enabled(EnabledStatistics::Chunk);
    let mut writer = ArrowWriter::try_new(file, chunk.schema(), Some(properties.build()))?;
    writer.write(&chunk)?;
    writer.close().map(drop)
}
