//! The formats that the result of a query inherits from its tables.

use std::collections::BTreeSet;

use dml_compute::table::{InputFormats, Note, canonical_text};
use dml_core::ColumnType;
use dml_net_protocol::{problem::Problem, view::DatasetView};

use crate::{FeatureSetVersion, QueryResult};

/// Returns the formats of the columns that are copies, under their new names, and the missing markers of their tables.
/// A marker that is a value in the result is left out, with a warning. `contains` looks for one.
#[doc(hidden)]
pub fn inherited_formats(
    columns: &[(String, ColumnType)],
    origins: &[Option<(String, String)>],
    tables: &[(String, DatasetView)],
    contains: impl Fn(&str) -> Result<bool, Problem>,
) -> Result<(InputFormats, Vec<Note>), Problem> {
    let mut formats = InputFormats::default();
    let mut markers: BTreeSet<&String> = BTreeSet::new();
    for ((name, r#type), origin) in columns.iter().zip(origins) {
        let Some((table, column)) = origin else { continue };
        let Some((_, source)) = tables.iter().find(|(name, _)| name == table) else { continue };
        // The formats of a feature set's output describe its raw rows, so they apply only with its marker column.
        match FeatureSetVersion::find(source.columns.iter().map(|column| column.name.as_str())) {
            Some(version) if version.marker() == *name => {
                return Ok((source.formats.clone(), Vec::new()));
            }
            Some(_) => continue,
            None => {}
        }
        formats.set_column(name, *r#type, source.formats.column(column));
        markers.extend(&source.formats.missing);
    }
    let mut notes = Vec::new();
    for marker in markers {
        if !contains(marker)? {
            formats.missing.push(marker.clone());
            continue;
        }
        let message = format!(
            "'{marker}' means missing in a table, but is a value in the result, so models of the result will read it as a value"
        );
        notes.push(Note::warning("conflicting-formats", message));
    }
    Ok((formats, notes))
}

impl QueryResult {
    /// Returns the formats that the result inherits from its tables. This blocks.
    pub fn formats(&self, tables: &[(String, DatasetView)]) -> Result<(InputFormats, Vec<Note>), Problem> {
        inherited_formats(&self.columns, &self.origins, tables, |text| self.contains(text))
    }

    /// Returns `true` if a cell is this string, or the number that it spells.
    fn contains(&self, text: &str) -> Result<bool, Problem> {
        let columns =
            self.columns.iter().enumerate().filter(|(_, (_, r#type))| *r#type != ColumnType::Boolean);
        let columns = columns.map(|(at, _)| format!("c{at}")).collect::<Vec<_>>().join(", ");
        if text.is_empty() || columns.is_empty() {
            return Ok(false);
        }
        let number: Option<f64> =
            text.parse().ok().or_else(|| canonical_text(text, ColumnType::Float)?.parse().ok());
        let mut select = self
            .spool
            .prepare(&format!("select 1 from result where ?1 in ({columns}) or ?2 in ({columns})"))?;
        select.exists((text, number)).map_err(|error| self.spool.problem(error))
    }
}
