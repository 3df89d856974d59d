//! Detection of where a text table starts: title and comment lines, the header, and a row index.

mod labels;

use std::{collections::BTreeSet, io::BufRead};

use super::{
    ReadContext, delimiter,
    footer::FirstColumn,
    lookahead::Lookahead,
    sample::{Sample, SampledRecord, ValueClass, is_typed},
    short_rows::{self, MAX_OMITTED_FIELDS},
};
use crate::{
    Limits,
    csv::{
        infer::TextSource,
        records::{RecordReader, TextPosition},
    },
    error::{TableError, Truncated},
    names::{DATE_INDEX, date_index_note, is_generated_index_name, unique_names},
    notes::{Note, counted},
    values::value::{self, date::parse_month},
};

/// Number of records after a plausible header that are searched for a better one.
const MAX_METADATA_RECORDS: usize = 20;

/// The classification of a column's header cell.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ColumnRole {
    Data,
    /// Row numbers or labels, as pandas and R write them.
    Index,
    Unnamed,
}

/// The structure of a text table.
#[derive(Debug, Clone)]
pub(super) struct Layout {
    pub(super) source: TextSource,
    pub(super) delimiter: u8,
    /// The unique name of each field.
    pub(super) names: Vec<String>,
    /// The names in the original file, of which a converter may have left some out.
    pub(super) source_names: Vec<String>,
    pub(super) roles: Vec<ColumnRole>,
    /// The position at which the rows start.
    pub(super) start: TextPosition,
    /// The number of fields that a row needs if it omits its empty last values.
    pub(super) required_fields: usize,
    pub(super) first_column: FirstColumn,
    /// True if the header has quotes that it does not need, so that the writer evidently quotes every string.
    pub(super) quotes_strings: bool,
}

impl Layout {
    /// Detects the layout, and returns it with the input advanced to the first row.
    pub(super) fn detect<'a>(
        context: &ReadContext,
        mut input: Lookahead<'a>,
        source: TextSource,
    ) -> Result<(Self, Lookahead<'a>), TableError> {
        let mut skipped = TextPosition::default();
        while source != TextSource::Json && skipped.lines < context.options.skip_rows.unwrap_or(0) {
            match input.skip_until(b'\n')? {
                0 => {
                    return Err(TableError::BadOption {
                        why: "--skip-rows skips the whole file: lower it".into(),
                    });
                }
                bytes => {
                    skipped = TextPosition { lines: skipped.lines + 1, bytes: skipped.bytes + bytes as u64 }
                }
            }
        }
        let (sample, mut input) = delimiter::detect(context, input, source)?;
        let header = match source {
            TextSource::Json => {
                Header { cells: Some(sample.records[0].fields.clone()), rows_start: sample.records[0].end }
            }
            TextSource::Csv | TextSource::Spreadsheet => HeaderSearch::new(context, &sample).run(),
        };
        input.consume(header.rows_start.bytes as usize);

        let (mut names, mut roles) = match &header.cells {
            Some(cells) => {
                let names = unique_names(cells, context.limits, &mut context.notes.borrow_mut())?;
                (names, roles(cells))
            }
            None => {
                let width = sample.width;
                let filled =
                    sample.regular().into_iter().map(SampledRecord::filled_width).max().unwrap_or(width);
                let role = |at| if at < filled { ColumnRole::Data } else { ColumnRole::Unnamed };
                (
                    unique_names(&vec![""; width], context.limits, &mut Vec::new())?,
                    (0..width).map(role).collect(),
                )
            }
        };
        let start = TextPosition {
            lines: skipped.lines + header.rows_start.lines,
            bytes: skipped.bytes + header.rows_start.bytes,
        };
        let mut rows = sample.regular();
        rows.retain(|row| row.end.bytes > header.rows_start.bytes);
        // Whether a row is predicted must not depend on other rows.
        let required_fields = match context.reader.is_for_prediction() {
            true => names.len(),
            false => short_rows::required_fields(&rows, names.len()),
        };
        if let Some(at) = date_index(context, &names, &roles, &rows) {
            roles[at] = ColumnRole::Data;
            names[at] = DATE_INDEX.into();
        }
        let first_column = FirstColumn::of(&rows);
        let header_record = sample.records.iter().find(|record| record.end.bytes == header.rows_start.bytes);
        let special = [char::from(sample.delimiter), '"', '\n', '\r'];
        let quotes_strings = source == TextSource::Csv
            && header_record
                .is_some_and(|record| record.starts_quoted && !record.fields[0].contains(special));
        Ok((
            Self {
                source,
                delimiter: sample.delimiter,
                source_names: names.clone(),
                names,
                roles,
                start,
                required_fields,
                first_column,
                quotes_strings,
            },
            input,
        ))
    }

    /// Returns true if a field is a row index, whether or not it is kept.
    pub(super) fn is_index(&self, at: usize) -> bool {
        self.roles.get(at).is_some_and(|role| *role == ColumnRole::Index || self.names[at] == DATE_INDEX)
    }

    /// Returns a tokenizer for the rows.
    pub(super) fn record_reader(&self, limits: &Limits) -> RecordReader {
        let min_fields =
            self.roles.iter().rposition(|role| *role != ColumnRole::Unnamed).map_or(1, |last| last + 1);
        let min_fields = min_fields.max(self.names.len().saturating_sub(MAX_OMITTED_FIELDS));
        RecordReader::after_header(limits.clone(), self.delimiter, (&self.names, min_fields), self.start)
            .accepting_short_rows(self.required_fields)
    }
}

