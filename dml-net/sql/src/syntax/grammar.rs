//! SQLite's grammar for `sqlparser`, whose own SQLite dialect gives `||` and `->>` another precedence.

use sqlparser::{
    ast::{Expr, UnaryOperator},
    dialect::{Dialect, Precedence, SQLiteDialect},
    keywords::Keyword,
    parser::{Parser, ParserError},
    tokenizer::Token,
};

/// The words that have a meaning in a query. Others are names, so `trim` is a plain function and `interval` a column.
pub(super) const KEYWORDS: &str = "all and as asc between by case cast character collate cross current desc distinct \
    double else end escape except exists false filter first following from full glob group groups having in inner \
    intersect is join last left like limit match materialized natural not notnull null nulls offset on or order outer \
    over partition preceding precision range recursive regexp right row rows select then true unbounded union using \
    values varying when where window with";

const BASE: SQLiteDialect = SQLiteDialect {};

/// Both bind more tightly than multiplication.
const CONCATENATION_PRECEDENCE: u8 = 45;
const SIGN_PRECEDENCE: u8 = 46;

#[derive(Debug)]
pub(super) struct Grammar;

macro_rules! enable {
    ($($feature:ident),*) => {
        $(fn $feature(&self) -> bool { true })*
    };
}

impl Dialect for Grammar {
    enable!(
        supports_bitwise_shift_operators,
        supports_comma_join_constraint,
        supports_cross_join_constraint,
        supports_cte_materialization,
        supports_filter_during_aggregation,
        supports_in_empty_list,
        supports_is_operator,
        supports_limit_comma,
        supports_notnull_operator,
        supports_parens_around_table_factor
    );

    fn is_identifier_start(&self, character: char) -> bool {
        BASE.is_identifier_start(character)
    }

    fn is_identifier_part(&self, character: char) -> bool {
        BASE.is_identifier_part(character)
    }

    fn prec_value(&self, precedence: Precedence) -> u8 {
        BASE.prec_value(precedence)
    }

    fn get_next_precedence(&self, parser: &Parser) -> Option<Result<u8, ParserError>> {
        if matches!(parser.peek_token_ref().token, Token::StringConcat | Token::Arrow | Token::LongArrow) {
            Some(Ok(CONCATENATION_PRECEDENCE))
        } else {
            BASE.get_next_precedence(parser)
        }
    }

    fn parse_prefix(&self, parser: &mut Parser) -> Option<Result<Expr, ParserError>> {
        let signs = [
            (Token::Minus, UnaryOperator::Minus),
            (Token::Plus, UnaryOperator::Plus),
            (Token::Tilde, UnaryOperator::BitwiseNot),
        ];
        let (_, op) = signs.into_iter().find(|(token, _)| parser.consume_token(token))?;
        Some(parser.parse_subexpr(SIGN_PRECEDENCE).map(|operand| unary(op, operand)))
    }

    fn parse_infix(
        &self,
        parser: &mut Parser,
        left: &Expr,
        precedence: u8,
    ) -> Option<Result<Expr, ParserError>> {
        if parser.parse_keywords(&[Keyword::NOT, Keyword::GLOB]) {
            parser.prev_token();
            return Some(
                BASE.parse_infix(parser, left, precedence)?.map(|glob| unary(UnaryOperator::Not, glob)),
            );
        }
        BASE.parse_infix(parser, left, precedence)
    }
}

fn unary(op: UnaryOperator, operand: Expr) -> Expr {
    Expr::UnaryOp { op, expr: Box::new(operand) }
}
