//! The decisions of the survey, which every split and the final refit follow.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::{Vocabulary, calendar::Part};
use crate::table::{Note, condense};

/// The use of the features that need more than their basic encoding.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct FeaturePlan {
    /// The number of rows of the whole table.
    pub(super) rows: u64,
    /// The name and role of each such feature, by its index.
    pub(super) roles: BTreeMap<usize, (String, Role)>,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(super) enum Role {
    /// Integers that identify rows. They are left out.
    IntegerIdentifier,
    /// Text without values or words that repeat. Only its presence is used, and only if it is ever missing.
    TextIdentifier { has_missing: bool },
    /// The parts that vary, and the times and days that many rows share.
    Date { parts: Vec<Part>, repeated: Vec<Vocabulary> },
    /// Many categories, free text, or both. Without categories, the vocabulary is `None`.
    Text { categories: Option<Vocabulary>, words: Vec<String> },
}

/// The keys by which targets are summed.
#[derive(Clone, Copy)]
pub(super) enum Grouping<'a> {
    Values(&'a Vocabulary),
    Words(&'a [String]),
}

impl Grouping<'_> {
    pub(super) fn slots(self) -> usize {
        match self {
            Self::Values(vocabulary) => vocabulary.slots(),
            Self::Words(words) => words.len() + 1,
        }
    }
}

impl FeaturePlan {
    /// Returns every grouping with the index of its feature, in the order of [`FoldStatistics`](super::FoldStatistics).
    pub(super) fn groupings(&self) -> Vec<(usize, Grouping<'_>)> {
        let mut all = Vec::new();
        for (feature, (_, role)) in &self.roles {
            match role {
                Role::IntegerIdentifier | Role::TextIdentifier { .. } => {}
                Role::Date { repeated, .. } => {
                    all.extend(repeated.iter().map(|times| (*feature, Grouping::Values(times))));
                }
                Role::Text { categories, words } => {
                    all.extend(categories.iter().map(|categories| (*feature, Grouping::Values(categories))));
                    all.extend((!words.is_empty()).then_some((*feature, Grouping::Words(words))));
                }
            }
        }
        all
    }

    /// Returns the text features whose categories a profile need not count.
    pub(crate) fn text_features(&self) -> impl Iterator<Item = usize> {
        let is_text = |role: &Role| matches!(role, Role::Text { .. } | Role::TextIdentifier { .. });
        self.roles.iter().filter(move |(_, (_, role))| is_text(role)).map(|(feature, _)| *feature)
    }

    /// Returns `true` if a feature is free text.
    pub(crate) fn has_words(&self, feature: usize) -> bool {
        matches!(self.roles.get(&feature), Some((_, Role::Text { words, .. })) if !words.is_empty())
    }

    /// Returns `true` if models do not use a feature, because it identifies rows.
    pub(crate) fn is_left_out(&self, feature: usize) -> bool {
        matches!(
            self.roles.get(&feature),
            Some((_, Role::IntegerIdentifier | Role::TextIdentifier { has_missing: false }))
        )
    }

    /// Returns a warning about the identifiers, and a note about the free texts.
    pub(crate) fn notes(&self) -> Vec<Note> {
        let identifier = |message| Some(Note::warning("identifier-column", message));
        let note = |role: &Role| match role {
            Role::IntegerIdentifier => identifier(
                "left out as an identifier, because of its name and because nearly all values are distinct",
            )
            .map(|note| note.suggest("; to use it as a number, read it with", "type", Some("COLUMN=float"))),
            Role::TextIdentifier { has_missing: false } => {
                identifier("left out as an identifier, because nearly all values are distinct")
            }
            Role::TextIdentifier { has_missing: true } => identifier(
                "nearly all values are distinct, as in an identifier, so models use only whether a value is missing",
            ),
            Role::Text { words, .. } if !words.is_empty() => {
                Some(Note::info("text-column", "used as free text, through its words"))
            }
            Role::Date { .. } | Role::Text { .. } => None,
        };
        condense(self.roles.values().filter_map(|(name, role)| Some(note(role)?.in_column(name))))
    }
}
