//! The functions that DML adds to SQLite. They have DuckDB's names and semantics, and are deterministic.

mod arguments;
mod dates;
mod fold;
mod math;
mod memory;
mod moments;
mod patterns;
mod quantiles;
mod selection;
mod text;

use dml_memory_limit::meter::Purpose;
use rusqlite::{
    Connection,
    functions::{Context, FunctionFlags},
    types::Value,
};

use self::{arguments::has_null, memory::Budget};

pub(super) const PURE: FunctionFlags = FunctionFlags::SQLITE_UTF8.union(FunctionFlags::SQLITE_DETERMINISTIC);

/// Starts the message of a function that exceeds a limit. Only the text of an error passes through SQLite.
const OVER_LIMIT: &str = "limit exceeded";

/// The version of the functions whose results have changed. A model needs the one that it was trained with.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Dialect {
    /// For feature sets of format 1: SQLite's own `lower` and `upper`, null for an unknown date modifier, and
    /// comparisons that ignore UTC offsets.
    Original,
    Current,
}

/// A result, or an error message that lacks the function's name.
type Outcome<T = Value> = Result<T, String>;

/// The name of a function, the numbers of arguments that it accepts, and its implementation.
type Scalar = (&'static str, &'static [i32], fn(&Context<'_>) -> Outcome);

/// The functions that replace SQLite's own in [`Dialect::Current`].
const REPLACEMENTS: &[Scalar] = &[("lower", &[1], text::lower), ("upper", &[1], text::upper)];

pub(super) fn register(connection: &Connection, dialect: Dialect) -> rusqlite::Result<()> {
    let replacements: &[Scalar] = if dialect == Dialect::Current { REPLACEMENTS } else { &[] };
    let scalars = [dates::FUNCTIONS, patterns::FUNCTIONS, text::FUNCTIONS, replacements];
    for &(name, arities, function) in scalars.into_iter().flatten() {
        for &arity in arities {
            register_scalar(connection, name, arity, function)?;
        }
    }
    math::register(connection)?;
    dates::register_parts(connection)?;
    // Frames are recorded in case they slide, which must not take the memory that quantiles need.
    let frames = Budget::new(fold::MAX_FRAME_BYTES, Purpose::Computation);
    moments::register(connection, &frames)?;
    selection::register(connection, &frames)?;
    quantiles::register(connection)
}

/// Registers a function that is null if any argument is.
fn register_scalar(
    connection: &Connection,
    name: &'static str,
    arity: i32,
    function: impl Fn(&Context<'_>) -> Outcome + Send + 'static,
) -> rusqlite::Result<()> {
    connection.create_scalar_function(name, arity, PURE, move |call| {
        if has_null(call) {
            return Ok(Value::Null);
        }
        function(call).map_err(|message| failure(name, &message))
    })
}

/// Returns `true` if a statement failed because one of these functions exceeded a limit.
pub(super) fn is_over_limit(error: &rusqlite::Error) -> bool {
    error.to_string().split_once("(): ").is_some_and(|(_, message)| message.starts_with(OVER_LIMIT))
}

fn failure(function: &str, message: &str) -> rusqlite::Error {
    rusqlite::Error::UserFunctionError(format!("{function}(): {message}").into())
}
