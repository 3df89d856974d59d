//! The error for an unknown or unsuitable algorithm, and suggestions for misspelled names.

use dml_core::ErrorCode;

use super::algorithm::ParamError;

/// The reason why an algorithm or its hyperparameters were rejected.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum AlgorithmError {
    /// No algorithm has this name.
    #[error("unknown algorithm '{name}'; available algorithms: {known}{}", did_you_mean(near))]
    Unknown {
        /// The requested name.
        name: String,
        /// The available algorithms.
        known: String,
        /// The closest matching name, if any.
        near: Option<String>,
    },
    /// The algorithm does not support the task.
    #[error("{kind} does not support {task}; algorithms that do: {known}")]
    Task {
        /// The algorithm.
        kind: &'static str,
        /// The task.
        task: &'static str,
        /// The algorithms that support the task.
        known: String,
    },
    /// A hyperparameter is invalid.
    #[error(transparent)]
    Param(#[from] ParamError),
    /// An algorithm with this name is already registered.
    #[error("an algorithm named '{0}' is already registered")]
    Taken(&'static str),
}

impl AlgorithmError {
    /// Returns the stable error code used in API responses.
    pub fn code(&self) -> &'static str {
        if let Self::Taken(_) = self { "kind-taken" } else { self.error_code().name() }
    }

    #[doc(hidden)]
    pub fn error_code(&self) -> ErrorCode {
        match self {
            Self::Unknown { .. } => ErrorCode::KindUnknown,
            Self::Task { .. } => ErrorCode::KindTask,
            Self::Param(ParamError::Unknown { .. }) => ErrorCode::ParamUnknown,
            Self::Param(ParamError::Value { .. } | ParamError::Conflict { .. }) => ErrorCode::ParamValue,
            Self::Taken(_) => ErrorCode::Internal,
        }
    }
}

/// Formats a suggestion to append to an error message.
#[doc(hidden)]
pub fn did_you_mean(near: &Option<String>) -> String {
    near.as_ref().map_or_else(String::new, |near| format!(". Did you mean '{near}'?"))
}

/// Returns the candidate with the smallest case-insensitive edit distance from `word`, if that is at most a third of the
/// word's length. Otherwise returns the shortest candidate that contains `word`, if `word` has more than two characters.
#[doc(hidden)]
pub fn closest_match<'a>(word: &str, candidates: impl Iterator<Item = &'a str>) -> Option<&'a str> {
    let word: Vec<char> = word.chars().take(100).flat_map(char::to_lowercase).collect();
    let max_distance = word.len().div_ceil(3);
    let substring: String = word.iter().collect();
    let contains_word = |candidate: &str| word.len() > 2 && candidate.to_lowercase().contains(&substring);
    let rank = |candidate: &'a str| match edits(&word, candidate) {
        distance if distance <= max_distance => Some((false, distance, candidate)),
        distance => contains_word(candidate).then_some((true, distance, candidate)),
    };
    candidates.take(10_000).filter_map(rank).min().map(|(_, _, candidate)| candidate)
}

/// Returns the Levenshtein distance from the lowercase `word` to the first 100 characters of `other`, lowercased.
fn edits(word: &[char], other: &str) -> usize {
    let other: Vec<char> = other.chars().take(100).flat_map(char::to_lowercase).collect();
    // On macOS, inferring these types can overflow on a recursive `IntoIterator` of objc2.
    strsim::generic_levenshtein::<Vec<_>, Vec<_>, _, _>(&word.to_vec(), &other)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn distances_are_those_of_the_textbook() {
        let distance = |a: &str, b| edits(&a.chars().collect::<Vec<_>>(), b);
        assert_eq!(distance("kitten", "sitting"), 3);
        assert_eq!((distance("", "abc"), distance("abc", ""), distance("abc", "ABC")), (3, 3, 0));
        assert_eq!(closest_match("speceis", ["sex", "species", "island"].into_iter()), Some("species"));
        assert_eq!(closest_match("q", ["sex"].into_iter()), None);
        let kinds = || crate::Registry::default().algorithms().into_iter().map(|algorithm| algorithm.name);
        assert_eq!(closest_match("forest", kinds()), Some("random_forest"));
        assert_eq!(closest_match("Boosting", kinds()), Some("gradient_boosting"));
        assert_eq!(closest_match("li", kinds()), None, "too little to tell by");
    }
}
