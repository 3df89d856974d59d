//! The reading options that notes and errors suggest.

use alloc::{format, string::String, vec::Vec};
use core::{fmt, ops::Range};

/// A reading option that a note or an error suggests.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct SuggestedOption {
    /// The option's name, such as `date_format`.
    pub name: &'static str,
    /// The value, unless the user has to choose it. In `COLUMN=text`, `COLUMN` stands for each column of the note.
    pub value: Option<String>,
    /// The command-line flag without its dashes.
    #[doc(hidden)]
    pub flag: String,
    /// The position of the flag and its value in the remedy's text.
    #[doc(hidden)]
    pub range: Range<usize>,
}

/// The last clause of a message, which suggests reading options. It is displayed with command-line flags.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[doc(hidden)]
pub struct OptionRemedy {
    /// Starts with `; ` or `: `.
    pub text: String,
    pub options: Vec<SuggestedOption>,
}

impl OptionRemedy {
    /// Appends `words` and an option.
    #[must_use]
    pub fn suggest(mut self, words: &str, name: &'static str, value: Option<&str>) -> Self {
        let is_negated = name == "header" && value == Some("false");
        let flag = if is_negated { "no-header".into() } else { name.replace('_', "-") };
        let argument = match value.filter(|_| name != "header") {
            None => String::new(),
            Some(value @ ("" | "," | ".")) => format!(" '{value}'"),
            Some(value) => format!(" {value}"),
        };
        let start = self.text.len() + words.len() + 1;
        self.text.push_str(&format!("{words} --{flag}{argument}"));
        let range = start..self.text.len();
        self.options.push(SuggestedOption { name, value: value.map(String::from), flag, range });
        self
    }
}

impl fmt::Display for OptionRemedy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}
