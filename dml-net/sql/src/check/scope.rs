//! The names that a `SELECT` can use, and what its conditions imply about them.

use std::{collections::BTreeSet, mem};

use sqlparser::ast::{BinaryOperator, Expr, Ident, NamedWindowDefinition};

use super::{
    Checker,
    types::{MAX_SAMPLE_BYTES, Type, Typed, hash},
};

#[derive(Clone)]
pub(super) struct Column {
    pub(super) name: String,
    pub(super) value: Typed,
    /// True if `USING` merged it into a column of an earlier table.
    pub(super) is_merged: bool,
}

impl Column {
    pub(super) fn new(name: &str, value: Typed) -> Self {
        Self { name: name.into(), value, is_merged: false }
    }

    pub(super) fn is_named(&self, name: &str) -> bool {
        self.name.eq_ignore_ascii_case(name)
    }
}

/// A table, or the result of a query.
#[derive(Clone, Default)]
pub(super) struct Relation {
    pub(super) columns: Vec<Column>,
    /// The positions of columns that identify a row. Empty if there is at most one row.
    pub(super) key: Option<Vec<usize>>,
    /// The ID of a table's rows, if each occurs at most once.
    pub(super) rows: Option<u64>,
    pub(super) is_never_empty: bool,
}

impl Relation {
    pub(super) fn is_single_row(&self) -> bool {
        self.key.as_ref().is_some_and(Vec::is_empty)
    }
}

/// An item of a `FROM` clause.
pub(super) struct Source {
    pub(super) name: String,
    pub(super) relation: Relation,
}

/// An equality by which the expression with the ID `target` follows from the columns `inputs`.
pub(super) struct Dependency {
    pub(super) target: u64,
    pub(super) inputs: Vec<u64>,
}

#[derive(Default)]
pub(super) struct Scope<'a> {
    pub(super) sources: Vec<Source>,
    pub(super) aliases: Vec<(&'a Ident, &'a Expr)>,
    pub(super) windows: &'a [NamedWindowDefinition],
    pub(super) group_keys: Vec<u64>,
    pub(super) has_aggregate: bool,
    /// The IDs of the columns that were used outside of aggregates and group keys.
    pub(super) uses: Vec<u64>,
    pub(super) dependencies: Vec<Dependency>,
    /// The IDs of the expressions that a condition keeps from being null.
    pub(super) not_null: BTreeSet<u64>,
}

impl<'a> Scope<'a> {
    /// Returns the columns of `table.*`, or else of `*`.
    pub(super) fn columns(&self, table: Option<&str>) -> impl Iterator<Item = &Column> {
        let sources = self
            .sources
            .iter()
            .filter(move |source| table.is_none_or(|name| source.name.eq_ignore_ascii_case(name)));
        sources
            .flat_map(|source| &source.relation.columns)
            .filter(move |column| table.is_some() || !column.is_merged)
    }

    pub(super) fn alias(&self, name: &str) -> Option<&'a Expr> {
        self.aliases.iter().find(|(alias, _)| alias.value.eq_ignore_ascii_case(name)).map(|(_, expr)| *expr)
    }

    /// Leaves the rows that fail a condition on one table out of later probes.
    fn restrict(&mut self, condition: &Typed) {
        let Some((tested, sql)) = condition.rows().zip(condition.sample_sql()) else { return };
        for rows in columns_mut(&mut self.sources).filter_map(|column| column.value.rows_mut()) {
            if rows.id == tested.id && rows.clauses.len() < MAX_SAMPLE_BYTES {
                rows.clauses = format!("{} and {sql}", rows.clauses).into();
            }
        }
    }
}

pub(super) fn columns_mut(sources: &mut [Source]) -> impl Iterator<Item = &mut Column> {
    sources.iter_mut().flat_map(|source| &mut source.relation.columns)
}

