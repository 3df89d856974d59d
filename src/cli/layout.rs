//! Fits tables and paragraphs to the terminal's width, without splitting a word.

use std::fmt::{self, Display};

use comfy_table::{Attribute, Cell, CellAlignment, LineStyle, Row, TableStyle, presets};
use unicode_width::UnicodeWidthStr;

/// Table style with a rule under the header and no other borders.
const UNDERLINED: TableStyle = TableStyle::new().header_separator(LineStyle::none().fill('─'));

/// The spaces on both sides of a cell.
const PADDING: usize = 2;

/// Width up to which a cell stays on one line, so that values such as times are never wrapped.
const MAX_UNWRAPPED: usize = 24;

/// Width up to which dropping an optional column is better than wrapping a cell.
const COMFORTABLE_WIDTH: usize = 36;

/// Maximum number of dropped columns that are listed by name.
const MAX_NAMED: usize = 8;

/// Wraps each line of a text at spaces. A word that is longer than `width` gets a line of its own.
pub(crate) fn wrap(text: &str, width: usize) -> String {
    Vec::from_iter(text.split('\n').map(|line| fill(words(line), width))).join("\n")
}

/// Like [`wrap`], but keeps whole what the user may copy: an indented line, and a command in backticks.
pub(crate) fn wrap_message(text: &str, width: usize) -> String {
    let wrap_line = |line: &str| {
        if line.starts_with(char::is_whitespace) {
            return line.to_string();
        }
        let ticks = Vec::from_iter(line.match_indices('`').map(|(at, _)| at));
        let is_quoted = |at: &usize| {
            let before = ticks.partition_point(|tick| tick < at);
            before % 2 == 1 && before < ticks.len()
        };
        fill(split_at(line, breaks(line).filter(|at| !is_quoted(at))), width)
    };
    Vec::from_iter(text.split('\n').map(wrap_line)).join("\n")
}

/// Joins words into lines of at most `width`.
fn fill(words: Vec<&str>, width: usize) -> String {
    let mut lines: Vec<String> = Vec::new();
    for word in words {
        match lines.last_mut() {
            Some(line) if line.width() + 1 + word.width() <= width => *line += &format!(" {word}"),
            Some(_) | None => lines.push(word.into()),
        }
    }
    lines.join("\n")
}

fn words(line: &str) -> Vec<&str> {
    split_at(line, breaks(line))
}

/// Returns the positions of a line's spaces, except for the one between a number and `%`.
fn breaks(line: &str) -> impl Iterator<Item = usize> {
    line.match_indices(' ').map(|(at, _)| at).filter(|at| !line[at + 1..].starts_with('%'))
}

fn split_at(line: &str, breaks: impl Iterator<Item = usize>) -> Vec<&str> {
    let mut start = 0;
    let word = |end: usize| &line[std::mem::replace(&mut start, end + 1)..end];
    breaks.chain([line.len()]).map(word).collect()
}

/// A table that is too wide wraps its long cells, and then drops columns and says which.
pub(crate) struct Table {
    /// Empty for a list of fields, which has no header and drops nothing.
    headings: Vec<String>,
    /// The alignment of each heading, if it is not left.
    alignments: Vec<CellAlignment>,
    rows: Vec<Vec<Cell>>,
    /// The headings of the columns to drop first. The others follow from right to left.
    optional: Vec<String>,
    /// A description of the omitted rows, for the footnote.
    omitted: Option<String>,
    max_row_height: Option<usize>,
    width: Option<usize>,
    is_bold: bool,
}

/// A column that is shown.
struct Fitted {
    index: usize,
    width: usize,
    min_width: usize,
}

impl Table {
    /// Creates a table. Without a `width`, it shows everything.
    pub(crate) fn new(headings: &[&str], width: Option<usize>, is_bold: bool) -> Self {
        Self {
            headings: headings.iter().map(ToString::to_string).collect(),
            alignments: Vec::new(),
            rows: Vec::new(),
            optional: Vec::new(),
            omitted: None,
            max_row_height: None,
            width,
            is_bold,
        }
    }

    /// Names the least important columns, in the order in which they are dropped.
    pub(crate) fn optional(self, headings: &[&str]) -> Self {
        Self { optional: headings.iter().map(ToString::to_string).collect(), ..self }
    }

    pub(crate) fn align_headings(self, alignments: Vec<CellAlignment>) -> Self {
        Self { alignments, ..self }
    }

