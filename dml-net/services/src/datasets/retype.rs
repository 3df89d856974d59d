//! The reading options, formats and notes of a dataset's copy in which one column has another type.

use dml_compute::table::{InputFormats, Note, ReadOptions, TimeSpellings, ValueFormat, find_columns};
use dml_core::{ColumnType, Dataset, ErrorCode};
use dml_net_protocol::{
    problem::Problem,
    view::{DatasetView, RetypeRequest},
};
use dml_net_sql::FeatureSetVersion;

/// The dataset that is copied, and the position of the column that changes.
pub(crate) struct RetypeSource {
    dataset: DatasetView,
    position: usize,
    /// The memory for streaming the stored rows.
    pub(super) working_bytes: u64,
}

impl RetypeSource {
    pub(super) fn new(dataset: DatasetView, column: &str, working_bytes: u64) -> Result<Self, Problem> {
        let names: Vec<&str> = dataset.columns.iter().map(|column| column.name.as_str()).collect();
        if FeatureSetVersion::find(names.iter().copied()).is_some() {
            let detail = "a feature set derived this dataset, and would not change the type in predictions: cast the \
                          column in its query";
            return Err(Problem::of(ErrorCode::BadField, detail));
        }
        let position = find_columns(&[column.to_string()], &names)?[0];
        Ok(Self { dataset, position, working_bytes })
    }

    /// Returns the spelling of the column that changes, or else those of the others.
    pub(super) fn time_spellings(&self, is_changed: bool) -> TimeSpellings {
        let changed = &self.dataset.columns[self.position].name;
        self.dataset.time_spellings.restricted_to(|name| (name == changed) == is_changed)
    }

    /// Returns the options with which the stored rows are read.
    pub(super) fn read_options(&self, request: &RetypeRequest) -> Result<ReadOptions, Problem> {
        let DatasetView { columns, formats, .. } = &self.dataset;
        let column = &columns[self.position];
        // The copy has the old markers and the new, so the limit applies to all.
        ReadOptions::from_pairs(
            formats.missing.iter().chain(&request.missing).map(|text| ("missing", text)),
        )?;
        let mut options = ReadOptions::from_pairs(request.missing.iter().map(|text| ("missing", text)))?;
        options.set("type", &format!("{}={}", column.name, request.r#type))?;
        if let Some(format) = &request.date_format {
            options.set("date_format", format)?;
        }
        // Stored numbers are canonical, whereas stored text is as the file had it.
        if column.r#type != ColumnType::Text {
            options.set("decimal", ".")?;
        } else if formats.column(&column.name).has_decimal_comma() {
            options.set("decimal", ",")?;
        }
        for index in columns.iter().filter(|column| column.name.starts_with("__index_level_")) {
            options.set("keep", &index.name)?;
        }
        Ok(options)
    }

    /// Combines the notes and formats from reading the `copy` with those of the original file, in which the rows to
    /// predict will be written.
    pub(super) fn inherit(
        self,
        copy: &Dataset,
        mut notes: Vec<Note>,
        found: &InputFormats,
    ) -> (Vec<Note>, InputFormats) {
        let is_spelled = !self.time_spellings(true).is_empty();
        let DatasetView { columns, notes: mut inherited, mut formats, .. } = self.dataset;
        if copy.columns == columns {
            return (inherited, formats);
        }
        let name = &columns[self.position].name;
        let before = columns[self.position].r#type;
        let after = copy.column(name).map_or(before, |column| column.r#type);
        formats.missing.extend_from_slice(&found.missing);
        formats.missing.sort_unstable();
        formats.missing.dedup();
        notes.retain(|note| note.columns.contains(name));
        let is_temporal = |r#type: ColumnType| matches!(r#type, ColumnType::Date | ColumnType::DateTime);
        let keeps_format = before == after
            || (before.is_numeric() && after.is_numeric())
            || (is_temporal(before) && is_temporal(after));
        if !keeps_format {
            let format = formats.column(name);
            if after == ColumnType::Text && !format.is_empty() && !is_spelled {
                let message = format!(
                    "the text was made from stored values, and may be spelled differently in the file ({format}); to keep \
                     that spelling, upload the file again with this type"
                );
                notes.push(Note::warning("retyped-spelling", message).in_column(name));
            }
            let is_parsed = before == ColumnType::Text || is_temporal(after);
            formats.set_column(
                name,
                after,
                if is_parsed { found.column(name) } else { ValueFormat::default() },
            );
        }
        // A doubt about how a number or a date was parsed still applies to the copy.
        let is_guess = |note: &Note| note.code.starts_with("ambiguous-") || note.code == "mixed-formats";
        inherited.retain(|note| note.columns != [name.as_str()] || is_guess(note));
        notes.retain(|note| !inherited.contains(note));
        notes.extend(inherited);
        notes.sort_by_key(|note| !note.warning);
        (notes, formats)
    }
}