/// Takes the leading unnamed columns for a row index, unless no column has a name.
fn roles(cells: &[String]) -> Vec<ColumnRole> {
    let names = || cells.iter().map(|cell| value::trim(cell));
    let first_data = names().position(|name| !name.is_empty() && !is_generated_index_name(name)).unwrap_or(0);
    let role = |(at, name): (usize, &str)| match name {
        _ if at < first_data => ColumnRole::Index,
        _ if name.starts_with("__") && is_generated_index_name(name) && cells.len() > 1 => ColumnRole::Index,
        "" => ColumnRole::Unnamed,
        _ => ColumnRole::Data,
    };
    names().enumerate().map(role).collect()
}

/// Returns the position of the row index that becomes [`DATE_INDEX`], and notes it unless the caller asked for it.
fn date_index(
    context: &ReadContext,
    names: &[String],
    roles: &[ColumnRole],
    rows: &[&SampledRecord],
) -> Option<usize> {
    if !roles.contains(&ColumnRole::Index) || names.iter().any(|name| name == DATE_INDEX) {
        return None;
    }
    let selection = context.selection();
    let mut levels =
        (0..names.len()).filter(|at| roles[*at] == ColumnRole::Index && !selection.contains(&names[*at]));
    let dated = levels.clone().find(|at| has_dates(rows, *at));
    if selection.contains(DATE_INDEX) {
        return dated.or_else(|| levels.next());
    }
    dated.filter(|_| !context.reader.is_for_prediction()).inspect(|_| context.note(date_index_note()))
}

/// Returns true if all values of a column are dates or months.
fn has_dates(rows: &[&SampledRecord], column: usize) -> bool {
    let fields = rows.iter().filter_map(|row| row.fields.get(column));
    let mut values = fields.filter(|field| ValueClass::of(field) != ValueClass::Missing).peekable();
    values.peek().is_some()
        && values.all(|field| ValueClass::of(field) == ValueClass::Date || parse_month(field).is_some())
}

/// Returns true for a common unit of measurement, such as `kg`, `[m/s]` or `°C`.
fn is_unit(field: &str) -> bool {
    const UNITS: &str = "mm cm m km in ft mi mg g kg t lb lbs oz ml l ms s sec min h hours days years pa hpa kpa bar psi \
                         v mv a ma w kw mw kwh hz rpm k c f ppm mph usd eur gbp";
    let text = field.trim().trim_matches(['(', ')', '[', ']']);
    let base = text.split(['/', '²', '³', '^']).next().unwrap_or_default();
    text.starts_with(['°', '%', 'µ', '$', '€', '£'])
        || UNITS.split(' ').any(|unit| unit.eq_ignore_ascii_case(base))
}

