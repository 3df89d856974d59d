//! The inferred type and properties of an expression.

use std::{
    hash::{DefaultHasher, Hash, Hasher},
    rc::Rc,
};

use dml_compute::table::TimeSpelling;
use dml_core::ColumnType;
use sqlparser::ast::Expr;

use crate::time::temporal_type;

/// The length at which the SQL of a sample or an example is dropped. Each subquery could otherwise double it.
pub(super) const MAX_SAMPLE_BYTES: usize = 600;

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Type {
    /// The type of `NULL`, which fits any other.
    Null,
    Boolean,
    Integer,
    /// A float without a fraction, such as `floor(x)`.
    Whole,
    /// The Julian day of a date. The difference of two is whole.
    JulianDay,
    Float,
    /// A string that spells an integer, such as `strftime('%Y', day)`.
    Digits,
    Text,
    Date,
    DateTime,
    /// A date in some rows and a date-time in others.
    DateOrTime,
    /// A type that depends on the row, as that of a JSON value does.
    #[default]
    Unknown,
}

impl From<ColumnType> for Type {
    fn from(column: ColumnType) -> Self {
        match column {
            ColumnType::Integer => Self::Integer,
            ColumnType::Float => Self::Float,
            ColumnType::Boolean => Self::Boolean,
            ColumnType::Text => Self::Text,
            ColumnType::Date => Self::Date,
            ColumnType::DateTime => Self::DateTime,
        }
    }
}

impl Type {
    pub(super) fn of_string(text: &str) -> Self {
        let otherwise = if text.parse::<i64>().is_ok() { Self::Digits } else { Self::Text };
        temporal_type(text.as_bytes()).map_or(otherwise, Self::from)
    }

    pub(super) fn column_type(self) -> Option<ColumnType> {
        match self {
            Self::Boolean => Some(ColumnType::Boolean),
            Self::Integer => Some(ColumnType::Integer),
            Self::Null | Self::Whole | Self::JulianDay | Self::Float => Some(ColumnType::Float),
            Self::Digits | Self::Text => Some(ColumnType::Text),
            Self::Date => Some(ColumnType::Date),
            Self::DateTime | Self::DateOrTime => Some(ColumnType::DateTime),
            Self::Unknown => None,
        }
    }

    pub(super) fn is_number(self) -> bool {
        matches!(self, Self::Boolean | Self::Integer | Self::Whole | Self::JulianDay | Self::Float)
    }

    pub(super) fn is_text(self) -> bool {
        matches!(self, Self::Digits | Self::Text)
    }

    pub(super) fn is_temporal(self) -> bool {
        matches!(self, Self::Date | Self::DateTime | Self::DateOrTime)
    }

    /// Returns the type that an operand of arithmetic is converted to.
    pub(super) fn numeric(self) -> Self {
        match self {
            Self::Null | Self::Boolean | Self::Integer | Self::Digits => Self::Integer,
            Self::Whole | Self::JulianDay => self,
            _ => Self::Float,
        }
    }

    /// Returns the narrowest type that holds the values of both.
    pub(super) fn union(self, other: Self) -> Self {
        match (self, other) {
            _ if self == other => self,
            (Self::Null, only) | (only, Self::Null) => only,
            (Self::Unknown, _) | (_, Self::Unknown) => Self::Unknown,
            (Self::Boolean | Self::Integer, Self::Boolean | Self::Integer) => Self::Integer,
            (Self::Boolean | Self::Integer | Self::Whole, Self::Boolean | Self::Integer | Self::Whole) => {
                Self::Whole
            }
            _ if self.is_number() && other.is_number() => Self::Float,
            _ if self.is_temporal() && other.is_temporal() => Self::DateOrTime,
            _ => Self::Text,
        }
    }
}

/// The rows of a table that an expression is computed from.
#[derive(Debug, Clone)]
pub(super) struct Rows {
    /// Equal for expressions that see the same row at the same time, unlike the two sides of a self-join.
    pub(super) id: u64,
    /// The `FROM` and `WHERE` clauses that select them, and possibly more.
    pub(super) clauses: Rc<str>,
    /// The number of rows that a probe reads.
    pub(super) count: usize,
    /// True if the query adds nulls that a probe does not see, as an outer join does.
    pub(super) is_padded: bool,
}

