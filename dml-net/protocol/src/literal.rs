//! Struct literals of non-exhaustive types, for DML's own crates.

/// A non-exhaustive struct with an exhaustive twin, through which `literal!` constructs it in another crate. A new field
/// is then a compile error wherever DML forgets it, and no breaking change for other programs.
pub trait Literal {
    /// A struct with the same fields.
    type Fields;

    /// Moves the fields into a value.
    fn from_fields(fields: Self::Fields) -> Self;
}
