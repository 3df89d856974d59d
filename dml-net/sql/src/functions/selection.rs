//! Functions that select one of their arguments, and aggregates that select one of their rows.

use std::{cmp::Ordering, sync::Arc};

use rusqlite::{Connection, functions::Context, types::Value};

use super::{
    Outcome, PURE,
    arguments::{compare, has_null, is_null, owned},
    failure,
    fold::{Finish, Fold, Merge, Read, Summary},
    memory::Budget,
};

struct Candidate {
    value: Value,
    key: Value,
}

/// Shared, because many summaries of a frame may select the same long string.
type Row = Arc<Candidate>;

impl Summary for Row {
    const BYTES: usize = size_of::<Candidate>() + 3 * size_of::<usize>();
}

const AGGREGATES: [(&str, i32, Read<Row>, Merge<Row>); 9] = [
    ("arg_max", 2, read_complete, highest),
    ("argmax", 2, read_complete, highest),
    ("max_by", 2, read_complete, highest),
    ("arg_min", 2, read_complete, lowest),
    ("argmin", 2, read_complete, lowest),
    ("min_by", 2, read_complete, lowest),
    ("any_value", 1, read_complete, |earlier, _| earlier.clone()),
    ("first", 1, read_any, |earlier, _| earlier.clone()),
    ("last", 1, read_any, |_, later| later.clone()),
];

pub(super) fn register(connection: &Connection, budget: &Budget) -> rusqlite::Result<()> {
    for (name, wanted) in [("greatest", Ordering::Greater), ("least", Ordering::Less)] {
        connection.create_scalar_function(name, -1, PURE, move |call| {
            extreme(call, wanted).map_err(|message| failure(name, &message))
        })?;
    }
    for (name, arity, read, merge) in AGGREGATES {
        let finish: Finish<Row> = |row| row.value.clone();
        Fold { name, read, merge, finish, budget: budget.clone() }.register(connection, arity)?;
    }
    Ok(())
}

fn extreme(call: &Context<'_>, wanted: Ordering) -> Outcome {
    if call.is_empty() {
        return Err("give it at least one argument".into());
    }
    let mut best = Value::Null;
    for index in (0..call.len()).filter(|index| !is_null(call, *index)) {
        let value = owned(call, index)?;
        if best != Value::Null && matches!(best, Value::Text(_)) != matches!(value, Value::Text(_)) {
            return Err("cannot compare a number with a string or a date: cast one of them".into());
        }
        if best == Value::Null || compare(&value, &best) == wanted {
            best = value;
        }
    }
    Ok(best)
}

fn read_any(call: &Context<'_>) -> Outcome<Option<Row>> {
    let key = if call.len() > 1 { owned(call, 1)? } else { Value::Null };
    Ok(Some(Arc::new(Candidate { value: owned(call, 0)?, key })))
}

fn read_complete(call: &Context<'_>) -> Outcome<Option<Row>> {
    if has_null(call) { Ok(None) } else { read_any(call) }
}

fn highest(earlier: &Row, later: &Row) -> Row {
    Arc::clone(if compare(&later.key, &earlier.key).is_gt() { later } else { earlier })
}

fn lowest(earlier: &Row, later: &Row) -> Row {
    Arc::clone(if compare(&later.key, &earlier.key).is_lt() { later } else { earlier })
}
