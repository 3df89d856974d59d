//! Errors of importing a model and of encoding its inputs.

/// The reason why a model file or an input value is refused.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ImportError {
    /// The file is in none of the known formats.
    #[error("the file is not a LightGBM, XGBoost or CatBoost model")]
    Unrecognized,
    /// The file is damaged.
    #[error("the model file is truncated or corrupt: {0}; save or copy it again")]
    Corrupt(String),
    /// The file is valid, but DML cannot reproduce its predictions.
    #[error("DML does not support {what}; {advice}")]
    Unsupported {
        /// The feature, under its library's name for it.
        what: String,
        /// The remedy.
        advice: &'static str,
    },
    /// The model exceeds a limit.
    #[error("the model has more than {limit} {what}, which is the limit; train a smaller model")]
    TooLarge {
        /// The counted noun, in the plural.
        what: &'static str,
        /// The largest supported number.
        limit: usize,
    },
    /// The memory for the model was refused.
    #[error("{0}")]
    Memory(String),
    /// A value does not suit its input.
    #[error("column {input:?} has the value {value:?}, but {why}")]
    Value {
        /// The input's name.
        input: String,
        /// The value.
        value: String,
        /// The model's expectation.
        why: &'static str,
    },
}

impl ImportError {
    pub(crate) fn corrupt(why: impl ToString) -> Self {
        Self::Corrupt(why.to_string())
    }

    /// Names the tree in which corruption was found.
    pub(crate) fn in_tree(self, index: usize) -> Self {
        if let Self::Corrupt(why) = self { Self::Corrupt(format!("in tree {index}, {why}")) } else { self }
    }

    pub(crate) fn unsupported(what: impl Into<String>, advice: &'static str) -> Self {
        Self::Unsupported { what: what.into(), advice }
    }
}

/// Fails if `count` exceeds `limit`.
pub(crate) fn check_limit(count: usize, limit: usize, what: &'static str) -> Result<(), ImportError> {
    if count > limit { Err(ImportError::TooLarge { what, limit }) } else { Ok(()) }
}
