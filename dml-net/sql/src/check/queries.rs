//! Checking queries: common table expressions, set operations and `SELECT`.

use std::{mem, ptr};

use sqlparser::ast::{
    Cte, Distinct, Expr, GroupByExpr, Ident, LimitClause, OrderByExpr, OrderByKind, Query, Select,
    SelectItem, SelectItemQualifiedWildcardKind, SetExpr, SetOperator, SetQuantifier, Value,
};

use super::{
    Checker,
    scope::{Column, Relation, Scope},
    tables::unqualified,
    types::{Collation, Typed},
};

/// The number of passes in which the types of a recursive query must settle.
const MAX_RECURSIVE_PASSES: usize = 8;

/// The clauses and the surroundings of a query that concern its body.
#[derive(Clone, Copy, Default)]
struct Context<'a> {
    order: &'a [OrderByExpr],
    has_limit: bool,
    /// True for the outermost query.
    is_final: bool,
    /// True if it is worth probing whether there is at most one row.
    needs_single_row: bool,
}

impl<'a> Checker<'a> {
    /// Checks a query. `is_scalar` is true if it stands for one value.
    pub(super) fn query(&mut self, query: &'a Query, is_scalar: bool) -> Relation {
        let visible = self.common_tables.len();
        for table in query.with.iter().flat_map(|with| &with.cte_tables) {
            self.add_common_table(table);
        }
        let order: &[OrderByExpr] = match query.order_by.as_ref().map(|order| &order.kind) {
            Some(OrderByKind::Expressions(terms)) => terms,
            _ => &[],
        };
        let limit = match &query.limit_clause {
            Some(LimitClause::LimitOffset { limit, .. }) => limit.as_ref(),
            Some(LimitClause::OffsetCommaLimit { limit, .. }) => Some(limit),
            None => None,
        };
        let is_first_row = limit.and_then(integer) == Some(1);
        let is_final = self.root.is_some_and(|root| ptr::eq(root, query));
        let context = Context {
            order,
            has_limit: limit.is_some(),
            is_final,
            needs_single_row: is_scalar && !is_first_row,
        };
        let mut relation = self.body(&query.body, context);
        if is_first_row {
            relation.key = Some(Vec::new());
        }
        self.common_tables.truncate(visible);
        relation
    }

