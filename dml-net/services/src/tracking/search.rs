//! Filters, orders and pages items of any type, as MLflow's SQL store does.

use std::cmp::Ordering;

use dml_core::ErrorCode;
use dml_net_protocol::{
    problem::Problem,
    tracking::{Search, ViewType},
    view::Page,
};

use super::{
    filter::{Comparison, Condition, Field, Schema, Test},
    limits::{check_count, invalid},
};

const MAX_ORDER_TERMS: usize = 100;

/// The value of one field of an item.
pub(super) enum Value<'a> {
    Number(f64),
    Text(&'a str),
    /// The values of all datasets of a run, any of which may match.
    Texts(Vec<&'a str>),
    Missing,
}

impl<'a> From<Option<&'a str>> for Value<'a> {
    fn from(text: Option<&'a str>) -> Self {
        text.map_or(Self::Missing, Self::Text)
    }
}

impl From<i64> for Value<'_> {
    fn from(number: i64) -> Self {
        Self::Number(number as f64)
    }
}

impl Value<'_> {
    fn passes(&self, test: &Test) -> bool {
        match (self, test) {
            (Self::Texts(texts), test) => texts.iter().any(|text| Value::Text(text).passes(test)),
            (value, Test::IsSet(is_set)) => *is_set != matches!(value, Self::Missing),
            (Self::Number(value), Test::Number(comparison, other)) => match comparison {
                Comparison::Less => value < other,
                Comparison::AtMost => value <= other,
                Comparison::Equal => value == other,
                Comparison::Unequal => value != other,
                Comparison::AtLeast => value >= other,
                Comparison::Greater => value > other,
            },
            (Self::Text(text), Test::OneOf { values, is_negated }) => {
                values.iter().any(|value| value == text) != *is_negated
            }
            (Self::Text(text), Test::Like { pattern, ignores_case: true }) => {
                is_like(&text.to_lowercase(), pattern)
            }
            (Self::Text(text), Test::Like { pattern, .. }) => is_like(text, pattern),
            (Self::Missing | Self::Number(_) | Self::Text(_), _) => false,
        }
    }

    /// In either direction, NaN follows the numbers, and missing values come last.
    fn compare(&self, other: &Self, descends: bool) -> Ordering {
        let rank = |value: &Self| match value {
            Self::Number(number) => u8::from(number.is_nan()),
            Self::Text(_) => 0,
            Self::Texts(_) | Self::Missing => 2,
        };
        let ascending = match (self, other) {
            (Self::Number(a), Self::Number(b)) => a.partial_cmp(b).unwrap_or(Ordering::Equal),
            (Self::Text(a), Self::Text(b)) => a.cmp(b),
            _ => Ordering::Equal,
        };
        rank(self).cmp(&rank(other)).then(if descends { ascending.reverse() } else { ascending })
    }
}

/// Matches SQL's `LIKE`, in which `%` stands for any text and `_` for one character.
fn is_like(text: &str, pattern: &[char]) -> bool {
    let mut rest = text.chars();
    let mut at = 0;
    // The position after the latest `%`, and the text that it has not consumed. Earlier ones never need to consume more.
    let mut wildcard = None;
    loop {
        if pattern.get(at) == Some(&'%') {
            at += 1;
            wildcard = Some((at, rest.clone()));
            continue;
        }
        match (pattern.get(at), rest.next()) {
            (None, None) => return true,
            (Some(wanted), Some(found)) if *wanted == '_' || *wanted == found => at += 1,
            _ => {
                let Some((resume_at, unconsumed)) = &mut wildcard else { return false };
                if unconsumed.next().is_none() {
                    return false;
                }
                at = *resume_at;
                rest = unconsumed.clone();
            }
        }
    }
}

/// A parsed search.
pub(super) struct Query {
    pub(super) conditions: Vec<Condition>,
    order: Vec<(Field, bool)>,
    view_type: ViewType,
    offset: usize,
    limit: usize,
}

impl Query {
    pub(super) fn parse(schema: &Schema, search: &Search) -> Result<Self, Problem> {
        let order = search.order_by.iter().map(|term| schema.parse_order(term));
        Self::ordered(schema, search, order.collect::<Result<_, _>>()?)
    }

    /// Like [`Self::parse`], with the fields to order by, each with `true` for descending order.
    pub(super) fn ordered<T: Default>(
        schema: &Schema,
        search: &Search<T>,
        mut order: Vec<(Field, bool)>,
    ) -> Result<Self, Problem> {
        check_count("terms in order_by", order.len(), MAX_ORDER_TERMS)?;
        for (name, descends) in schema.default_order {
            order.push((schema.field(name).map_err(Problem::internal)?, *descends));
        }
        let offset = if search.page_token.is_empty() { Ok(0) } else { search.page_token.parse() };
        Ok(Self {
            conditions: schema.parse_filter(&search.filter)?,
            order,
            view_type: search.view_type,
            offset: offset.map_err(|_| bad_page_token())?,
            limit: page_size(search.max_results.unwrap_or(schema.default_results), schema.max_results)?,
        })
    }

    pub(super) fn includes(&self, is_deleted: bool) -> bool {
        self.view_type == ViewType::All || is_deleted == (self.view_type == ViewType::DeletedOnly)
    }

    /// Returns the requested page of the items that match. `value` looks up a field, and `view` converts an item.
    pub(super) fn run<'a, T: Copy, V>(
        &self,
        items: impl Iterator<Item = T>,
        value: impl Fn(T, &Field) -> Value<'a>,
        view: impl Fn(T) -> V,
    ) -> Page<V> {
        let is_match = |item: &T| {
            self.conditions.iter().all(|condition| value(*item, &condition.field).passes(&condition.test))
        };
        let sort_key = |item: T| Vec::from_iter(self.order.iter().map(|(field, _)| value(item, field)));
        let mut matches = Vec::from_iter(items.filter(is_match).map(|item| (sort_key(item), item)));
        matches.sort_by(|(a, _), (b, _)| {
            let terms = a.iter().zip(b).zip(&self.order);
            terms
                .map(|((a, b), (_, descends))| a.compare(b, *descends))
                .find(|order| order.is_ne())
                .unwrap_or(Ordering::Equal)
        });
        let end = self.offset.saturating_add(self.limit);
        let next_cursor = (end < matches.len()).then(|| end.to_string());
        let page = matches.into_iter().take(end).skip(self.offset);
        Page { items: page.map(|(_, item)| view(item)).collect(), next_cursor }
    }
}

pub(super) fn page_size(requested: i64, limit: i64) -> Result<usize, Problem> {
    if (1..=limit).contains(&requested) {
        return Ok(requested as usize);
    }
    Err(invalid(format!("max_results must be from 1 to {limit}, not {requested}")))
}

pub(super) fn bad_page_token() -> Problem {
    Problem::of(ErrorCode::BadCursor, "invalid page_token: use next_page_token from the previous page")
}
