//! The parser of expressions, by precedence climbing.

use alloc::{boxed::Box, format, string::String, vec::Vec};

use serde_json::{Number, Value};

use super::{Arithmetic, ExpressionError, Function, Node, NodeKind, Operator, Order};

const MAX_SOURCE_BYTES: usize = 4096;

/// The maximum number of operands and operators, which also bounds the depth of every recursion.
const MAX_TERMS: usize = 128;

/// The precedence of the operand of `not`, and of a unary minus.
const NOT_PRECEDENCE: u8 = 3;
const NEGATION_PRECEDENCE: u8 = 7;

/// The binary operators with their precedence. A symbol comes before those that are a prefix of it.
const OPERATORS: [(&str, Operator, u8); 15] = [
    ("or", Operator::Or, 1),
    ("||", Operator::Or, 1),
    ("and", Operator::And, 2),
    ("&&", Operator::And, 2),
    ("==", Operator::Equal, 3),
    ("!=", Operator::NotEqual, 3),
    ("<=", Operator::Order(Order::LessOrEqual), 3),
    ("<", Operator::Order(Order::Less), 3),
    (">=", Operator::Order(Order::GreaterOrEqual), 3),
    (">", Operator::Order(Order::Greater), 3),
    ("??", Operator::Coalesce, 4),
    ("+", Operator::Arithmetic(Arithmetic::Add), 5),
    ("-", Operator::Arithmetic(Arithmetic::Subtract), 5),
    ("*", Operator::Arithmetic(Arithmetic::Multiply), 6),
    ("/", Operator::Arithmetic(Arithmetic::Divide), 6),
];

type Parsed<T> = Result<T, ExpressionError>;

pub(super) fn parse(source: &str) -> Parsed<Node> {
    if source.len() > MAX_SOURCE_BYTES {
        return Err(ExpressionError::new(
            0,
            format!("an expression may have at most {MAX_SOURCE_BYTES} bytes"),
        ));
    }
    let mut parser = Parser { source, at: 0, terms: 0 };
    let root = parser.expression(0)?;
    match parser.rest().chars().next() {
        None => Ok(root),
        Some('=') => Err(parser.error("write == to compare")),
        Some(other) => Err(parser.error(format!("expected an operator, found {other:?}"))),
    }
}

fn is_name_char(c: char) -> bool {
    c.is_ascii_alphanumeric() || c == '_'
}

struct Parser<'a> {
    source: &'a str,
    at: usize,
    terms: usize,
}