struct Header {
    /// One cell per field of a row, or `None` if the file has no header.
    cells: Option<Vec<String>>,
    rows_start: TextPosition,
}

/// How a record compares with the typed columns below it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Resemblance {
    /// It has a value of another class above a typed column.
    Header,
    /// Its values have the classes of their columns.
    Data,
    /// There is nothing to compare.
    Unknown,
}

struct HeaderSearch<'a> {
    context: &'a ReadContext<'a>,
    sample: &'a Sample,
    records: &'a [SampledRecord],
    classes: Vec<ValueClass>,
    /// The median number of values in a row.
    typical_filled: usize,
    /// The number of fields up to the last column that has values.
    data_width: usize,
}

impl<'a> HeaderSearch<'a> {
    fn new(context: &'a ReadContext, sample: &'a Sample) -> Self {
        let body = sample.body();
        let mut filled: Vec<usize> = body.iter().map(|record| record.filled()).collect();
        filled.sort_unstable();
        Self {
            context,
            sample,
            records: &sample.records,
            classes: sample.column_classes(),
            typical_filled: filled[filled.len() / 2],
            data_width: body.iter().map(|record| record.filled_width()).max().unwrap_or(0),
        }
    }

    fn run(&self) -> Header {
        let at = if self.context.options.skip_rows.is_some() { 0 } else { self.table_start() };
        let record = &self.records[at];
        let two_rows = self.two_row_header(at);
        let first = two_rows.as_ref().map_or(at, |(first, _)| *first);
        if first > 0 {
            let message = format!(
                "skipped {} above the table, starting with '{}'",
                counted(self.records[first].start.lines, "line"),
                Truncated(self.records[0].fields.join(" ").trim()),
            );
            let note = Note::warning("skipped-lines", message);
            self.context.note(note.suggest("; to choose the number, use", "skip_rows", None));
        }
        if let Some((_, header)) = two_rows {
            return header;
        }
        if !self.context.options.header.unwrap_or_else(|| self.is_header(at)) {
            return Header { cells: None, rows_start: record.start };
        }
        let has_units = self.context.options.header.is_none() && self.is_units_row(at + 1);
        if has_units {
            let message = format!(
                "skipped the line below the header, which looks like units or labels ('{}')",
                Truncated(self.records[at + 1].fields.join(" ").trim()),
            );
            let note = Note::warning("units-row", message);
            self.context.note(note.suggest("; to keep it, use", "header", Some("true")));
        } else if self.context.options.header.is_none()
            && !self.context.reader.is_for_prediction()
            && self.has_unit_above_numbers(at + 1)
        {
            let message = format!(
                "the line below the header looks like units ('{}'), but was kept as a row",
                Truncated(self.records[at + 1].fields.join(" ").trim()),
            );
            let note = Note::warning("units-row", message);
            self.context.note(note.suggest("; delete it, or confirm it with", "header", Some("true")));
        }
        let cells = self.cells(at).unwrap_or_else(|| record.fields.clone());
        if self.context.reader.is_for_prediction() && cells[1..] == record.fields {
            let message =
                "the rows have one more value than the header, so their first was taken for a row name";
            self.context.note(Note::warning("index-column", message));
        }
        Header { cells: Some(cells), rows_start: self.records[at + usize::from(has_units)].end }
    }

    /// Returns true if a record has no typed value, and has a known unit in a column that is otherwise numeric.
    fn has_unit_above_numbers(&self, at: usize) -> bool {
        let Some((record, rows)) = self.records[at..].split_first() else { return false };
        let is_numeric = |column: usize| {
            let classes = rows.iter().filter_map(|row| Some(ValueClass::of(row.fields.get(column)?)));
            let mut classes = classes.filter(|class| *class != ValueClass::Missing).peekable();
            classes.peek().is_some() && classes.all(|class| class == ValueClass::Number)
        };
        record.fields.iter().all(|field| !is_typed(ValueClass::of(field)))
            && record.fields.iter().enumerate().any(|(column, field)| is_unit(field) && is_numeric(column))
    }