impl<'a> Checker<'a> {
    /// Resolves a name as SQLite does: to a column, then to an alias, and then likewise in the enclosing query.
    pub(super) fn resolve(&mut self, table: Option<&str>, name: &str) -> Typed {
        let found = self.scope.columns(table).find(|column| column.is_named(name)).cloned();
        if let Some(column) = found {
            self.scope.uses.push(column.value.id);
            return column.value;
        }
        if let Some(expr) = self.scope.alias(name).filter(|_| table.is_none()) {
            return self.result_expr(expr);
        }
        if let Some(outer) = self.outer_scopes.pop() {
            let inner = mem::replace(&mut self.scope, outer);
            let value = self.resolve(table, name);
            self.outer_scopes.push(mem::replace(&mut self.scope, inner));
            return value;
        }
        if ["rowid", "oid", "_rowid_"].iter().any(|rowid| name.eq_ignore_ascii_case(rowid)) {
            return Typed { r#type: Type::Integer, id: hash(table), has_affinity: true, ..Typed::default() };
        }
        self.unchecked()
    }

    /// Checks an item of the select list, which cannot see the list's aliases.
    pub(super) fn result_expr(&mut self, expr: &'a Expr) -> Typed {
        let aliases = mem::take(&mut self.scope.aliases);
        let value = self.expr(expr);
        self.scope.aliases = aliases;
        value
    }

    /// Checks a condition, and records its equalities. `drops_rows` is false in an outer join.
    pub(super) fn filter(&mut self, condition: &'a Expr, drops_rows: bool) {
        use BinaryOperator::{And, Eq, Gt, GtEq, Lt, LtEq, NotEq};
        let mut pending = vec![condition];
        while let Some(term) = pending.pop() {
            let (value, not_null) = match term {
                Expr::Nested(inner) => {
                    pending.push(inner);
                    continue;
                }
                Expr::BinaryOp { left, op: And, right } => {
                    pending.push(right);
                    pending.push(left);
                    continue;
                }
                Expr::BinaryOp { left, op: op @ (Eq | NotEq | Lt | LtEq | Gt | GtEq), right } => {
                    let (first, first_uses) = self.expr_with_uses(left);
                    let (second, second_uses) = self.expr_with_uses(right);
                    if *op == Eq {
                        self.scope.dependencies.push(Dependency { target: first.id, inputs: second_uses });
                        self.scope.dependencies.push(Dependency { target: second.id, inputs: first_uses });
                    }
                    let ids = vec![first.id, second.id];
                    (self.binary(term, op, [&**left, &**right], &[first, second]), ids)
                }
                Expr::IsNotNull(operand) | Expr::Between { expr: operand, .. } => {
                    (self.expr(term), vec![self.expr(operand).id])
                }
                _ => (self.condition(term), Vec::new()),
            };
            self.has_conditions = true;
            if drops_rows {
                self.scope.not_null.extend(not_null);
                self.scope.restrict(&value);
            }
        }
    }

    fn expr_with_uses(&mut self, expr: &'a Expr) -> (Typed, Vec<u64>) {
        let before = self.scope.uses.len();
        let value = self.expr(expr);
        (value, self.scope.uses[before..].to_vec())
    }

    /// Returns the IDs of the expressions that have one value once those in `given` have, and whether that leaves at
    /// most one row of every source.
    pub(super) fn determined(&mut self, scope: &Scope<'_>, given: &[u64]) -> (BTreeSet<u64>, bool) {
        let mut fixed: BTreeSet<u64> = given.iter().copied().collect();
        let mut open: Vec<&Relation> = scope.sources.iter().map(|source| &source.relation).collect();
        loop {
            let before = fixed.len();
            for dependency in &scope.dependencies {
                if dependency.inputs.iter().all(|input| fixed.contains(input)) {
                    fixed.insert(dependency.target);
                }
            }
            open.retain(|relation| {
                let is_identified = self.identifies_row(relation, &fixed);
                if is_identified {
                    fixed.extend(relation.columns.iter().map(|column| column.value.id));
                }
                !is_identified
            });
            if fixed.len() == before {
                return (fixed, open.is_empty());
            }
        }
    }

    fn identifies_row(&mut self, relation: &Relation, fixed: &BTreeSet<u64>) -> bool {
        let mut values: Vec<&Typed> = relation.columns.iter().map(|column| &column.value).collect();
        if relation.key.as_ref().is_some_and(|key| key.iter().all(|at| fixed.contains(&values[*at].id))) {
            return true;
        }
        values.retain(|value| {
            fixed.contains(&value.id) && value.rows().is_some_and(|rows| Some(rows.id) == relation.rows)
        });
        self.is_unique(&values)
    }
}
