//! The keys found in the rows, and the choice and order of the columns that they become.

use std::collections::BTreeMap;

use crate::{
    Limits,
    error::{Location, TableError},
    names::ColumnSelection,
    notes::Note,
};

/// A key, named by its path such as `address.city`.
#[derive(Debug, Default)]
pub(super) struct JsonKey {
    pub(super) name: String,
    /// The keys of the objects that this key holds, in order of first appearance.
    children: Vec<usize>,
    is_child: bool,
    /// True if the key first appeared as a constant of a file.
    is_constant: bool,
    /// True if some row has a scalar other than null here.
    pub(super) has_value: bool,
    /// The first row with a value that cannot be flattened, and a description of that value.
    pub(super) unusable: Option<(u64, &'static str)>,
    /// The last row that had this key, counted from 1 over all files.
    pub(super) last_row: u64,
    /// The key that last followed this one.
    successor: usize,
}

/// All keys in order of first appearance. A key's ID is its position.
#[derive(Debug, Default)]
pub(super) struct KeyIndex {
    pub(super) keys: Vec<JsonKey>,
    ids: BTreeMap<String, usize>,
    /// The number of keys that have children.
    parents: usize,
    /// The key that was looked up last.
    previous: usize,
}

/// The columns of the CSV.
#[derive(Debug)]
pub(super) struct OutputColumns {
    pub(super) names: Vec<String>,
    /// The column of each key, or `None` if the key is left out.
    pub(super) positions: Vec<Option<usize>>,
    /// The names of all columns, including those that are left out.
    pub(super) source_names: Vec<String>,
    pub(super) notes: Vec<Note>,
}

impl KeyIndex {
    pub(super) fn contains(&self, name: &str) -> bool {
        self.ids.contains_key(name)
    }

    /// Returns the ID of a key, and adds the key if it is new.
    pub(super) fn id(
        &mut self,
        name: &str,
        parent: Option<usize>,
        limits: &Limits,
    ) -> Result<usize, TableError> {
        // Rows usually list their keys in the same order, which saves the search.
        let expected = self.keys.get(self.previous).map(|key| key.successor);
        let id = match expected.filter(|id| self.keys[*id].name == name) {
            Some(id) => id,
            None => match self.ids.get(name) {
                Some(id) => *id,
                None => self.add(name, parent, limits)?,
            },
        };
        self.keys[self.previous].successor = id;
        self.previous = id;
        Ok(id)
    }

    /// Returns the ID of a file's constant column.
    pub(super) fn constant_id(&mut self, name: &str, limits: &Limits) -> Result<usize, TableError> {
        let is_new = !self.contains(name);
        let id = self.id(name, None, limits)?;
        self.keys[id].is_constant |= is_new;
        self.keys[id].has_value = true;
        Ok(id)
    }

    /// Chooses the columns. Fails if a requested column, or every column, is unusable.
    pub(super) fn output_columns(&self, selection: &ColumnSelection) -> Result<OutputColumns, TableError> {
        let candidates = self.column_order();
        let mut notes = Vec::new();
        let mut first_error = None;
        let mut usable = Vec::new();
        for &id in &candidates {
            let key = &self.keys[id];
            let Some((row, what)) = key.unusable else {
                usable.push(id);
                continue;
            };
            let place = Location { row: Some(row), line: None, column: Some(key.name.clone()) };
            if selection.contains(&key.name) {
                return Err(TableError::Nested { place });
            }
            first_error.get_or_insert(TableError::Nested { place });
            if !selection.excludes(&key.name) {
                let message = format!("left out, because it holds {what}; to use it, split it into columns");
                notes.push(Note::warning("unusable-column", message).in_column(&key.name));
            }
        }
        let Some(&first) = usable.first() else { return Err(first_error.unwrap_or(TableError::EmptyFile)) };
        usable.retain(|id| !selection.excludes(&self.keys[*id].name));
        if usable.is_empty() {
            // CSV needs a column to have rows.
            usable.push(first);
        }
        let mut positions = vec![None; self.keys.len()];
        for (position, id) in usable.iter().enumerate() {
            positions[*id] = Some(position);
        }
        let names = |ids: &[usize]| ids.iter().map(|id| self.keys[*id].name.clone()).collect();
        Ok(OutputColumns { names: names(&usable), positions, source_names: names(&candidates), notes })
    }

    fn add(&mut self, name: &str, parent: Option<usize>, limits: &Limits) -> Result<usize, TableError> {
        let id = self.keys.len();
        if let Some(parent) = parent {
            self.parents += usize::from(self.keys[parent].children.is_empty());
            self.keys[parent].children.push(id);
        }
        let columns = id + 1 - self.parents;
        if name.len() > limits.max_name_bytes {
            return Err(TableError::NameTooLong { position: columns, max: limits.max_name_bytes });
        }
        if columns.max(self.parents) > limits.max_columns {
            return Err(TableError::too_many_columns(columns.max(self.parents), limits));
        }
        self.ids.insert(name.into(), id);
        self.keys.push(JsonKey { name: name.into(), is_child: parent.is_some(), ..JsonKey::default() });
        Ok(id)
    }

    /// Returns the keys that are columns. Children take their parent's place, so that the order is the same
    /// whether or not the parent is null in the first row. Constants come last.
    fn column_order(&self) -> Vec<usize> {
        let mut stack: Vec<usize> = (0..self.keys.len()).filter(|id| !self.keys[*id].is_child).collect();
        stack.sort_by_key(|id| self.keys[*id].is_constant);
        stack.reverse();
        let mut order = Vec::new();
        while let Some(id) = stack.pop() {
            let key = &self.keys[id];
            if key.children.is_empty() || key.has_value || key.unusable.is_some() {
                order.push(id);
            }
            stack.extend(key.children.iter().rev());
        }
        order
    }
}