    /// Returns true if a record is all that keeps the typed columns from having their types, and has no value that fits
    /// any of them.
    fn is_units_row(&self, at: usize) -> bool {
        /// Number of rows needed to tell a second header line from a row with a few bad values.
        const MIN_ROWS: usize = 5;
        let Some(record) = self.records.get(at).filter(|record| record.width() == self.sample.width) else {
            return false;
        };
        let rows: Vec<_> =
            self.records[at + 1..].iter().filter(|row| row.width() == record.width()).collect();
        let mut units = 0;
        for (column, (field, class)) in record.fields.iter().zip(&self.classes).enumerate() {
            let mut values = rows.iter().map(|row| &row.fields[column]);
            let fits = match ValueClass::of(field) {
                ValueClass::Missing => true,
                ValueClass::Text if is_typed(*class) => {
                    units += 1;
                    let reader = self.context.reader;
                    // Words such as `pending` are a bad row, and skipping it would shift all predictions.
                    (!reader.is_for_prediction() || !reader.marks_bad_rows() && is_unit(field))
                        && values.all(|value| ValueClass::of(value) != ValueClass::Text)
                }
                ValueClass::Text => values.all(|value| value != field),
                ValueClass::Number | ValueClass::Date | ValueClass::Boolean => false,
            };
            if !fits {
                return false;
            }
        }
        // A prediction must not lose a row that merely has one bad value.
        let is_lone_unit = units == 1 && record.filled() == 1 && record.width() > 1;
        rows.len() >= MIN_ROWS && (units > 1 || is_lone_unit && !self.context.reader.is_for_prediction())
    }

    /// Returns the record as header cells that line up with the rows, or `None` if its width does not fit them.
    fn cells(&self, at: usize) -> Option<Vec<String>> {
        let record = &self.records[at];
        let width = self.sample.width;
        let mut cells = record.fields.clone();
        if record.width() == width + 1 && cells[0] == "#" {
            // NumPy writes its header as a comment.
            cells.remove(0);
        } else if record.width() + 1 == width && self.data_width == width && self.has_row_names(at) {
            cells.insert(0, String::new());
        } else if record.width() < width && self.data_width <= record.width() {
            cells.resize(width, String::new());
        } else if record.width() < width || record.filled_width() > width {
            return None;
        }
        Some(cells)
    }

    /// Returns true if the rows after a header that is one field short start with row names, as R writes them.
    fn has_row_names(&self, header: usize) -> bool {
        let rows = &self.records[header + 1..];
        let fits_header = |row: &SampledRecord| row.width() == self.records[header].width();
        if self.context.reader.is_for_prediction() && rows.iter().any(fits_header) {
            return false;
        }
        let names: Vec<&str> = rows.iter().map(|row| row.fields[0].as_str()).collect();
        let numbers: Option<Vec<u64>> = names.iter().map(|name| name.parse().ok()).collect();
        let is_counter = numbers.is_some_and(|numbers| {
            numbers.len() > 2 && numbers.windows(2).all(|pair| pair[0] + 1 == pair[1])
        });
        let is_unique = names.iter().collect::<BTreeSet<_>>().len() == names.len();
        // With commas, an extra field more likely comes from a comma within a value.
        let is_unambiguous = rows.iter().all(|row| row.starts_quoted) || self.sample.delimiter == b'\t';
        let is_title =
            self.records[header].width() == 1 && self.resemblance(&rows[0].fields) != Resemblance::Data;
        !is_title && (is_counter || is_unique && is_unambiguous)
    }

