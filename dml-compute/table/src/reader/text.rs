//! Reading the rows of a text table whose layout is known.

use std::io::{self, BufRead, BufReader, Read};

use super::{
    ChunkSink, ReadContext, TableSummary,
    decode::{RowSource, TextRows},
    doubtful_types, footer,
    layout::{ColumnRole, Layout},
    output::Output,
    short_rows,
    text_spool::TextSpool,
    totals::LastRow,
};
use crate::{
    csv::{
        import::CsvTable,
        infer::{ColumnRule, InferenceRules, InferredTable, Presence, TextSource, TypeInference},
        losses::TextLosses,
    },
    error::TableError,
    formats::InputFormats,
    names::index_note,
    notes::Note,
};

/// Size of the buffer for reading rows from a temporary file.
pub(super) const BUFFER_BYTES: usize = 1 << 20;

/// Reads the rows in `body`, which may end with a footer.
pub(super) fn read(
    context: &ReadContext,
    layout: &Layout,
    body: impl Read,
    sink: &mut dyn ChunkSink,
) -> Result<TableSummary, TableError> {
    read_from(context, layout, sink, |consume| footer::read_rows(context, layout, body, consume))
}

/// Reads the rows that `produce` passes to its argument.
pub(super) fn read_from(
    context: &ReadContext,
    layout: &Layout,
    sink: &mut dyn ChunkSink,
    produce: impl FnOnce(&mut dyn FnMut(&[u8]) -> Result<(), TableError>) -> Result<(), TableError>,
) -> Result<TableSummary, TableError> {
    context.check_required(&layout.source_names, layout.source == TextSource::Json)?;
    if let Some(decoder) = &context.reader.decoder {
        let rules = column_rules(context, layout)?;
        let kept = layout.names.iter().zip(&rules).filter(|(_, rule)| rule.presence != Presence::Skipped);
        let named = decoder.with_names(kept.map(|(name, _)| name.as_str()));
        let decoder = named.as_ref().unwrap_or(decoder);
        let source = RowSource::new(context, layout, Box::new(|consume| produce(consume)));
        return TextRows { context, layout, decoder, source }.decode(rules, sink);
    }
    let rules = InferenceRules::new(layout.source, context.options, column_rules(context, layout)?);
    let new_inference = || TypeInference::new(layout.record_reader(context.limits), rules.clone());
    let mut spool = TextSpool::new(&*context.reader.temporary_storage, layout.delimiter);
    let mut output = Output::for_text(context, sink);
    let mut inference = new_inference();
    produce(&mut |bytes| {
        inference.push(bytes, &mut spool, &mut |batch| output.parse_blocks(batch))?;
        while let Some((chunk, origin)) = inference.chunk_with_origin() {
            output.push(chunk)?;
            if let Some((rows, stored)) = output.last_stored() {
                spool.compact(origin, rows, stored)?;
            }
        }
        Ok(())
    })?;
    let inferred = inference.finish(&mut spool)?;
    let last_row_ends = inferred.last_row_ends;
    let (summary, last_row) = finish(inferred, layout.source, &mut spool, &mut output)?;

    let may_drop_rows = context.options.skip_footer.is_none() && layout.source != TextSource::Json;
    let (LastRow::Summary(count), true) = (last_row, may_drop_rows) else {
        output.warn_about(last_row, summary.rows, layout.source != TextSource::Json);
        return Ok(summary);
    };
    // The row of totals may have changed a column's type, so infer the types again without it.
    let last = summary.rows;
    let (rows, remedy) = match count {
        1 => (format!("row (row {last}), because it holds"), "; to keep it, use"),
        _ => (format!("{count} rows, because they hold"), "; to keep them, use"),
    };
    let note = Note::warning("total-row", format!("left out the last {rows} totals or averages"));
    context.note(note.suggest(remedy, "skip_footer", Some("0")));
    output.restart();
    let mut inference = new_inference();
    spool.rewind()?;
    let mut rows = (&mut spool).take(last_row_ends[count]);
    let mut buffer = vec![0; BUFFER_BYTES];
    while let count @ 1.. = rows.read(&mut buffer)? {
        inference.push(&buffer[..count], &mut io::sink(), &mut |batch| output.parse_blocks(batch))?;
        drain(&mut inference, &mut output)?;
    }
    Ok(finish(inference.finish(&mut io::sink())?, layout.source, &mut spool, &mut output)?.0)
}

/// Returns the rule for each field, and adds a note for each row index that is left out.
fn column_rules(context: &ReadContext, layout: &Layout) -> Result<Vec<ColumnRule>, TableError> {
    let selection = context.selection();
    let mut rules = context.column_rules(&layout.names)?;
    for ((rule, name), role) in rules.iter_mut().zip(&layout.names).zip(&layout.roles) {
        rule.presence = match role {
            _ if selection.contains(name) => Presence::Kept,
            _ if selection.excludes(name) => Presence::Skipped,
            ColumnRole::Data => Presence::Kept,
            ColumnRole::Unnamed => Presence::KeptUnlessEmpty,
            ColumnRole::Index => {
                context.note(index_note(name));
                Presence::Skipped
            }
        };
    }
    Ok(rules)
}

fn drain(inference: &mut TypeInference, output: &mut Output) -> Result<(), TableError> {
    std::iter::from_fn(|| inference.chunk()).try_for_each(|chunk| output.push(chunk))
}

fn find_losses(
    table: &InferredTable,
    source: TextSource,
    mut rows: impl BufRead,
) -> Result<Vec<Note>, TableError> {
    let fields = table.plan.iter().map(|column| (column.source, column.format.clone()));
    let mut losses = TextLosses::new(source, fields);
    let mut reader = table.header_reader.resume_at(0, 0);
    loop {
        let mut bytes = rows.fill_buf()?;
        let length = bytes.len();
        if length == 0 {
            return Ok(losses.notes(reader.names()));
        }
        while let Some(found) = reader.advance(&mut bytes)? {
            let record = reader.record(found);
            losses.observe(reader.names().len(), |source| record.field(source));
        }
        rows.consume(length);
    }
}

/// Passes on the remaining chunks, or all chunks again if the provisional ones turned out to be invalid.
fn finish(
    mut inferred: InferredTable,
    source: TextSource,
    spool: &mut TextSpool,
    output: &mut Output,
) -> Result<(TableSummary, LastRow), TableError> {
    inferred.notes.extend(short_rows::note(inferred.total.short_rows));
    if output.context.reader.reports_losses {
        spool.rewind()?;
        let losses = find_losses(&inferred, source, BufReader::new(spool.take(inferred.total.bytes)))?;
        inferred.notes.extend(losses);
    }
    if !inferred.irregular_floats.is_empty() {
        spool.rewind()?;
        let rows = BufReader::new(spool.take(inferred.total.bytes));
        let reader = inferred.header_reader.resume_at(0, 0);
        inferred.notes.extend(doubtful_types::merged_numbers(reader, rows, &inferred.irregular_floats)?);
    }
    spool.rewind()?;
    let formats = InputFormats::new(output.context.options, inferred.formats.clone());
    let time_spellings = inferred.time_spellings.clone();
    let mut table = CsvTable::new(spool, inferred);
    if table.reusable_chunks() == 0 {
        output.restart();
    }
    table.by_ref().try_for_each(|chunk| output.push(chunk?))?;
    let (mut summary, last_row) = output.summarize(table.statistics(), table.notes());
    summary.notes.extend(summary.columns.iter().filter_map(|column| formats.unmatched_marker(column)));
    Ok((TableSummary { formats, time_spellings, ..summary }, last_row))
}
