//! Reads of the ledger. They return only names that the actor may read.

use alloc::{string::String, vec, vec::Vec};
use core::ops::Bound;

use serde::{Deserialize, Serialize};

use super::{
    Ledger,
    command::{Actor, Rejection},
    content::Stamp,
    entry::{Entry, Header, Version},
    name::{Key, Namespace, Selector},
};

/// The estimated size above which a listing ends, whatever its limit.
const MAX_LISTING_BYTES: u64 = 1 << 20;

/// A read of the ledger.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Query {
    /// Get one version that has content.
    Get {
        /// The name.
        key: Key,
        /// The version.
        selector: Selector,
    },
    /// Get a name's newest version, even if it is a deletion, with the history of its aliases.
    Describe {
        /// The name.
        key: Key,
    },
    /// List a name's versions, newest first.
    Versions {
        /// The name.
        key: Key,
        /// The last version of the previous page.
        before: Option<u64>,
        /// The maximum number of versions.
        limit: usize,
    },
    /// List names in order of owner and name.
    List {
        /// The names and versions to include.
        filter: ListFilter,
        /// The last item of the previous page.
        after: Option<Position>,
        /// The maximum number of items.
        limit: usize,
    },
    /// Check that a version could be added now, before its content is stored. Returns no items.
    CheckAppend {
        /// The name.
        key: Key,
        /// The expected newest version.
        expect: Option<u64>,
    },
}

/// The selection of a [`Query::List`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ListFilter {
    /// The namespace.
    pub namespace: Namespace,
    /// The only owner to include. By default, names of all owners are.
    pub owner: Option<String>,
    /// The start of the names.
    pub prefix: String,
    /// Set to list every version in ascending order, instead of only the newest.
    pub all_versions: bool,
    /// Set to include versions that mark a deletion.
    pub deletions: bool,
    /// Set to include the history of aliases with each name's newest version.
    pub history: bool,
    /// Set to include, for an administrator, the names that other owners have not shared.
    pub unshared: bool,
}

impl ListFilter {
    /// Selects the newest version of each name that is not deleted.
    pub fn new(namespace: Namespace) -> Self {
        Self {
            namespace,
            owner: None,
            prefix: String::new(),
            all_versions: false,
            deletions: false,
            history: false,
            unshared: false,
        }
    }
}

/// A name and a version number, as a position in a listing.
pub type Position = (Key, u64);

/// A version with the state of its name.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(rename = "LedgerItem"))]
#[non_exhaustive]
pub struct Item {
    /// The name, as `NAMESPACE:OWNER:NAME`.
    #[cfg_attr(feature = "schema", schemars(with = "String"))]
    pub key: Key,
    /// The version.
    pub version: Version,
    /// Set if no later version exists.
    pub is_newest: bool,
    /// The name's aliases, annotations and readers. Of more than 64 aliases, an earlier version has only its own.
    pub header: Header,
}

/// The result of a [`Query`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Listing {
    /// The selected versions.
    pub items: Vec<Item>,
    /// Set if more items follow the last.
    pub has_more: bool,
    /// The stamp for new content.
    pub stamp: Stamp,
}

impl Ledger {
    /// Answers a query from this replica's state.
    pub fn read(&self, actor: &Actor, query: &Query) -> Result<Listing, Rejection> {
        let visible = |key: &Key| {
            let entry = self.entry(key)?;
            let is_visible = actor.is_admin || actor.is_reader(key, &entry.header);
            if is_visible { Ok(entry) } else { Err(Rejection::NoName) }
        };
        let complete = |items| Listing { items, has_more: false, stamp: self.data.stamp };
        let mut listing = match query {
            Query::Get { key, selector } => {
                let entry = visible(key)?;
                let is_alias = matches!(selector, Selector::Alias(_));
                let missing = if is_alias { Rejection::NoAlias } else { Rejection::NoVersion };
                let version = entry.select(selector).ok_or(missing)?;
                version.content.ok_or(Rejection::Deleted(version.number))?;
                complete(vec![item(key, entry, version, false)])
            }
            Query::Describe { key } => {
                let entry = visible(key)?;
                complete(
                    entry.versions.last().map(|newest| item(key, entry, newest, true)).into_iter().collect(),
                )
            }
            Query::Versions { key, before, limit } => {
                let entry = visible(key)?;
                let end =
                    entry.versions.partition_point(|version| before.is_none_or(|end| version.number < end));
                self.page(
                    entry.versions[..end].iter().rev().map(|version| item(key, entry, version, false)),
                    *limit,
                )
            }
            Query::List { filter, after, limit } => {
                self.page(self.list(actor, filter, after.as_ref()), *limit)
            }
            Query::CheckAppend { key, expect } => {
                self.check_write_access(actor, key)?;
                self.check_newest(key, *expect)?;
                complete(Vec::new())
            }
        };
        // A reader does not learn who the other readers are.
        for item in listing.items.iter_mut().filter(|item| !actor.may_write(&item.key)) {
            item.header.readers.clear();
        }
        Ok(listing)
    }

