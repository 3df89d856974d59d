//! Aggregates that need all values in order: quantiles, the mode and the entropy.

use dml_memory_limit::meter::Purpose;
use rusqlite::{
    Connection,
    functions::{Aggregate, Context, WindowAggregate},
    types::Value,
};

use super::{
    OVER_LIMIT, Outcome, PURE,
    arguments::{compare, is_null, owned, unexpected},
    dates::epoch_ms,
    failure,
    math::number,
    memory::{Budget, Reservation, row_bytes},
};
use crate::time::{format_date_time, parse_instant, temporal_type};

/// The memory for the values of the current groups and frames of a query.
const MAX_BYTES: usize = 384 << 20;

/// The number of new values above which sorting again is faster than inserting each.
const MAX_INSERTIONS: usize = 16;

/// The fraction of the aggregates that have no argument for it.
const HALF: f64 = 0.5;

/// Computes a result from the sorted values and the quantile's fraction.
type Statistic = fn(&[Value], f64) -> Outcome;

const STATISTICS: [(&str, i32, Statistic); 7] = [
    ("median", 1, |values, half| continuous(values, half).or_else(|_| discrete(values, half))),
    ("quantile_cont", 2, continuous),
    ("quantile_disc", 2, discrete),
    ("quantile", 2, discrete),
    ("mad", 1, absolute_deviation),
    ("mode", 1, |values, _| Ok(mode(values))),
    ("entropy", 1, |values, _| Ok(entropy(values))),
];

pub(super) fn register(connection: &Connection) -> rusqlite::Result<()> {
    let budget = Budget::new(MAX_BYTES, Purpose::Rows);
    for (name, arity, statistic) in STATISTICS {
        connection.create_window_function(
            name,
            arity,
            PURE,
            OrderStatistic { name, statistic, budget: budget.clone() },
        )?;
    }
    Ok(())
}

fn discrete(values: &[Value], fraction: f64) -> Outcome {
    // Without the tolerance, 0.07 of 100 values would be slightly more than 7.
    let rank = libm::ceil(fraction * values.len() as f64 * (1.0 - 2.0 * f64::EPSILON)) as usize;
    Ok(values.get(rank.saturating_sub(1)).cloned().unwrap_or(Value::Null))
}

fn continuous(values: &[Value], fraction: f64) -> Outcome {
    let Some(last) = values.len().checked_sub(1) else { return Ok(Value::Null) };
    let position = fraction * last as f64;
    let below = &values[position as usize];
    let above = &values[libm::ceil(position) as usize];
    let weight = position.fract();
    if let Some((below, above)) = as_milliseconds(below).zip(as_milliseconds(above)) {
        return Ok(format_date_time(below + libm::round((above - below) as f64 * weight) as i64).into());
    }
    let below = as_number(below)?;
    Ok(Value::Real(below + (as_number(above)? * weight - below * weight)))
}

fn absolute_deviation(values: &[Value], half: f64) -> Outcome {
    if values.is_empty() {
        return Ok(Value::Null);
    }
    let median = as_number(&continuous(values, half)?)?;
    let mut deviations: Vec<f64> = Vec::with_capacity(values.len());
    for value in values {
        deviations.push((as_number(value)? - median).abs());
    }
    deviations.sort_by(f64::total_cmp);
    Ok(Value::Real(deviations[(values.len() - 1) / 2].midpoint(deviations[values.len() / 2])))
}

/// Returns the smallest of the most frequent values.
fn mode(values: &[Value]) -> Value {
    runs(values).min_by_key(|run| std::cmp::Reverse(run.len())).map_or(Value::Null, |run| run[0].clone())
}

fn entropy(values: &[Value]) -> Value {
    let shares = runs(values).map(|run| run.len() as f64 / values.len() as f64);
    Value::Real(shares.fold(0.0, |bits, share| bits - share * libm::log2(share)))
}

/// Splits sorted values into runs of equal ones. Bisection keeps this fast for a large frame with few categories.
fn runs(mut values: &[Value]) -> impl Iterator<Item = &[Value]> {
    std::iter::from_fn(move || {
        let first = values.first()?;
        let (run, rest) = values.split_at(values.partition_point(|value| compare(value, first).is_eq()));
        values = rest;
        Some(run)
    })
}