    /// Truncates the rows that wrap to more lines than this.
    pub(crate) fn max_row_height(self, lines: usize) -> Self {
        Self { max_row_height: Some(lines), ..self }
    }

    /// Mentions rows that only `--wide` shows.
    pub(crate) fn omit(&mut self, description: String) {
        self.omitted = Some(description);
    }

    pub(crate) fn add_row(&mut self, cells: impl IntoIterator<Item: Into<Cell>>) {
        self.rows.push(cells.into_iter().map(Into::into).collect());
    }

    pub(crate) fn add_rows(&mut self, rows: impl IntoIterator<Item: IntoIterator<Item: Into<Cell>>>) {
        rows.into_iter().for_each(|row| self.add_row(row));
    }

    fn cells(&self, index: usize) -> impl Iterator<Item = String> {
        self.rows.iter().filter_map(move |row| row.get(index)).map(Cell::content)
    }

    fn measure(&self, index: usize, is_last: bool) -> Fitted {
        let texts = Vec::from_iter(self.cells(index).chain(self.headings.get(index).cloned()));
        let lines = || texts.iter().flat_map(|text| text.split('\n'));
        let width = lines().map(UnicodeWidthStr::width).max().unwrap_or(0);
        let longest_word = lines().flat_map(words).map(UnicodeWidthStr::width).max().unwrap_or(0);
        let min_width = match (self.headings.is_empty(), is_last) {
            (false, _) => longest_word.max(MAX_UNWRAPPED),
            (true, false) => longest_word.max(MAX_UNWRAPPED / 2),
            // No column follows, so one long value, such as a digest, need not widen the other lines.
            (true, true) => MAX_UNWRAPPED / 2,
        };
        Fitted { index, width, min_width: min_width.min(width) }
    }

    /// Returns the columns to show, and the headings of the dropped ones that have values.
    fn fit(&self) -> (Vec<Fitted>, Vec<&str>) {
        let count = self.rows.iter().map(Vec::len).chain([self.headings.len()]).max().unwrap_or(0);
        let mut shown = Vec::from_iter((0..count).map(|index| self.measure(index, index + 1 == count)));
        let Some(limit) = self.width else { return (shown, Vec::new()) };

        let all = 0..self.headings.len();
        let is_empty = |index: &usize| self.cells(*index).all(|text| text.is_empty());
        let position = |name: &String| self.headings.iter().position(|heading| heading == name);
        let empty = all.clone().filter(is_empty);
        let optional = empty.chain(self.optional.iter().filter_map(position));
        let candidates =
            optional.map(|index| (index, COMFORTABLE_WIDTH)).chain(all.rev().map(|index| (index, 0)));
        let mut dropped = Vec::new();
        for (index, unwrapped) in candidates {
            let needed = |column: &Fitted| column.width.min(unwrapped).max(column.min_width) + PADDING;
            // One column alone says nothing, so two may overflow.
            if shown.len() <= 2 || shown.iter().map(needed).sum::<usize>() <= limit {
                break;
            }
            if let Some(at) = shown.iter().position(|column| column.index == index) {
                dropped.push(shown.remove(at).index);
            }
        }

        shown.iter_mut().for_each(|column| column.width = column.width.min(limit.max(column.min_width)));
        while shown.iter().map(|column| column.width + PADDING).sum::<usize>() > limit {
            let wrappable = shown.iter_mut().filter(|column| column.width > column.min_width);
            let Some(widest) = wrappable.max_by_key(|column| column.width) else { break };
            widest.width -= 1;
        }
        dropped.retain(|index| !is_empty(index) && !self.headings[*index].is_empty());
        dropped.sort_unstable();
        (shown, dropped.into_iter().map(|index| self.headings[index].as_str()).collect())
    }

    fn footnote(&self, dropped: &[&str]) -> Option<String> {
        let mut parts = Vec::from_iter(dropped.iter().take(MAX_NAMED).map(ToString::to_string));
        if dropped.len() > MAX_NAMED {
            parts.push(format!("{} more", dropped.len() - MAX_NAMED));
        }
        parts.extend(self.omitted.clone());
        let text = format!("(--wide adds {})", parts.join(", "));
        (!parts.is_empty()).then(|| wrap(&text, self.width.unwrap_or(usize::MAX)))
    }

