//! Decoding of whole blocks, with the same result as decoding their rows one by one.
//!
//! Threads divide the columns among them, so each column's decoder still sees its cells in row order.

use std::collections::BTreeMap;

use rayon::prelude::*;

use super::{ColumnPlan, ColumnState, Pass, remote::DecodeBatch};
use crate::{
    Location,
    csv::{
        block::{BlockExtent, CsvBlock},
        number::NumberParser,
        records::RecordReader,
    },
    reader::{
        decoder::{CellError, PlainCells},
        output::Output,
    },
    values::value::number::DecimalMark,
};

/// Minimum number of cells that are worth passing to another thread.
const MIN_TASK_CELLS: usize = 4096;

/// The first failed cell of each row, by block and row: the index of its column in the plan, and its error.
pub(super) type Failures = BTreeMap<(usize, usize), (usize, CellError)>;

impl Pass<'_> {
    /// Appends the rows of blocks that start at the reader's position.
    pub(super) fn push_blocks(
        &mut self,
        reader: &RecordReader,
        blocks: &[&CsvBlock],
        plan: &[ColumnPlan],
        output: &mut Output,
    ) {
        let mut batch = DecodeBatch { pass: self, reader, blocks, plan, failures: Failures::new() };
        output.parse_blocks(&mut batch);
        let mut failures = batch.failures;
        let mut before = BlockExtent {
            bytes: reader.consumed(),
            rows: reader.rows(),
            lines: reader.lines(),
            short_rows: 0,
        };
        for (index, block) in blocks.iter().enumerate() {
            for (row, position) in block.rows.iter().enumerate() {
                let line = before.lines + position.line;
                let error = failures.remove(&(index, row)).map(|(at, error)| {
                    let source = plan[at].source;
                    let place = Location {
                        row: Some(before.rows + row as u64 + 1),
                        line: Some(line),
                        column: Some(reader.names()[source].clone()),
                    };
                    error.at(
                        place,
                        block.value(row, source).0.into(),
                        self.columns[at].accepted_type(&plan[at]),
                    )
                });
                self.end_row(line..=before.lines + position.last_line, before.bytes + position.end, error);
            }
            before.add(block.extent);
        }
    }

    pub(super) fn decode_columns(&mut self, blocks: &[&CsvBlock], plan: &[ColumnPlan]) -> Failures {
        let row_marks: Vec<_> = blocks.iter().map(|block| self.syntax.row_marks(block)).collect();
        let rows: usize = blocks.iter().map(|block| block.rows.len()).sum();
        let task_columns =
            plan.len().div_ceil(2 * rayon::current_num_threads()).max(MIN_TASK_CELLS / rows.max(1));
        let max_failures = if self.errors.is_some() { rows } else { 1 };
        let decode = |(task, columns): (usize, &mut [ColumnState])| {
            let mut parser = NumberParser::new();
            let mut failures = Failures::new();
            for (index, (block, row_marks)) in blocks.iter().zip(&row_marks).enumerate() {
                for (at, column) in (task * task_columns..).zip(&mut *columns) {
                    column.push_block(&plan[at], block, row_marks, &mut parser, |row, error| {
                        failures.entry((index, row)).or_insert((at, error));
                        if failures.len() > max_failures {
                            failures.pop_last();
                        }
                    });
                }
            }
            failures
        };
        // Where both have a row, `append` keeps the entry of its argument.
        let merge = |mut earlier: Failures, mut later: Failures| {
            later.append(&mut earlier);
            later
        };
        self.columns.par_chunks_mut(task_columns).enumerate().map(decode).reduce(Failures::new, merge)
    }
}

impl ColumnState<'_> {
    /// Appends this column of a block, and calls `fail` for each cell that fails its row.
    pub(super) fn push_block(
        &mut self,
        plan: &ColumnPlan,
        block: &CsvBlock,
        row_marks: &[Option<DecimalMark>],
        parser: &mut NumberParser,
        mut fail: impl FnMut(usize, CellError),
    ) {
        let mut plain = match &self.cells {
            Some(cells) => cells.plain_cells(plan.format.r#type),
            None => PlainCells::of_format(&plan.format),
        };
        for rows in block.batches() {
            let numbers = block.numbers(rows.clone(), plan.source, plain.numbers, parser);
            if plain.has_numbers(numbers) {
                self.builder.push_numbers(numbers);
                continue;
            }
            let mut pushed = 0;
            for (at, (row, number)) in rows.zip(numbers).enumerate() {
                if plain.has_number(*number, || block.value(row, plan.source).0) {
                    continue;
                }
                self.builder.push_numbers(&numbers[pushed..at]);
                pushed = at + 1;
                let (field, quoted) = block.value(row, plan.source);
                if !plain.push_field(&mut self.builder, field)
                    && let Err(error) = self.push_field(plan, field, quoted, row_marks[row])
                {
                    fail(row, error);
                }
            }
            self.builder.push_numbers(&numbers[pushed..]);
            self.cells.iter().for_each(|cells| plain.update(cells));
        }
    }
}