    fn page(&self, items: impl Iterator<Item = Item>, limit: usize) -> Listing {
        let mut listing = Listing { items: Vec::new(), has_more: false, stamp: self.data.stamp };
        let mut bytes = 0;
        for item in items {
            if listing.items.len() >= limit.max(1) || bytes > MAX_LISTING_BYTES {
                listing.has_more = true;
                break;
            }
            bytes += item.key.bytes() + item.version.bytes() + item.header.bytes();
            listing.items.push(item);
        }
        listing
    }

    fn list<'a>(
        &'a self,
        actor: &'a Actor,
        filter: &'a ListFilter,
        after: Option<&'a Position>,
    ) -> impl Iterator<Item = Item> + 'a {
        let is_listed = |(key, entry): &(&Key, &Entry)| {
            actor.is_reader(key, &entry.header) || actor.is_admin && filter.unshared
        };
        let entries = self.with_prefix(filter, after.map(|(key, _)| key)).filter(is_listed);
        entries.flat_map(move |(key, entry)| {
            let newest = entry.versions.len() - 1;
            let first = match after.filter(|(last, _)| last == key) {
                Some((_, last)) if filter.all_versions => {
                    entry.versions.partition_point(|version| version.number <= *last)
                }
                Some(_) => newest + 1,
                None if filter.all_versions => 0,
                None => newest,
            };
            let versions = entry.versions[first..].iter();
            let versions = versions.filter(|version| filter.deletions || version.content.is_some());
            versions.map(move |version| item(key, entry, version, filter.history))
        })
    }

    /// Returns the entries from `start` on that match the filter's owner and prefix. It seeks to the prefix within each
    /// owner's names instead of scanning them.
    fn with_prefix<'a>(
        &'a self,
        filter: &'a ListFilter,
        start: Option<&'a Key>,
    ) -> impl Iterator<Item = (&'a Key, &'a Entry)> + 'a {
        let entries = &self.data.entries;
        let bound = |owner: &str, name: &str| Key {
            namespace: filter.namespace,
            owner: owner.into(),
            name: name.into(),
        };
        let first_owner_from = move |owner: &str| {
            let (key, _) = entries.range(bound(owner, "")..).next()?;
            (key.namespace == filter.namespace).then_some(key.owner.as_str())
        };
        // No owner contains a NUL, so appending one gives the smallest string after an owner.
        let owners = core::iter::successors(first_owner_from(""), move |owner| {
            first_owner_from(&[owner, "\0"].concat())
        });
        let owners = owners.filter(|owner| filter.owner.as_deref().is_none_or(|only| only == *owner));
        owners.flat_map(move |owner| {
            let first = bound(owner, &filter.prefix);
            let first = start.filter(|start| **start > first).cloned().unwrap_or(first);
            entries.range((Bound::Included(first), Bound::Unbounded)).take_while(move |(key, _)| {
                key.namespace == filter.namespace
                    && key.owner == owner
                    && key.name.starts_with(&filter.prefix)
            })
        })
    }
}

fn item(key: &Key, entry: &Entry, version: &Version, history: bool) -> Item {
    let is_newest = entry.versions.last().is_some_and(|newest| newest.number == version.number);
    let header = match (is_newest, history) {
        (true, true) => entry.header.clone(),
        (true, false) => entry.header.without_history(),
        (false, _) => entry.header.for_version(version.number).without_history(),
    };
    Item { key: key.clone(), version: version.clone(), is_newest, header }
}