    /// Indents a line of a list of fields. If a long word overflows, it gives up as much of its alignment as it must.
    fn indent(&self, line: &str) -> String {
        let mut line = format!(" {line}");
        while line.width() > self.width.unwrap_or(usize::MAX)
            && let Some(at) = line.rfind("   ")
        {
            line.remove(at);
        }
        line
    }
}

impl Display for Table {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (shown, dropped) = self.fit();
        let is_list = self.headings.is_empty();
        let mut table = comfy_table::Table::new();
        table.load_style(if is_list { presets::NOTHING } else { UNDERLINED });
        if !is_list {
            table.set_header(shown.iter().map(|column| {
                let alignment = self.alignments.get(column.index).copied().unwrap_or(CellAlignment::Left);
                let cell =
                    Cell::new(wrap(&self.headings[column.index], column.width)).set_alignment(alignment);
                if self.is_bold { cell.add_attribute(Attribute::Bold) } else { cell }
            }));
        }
        for cells in &self.rows {
            let mut row = Row::new();
            for column in &shown {
                let Some(cell) = cells.get(column.index) else { break };
                let content = cell.content();
                let wrapped = wrap(&content, column.width);
                row.add_cell(if wrapped == content { cell.clone() } else { Cell::new(wrapped) });
            }
            if let Some(lines) = self.max_row_height.filter(|_| self.width.is_some()) {
                row.max_height(lines);
            }
            table.add_row(row);
        }
        let finish =
            |line: String| if is_list { self.indent(line.trim_end()) } else { line.trim_end().into() };
        f.write_str(&Vec::from_iter(table.lines().map(finish).chain(self.footnote(&dropped))).join("\n"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lines(width: Option<usize>) -> Vec<String> {
        let mut table =
            Table::new(&["name", "tags", "created", "about", "n"], width, false).optional(&["created"]);
        table.add_row([
            "gradient_boosting",
            "",
            "2 min ago",
            "fits shallow trees, one after the other",
            "12",
        ]);
        table.to_string().lines().filter(|line| !line.starts_with('─')).map(Into::into).collect()
    }

    #[test]
    fn a_table_wraps_prose_and_then_drops_the_least_important_columns() {
        assert_eq!(lines(None), lines(Some(200)));
        assert_eq!(
            lines(None)[1],
            " gradient_boosting        2 min ago  fits shallow trees, one after the other  12"
        );
        assert_eq!(
            lines(Some(74)),
            [
                " name               created    about                              n",
                " gradient_boosting  2 min ago  fits shallow trees, one after the  12",
                "                               other",
            ]
        );
        assert_eq!(lines(Some(50)).last().unwrap(), "(--wide adds created)");
        assert_eq!(lines(Some(46)).last().unwrap(), "(--wide adds created, n)");
    }

    #[test]
    fn no_width_splits_a_word() {
        let whole = lines(None).join(" ") + " (--wide adds created, n)";
        for width in 1..90 {
            let lines = lines(Some(width));
            for word in lines.iter().flat_map(|line| line.split_whitespace()) {
                let word = word.trim_end_matches(')');
                assert!(whole.split([' ', ')']).any(|known| known == word), "{word} in {lines:#?}");
            }
            assert!(width < 45 || lines.iter().all(|line| line.width() <= width), "{lines:#?}");
        }
    }

    #[test]
    fn a_long_value_in_a_list_of_fields_moves_left() {
        let mut fields = Table::new(&[], Some(30), false);
        fields.add_row(["hyperparameters", "alpha=1, tol=0.001"]);
        fields.add_row(["id", "0123456789abcdef0123"]);
        assert_eq!(
            Vec::from_iter(fields.to_string().lines()),
            ["  hyperparameters  alpha=1,", "                   tol=0.001", "  id      0123456789abcdef0123"]
        );
    }

    #[test]
    fn wrapping_a_message_keeps_its_commands_whole() {
        let message = "note: run `dml dataset ls` or a ` b c d e\n  dml train a.csv --target y";
        assert_eq!(
            wrap_message(message, 10),
            "note: run\n`dml dataset ls`\nor a ` b c\nd e\n  dml train a.csv --target y"
        );
    }

    #[test]
    fn wrapping_counts_display_width_and_keeps_percentages_whole() {
        assert_eq!(wrap("日本語 日本語", 12), "日本語\n日本語");
        assert_eq!(wrap("finds 48 % of\n\n  them", 9), "finds\n48 % of\n\n  them");
    }
}
