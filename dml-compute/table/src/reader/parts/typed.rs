//! Joining Arrow and Parquet parts, whose column types may differ.

use std::{
    io::{Read, Seek, Write},
    sync::Arc,
};

use arrow_array::{Array, ArrayRef, RecordBatch, StringArray};
use dml_core::ColumnType;

use super::{Partition, added_columns, align};
use crate::{
    columnar::{Rechunker, TypedTable},
    convert::cast,
    csv::{chunks::batch, losses::CastLosses},
    error::{TableError, Truncated},
    notes::Note,
    reader::ReadContext,
    schema_of,
    storage::{
        codec::{decode, encode},
        temporary::TemporaryFile,
    },
    values::{
        statistics::Statistics,
        value::{self, ValueType, date::Zone},
    },
};

/// The chunks of the parts so far, in a temporary file.
pub(super) struct TypedParts {
    spool: Box<dyn TemporaryFile>,
    /// The size of each spooled chunk.
    sizes: Vec<usize>,
    names: Vec<String>,
    source_names: Vec<String>,
    /// The type that fits each column's values so far, or `None` while all are missing.
    types: Vec<Option<ColumnType>>,
    /// The types of the first part, which apply if no part has rows.
    first_types: Vec<ColumnType>,
}

impl TypedParts {
    pub(super) fn new(spool: Box<dyn TemporaryFile>) -> Self {
        Self {
            spool,
            sizes: Vec::new(),
            names: Vec::new(),
            source_names: Vec::new(),
            types: Vec::new(),
            first_types: Vec::new(),
        }
    }

