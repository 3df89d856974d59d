//! Checking a `FROM` clause.

use serde_json::Value as Json;
use sqlparser::ast::{
    BinaryOperator, Join, JoinConstraint, JoinOperator, ObjectName, TableFactor, TableWithJoins,
};

use super::{
    Checker,
    expressions::parameter,
    scope::{Column, Dependency, Relation, Source, columns_mut},
    types::{Collation, Rows, Sample, Type, Typed, hash},
};
use crate::database::quote_name;

/// Returns the last part of a name, in lowercase.
pub(super) fn unqualified(name: &ObjectName) -> String {
    let last = name.0.last().and_then(|part| part.as_ident());
    last.map(|ident| ident.value.to_ascii_lowercase()).unwrap_or_default()
}

impl<'a> Checker<'a> {
    /// Adds tables to the scope.
    pub(super) fn add_tables(&mut self, tables: &'a TableWithJoins) {
        self.add_table(&tables.relation);
        for join in &tables.joins {
            self.join(join);
        }
    }

    fn add_table(&mut self, table: &'a TableFactor) {
        let (name, alias, relation) = match table {
            TableFactor::Table { name, alias, args: None, .. } => {
                (unqualified(name), alias.as_ref(), self.named_table(&unqualified(name)))
            }
            TableFactor::Table { name, alias, args: Some(arguments), .. } => {
                let (_, values) = self.arguments(&arguments.args);
                (unqualified(name), alias.as_ref(), Some(json_table(&unqualified(name), &values)))
            }
            TableFactor::Derived { subquery, alias, .. } => {
                // A subquery in `FROM` cannot see the tables beside it.
                let siblings = std::mem::take(&mut self.scope);
                let relation = self.query(subquery, false);
                self.scope = siblings;
                (String::new(), alias.as_ref(), Some(relation))
            }
            TableFactor::NestedJoin { table_with_joins, alias: None } => {
                return self.add_tables(table_with_joins);
            }
            _ => (String::new(), None, None),
        };
        if let Some(alias) = alias.filter(|alias| !alias.explicit && alias.name.quote_style.is_none())
            && ["asof", "semi", "anti", "positional"]
                .contains(&alias.name.value.to_ascii_lowercase().as_str())
        {
            let message = "is the table's alias, because SQLite has no such join: use the DuckDB engine, or write AS before an alias";
            self.warn("sql-syntax", &alias.name, message);
        }
        let Some(mut relation) = relation.filter(|_| !self.is_exhausted()) else {
            self.unchecked();
            return;
        };
        self.steps += relation.columns.len();
        let context = self.new_id();
        relation.rows = relation.rows.map(|id| hash((id, context)));
        for column in &mut relation.columns {
            column.value = Typed { id: self.new_id(), ..column.value.clone().within(context) };
            column.value.collation.get_or_insert(Collation::Binary);
        }
        self.scope
            .sources
            .push(Source { name: alias.map_or(name, |alias| alias.name.value.clone()), relation });
    }

