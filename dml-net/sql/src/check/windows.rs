//! Checking windows and sort orders.

use dml_compute::table::Note;
use sqlparser::ast::{
    NamedWindowExpr, OrderByExpr, OrderBySort, WindowFrameBound, WindowFrameUnits, WindowSpec, WindowType,
};

use super::{Checker, describe, types::Typed};

const NULLS_FIRST: &str =
    "puts nulls first, whereas DuckDB and PostgreSQL put them last: add NULLS FIRST or NULLS LAST";

impl<'a> Checker<'a> {
    /// Checks a window, and returns `true` if its frame can be empty.
    pub(super) fn window(&mut self, window: &'a WindowType) -> bool {
        let parts = self.window_parts(window);
        for &part in &parts {
            for key in &part.partition_by {
                let value = self.expr(key);
                self.check_key(key, &value);
            }
        }
        let order = parts
            .iter()
            .copied()
            .map(|part| part.order_by.as_slice())
            .find(|order| !order.is_empty())
            .unwrap_or_default();
        let keys = self.sort_keys(order);
        let Some(frame) = parts.iter().find_map(|part| part.window_frame.as_ref()) else { return false };
        let has_offset = |bound: &WindowFrameBound| {
            matches!(bound, WindowFrameBound::Preceding(Some(_)) | WindowFrameBound::Following(Some(_)))
        };
        if frame.units == WindowFrameUnits::Range
            && (has_offset(&frame.start_bound) || frame.end_bound.as_ref().is_some_and(has_offset))
            && let ([term], [key]) = (order, keys.as_slice())
            && (key.r#type.is_temporal() || key.r#type.is_text())
        {
            let message = "is not a number, so a RANGE frame over it would hold only equal values: write ORDER BY \
                           julianday(x) for a range in days, or ORDER BY unixepoch(x) for one in seconds";
            self.report_mistake(&term.expr, message);
        }
        matches!(frame.start_bound, WindowFrameBound::Following(_))
            || matches!(frame.end_bound, Some(WindowFrameBound::Preceding(_)))
    }

    /// Returns a window's definition, followed by those that it extends.
    fn window_parts(&self, window: &'a WindowType) -> Vec<&'a WindowSpec> {
        let (mut parts, mut base) = match window {
            WindowType::WindowSpec(part) => (vec![part], part.window_name.as_ref()),
            WindowType::NamedWindow(name) => (Vec::new(), Some(name)),
        };
        // A window can extend only an earlier one.
        for definition in self.scope.windows.iter().rev() {
            if base.is_some_and(|name| name.value.eq_ignore_ascii_case(&definition.0.value))
                && let NamedWindowExpr::WindowSpec(part) = &definition.1
            {
                parts.push(part);
                base = part.window_name.as_ref();
            }
        }
        parts
    }

    /// Checks an order on which values depend.
    pub(super) fn sort_keys(&mut self, order: &'a [OrderByExpr]) -> Vec<Typed> {
        let mut keys = Vec::new();
        for term in order {
            let key = self.expr(&term.expr);
            self.check_null_order(term, key.is_nullable);
            keys.push(key);
        }
        keys
    }

    pub(super) fn check_null_order(&mut self, term: &OrderByExpr, has_nulls: bool) {
        if has_nulls && depends_on_engine(term) {
            self.warn("sql-nulls", &format_args!("ORDER BY {term}"), NULLS_FIRST);
        }
    }

    /// Checks a key of the result's order. If it is the result's `column`, the rows will show whether it has nulls.
    pub(super) fn check_final_order(&mut self, term: &OrderByExpr, column: Option<usize>, is_nullable: bool) {
        let Some(column) = column else { return self.check_null_order(term, is_nullable) };
        if depends_on_engine(term) && !self.is_exhausted() {
            let message = describe(&format_args!("ORDER BY {term}"), NULLS_FIRST);
            self.analysis.null_orders.push((column, Note::warning("sql-nulls", message)));
        }
    }
}

/// Both engines put nulls last in a descending order.
fn depends_on_engine(term: &OrderByExpr) -> bool {
    term.options.nulls_first.is_none() && !matches!(term.options.sort, Some(OrderBySort::Desc))
}