/// SQL that computes the values of an expression without running the query.
#[derive(Debug, Clone)]
pub(super) struct Sample {
    pub(super) sql: Rc<str>,
    /// `None` for a constant.
    pub(super) rows: Option<Rows>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Collation {
    Binary,
    Chronological,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Case {
    Lower,
    Upper,
}

/// How closely a float represents a decimal number.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Decimal {
    /// A literal or a rounded number.
    Nearest,
    /// A sum or a product of decimals and integers, which has rounding errors.
    Computed,
}

#[derive(Debug, Clone, Default)]
pub(super) struct Typed {
    pub(super) r#type: Type,
    /// Equal for equal expressions, however their columns are spelled.
    pub(super) id: u64,
    pub(super) is_nullable: bool,
    /// True for `nullif(x, 0)`.
    pub(super) is_never_zero: bool,
    /// True for integer arithmetic that multiplies an input of a feature set.
    pub(super) is_product: bool,
    pub(super) decimal: Option<Decimal>,
    /// True for a column or a cast, to whose type SQLite converts the other side of a comparison.
    pub(super) has_affinity: bool,
    /// The collation of a column. Other expressions have none.
    pub(super) collation: Option<Collation>,
    /// The case of all letters, if a function has set it.
    pub(super) case: Option<Case>,
    /// The table's column that the values are taken from.
    pub(super) origin: Option<String>,
    /// The way in which a file wrote these months or times of day.
    pub(super) spelling: Option<TimeSpelling>,
    /// The value of a string literal or parameter.
    pub(super) literal: Option<Rc<str>>,
    /// Constant SQL for a string of the same form, if the form does not depend on the rows.
    pub(super) example: Option<String>,
    pub(super) sample: Option<Sample>,
}

impl Typed {
    pub(super) fn constant(r#type: Type, sql: String) -> Self {
        let id = hash(sql.as_str());
        Self {
            r#type,
            id,
            is_nullable: r#type == Type::Null,
            sample: Some(Sample { sql: sql.into(), rows: None }),
            ..Self::default()
        }
    }

    pub(super) fn string(text: &str) -> Self {
        Self { literal: Some(text.into()), ..Self::constant(Type::of_string(text), quote(text)) }
    }

    /// Returns the result of an operation, whose SQL `render` builds from that of its operands.
    pub(super) fn derive(r#type: Type, operands: &[Self], render: impl Fn(&[String]) -> String) -> Self {
        let ids: Vec<String> = operands.iter().map(|operand| operand.id.to_string()).collect();
        let combine = |part: fn(&Self) -> Option<String>| {
            let parts: Vec<String> = operands.iter().map(part).collect::<Option<_>>()?;
            Some(format!("({})", render(&parts))).filter(|sql| sql.len() <= MAX_SAMPLE_BYTES)
        };
        let rows: Vec<&Rows> = operands.iter().filter_map(Self::rows).collect();
        let is_aligned = rows.windows(2).all(|pair| pair[0].id == pair[1].id);
        let sql = combine(Self::sample_sql).filter(|_| is_aligned);
        Self {
            r#type,
            id: hash(render(&ids)),
            is_nullable: operands.iter().any(|operand| operand.is_nullable),
            example: combine(Self::example_sql),
            sample: sql.map(|sql| Sample { sql: sql.into(), rows: rows.first().copied().cloned() }),
            ..Self::default()
        }
    }

    /// Returns the result of a scalar function.
    pub(super) fn call(r#type: Type, name: &str, arguments: &[Self]) -> Self {
        Self::derive(r#type, arguments, |sql| format!("{name}({})", sql.join(", ")))
    }

    /// Returns the same values, as seen from the table alias or the aggregate with the ID `context`.
    pub(super) fn within(mut self, context: u64) -> Self {
        self.id = hash((self.id, context));
        if let Some(rows) = self.rows_mut() {
            rows.id = hash((rows.id, context));
        }
        self
    }

    /// Returns the same values, and also null if `has_nulls`.
    pub(super) fn padded(mut self, has_nulls: bool) -> Self {
        self.is_nullable |= has_nulls;
        if let Some(rows) = self.rows_mut() {
            rows.is_padded |= has_nulls;
        }
        self
    }

    /// Gives an expression with a subquery the same ID each time that it is checked.
    pub(super) fn identified_by(self, expr: &Expr) -> Self {
        Self { id: hash(std::ptr::from_ref(expr)), ..self }
    }

    pub(super) fn rows(&self) -> Option<&Rows> {
        self.sample.as_ref()?.rows.as_ref()
    }

    pub(super) fn rows_mut(&mut self) -> Option<&mut Rows> {
        self.sample.as_mut()?.rows.as_mut()
    }

    pub(super) fn is_constant(&self) -> bool {
        self.sample.is_some() && self.rows().is_none()
    }

    pub(super) fn sample_sql(&self) -> Option<String> {
        let sql = &self.sample.as_ref()?.sql;
        (sql.len() <= MAX_SAMPLE_BYTES).then(|| sql.to_string())
    }

    fn example_sql(&self) -> Option<String> {
        match self.r#type {
            _ if self.is_constant() => self.sample_sql(),
            Type::Date => Some("'2001-01-21'".into()),
            Type::DateTime | Type::DateOrTime => Some("'2001-01-21 11:11:11'".into()),
            Type::Integer => Some("1".into()),
            Type::Digits | Type::Text => self.example.clone(),
            _ => None,
        }
    }
}

pub(super) fn hash(value: impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}

/// Returns a string literal.
pub(super) fn quote(text: &str) -> String {
    format!("'{}'", text.replace('\'', "''"))
}