    fn named_table(&self, name: &str) -> Option<Relation> {
        if let Some((_, relation)) =
            self.common_tables.iter().rfind(|(known, _)| known.eq_ignore_ascii_case(name))
        {
            return Some(relation.clone());
        }
        let table = self.database.tables.get(name)?;
        let rows = Rows {
            id: 0,
            clauses: format!("from {} where 1", quote_name(name)).into(),
            count: table.rows,
            is_padded: false,
        };
        let columns = table.columns.iter().enumerate().map(|(position, (name, r#type))| {
            let r#type = Type::from(*r#type);
            let value = Typed {
                r#type,
                is_nullable: self.is_feature_set() || table.nullable.contains(&position),
                has_affinity: true,
                collation: r#type.is_temporal().then_some(Collation::Chronological),
                origin: Some(name.clone()),
                spelling: table.spellings.column(name),
                sample: Some(Sample { sql: quote_name(name).into(), rows: Some(rows.clone()) }),
                ..Typed::default()
            };
            Column::new(name, value)
        });
        Some(Relation {
            columns: columns.collect(),
            key: (self.is_feature_set() || table.rows <= 1).then(Vec::new),
            rows: Some(rows.id),
            is_never_empty: false,
        })
    }

    fn join(&mut self, join: &'a Join) {
        let boundary = self.scope.sources.len();
        self.add_table(&join.relation);
        let (constraint, keeps_left, keeps_right) = match &join.join_operator {
            JoinOperator::Join(on) | JoinOperator::Inner(on) | JoinOperator::CrossJoin(on) => {
                (on, false, false)
            }
            JoinOperator::Left(on) | JoinOperator::LeftOuter(on) => (on, true, false),
            JoinOperator::Right(on) | JoinOperator::RightOuter(on) => (on, false, true),
            JoinOperator::FullOuter(on) => (on, true, true),
            _ => {
                self.unchecked();
                return;
            }
        };
        let mut dependencies = std::mem::take(&mut self.scope.dependencies);
        let (names, ids): (Vec<String>, Vec<u64>) = columns_mut(&mut self.scope.sources[boundary..])
            .map(|column| (column.name.clone(), column.value.id))
            .unzip();
        let shared = match constraint {
            JoinConstraint::Using(listed) => listed.iter().map(unqualified).collect(),
            JoinConstraint::Natural => names,
            _ => Vec::new(),
        };
        for name in &shared {
            self.merge_columns(name, boundary, keeps_right);
        }
        if let JoinConstraint::On(condition) = constraint {
            self.filter(condition, !keeps_left && !keeps_right);
        }
        // The condition says nothing about rows that are kept without a match.
        self.scope.dependencies.retain(|found| !keeps_right && (!keeps_left || ids.contains(&found.target)));
        self.scope.dependencies.append(&mut dependencies);
        let (left, right) = self.scope.sources.split_at_mut(boundary);
        for column in
            columns_mut(left).filter(|_| keeps_right).chain(columns_mut(right).filter(|_| keeps_left))
        {
            column.value = column.value.clone().padded(true);
            self.scope.not_null.remove(&column.value.id);
        }
    }

    /// Joins the sources before and after `boundary` on the column `name`, if both have it.
    fn merge_columns(&mut self, name: &str, boundary: usize, keeps_right: bool) {
        let (left, right) = self.scope.sources.split_at_mut(boundary);
        let Some(left) = columns_mut(left).find(|column| column.is_named(name)) else { return };
        let Some(right) = columns_mut(right).find(|column| column.is_named(name)) else { return };
        right.is_merged = true;
        let first = left.value.clone();
        let second = right.value.clone();
        if keeps_right {
            left.value =
                Typed { r#type: first.r#type.union(second.r#type), id: first.id, ..Typed::default() };
        }
        self.has_conditions = true;
        self.scope.dependencies.push(Dependency { target: first.id, inputs: vec![second.id] });
        self.scope.dependencies.push(Dependency { target: second.id, inputs: vec![first.id] });
        self.compare(&format!("USING ({name})"), &BinaryOperator::Eq, &first, &second, &[]);
    }
}

/// Returns the columns of `json_each` or `json_tree`. The items of a constant list have a known type.
fn json_table(function: &str, arguments: &[Typed]) -> Relation {
    let of_type = |r#type: Type| Typed { r#type, ..Typed::default() };
    let mut key = Typed::default();
    let mut item = Typed::default();
    if let ("json_each", [Typed { literal: Some(text), sample: Some(list), .. }]) = (function, arguments)
        && let Ok(items) = serde_json::from_str::<Vec<Json>>(text)
    {
        key.r#type = Type::Integer;
        item.r#type = items.iter().map(|item| parameter(item).r#type).fold(Type::Null, Type::union);
        item.is_nullable = items.contains(&Json::Null);
        let rows = Rows {
            id: 0,
            clauses: format!("from json_each({}) where 1", list.sql).into(),
            count: items.len(),
            is_padded: false,
        };
        item.sample = Some(Sample { sql: "value".into(), rows: Some(rows) });
    }
    let columns = vec![
        Column::new("key", key),
        Column::new("value", item.clone()),
        Column::new("type", of_type(Type::Text)),
        Column::new("atom", item),
        Column::new("id", of_type(Type::Integer)),
        Column::new("parent", of_type(Type::Integer)),
        Column::new("fullkey", of_type(Type::Text)),
        Column::new("path", of_type(Type::Text)),
    ];
    Relation { columns, ..Relation::default() }
}