    fn add_common_table(&mut self, table: &'a Cte) {
        let named = |mut relation: Relation| {
            for (column, definition) in relation.columns.iter_mut().zip(&table.alias.columns) {
                column.name.clone_from(&definition.name.value);
            }
            (table.alias.name.value.clone(), relation)
        };
        let mut first = &*table.query.body;
        while let SetExpr::SetOperation { left, .. } = first {
            first = &**left;
        }
        if table.query.with.is_some() || !matches!(*table.query.body, SetExpr::SetOperation { .. }) {
            let relation = self.query(&table.query, false);
            self.common_tables.push(named(relation));
            return;
        }
        // Any union may be recursive. It starts with the types of its first part, which each pass can widen.
        let types =
            |relation: &Relation| Vec::from_iter(relation.columns.iter().map(|column| column.value.r#type));
        let seed = self.body(first, Context::default());
        let mut relation = self.combine(seed.clone(), &seed);
        for pass in 1..=MAX_RECURSIVE_PASSES {
            let assumed = types(&relation);
            self.common_tables.push(named(relation));
            relation = self.query(&table.query, false);
            self.common_tables.pop();
            if types(&relation) == assumed {
                break;
            }
            self.analysis.is_incomplete |= pass == MAX_RECURSIVE_PASSES;
        }
        self.common_tables.push(named(relation));
    }

    fn body(&mut self, body: &'a SetExpr, context: Context<'a>) -> Relation {
        self.steps += 1;
        match body {
            SetExpr::Select(select) if !self.is_exhausted() => self.select(select, context),
            SetExpr::SetOperation { left, op, right, set_quantifier } => {
                let first = self.body(left, Context::default());
                let second = self.body(right, Context::default());
                if matches!(**right, SetExpr::SetOperation { .. }) {
                    let message = "is evaluated after the UNION or EXCEPT before it, unlike in standard SQL: use a subquery";
                    self.warn("sql-syntax", &SetOperator::Intersect, message);
                }
                let relation = self.combine(first, &second);
                if *set_quantifier != SetQuantifier::All {
                    relation.columns.iter().for_each(|column| self.check_key(op, &column.value));
                }
                for term in context.order {
                    let value = result_column(&relation.columns, &term.expr);
                    if let Some(value) = value {
                        self.check_order(term, value, &relation.columns, context);
                    } else {
                        self.check_null_order(
                            term,
                            context.has_limit
                                || context.is_final
                                    && relation.columns.iter().any(|column| column.value.is_nullable),
                        );
                    }
                }
                relation
            }
            SetExpr::Values(values) => {
                let rows: Vec<Relation> =
                    values.rows.iter().map(|row| self.values_row(&row.content)).collect();
                rows.into_iter().reduce(|all, row| self.combine(all, &row)).unwrap_or_default()
            }
            _ => {
                self.unchecked();
                Relation::default()
            }
        }
    }

    fn check_order(&mut self, term: &OrderByExpr, key: &Typed, columns: &[Column], context: Context<'a>) {
        if context.has_limit {
            self.check_null_order(term, key.is_nullable);
        } else if context.is_final {
            let column = columns.iter().position(|column| column.value.id == key.id);
            self.check_final_order(term, column, key.is_nullable);
        }
    }

    fn values_row(&mut self, row: &'a [Expr]) -> Relation {
        let columns = row
            .iter()
            .enumerate()
            .map(|(at, expr)| Column::new(&format!("column{}", at + 1), self.expr(expr)));
        Relation { columns: columns.collect(), key: Some(Vec::new()), rows: None, is_never_empty: true }
    }

    /// Returns a relation with the rows of both.
    fn combine(&mut self, mut first: Relation, second: &Relation) -> Relation {
        for (column, other) in first.columns.iter_mut().zip(&second.columns) {
            let values = [column.value.clone(), other.value.clone()];
            let r#type = self.common_type(&column.name, &values);
            let is_chronological =
                values.iter().all(|value| value.collation == Some(Collation::Chronological));
            let spelling = self.combined_spelling(&column.name, &values, r#type);
            column.value = Typed {
                is_nullable: values.iter().any(|value| value.is_nullable),
                collation: is_chronological.then_some(Collation::Chronological),
                origin: column.value.origin.take(),
                spelling,
                ..self.opaque(r#type)
            };
        }
        Relation { columns: first.columns, ..Relation::default() }
    }

    fn select(&mut self, select: &'a Select, context: Context<'a>) -> Relation {
        let aliases = select.projection.iter().filter_map(|item| match item {
            SelectItem::ExprWithAlias { expr, alias } => Some((alias, expr)),
            _ => None,
        });
        let scope = Scope { aliases: aliases.collect(), windows: &select.named_window, ..Scope::default() };
        self.outer_scopes.push(mem::replace(&mut self.scope, scope));
        for tables in &select.from {
            self.add_tables(tables);
        }
        if let Some(condition) = &select.selection {
            self.filter(condition, true);
        }
        self.scope.group_keys = self.group_keys(select);
        // Only the clauses from here on see groups instead of rows.
        self.scope.uses.clear();
        if let Some(condition) = &select.having {
            let known = self.scope.dependencies.len();
            self.filter(condition, true);
            self.scope.dependencies.truncate(known);
        }
        let columns: Vec<Column> = select.projection.iter().flat_map(|item| self.item(item)).collect();
        for term in context.order {
            let value = result_column(&columns, &term.expr).cloned().unwrap_or_else(|| self.expr(&term.expr));
            self.check_order(term, &value, &columns, context);
        }
        let scope = mem::replace(&mut self.scope, self.outer_scopes.pop().unwrap_or_default());

        let mut relation = Relation { columns, ..Relation::default() };
        if scope.has_aggregate || !scope.group_keys.is_empty() {
            self.check_bare_columns(&scope);
            relation.key = positions(&relation.columns, &scope.group_keys);
            relation.is_never_empty = scope.group_keys.is_empty() && select.having.is_none();
        } else if scope.sources.iter().all(|source| source.relation.is_single_row()) {
            relation.key = Some(Vec::new());
            relation.is_never_empty = select.selection.is_none()
                && scope.sources.iter().all(|source| source.relation.is_never_empty);
        } else if let [source] = scope.sources.as_slice() {
            relation.rows = source.relation.rows;
            if let Some(key) = &source.relation.key {
                let ids: Vec<u64> = key.iter().map(|at| source.relation.columns[*at].value.id).collect();
                relation.key = positions(&relation.columns, &ids);
            }
        }
        if matches!(select.distinct, Some(Distinct::Distinct)) {
            relation.columns.iter().for_each(|column| self.check_key(&column.name, &column.value));
        }
        if context.needs_single_row && !relation.is_single_row() {
            let (fixed, is_single_row) = self.determined(&scope, &[]);
            if is_single_row
                || !scope.group_keys.is_empty() && scope.group_keys.iter().all(|key| fixed.contains(key))
            {
                relation.key = Some(Vec::new());
            }
        }
        relation
    }

    fn group_keys(&mut self, select: &'a Select) -> Vec<u64> {
        let GroupByExpr::Expressions(terms, _) = &select.group_by else { return Vec::new() };
        let mut keys = Vec::new();
        for term in terms {
            let value = match integer(term) {
                Some(position) => self.item_at(select, position),
                None => self.expr(term),
            };
            self.check_key(term, &value);
            keys.push(value.id);
        }
        keys
    }

    /// Checks only the result column at a position that counts from 1.
    fn item_at(&mut self, select: &'a Select, position: usize) -> Typed {
        let mut remaining = position.saturating_sub(1);
        for item in &select.projection {
            if remaining > 0 && matches!(item, SelectItem::UnnamedExpr(_) | SelectItem::ExprWithAlias { .. })
            {
                remaining -= 1;
                continue;
            }
            let columns = self.item(item);
            match columns.get(remaining) {
                Some(column) => return column.value.clone(),
                None => remaining -= columns.len(),
            }
        }
        self.unchecked()
    }

    fn item(&mut self, item: &'a SelectItem) -> Vec<Column> {
        let table = match item {
            SelectItem::UnnamedExpr(expr) => {
                return vec![Column::new(column_name(expr), self.result_expr(expr))];
            }
            SelectItem::ExprWithAlias { expr, alias } => {
                let value = self.result_expr(expr);
                self.check_alias(expr, alias);
                return vec![Column::new(&alias.value, value)];
            }
            SelectItem::Wildcard(_) => None,
            SelectItem::QualifiedWildcard(SelectItemQualifiedWildcardKind::ObjectName(name), _) => {
                Some(unqualified(name))
            }
            _ => return vec![Column::new("", self.unchecked())],
        };
        if self.is_exhausted() {
            return vec![Column::new("", self.unchecked())];
        }
        let mut columns: Vec<Column> = self.scope.columns(table.as_deref()).cloned().collect();
        self.steps += columns.len();
        for column in &mut columns {
            column.is_merged = false;
            column.value.is_nullable &= !self.scope.not_null.contains(&column.value.id);
            self.scope.uses.push(column.value.id);
        }
        columns
    }

    /// Warns of syntax of other dialects that SQLite takes for an alias.
    fn check_alias(&mut self, expr: &Expr, alias: &Ident) {
        let is_subscript = alias.quote_style == Some('[')
            && self
                .tokens
                .windows(2)
                .any(|pair| pair[1].location == alias.span.start && pair[0].end() == pair[1].offset);
        let is_typed_literal = alias.quote_style == Some('\'')
            && ["date", "time", "timestamp", "interval"]
                .contains(&column_name(expr).to_ascii_lowercase().as_str())
            && alias.value.starts_with(|first: char| first.is_ascii_digit());
        if is_subscript || is_typed_literal {
            let message = "is the column's alias, because SQLite has no subscripts or typed literals: write substr(), or a plain string";
            self.warn("sql-syntax", alias, message);
        }
    }

    fn check_bare_columns(&mut self, scope: &Scope<'_>) {
        if scope.uses.iter().all(|id| scope.group_keys.contains(id)) {
            return;
        }
        let (fixed, _) = self.determined(scope, &scope.group_keys);
        for column in scope.sources.iter().flat_map(|source| &source.relation.columns) {
            if scope.uses.contains(&column.value.id) && !fixed.contains(&column.value.id) {
                let message = "is neither grouped nor aggregated, so SQLite takes it from one row of its choice: add it \
                               to GROUP BY, or write any_value(x) or arg_max(x, key)";
                self.warn("sql-arbitrary-row", &column.name, message);
            }
        }
    }
}

fn integer(expr: &Expr) -> Option<usize> {
    let Expr::Value(literal) = expr else { return None };
    let Value::Number(digits, _) = &literal.value else { return None };
    digits.parse().ok()
}

fn column_name(expr: &Expr) -> &str {
    match expr {
        Expr::Identifier(name) => &name.value,
        Expr::CompoundIdentifier(parts) => parts.last().map_or("", |name| name.value.as_str()),
        Expr::Nested(inner) | Expr::Collate { expr: inner, .. } => column_name(inner),
        _ => "?column?",
    }
}

/// Returns the result column that a term of `ORDER BY` gives by name or by position.
fn result_column<'c>(columns: &'c [Column], term: &Expr) -> Option<&'c Typed> {
    let column = match term {
        Expr::Identifier(name) => columns.iter().find(|column| column.is_named(&name.value)),
        _ => columns.get(integer(term)?.checked_sub(1)?),
    };
    column.map(|column| &column.value)
}

/// Returns the positions of the expressions with these IDs, if all are among the columns.
fn positions(columns: &[Column], ids: &[u64]) -> Option<Vec<usize>> {
    ids.iter().map(|id| columns.iter().position(|column| column.value.id == *id)).collect()
}
