//! Writes the result of a query to a Parquet file, and reads it back.

use std::{fs::File, io};

use arrow_array::RecordBatch;
use bytes::Bytes;
use dml_compute::table::{Limits, ParquetTable, cast};
use dml_core::{ColumnType, Note};
use dml_net_protocol::problem::Problem;
use dml_net_transport::process::ScratchDirectory;
use futures_util::stream::{self, BoxStream, StreamExt};
use serde::Deserialize;
use tokio::io::AsyncReadExt;

use super::{
    columns::ResultColumn,
    process::Process,
    quote::{identifier, list, subquery},
};
use crate::StepError;

const FILE: &str = "result.parquet";
const READ_BYTES: usize = 1 << 20;

/// The highest row limit that stops a query early. A `LIMIT` makes DuckDB buffer its rows, so higher ones are
/// checked at the end.
const MAX_EARLY_LIMIT: u64 = 1_000_000;

/// The number of values in a row group, which each thread holds in memory, and DuckDB's range for its rows.
const ROW_GROUP_CELLS: usize = 1 << 20;
const ROW_GROUP_ROWS: (usize, usize) = (2_048, 122_880);

/// Runs a query into the file. Its columns get their real names if it `is_final`.
pub(super) async fn write(
    process: &mut Process<'_>,
    query: &str,
    columns: &[ResultColumn],
    is_final: bool,
) -> Result<(), StepError> {
    let items = list(columns.iter().enumerate().map(|(index, column)| {
        let name = if is_final { identifier(&column.name) } else { format!("c{index}") };
        format!("{} as {name}", column.expression)
    }));
    let mut select = format!("select {items} from {} as {}", subquery(query), alias(columns));
    if process.limits.query.rows <= MAX_EARLY_LIMIT {
        select += &format!(" limit {}", process.limits.query.rows + 1);
    }
    let rows = (ROW_GROUP_CELLS / columns.len().max(1)).clamp(ROW_GROUP_ROWS.0, ROW_GROUP_ROWS.1);
    let copy = format!(
        "copy (from {}) to '{FILE}' (format parquet, compression uncompressed, dictionary_size_limit 0, row_group_size {rows})",
        subquery(&select)
    );
    process.execute(&copy).await.map(drop)
}

fn alias(columns: &[ResultColumn]) -> String {
    format!("result({})", list((0..columns.len()).map(|index| format!("c{index}"))))
}

/// The outcome of [`scan`].
#[derive(Deserialize)]
pub(super) struct Counts {
    pub(super) rows: u64,
    /// The number of rows that meet each condition.
    pub(super) matches: Vec<u64>,
}

/// Counts the rows of the file. It reads only the columns that the conditions use.
pub(super) async fn scan(
    process: &mut Process<'_>,
    columns: &[ResultColumn],
    conditions: &[String],
) -> Result<Counts, StepError> {
    let matches = list(conditions.iter().map(|condition| format!("count(case when {condition} then 1 end)")));
    let select = format!(
        "select count(*) as rows, [{matches}] as matches from read_parquet('{FILE}') as {}",
        alias(columns)
    );
    process.row(&select).await
}

/// The file with a query's result. It is removed on drop.
pub(in crate::sql) struct ResultFile {
    pub(super) directory: ScratchDirectory,
    /// True if it has the names and types of the dataset, and can be uploaded as it is.
    pub(in crate::sql) is_final: bool,
}

impl ResultFile {
    fn open(&self) -> io::Result<File> {
        File::open(self.directory.path().join(FILE))
    }

    pub(in crate::sql) fn bytes(&self) -> io::Result<BoxStream<'static, io::Result<Bytes>>> {
        let chunks = stream::try_unfold(tokio::fs::File::from(self.open()?), |mut file| async move {
            let mut chunk = Vec::with_capacity(READ_BYTES);
            let length = file.read_buf(&mut chunk).await?;
            io::Result::Ok((length > 0).then(|| (Bytes::from(chunk), file)))
        });
        Ok(chunks.boxed())
    }

    /// Passes the rows to `consume` with these names and types, and returns the notes on changed values. This blocks.
    pub(in crate::sql) fn for_each_batch(
        &self,
        columns: &[(String, ColumnType)],
        consume: &mut dyn FnMut(RecordBatch) -> Result<(), Problem>,
    ) -> Result<Vec<Note>, Problem> {
        let file = self.open().map_err(|error| Problem::internal(error.to_string()))?;
        let mut table = ParquetTable::new(file, Limits::default())?;
        let mut rows_before = 0;
        for batch in &mut table {
            let batch = batch?;
            let arrays = columns.iter().map(|(name, _)| name).zip(batch.columns().iter().cloned());
            let named =
                RecordBatch::try_from_iter(arrays).map_err(|error| Problem::internal(error.to_string()))?;
            consume(cast(&named, columns).map_err(|error| dml_net_sql::table_problem(error, rows_before))?)?;
            rows_before += batch.num_rows() as u64;
        }
        let mut notes = table.notes();
        for name in notes.iter_mut().flat_map(|note| &mut note.columns) {
            if let Some(index) = table.types().iter().position(|(stored, _)| *stored == *name) {
                name.clone_from(&columns[index].0);
            }
        }
        Ok(notes)
    }
}