    pub(super) fn add(
        &mut self,
        context: &ReadContext,
        table: &mut dyn TypedTable,
        partition: &Partition,
    ) -> Result<(), TableError> {
        let mut types = table.types().to_vec();
        let constants = added_columns(partition, table.source_names());
        let declared = types.len();
        types.extend(constants.iter().map(|(name, _)| (name.clone(), ColumnType::Text)));
        let names: Vec<String> = types.iter().map(|(name, _)| name.clone()).collect();
        if self.names.is_empty() {
            self.types = vec![None; names.len()];
            self.source_names = [table.source_names(), &names[declared..]].concat();
            self.names.clone_from(&names);
            self.first_types.extend(table.types().iter().map(|(_, r#type)| *r#type));
            self.first_types.extend(constants.iter().map(|(_, value)| partition_type(value)));
        }
        let order = align(&self.names, &names)?;
        for chunk in &mut *table {
            let chunk = chunk?;
            let rows = chunk.num_rows();
            let mut arrays = chunk.columns().to_vec();
            arrays.extend(constants.iter().map(|(_, value)| repeated(value, rows)));
            for ((known, name), at) in self.types.iter_mut().zip(&self.names).zip(&order) {
                if arrays[*at].null_count() == rows {
                    continue;
                }
                *known = Some(match at.checked_sub(declared) {
                    // Partition values are strings, which any column can hold as text.
                    Some(constant) => {
                        widen(*known, partition_type(&constants[constant].1)).unwrap_or(ColumnType::Text)
                    }
                    None => {
                        widen(*known, types[*at].1).ok_or_else(|| conflict(name, *known, types[*at].1))?
                    }
                });
            }
            let bytes = encode(&batch(&schema_of(&types), arrays, rows));
            self.spool.write_all(&bytes)?;
            self.sizes.push(bytes.len());
            context.value_limit().check("the table", context.stored.get(), self.spool.stream_position()?)?;
        }
        context.note_losses(table.losses());
        table.notes().into_iter().for_each(|note| context.note(note));
        for name in table.columns_in(Zone::Local).into_iter().filter(|_| !context.reader.is_for_prediction())
        {
            let message = "the time zones of a table's parts are not kept, so models take hours and weekdays in UTC; to use \
                           local time, train with the timezone option, as in --timezone Europe/Oslo";
            context.note(Note::warning("timezone-unknown", message).in_column(name));
        }
        Ok(())
    }

    pub(super) fn finish(mut self) -> Result<JoinedTable, TableError> {
        if self.sizes.is_empty() {
            self.types = self.first_types.iter().copied().map(Some).collect();
        }
        self.spool.rewind()?;
        let types = self.types.iter().map(|r#type| r#type.unwrap_or(ColumnType::Text));
        let types: Vec<_> = self.names.into_iter().zip(types).collect();
        Ok(JoinedTable {
            spool: self.spool,
            sizes: self.sizes.into_iter(),
            rechunker: Rechunker::new(types.clone()),
            statistics: Statistics::new(&types),
            types,
            source_names: self.source_names,
            losses: CastLosses::default(),
        })
    }
}

fn repeated(value: &str, rows: usize) -> ArrayRef {
    Arc::new(
        std::iter::repeat_n(Some(value).filter(|value| !value.is_empty()), rows).collect::<StringArray>(),
    )
}

fn partition_type(value: &str) -> ColumnType {
    match value::classify(value) {
        ValueType::Integer => ColumnType::Integer,
        ValueType::Float => ColumnType::Float,
        ValueType::Boolean => ColumnType::Boolean,
        ValueType::Date => ColumnType::Date,
        ValueType::DateTime => ColumnType::DateTime,
        ValueType::Missing
        | ValueType::LongInteger
        | ValueType::Code
        | ValueType::Infinite
        | ValueType::Text => ColumnType::Text,
    }
}

/// Returns the type that holds the values of both types, if there is one.
fn widen(known: Option<ColumnType>, found: ColumnType) -> Option<ColumnType> {
    use ColumnType::{Date, DateTime, Float, Integer};
    match (known.unwrap_or(found), found) {
        (known, found) if known == found => Some(found),
        (Integer, Float) | (Float, Integer) => Some(Float),
        (Date, DateTime) | (DateTime, Date) => Some(DateTime),
        _ => None,
    }
}

fn conflict(name: &str, known: Option<ColumnType>, found: ColumnType) -> TableError {
    let why = format!(
        "column '{}' is {} here, but {} in the files before it: write all parts with the same types",
        Truncated(name),
        found.name(),
        known.unwrap_or(found).name()
    );
    TableError::BadArchive { why }
}

/// The rows of all parts, with the common types and the chunk boundaries of a single file.
pub(super) struct JoinedTable {
    spool: Box<dyn TemporaryFile>,
    sizes: std::vec::IntoIter<usize>,
    rechunker: Rechunker,
    types: Vec<(String, ColumnType)>,
    source_names: Vec<String>,
    statistics: Statistics,
    losses: CastLosses,
}

impl JoinedTable {
    fn next_chunk(&mut self) -> Result<Option<RecordBatch>, TableError> {
        let chunk = loop {
            if let Some(chunk) = self.rechunker.next_chunk() {
                break Some(chunk);
            }
            let Some(size) = self.sizes.next() else { break self.rechunker.last_chunk() };
            let mut bytes = vec![0; size];
            self.spool.read_exact(&mut bytes)?;
            let rows = decode(&bytes).map_err(std::io::Error::other)?;
            let widened = cast(&rows, &self.types)?;
            self.losses.observe(&rows, &widened);
            self.rechunker.push(widened)?;
        };
        chunk.iter().for_each(|chunk| self.statistics.update(chunk));
        Ok(chunk)
    }
}

impl Iterator for JoinedTable {
    type Item = Result<RecordBatch, TableError>;

    fn next(&mut self) -> Option<Self::Item> {
        self.next_chunk().transpose()
    }
}

impl TypedTable for JoinedTable {
    fn types(&self) -> &[(String, ColumnType)] {
        &self.types
    }

    fn source_names(&self) -> &[String] {
        &self.source_names
    }

    fn statistics(&self) -> &Statistics {
        &self.statistics
    }

    fn losses(&self) -> Vec<Note> {
        self.losses.notes()
    }

    /// The notes of each part were recorded when it was read.
    fn notes(&self) -> Vec<Note> {
        Vec::new()
    }
}
