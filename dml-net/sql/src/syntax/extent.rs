//! Finding the tokens of an expression. The syntax tree has exact positions only for single tokens.

#![allow(clippy::wildcard_enum_match_arm, reason = "the syntax tree has the variants of every SQL dialect")]

use std::ops::Range;

use sqlparser::{
    ast::{Expr, Query, SetExpr, UnaryOperator},
    tokenizer::Span,
};

use super::{Token, TokenKind};

/// Returns the bytes of the query that an operand spans, or `None` if SQLite might delimit it differently.
pub(crate) fn extent(operand: &Expr, tokens: &[Token<'_>]) -> Option<Range<usize>> {
    Some(tokens.get(first(operand, tokens)?)?.offset..tokens.get(last(operand, tokens)?)?.end())
}

fn position(span: Span, tokens: &[Token<'_>]) -> Option<usize> {
    tokens.binary_search_by_key(&span.start, |token| token.location).ok()
}

fn first(expr: &Expr, tokens: &[Token<'_>]) -> Option<usize> {
    match expr {
        Expr::Value(literal) => position(literal.span, tokens),
        Expr::Identifier(name) => position(name.span, tokens),
        Expr::CompoundIdentifier(parts) => position(parts.first()?.span, tokens),
        Expr::Function(call) => position(call.name.0.first()?.as_ident()?.span, tokens),
        Expr::Case { case_token, .. } => position(case_token.0.span, tokens),
        Expr::Nested(inner) => first(inner, tokens)?.checked_sub(1),
        Expr::UnaryOp { op, expr: inner } => {
            let start = first(inner, tokens)?;
            // The operator of `NOT GLOB` follows the first operand.
            let is_infix = *op == UnaryOperator::Not && !tokens[..start].last()?.is("not");
            start.checked_sub(usize::from(!is_infix))
        }
        Expr::Cast { expr: inner, .. } => first(inner, tokens)?.checked_sub(2),
        Expr::Subquery(query) => first_of_query(query, tokens)?.checked_sub(1),
        Expr::Exists { subquery, negated } => {
            first_of_query(subquery, tokens)?.checked_sub(2 + usize::from(*negated))
        }
        Expr::BinaryOp { left, .. }
        | Expr::Collate { expr: left, .. }
        | Expr::Between { expr: left, .. }
        | Expr::In { expr: left, .. }
        | Expr::Like { expr: left, .. }
        | Expr::IsDistinctFrom(left, _)
        | Expr::IsNotDistinctFrom(left, _)
        | Expr::IsNull(left)
        | Expr::IsNotNull(left)
        | Expr::IsTrue(left)
        | Expr::IsNotTrue(left)
        | Expr::IsFalse(left)
        | Expr::IsNotFalse(left) => first(left, tokens),
        _ => None,
    }
}

fn first_of_query(query: &Query, tokens: &[Token<'_>]) -> Option<usize> {
    match (&query.with, &*query.body) {
        (Some(with), _) => position(with.with_token.0.span, tokens),
        (None, SetExpr::Select(select)) => position(select.select_token.0.span, tokens),
        _ => None,
    }
}

fn last(expr: &Expr, tokens: &[Token<'_>]) -> Option<usize> {
    match expr {
        Expr::Value(_) | Expr::Identifier(_) => {
            let at = first(expr, tokens)?;
            // The parser reads `0X1F` as a number and an alias.
            let is_split = tokens
                .get(at + 1)
                .is_some_and(|next| next.kind == TokenKind::Word && next.offset == tokens[at].end());
            (!is_split).then_some(at)
        }
        Expr::CompoundIdentifier(parts) => position(parts.last()?.span, tokens),
        Expr::Case { end_token, .. } => position(end_token.0.span, tokens),
        Expr::UnaryOp { op, expr: inner } if *op != UnaryOperator::Not => last(inner, tokens),
        // The left side must be an operand too, which it is not in `a IS NULL + 1`.
        Expr::BinaryOp { left, right, .. } => last(left, tokens).and(last(right, tokens)),
        Expr::Nested(_) | Expr::Subquery(_) => group_end(first(expr, tokens)?, tokens),
        Expr::Cast { .. } | Expr::Exists { negated: false, .. } => {
            group_end(first(expr, tokens)? + 1, tokens)
        }
        Expr::Function(call) => {
            let mut end = group_end(first(expr, tokens)? + 1, tokens)?;
            for _ in 0..usize::from(call.filter.is_some()) + usize::from(call.over.is_some()) {
                end = group_end(end + 2, tokens)?;
            }
            Some(end)
        }
        _ => None,
    }
}

/// Returns the position of the parenthesis that closes the one at `start`, or `start` if another token is there.
fn group_end(start: usize, tokens: &[Token<'_>]) -> Option<usize> {
    let mut depth = 0;
    let length = tokens.get(start..)?.iter().position(|token| {
        depth += i32::from(token.is("(")) - i32::from(token.is(")"));
        depth == 0
    })?;
    Some(start + length)
}