impl<'a> Parser<'a> {
    /// Skips white space, and returns the input that remains.
    fn rest(&mut self) -> &'a str {
        let rest = self.source[self.at..].trim_start();
        self.at = self.source.len() - rest.len();
        rest
    }

    fn error(&self, message: impl Into<String>) -> ExpressionError {
        ExpressionError::new(self.at, message)
    }

    fn count_term(&mut self) -> Parsed<()> {
        self.terms += 1;
        if self.terms > MAX_TERMS {
            return Err(self.error(format!("an expression may have at most {MAX_TERMS} terms")));
        }
        Ok(())
    }

    fn is_next(&mut self, token: &str) -> bool {
        let is_word = token.starts_with(is_name_char);
        self.rest().strip_prefix(token).is_some_and(|after| !(is_word && after.starts_with(is_name_char)))
    }

    fn eat(&mut self, token: &str) -> bool {
        let is_next = self.is_next(token);
        if is_next {
            self.at += token.len();
        }
        is_next
    }

    fn expect(&mut self, token: &str) -> Parsed<()> {
        if self.eat(token) { Ok(()) } else { Err(self.error(format!("expected {token}"))) }
    }

    fn take_while(&mut self, accepts: impl Fn(char) -> bool) -> &'a str {
        let rest = self.rest();
        let length = rest.find(|c| !accepts(c)).unwrap_or(rest.len());
        self.at += length;
        &rest[..length]
    }

    fn expression(&mut self, min_precedence: u8) -> Parsed<Node> {
        let mut left = self.operand()?;
        loop {
            let next = OPERATORS.iter().find(|(token, ..)| self.is_next(token));
            let Some((token, operator, precedence)) = next.filter(|(.., own)| *own >= min_precedence) else {
                return Ok(left);
            };
            let offset = self.at;
            self.at += token.len();
            let right = self.expression(precedence + 1)?;
            left = Node { offset, kind: NodeKind::Binary(*operator, Box::new(left), Box::new(right)) };
        }
    }

    fn operand(&mut self) -> Parsed<Node> {
        self.count_term()?;
        self.rest();
        let offset = self.at;
        if self.eat("not") || self.eat("!") {
            return Ok(Node { offset, kind: NodeKind::Not(Box::new(self.expression(NOT_PRECEDENCE)?)) });
        }
        if self.eat("-") {
            let zero = Box::new(Node { offset, kind: NodeKind::Literal(0.into()) });
            let operand = Box::new(self.expression(NEGATION_PRECEDENCE)?);
            let subtract = Operator::Arithmetic(Arithmetic::Subtract);
            return Ok(Node { offset, kind: NodeKind::Binary(subtract, zero, operand) });
        }
        let mut node = Node { offset, kind: self.atom()? };
        loop {
            if self.eat(".") {
                self.count_term()?;
                let offset = self.at;
                let field = self.take_while(is_name_char);
                if field.is_empty() {
                    return Err(self.error("expected the name of a field"));
                }
                node = Node { offset, kind: NodeKind::Field(Box::new(node), field.into()) };
            } else if self.eat("[") {
                let offset = self.at;
                let index = self.expression(0)?;
                self.expect("]")?;
                node =
                    Node { offset, kind: NodeKind::Binary(Operator::Index, Box::new(node), Box::new(index)) };
            } else {
                return Ok(node);
            }
        }
    }

    fn atom(&mut self) -> Parsed<NodeKind> {
        if self.eat("(") {
            let inner = self.expression(0)?;
            self.expect(")")?;
            return Ok(inner.kind);
        }
        if self.eat("[") {
            let mut items = Vec::new();
            while !self.eat("]") {
                items.push(self.expression(0)?);
                if !self.is_next("]") {
                    self.expect(",")?;
                }
            }
            return Ok(NodeKind::List(items));
        }
        match self.rest().chars().next() {
            Some(quote @ ('\'' | '"')) => {
                let after = &self.source[self.at + 1..];
                let (text, _) =
                    after.split_once(quote).ok_or_else(|| self.error("this string has no end"))?;
                self.at += text.len() + 2;
                Ok(NodeKind::Literal(text.into()))
            }
            Some(first) if first.is_ascii_digit() => self.number(),
            Some(first) if is_name_char(first) => self.name(),
            Some('$') => Err(self.error("this is an expression already: write the name without ${…}")),
            Some(other) => Err(self.error(format!("expected a value, found {other:?}"))),
            None => Err(self.error("expected a value")),
        }
    }

    fn number(&mut self) -> Parsed<NodeKind> {
        let start = self.at;
        let mantissa = self.take_while(|c| is_name_char(c) || c == '.');
        if mantissa.ends_with(['e', 'E']) && (self.eat("-") || self.eat("+")) {
            self.take_while(is_name_char);
        }
        let text = &self.source[start..self.at];
        let number = text.parse::<Number>();
        let number = number.map_err(|_| ExpressionError::new(start, format!("{text} is not a number")))?;
        Ok(NodeKind::Literal(Value::Number(number)))
    }

    fn name(&mut self) -> Parsed<NodeKind> {
        let start = self.at;
        let name = self.take_while(is_name_char);
        if !self.eat("(") {
            return Ok(match name {
                "true" => NodeKind::Literal(true.into()),
                "false" => NodeKind::Literal(false.into()),
                "null" => NodeKind::Literal(Value::Null),
                _ => NodeKind::Name(name.into()),
            });
        }
        let function = match name {
            "len" => Function::Len,
            "min" => Function::Min,
            "max" => Function::Max,
            "argmin" => Function::ArgMin,
            "argmax" => Function::ArgMax,
            _ => {
                let message = format!("there is no function {name}: use len, min, max, argmin or argmax");
                return Err(ExpressionError::new(start, message));
            }
        };
        let argument = self.expression(0)?;
        if self.is_next(",") {
            return Err(self.error(format!("{name} takes one list: write {name}([a, b])")));
        }
        self.expect(")")?;
        Ok(NodeKind::Call(function, Box::new(argument)))
    }
}
