//! The owners with whom a private resource is shared, as annotations `!@share=+READER` and `!@share=-READER`.
//!
//! This is a last-writer-wins element set (Shapiro et al. 2011, "A comprehensive study of Convergent and Commutative
//! Replicated Data Types"). A change overrides those that its node has seen, whatever the clocks say, and a removal wins ties.

use alloc::{format, string::String};

use super::Metadata;
use crate::record::Names;

const SHARE: &str = "!@share=";
const GRANT: &str = "!@share=+";

impl<'a> Metadata<'a> {
    /// The maximum number of [readers](Self::readers).
    pub const MAX_READERS: usize = 64;

    /// The maximum number of current and former readers.
    pub const MAX_KNOWN_READERS: usize = 1024;

    /// Returns the other owners that may read a private resource, in order. `*` stands for everyone.
    pub fn readers(self) -> impl Iterator<Item = &'a str> {
        let grants = self.with_prefix(GRANT);
        let current = grants.filter(move |(reader, at)| self.changed_at(reader, false) < Some(*at));
        current.map(|(reader, _)| reader)
    }

    /// Returns the name that adds or removes a [reader](Self::readers). It never creates or restarts a resource.
    pub fn share_name(reader: &str, is_granted: bool) -> String {
        format!("{SHARE}{}{reader}", if is_granted { '+' } else { '-' })
    }

    /// Returns the arguments of [`Self::share_name`].
    pub(crate) fn parse_share(name: &str) -> Option<(&str, bool)> {
        Some((name.strip_prefix(SHARE)?.get(1..)?, name.starts_with(GRANT)))
    }

    fn changed_at(self, reader: &str, is_granted: bool) -> Option<u64> {
        self.0.0.get(&Self::share_name(reader, is_granted)).copied()
    }
}

impl Names {
    /// Adds or removes a reader. Returns `false` if that would exceed a limit, which removing a reader never does.
    pub(crate) fn share(&mut self, reader: &str, is_granted: bool, time_ms: u64) -> bool {
        let metadata = self.metadata();
        let latest = metadata.changed_at(reader, true).max(metadata.changed_at(reader, false));
        let others = metadata.readers().filter(|other| *other != reader).count();
        if is_granted && others >= Metadata::MAX_READERS
            || latest.is_none() && metadata.with_prefix(GRANT).count() >= Metadata::MAX_KNOWN_READERS
        {
            return false;
        }
        // The removal of an unknown reader is stored too, because its grant may still be on its way. Every known reader has
        // a grant, by which it is counted.
        self.0.entry(Metadata::share_name(reader, true)).or_insert(0);
        let at = time_ms.max(latest.unwrap_or(0).saturating_add(1));
        self.0.insert(Metadata::share_name(reader, is_granted), at);
        true
    }
}