    fn resemblance(&self, fields: &[String]) -> Resemblance {
        let mut resemblance = Resemblance::Unknown;
        for (field, class) in fields.iter().zip(&self.classes).filter(|(_, class)| is_typed(**class)) {
            match ValueClass::of(field) {
                ValueClass::Missing => {}
                found if found == *class => resemblance = Resemblance::Data,
                ValueClass::Number | ValueClass::Date | ValueClass::Boolean | ValueClass::Text => {
                    return Resemblance::Header;
                }
            }
        }
        resemblance
    }

    /// Returns the index of the header or, if there is none, of the first row.
    fn table_start(&self) -> usize {
        if let Some(at) =
            self.records.iter().position(|record| self.context.names_all_features(&record.fields))
        {
            return at;
        }
        let last = self.records.len() - 1;
        let Some(first) = (0..=last).find(|at| self.may_start_table(*at)) else { return 0 };
        let later = (first + 1..last).take(MAX_METADATA_RECORDS).find(|at| self.is_better_header(*at, first));
        if let Some(later) = later {
            return later;
        }
        let start = &self.records[first];
        let has_labels =
            first > 0 && self.labels(first).is_some_and(|labels| labels > usize::from(!start.follows_gap));
        if (has_labels || self.resemblance(&start.fields) == Resemblance::Header) && first < last {
            return first;
        }
        // A skipped line above what may be data may be a header that does not fit its rows. Keep it, so that the
        // mismatch is reported.
        let is_titled = start.follows_gap && self.resemblance(&start.fields) == Resemblance::Unknown;
        let is_header =
            |record: &SampledRecord| !record.is_comment() && (record.filled() > 1 || first == last);
        self.records[..first].iter().rposition(is_header).filter(|_| !is_titled).unwrap_or(first)
    }

    /// Returns true if the record fits the rows, and is neither a comment nor a title padded with empty fields.
    fn may_start_table(&self, at: usize) -> bool {
        let record = &self.records[at];
        let next = self.records.get(at + 1);
        if record.filled() == 0 || next.is_none() && at > 0 && record.width() != self.sample.width {
            return false;
        }
        let Some(cells) = next.map_or(Some(record.fields.clone()), |_| self.cells(at)) else { return false };
        let precedes_header = next.is_some_and(|next| {
            next.is_comment() && self.sample.content().count() < self.records.len()
                || next.is_all_text() && self.resemblance(&next.fields) == Resemblance::Header
        });
        if record.is_comment() && precedes_header {
            return false;
        }
        let has_only_index_gap = cells.iter().skip(1).all(|cell| !value::trim(cell).is_empty());
        let is_title = record.filled() == 1 && self.data_width > 1;
        has_only_index_gap || !is_title && record.filled() * 2 > self.typical_filled
    }

    /// Returns true if a record is the real header, below lines of metadata that happen to fit the rows.
    fn is_better_header(&self, at: usize, first: usize) -> bool {
        let record = &self.records[at];
        let is_fuller = |margin| record.filled() > self.records[first].filled() + margin;
        // Metadata consists of keys and values.
        let follows_pairs =
            is_fuller(0) && self.records[first..at].iter().all(|above| above.filled_width() <= 2);
        // Below a complete row, numbers such as 2000 and 2010 are amounts.
        let is_row = |above: &SampledRecord| {
            above.filled() >= record.filled() && self.resemblance(&above.fields) == Resemblance::Data
        };
        (record.follows_gap || is_fuller(1) || follows_pairs && self.names_periods(at))
            && record.fields != self.records[first].fields
            && self.may_start_table(at)
            && (record.is_all_text() && self.resemblance(&record.fields) == Resemblance::Header
                || self.names_periods(at) && !self.records[first..at].iter().any(is_row))
            && self.resemblance(&self.records[at + 1].fields) == Resemblance::Data
    }