fn as_number(value: &Value) -> Outcome<f64> {
    match value {
        Value::Integer(integer) => Ok(*integer as f64),
        Value::Real(real) => Ok(*real),
        Value::Null | Value::Text(_) | Value::Blob(_) => {
            Err("the values must be numbers: convert them first".into())
        }
    }
}

fn as_milliseconds(value: &Value) -> Option<i64> {
    let Value::Text(text) = value else { return None };
    temporal_type(text.as_bytes())?;
    parse_instant(text).map(epoch_ms)
}

struct OrderStatistic {
    name: &'static str,
    statistic: Statistic,
    budget: Budget,
}

impl OrderStatistic {
    fn compute(&self, values: &[Value], fraction: f64) -> rusqlite::Result<Value> {
        (self.statistic)(values, fraction).map_err(|message| failure(self.name, &message))
    }
}

struct Sample {
    values: Vec<Value>,
    /// The number of values at the start that are in order.
    sorted: usize,
    fraction: f64,
    /// The result, until the values change.
    result: Option<Value>,
    memory: Reservation,
}

impl Sample {
    fn sort(&mut self) {
        if self.values.len() - self.sorted > MAX_INSERTIONS {
            self.values.sort_by(compare);
        } else {
            for new in self.sorted..self.values.len() {
                let at =
                    self.values[..new].partition_point(|value| compare(value, &self.values[new]).is_le());
                self.values[at..=new].rotate_right(1);
            }
        }
        self.sorted = self.values.len();
    }

    fn add(&mut self, call: &Context<'_>) -> Outcome<()> {
        if call.len() > 1 {
            let is_valid = |fraction: &f64| {
                (0.0..=1.0).contains(fraction) && (self.values.is_empty() || *fraction == self.fraction)
            };
            let fraction = number(call, 1).filter(is_valid);
            self.fraction = fraction.ok_or_else(|| unexpected(call, 1, "a constant from 0 to 1"))?;
        }
        if is_null(call, 0) {
            return Ok(());
        }
        if !self.memory.grow(row_bytes(call, size_of::<Value>())) {
            let limit = MAX_BYTES >> 20;
            return Err(format!(
                "{OVER_LIMIT}: the values of a group take more than {limit} MiB or than the worker has free: use the engine duckdb"
            ));
        }
        self.values.push(owned(call, 0)?);
        self.result = None;
        Ok(())
    }

    fn remove(&mut self, call: &Context<'_>) -> Outcome<()> {
        let removed = owned(call, 0)?;
        self.sort();
        if let Ok(at) = self.values.binary_search_by(|value| compare(value, &removed)) {
            self.values.remove(at);
            self.sorted -= 1;
            self.result = None;
            self.memory.shrink(row_bytes(call, size_of::<Value>()));
        }
        Ok(())
    }
}

impl Aggregate<Sample, Value> for OrderStatistic {
    fn init(&self, _: &mut Context<'_>) -> rusqlite::Result<Sample> {
        Ok(Sample {
            values: Vec::new(),
            sorted: 0,
            fraction: HALF,
            result: None,
            memory: self.budget.reservation(),
        })
    }

    fn step(&self, call: &mut Context<'_>, sample: &mut Sample) -> rusqlite::Result<()> {
        sample.add(call).map_err(|message| failure(self.name, &message))
    }

    fn finalize(&self, _: &mut Context<'_>, mut sample: Option<Sample>) -> rusqlite::Result<Value> {
        self.value(sample.as_mut())
    }
}

impl WindowAggregate<Sample, Value> for OrderStatistic {
    fn value(&self, sample: Option<&mut Sample>) -> rusqlite::Result<Value> {
        let Some(sample) = sample else { return self.compute(&[], HALF) };
        if let Some(result) = &sample.result {
            return Ok(result.clone());
        }
        sample.sort();
        let result = self.compute(&sample.values, sample.fraction)?;
        Ok(sample.result.insert(result).clone())
    }

    fn inverse(&self, call: &mut Context<'_>, sample: &mut Sample) -> rusqlite::Result<()> {
        sample.remove(call).map_err(|message| failure(self.name, &message))
    }
}
