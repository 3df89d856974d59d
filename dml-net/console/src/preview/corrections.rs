//! Translates a click on a line or a sheet into reading options.

use std::{collections::BTreeMap, fmt, ops::Range};

use dml_compute::table::{LineRole, PreviewLine};

/// The options that count lines, and so fit only one sheet.
pub(super) const LINE_OPTIONS: [&str; 5] =
    ["skip_rows", "header", "header_rows", "skip_after_header", "skip_footer"];

/// Maximum number of rows of a header that is offered. Lines further down are more likely the last row.
const MAX_HEADER_ROWS: usize = 8;

/// New values for fields of the upload form. An empty value restores detection. Displays as JSON.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Correction(BTreeMap<&'static str, String>);

impl Correction {
    /// Returns to the detected lines. The types go too, because their columns may get other names.
    pub(super) fn detect() -> Self {
        LINE_OPTIONS.into_iter().fold(Self::default(), |fields, name| fields.with(name, "")).with("type", "")
    }

    pub(super) fn sheet(name: &str) -> Self {
        Self::detect().with("sheet", name)
    }

    fn with(mut self, name: &'static str, value: impl ToString) -> Self {
        self.0.insert(name, value.to_string());
        self
    }

    fn keeping(mut self, name: &str) -> Self {
        self.0.remove(name);
        self
    }
}

impl fmt::Display for Correction {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        serde_json::json!(self.0).fmt(f)
    }
}

/// The position of a table among the lines of a preview. All positions are numbers of preceding lines.
pub(super) struct TablePosition<'a> {
    lines: &'a [PreviewLine],
    header: Option<Range<u64>>,
    first_row: Option<u64>,
}

impl<'a> TablePosition<'a> {
    pub(super) fn of(lines: &'a [PreviewLine]) -> Self {
        let header = || lines.iter().filter(|line| line.role == LineRole::Header);
        let ends = header().next().zip(header().next_back());
        let first_row = lines.iter().find(|line| matches!(line.role, LineRole::Row | LineRole::Below));
        Self {
            lines,
            header: ends.map(|(first, last)| first.number - 1..last.last_number),
            first_row: first_row.map(|line| line.number - 1),
        }
    }

    /// Returns the label and the effect of each correction that a line offers. None leaves the table as it is.
    pub(super) fn corrections(&self, line: &PreviewLine) -> Vec<(&'static str, Correction)> {
        if line.cells.iter().all(|cell| cell.trim().is_empty()) {
            return Vec::new();
        }
        let start = line.number - 1;
        let end = line.last_number;
        let mut offered = Vec::new();
        if self.header != Some(start..end) {
            offered.push(("Header", self.with_header(start..end, end)));
        }
        if let Some(header) = &self.header {
            let first_row = self.first_row.unwrap_or(header.end);
            if start != header.start && end < header.end {
                offered.push(("First header line", self.with_header(start..header.end, first_row)));
            }
            if start > header.start && end != header.end {
                offered.push(("Last header line", self.with_header(header.start..end, first_row.max(end))));
            }
            if start > header.start && start != first_row {
                offered.push(("First row", self.with_header(header.start..header.end.min(start), start)));
            }
        }
        let is_first_row = self.header.is_none() && self.first_row == Some(start);
        if !is_first_row && self.header.as_ref().is_none_or(|header| start <= header.start) {
            let fields = Correction::detect().with("skip_rows", start).with("header", false);
            offered.push(("First row, without a header", Some(fields.keeping("skip_footer"))));
        }
        if line.role == LineRole::Below {
            // The table that starts here cannot end where the present one does.
            offered = Vec::from_iter(
                offered
                    .into_iter()
                    .map(|(label, fields)| (label, fields.map(|fields| fields.with("skip_footer", "")))),
            );
        }
        let last_row = self.lines.iter().rfind(|line| line.role == LineRole::Row && !line.cells.is_empty());
        if matches!(line.role, LineRole::Row | LineRole::Below) && last_row != Some(line) {
            offered.push(("Last row", Some(Correction::default().with("skip_footer", line.lines_below))));
        }
        offered.into_iter().filter_map(|(label, fields)| Some((label, fields?))).collect()
    }

    /// Returns the options for a header, or `None` if the preview omits some of its lines.
    fn with_header(&self, header: Range<u64>, first_row: u64) -> Option<Correction> {
        let lines = || self.lines.iter().filter(|line| header.contains(&(line.number - 1)));
        let shown: u64 = lines().map(|line| line.last_number + 1 - line.number).sum();
        let rows = lines().filter(|line| !line.cells.is_empty());
        // The reader's header ends with its last row, and not with a blank line.
        let end = rows.clone().next_back()?.last_number;
        let count = rows.count();
        let fields = Correction::detect()
            .keeping("skip_footer")
            .with("skip_rows", header.start)
            .with("header", true)
            .with("header_rows", count)
            .with("skip_after_header", first_row - end);
        let has_same_names = self.header.as_ref() == Some(&header);
        let fields = if has_same_names { fields.keeping("type") } else { fields };
        (shown == header.end - header.start && count <= MAX_HEADER_ROWS).then_some(fields)
    }
}

#[cfg(test)]
mod tests {
    use std::io::Cursor;

    use dml_compute::table::{ReadOptions, TablePreview, TableReader};

    use super::*;

    const FILE: &str = "a,b,c\n\nd,e,f\n\"g\nh\",i,j\n1,2,3\n4,5,6\n7,8,9\n10,11,13\n";

    fn preview(form: &Correction) -> TablePreview {
        let options = ReadOptions::from_pairs(form.0.iter().filter(|(_, value)| !value.is_empty())).unwrap();
        TableReader::new(options).preview(Cursor::new(FILE)).unwrap()
    }

    /// Checks each correction of each line, and then those that follow from it, up to `clicks` in a row.
    fn check_corrections(form: &Correction, clicks: usize) {
        let before = preview(form);
        for line in &before.lines {
            for (label, correction) in TablePosition::of(&before.lines).corrections(line) {
                let mut form = form.clone();
                form.0.extend(correction.0);
                let after = preview(&form);
                if let Some(error) = after.error {
                    // A header on the last row leaves no table.
                    let last_row = before.lines.iter().rfind(|line| line.role == LineRole::Row);
                    let is_last = line.lines_below == 0 || last_row == Some(line);
                    assert!(is_last && matches!(label, "Header" | "Last header line"), "{form}: {error:?}");
                    continue;
                }
                let with_role = |role| {
                    let lines = after.lines.iter().filter(|line| line.role == role && !line.cells.is_empty());
                    Vec::from_iter(lines.map(|line| line.number))
                };
                let [header, rows] = [LineRole::Header, LineRole::Row].map(with_role);
                let is_obeyed = match label {
                    "Header" => header == [line.number],
                    "First header line" => header.first() == Some(&line.number),
                    "Last header line" => header.last() == Some(&line.number),
                    "First row" => rows.first() == Some(&line.number) && !header.is_empty(),
                    "First row, without a header" => rows.first() == Some(&line.number) && header.is_empty(),
                    _ => rows.last() == Some(&line.number),
                };
                assert!(is_obeyed, "{label} at {}: {form} gives {header:?} and {rows:?}", line.number);
                assert_eq!(after.rows, Some(rows.len() as u64), "{form}");
                if clicks > 1 {
                    check_corrections(&form, clicks - 1);
                }
            }
        }
    }

    #[test]
    fn every_correction_gives_its_line_the_role_on_its_label() {
        check_corrections(&Correction::default(), 2);
    }
}