    /// Decides whether the table's first record is a header, and adds a note if that is in doubt.
    fn is_header(&self, at: usize) -> bool {
        let record = &self.records[at];
        let rows: Vec<_> = self.records[at + 1..]
            .iter()
            .filter(|row| row.width() == record.width() && row.fields != record.fields)
            .collect();
        let selection = self.context.selection();
        let resemblance = self.resemblance(&record.fields);
        if rows.is_empty()
            || record.width() != self.sample.width
            || resemblance == Resemblance::Header
            || record.fields.iter().any(|field| selection.contains(value::trim(field)))
        {
            return true;
        }

        // A name rarely occurs among the values of its own column, whereas a category does.
        let words: Vec<usize> = (0..record.width())
            .filter(|column| ValueClass::of(&record.fields[*column]) == ValueClass::Text)
            .collect();
        // Under a checkbox's name, its label is the only value.
        let recurs = |column: &&usize| {
            let values = || rows.iter().map(|row| &row.fields[**column]);
            let name = &record.fields[**column];
            values().any(|value| value == name)
                && (values().all(|value| !value.is_empty())
                    || values().any(|value| value != name && !value.is_empty()))
        };
        let recurring = words.iter().filter(recurs).count();
        let is_categorical = |column: &usize| {
            rows.iter().map(|row| &row.fields[*column]).collect::<BTreeSet<_>>().len() * 3 <= rows.len()
        };
        let is_data = match resemblance {
            Resemblance::Data if recurring > 0 => true,
            Resemblance::Data => {
                !words.iter().any(is_categorical) && !self.has_numbered_columns(record, &rows)
            }
            Resemblance::Header | Resemblance::Unknown => recurring >= 2 && recurring * 2 > words.len(),
        };
        if is_data {
            let message =
                "the first row looks like data, so the columns are named column_1, column_2 and so on";
            let note = Note::warning("no-header", message);
            self.context.note(note.suggest("; if it is the header, use", "header", Some("true")));
        } else if resemblance == Resemblance::Data {
            let message = "the first row was taken for the header, although it has numbers or dates";
            let note = Note::warning("numeric-header", message);
            self.context.note(note.suggest("; if it is data, use", "header", Some("false")));
        }
        !is_data
    }

    /// Returns true if the numbers of a record look like labels, such as `0,1,2`, years or wavelengths.
    fn has_numbered_columns(&self, record: &SampledRecord, rows: &[&SampledRecord]) -> bool {
        /// Number of increasing values that is unlikely to occur by chance.
        const MIN_INCREASING: usize = 6;
        let numbers = |record: &SampledRecord| -> Vec<f64> {
            record.fields.iter().filter_map(|field| value::parse_float(value::trim(field))).collect()
        };
        let is_sequence = |numbers: &[f64]| {
            let steps: Vec<f64> = numbers.windows(2).map(|pair| pair[1] - pair[0]).collect();
            let is_even = steps.iter().all(|step| *step == steps[0]);
            let is_monotonic = steps.iter().all(|step| *step > 0.0) || steps.iter().all(|step| *step < 0.0);
            is_monotonic && (steps == [1.0] || steps.len() > 1 && is_even || numbers.len() >= MIN_INCREASING)
        };
        let are_years = |numbers: &[f64]| {
            !numbers.is_empty()
                && numbers.iter().all(|year| (1800.0..2200.0).contains(year) && year.fract() == 0.0)
        };
        let are_labels =
            |record: &SampledRecord| is_sequence(&numbers(record)) || are_years(&numbers(record));
        let has_index_gap =
            value::trim(&record.fields[0]).is_empty() && rows.iter().all(|row| !row.fields[0].is_empty());
        let looks_alike =
            rows.len() > 2 && rows.iter().filter(|row| are_labels(row)).count() * 2 > rows.len();
        // Integers such as percentiles or ages, above columns that have none.
        let is_integer = |field: &str| value::trim(field).parse::<i64>().is_ok();
        let numeric: Vec<usize> =
            (0..record.width()).filter(|column| self.classes[*column] == ValueClass::Number).collect();
        let is_unlike_column = |column: &usize| {
            is_integer(&record.fields[*column]) && rows.iter().all(|row| !is_integer(&row.fields[*column]))
        };
        let are_unlike_columns = numeric.len() > 1 && rows.len() > 1 && numeric.iter().all(is_unlike_column);
        has_index_gap || are_unlike_columns || are_labels(record) && !looks_alike
    }
}
