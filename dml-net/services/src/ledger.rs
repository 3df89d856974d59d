//! A user's reads and writes of the ledger, with its rejections as API errors.

use dml_core::{
    Digest, ErrorCode, Note, Scope,
    ledger::{
        Actor, Command, InvalidInput, Item, Key, ListFilter, Listing, MAX_QUEUED_RUNS, MAX_QUOTAS, Namespace,
        Operation, Position, Query, Reference, Rejection, Selector, Stamp,
    },
};
use dml_net_protocol::{
    format::size,
    ledger::{Consistency, ReadRequest, ReadResponse},
    problem::Problem,
    view::{NameQuery, NamedVersion, Page, Paging},
};
use dml_net_worker::audit;

use crate::{
    Context, Requester, Services,
    idempotency::IdempotencyKey,
    lookup::unexpected_response,
    pagination::{bad_cursor, check_limit, parse_cursor},
    quotas::admission::admit_command,
};

/// The ledger as a user sees it.
pub(crate) struct UserLedger {
    pub(crate) cx: Context,
    actor: Actor,
    consistency: Consistency,
}

impl Services {
    /// Checks that `user` has `scope`, and returns the ledger as they see it.
    pub(super) fn ledger(&self, user: &Requester, scope: Scope) -> Result<UserLedger, Problem> {
        Ok(UserLedger::new(&self.authorize(user, scope)?, Consistency::Linearizable))
    }
}

impl UserLedger {
    pub(crate) fn new(cx: &Context, consistency: Consistency) -> Self {
        Self { cx: cx.clone(), actor: cx.user.actor.clone(), consistency }
    }

    /// Returns the owner, if only one, and the prefix that `query` selects among names that cannot be shared. Returns
    /// `None` if the user may not see them.
    pub(super) fn own_prefix(&self, query: &NameQuery) -> Option<(Option<String>, String)> {
        let prefix = query.prefix.as_deref().unwrap_or_default();
        let (owner, prefix) = match prefix.split_once(':') {
            Some((owner, prefix)) => (Some(owner), prefix),
            None => ((!query.all_owners || !self.is_admin()).then_some(self.own()), prefix),
        };
        (self.is_admin() || owner == Some(self.own())).then(|| (owner.map(Into::into), prefix.into()))
    }

    /// Makes reads stale if `stale` is set.
    pub(crate) fn stale_if(self, stale: bool) -> Self {
        if stale { Self { consistency: Consistency::Stale, ..self } } else { self }
    }

    /// Returns the user's owner.
    pub(crate) fn own(&self) -> &str {
        &self.actor.owner
    }

    pub(crate) fn is_admin(&self) -> bool {
        self.actor.is_admin
    }

    pub(crate) fn may_write(&self, key: &Key) -> bool {
        self.actor.may_write(key)
    }

    /// Parses `[OWNER:]NAME`.
    pub(crate) fn key(&self, namespace: Namespace, name: &str) -> Result<Key, Problem> {
        Key::parse(namespace, name, self.own()).map_err(|error| bad_name(name, error))
    }

    pub(crate) fn named(&self, key: &Key, version: u64) -> NamedVersion {
        NamedVersion {
            name: key.relative_to(self.own()),
            version,
            notes: Vec::new(),
            deployments: Vec::new(),
        }
    }

    /// Returns the version that `[OWNER:]NAME[@VERSION]` refers to.
    pub(crate) async fn resolve(&self, namespace: Namespace, text: &str) -> Result<Item, Problem> {
        let reference = Reference::parse(text).map_err(|error| bad_name(text, error))?;
        self.get(self.key(namespace, reference.name)?, reference.selector.unwrap_or_default()).await
    }

    pub(crate) async fn get(&self, key: Key, selector: Selector) -> Result<Item, Problem> {
        let version = selector.to_string();
        let listing = self.read(Query::Get { key: key.clone(), selector }).await?.listing;
        only_item(listing.map_err(|rejection| self.problem(rejection, &key, &version))?)
    }

    /// Returns a name's newest version, with the history of its aliases.
    pub(crate) async fn describe(&self, key: &Key) -> Result<Item, Problem> {
        only_item(self.read_name(key, Query::Describe { key: key.clone() }).await?)
    }

    /// Fails now if adding a version would, so that the client does not send its content in vain. Returns the stamp
    /// for that content, and the number of replicas that it needs.
    pub(crate) async fn check_append(&self, key: &Key, expect: Option<u64>) -> Result<(Stamp, u32), Problem> {
        let response = self.read(Query::CheckAppend { key: key.clone(), expect }).await?;
        let listing = response.listing.map_err(|rejection| self.problem(rejection, key, ""))?;
        Ok((listing.stamp, response.min_replicas))
    }

    /// Returns a page of a name's versions, newest first.
    pub(crate) async fn versions(&self, key: &Key, query: &NameQuery) -> Result<Page<Item>, Problem> {
        let before = parse_cursor(query.cursor.as_deref())?;
        let listing =
            self.read_name(key, Query::Versions { key: key.clone(), before, limit: limit(query)? }).await?;
        Ok(page(listing, |last| last.version.number.to_string()))
    }

    /// Returns a page of the names that `query` selects within `filter`.
    pub(crate) async fn list(
        &self,
        mut filter: ListFilter,
        query: &NameQuery,
    ) -> Result<Page<Item>, Problem> {
        let prefix = query.prefix.as_deref().unwrap_or_default();
        let (owner, prefix) =
            prefix.split_once(':').map_or((None, prefix), |(owner, prefix)| (Some(owner), prefix));
        filter.owner = owner.map(Into::into);
        filter.prefix = prefix.into();
        filter.deletions |= query.deleted;
        filter.unshared |= query.all_owners || owner.is_some();
        let after = query.cursor.as_deref().map(parse_position).transpose()?;
        let listing = self.read(Query::List { filter, after, limit: limit(query)? }).await?.listing;
        let listing = listing.map_err(|_| unexpected_response())?;
        Ok(page(listing, |last| format!("{}@{}", last.key, last.version.number)))
    }

    /// Returns all versions of a name, newest first.
    pub(crate) async fn all_versions(&self, key: &Key) -> Result<Vec<Item>, Problem> {
        all_pages(None, |query| async move { self.versions(key, &query).await }).await
    }

    /// Returns the newest version of each name of an owner.
    pub(crate) async fn all_names(&self, namespace: Namespace, owner: &str) -> Result<Vec<Item>, Problem> {
        let read = |query| async move { self.list(ListFilter::new(namespace), &query).await };
        all_pages(Some(format!("{owner}:")), read).await
    }

    async fn read_name(&self, key: &Key, query: Query) -> Result<Listing, Problem> {
        self.read(query).await?.listing.map_err(|rejection| self.problem(rejection, key, ""))
    }

    async fn read(&self, query: Query) -> Result<ReadResponse, Problem> {
        let request = ReadRequest { actor: self.actor.clone(), query, consistency: self.consistency };
        self.cx.worker.link.read_ledger(&request).await
    }

    /// Applies an operation once for each idempotency key, and returns the version that it created or selected.
    pub(crate) async fn write(
        &self,
        idempotency: &IdempotencyKey,
        key: &Key,
        operation: Operation,
    ) -> Result<NamedVersion, Problem> {
        // A repeated upload stores its content as a new record, so only the digest identifies the request.
        let request = if let Operation::Append { content, annotations, expect, .. } = &operation {
            Digest::of_value(&(content.digest, annotations, expect))
        } else {
            Digest::of_value(&operation)
        };
        self.write_for(idempotency, request, key, operation).await
    }

    /// Like [`Self::write`], for a request that could yield another operation when it is repeated.
    pub(crate) async fn write_for(
        &self,
        idempotency: &IdempotencyKey,
        request: Digest,
        key: &Key,
        operation: Operation,
    ) -> Result<NamedVersion, Problem> {
        self.write_noted(idempotency, request, key, operation, Vec::new()).await
    }

    /// Like [`Self::write_for`], and sets [`Command::notes`].
    pub(crate) async fn write_noted(
        &self,
        idempotency: &IdempotencyKey,
        request: Digest,
        key: &Key,
        operation: Operation,
        notes: Vec<Note>,
    ) -> Result<NamedVersion, Problem> {
        let id = idempotency.command_id(&(key, request));
        self.cx.idempotency.register(idempotency, &id)?;
        let subject = subject(&operation);
        let command = self.command(id, key, operation)?.with_notes(notes);
        let _reservation = admit_command(&self.cx, &command).await?;
        let outcome = self.cx.worker.link.write_ledger(&command).await;
        if key.namespace() == Namespace::Model {
            // Invalidate even on failure, because the write may still have taken effect.
            self.cx.cache.invalidate();
        }
        Ok(self.named(key, outcome?.map_err(|rejection| self.problem(rejection, key, &subject))?))
    }

    /// Returns the user's command, unless the operation has invalid arguments.
    pub(crate) fn command(&self, id: Digest, key: &Key, operation: Operation) -> Result<Command, Problem> {
        Command::new(id, self.actor.clone(), key.clone(), operation).map_err(bad_field)
    }

    /// Describes a rejection. `subject` is the version or alias that the request named.
    fn problem(&self, rejection: Rejection, key: &Key, subject: &str) -> Problem {
        let name = key.relative_to(self.own());
        let noun =
            if key.namespace() == Namespace::Model { "registered model" } else { key.namespace().name() };
        let command = key.namespace().name();
        if matches!(rejection, Rejection::NoName) && !self.may_write(key) {
            audit::conceal(&name);
        }
        let versions = format!("`dml {command} versions` lists them");
        match rejection {
            Rejection::NoName => Problem::not_found(format!("there is no {noun} '{name}'")),
            Rejection::NoVersion if key.namespace() == Namespace::Workflow => {
                Problem::not_found(format!("'{name}' no longer has this version: see `dml workflow show`"))
            }
            Rejection::NoVersion if !Namespace::VERSIONED.contains(&key.namespace()) => {
                Problem::not_found("the model's version has just been purged: deploy another")
            }
            Rejection::NoVersion if subject.parse::<u64>().is_ok() => {
                Problem::not_found(format!("'{name}' has no version {subject}: {versions}"))
            }
            Rejection::NoVersion => Problem::not_found(format!("'{name}' has no such version: {versions}")),
            Rejection::NoAlias => Problem::not_found(format!("'{name}' has no alias '{subject}'")),
            Rejection::Deleted(version) => Problem::not_found(format!(
                "'{name}' was deleted in version {version}: earlier versions remain, and {versions}"
            )),
            Rejection::ReadOnly => {
                let detail = format!("'{name}' is shared for reading only: only its owner can change it");
                Problem::of(ErrorCode::NotTheOwner, detail)
            }
            Rejection::Unexpected(actual) => {
                let state =
                    if actual == 0 { "does not exist".into() } else { format!("is at version {actual}") };
                let at = if subject.is_empty() { "" } else { "@" };
                let detail = format!(
                    "'{name}{at}{subject}' {state}, which is not what was expected: read it again, and retry"
                );
                Problem::of(ErrorCode::VersionConflict, detail)
            }
            Rejection::Aliased(version) => Problem::of(
                ErrorCode::InUse,
                format!("an alias points to '{name}@{version}': move or remove it first"),
            ),
            Rejection::NothingToRollBack if subject.is_empty() => Problem::of(
                ErrorCode::NothingToRollBack,
                format!("'{name}' has no earlier version to return to"),
            ),
            Rejection::NothingToRollBack => Problem::of(
                ErrorCode::NothingToRollBack,
                format!("'{name}@{subject}' has no earlier version to return to"),
            ),
            Rejection::NumberTaken => {
                let detail = format!(
                    "'{name}@{subject}' exists with other content: purge it, or restore into another cluster"
                );
                Problem::of(ErrorCode::VersionConflict, detail)
            }
            Rejection::TooMany if key.namespace() == Namespace::Quota => Problem::of(
                ErrorCode::BadField,
                format!("at most {MAX_QUOTAS} owners can have a quota: remove one"),
            ),
            Rejection::TooMany => bad_field(InvalidInput::TooMany),
            Rejection::QuotaExceeded(quota) => {
                let detail = format!(
                    "'{}' has reached its share of the ledger, which is {}: see `dml usage` and purge versions or \
                     remove tasks and workflows, or ask an administrator for a larger quota or --ledger-quota",
                    key.owner(),
                    size(quota)
                );
                Problem::of(ErrorCode::QuotaExceeded, detail)
            }
            Rejection::ContentExpired => Problem::of(
                ErrorCode::ContentExpired,
                "the content was stored too long ago to be named: send it again, and change any \
                 Idempotency-Key",
            ),
            Rejection::Deployed(version) => Problem::of(
                ErrorCode::InUse,
                format!(
                    "a deployment or an unfinished task uses '{name}@{version}': see `dml deployment ls`"
                ),
            ),
            Rejection::NotServing => Problem::of(
                ErrorCode::NothingServing,
                "the deployment has no serving version: deploy one, without a canary percentage",
            ),
            Rejection::AlreadyServing => Problem::of(
                ErrorCode::AlreadyServing,
                format!(
                    "this version already serves '{name}': choose another one as the canary or the shadow, or roll back"
                ),
            ),
            Rejection::RollingOut => Problem::of(
                ErrorCode::RolloutInProgress,
                format!("'{name}' is changing its serving version: wait for that, or roll it back"),
            ),
            Rejection::Unfinished if matches!(key.namespace(), Namespace::Task | Namespace::Run) => {
                Problem::of(ErrorCode::InUse, format!("the {noun} '{name}' has not ended: cancel it first"))
            }
            Rejection::Unfinished if key.namespace() == Namespace::Workflow => Problem::of(
                ErrorCode::InUse,
                format!(
                    "'{name}' has unfinished runs: wait for them or cancel them; `dml run ls` lists them"
                ),
            ),
            Rejection::Paused => Problem::of(
                ErrorCode::Paused,
                format!("'{name}' is paused: `dml workflow resume` turns its triggers on"),
            ),
            Rejection::QueueFull => Problem::of(
                ErrorCode::QueueFull,
                format!(
                    "a workflow may have at most {MAX_QUEUED_RUNS} queued runs: wait for some, or cancel them"
                ),
            ),
            Rejection::NothingToRetry => Problem::of(
                ErrorCode::NothingToRetry,
                format!("the run '{name}' has succeeded: start a new one"),
            ),
            Rejection::Unfinished => Problem::of(
                ErrorCode::InUse,
                format!(
                    "'{name}' has unfinished tasks: wait for them or cancel them; `dml task ls` lists them"
                ),
            ),
            _ => unexpected_response(),
        }
    }
}

/// Returns the version or alias to name in an operation's error.
fn subject(operation: &Operation) -> String {
    if let Operation::SetAlias { alias, .. } | Operation::RollBack { alias } = operation {
        alias.clone()
    } else if let Operation::Purge { version: Some(number) }
    | Operation::Annotate { version: Some(number), .. } = operation
    {
        number.to_string()
    } else if let Operation::Restore { version, .. } = operation {
        version.number.to_string()
    } else {
        String::new()
    }
}

pub(super) fn bad_name(text: &str, error: InvalidInput) -> Problem {
    let shown: String = text.chars().take(80).collect();
    Problem::of(ErrorCode::BadName, format!("{shown:?} is not valid: {error}"))
}

pub(crate) fn bad_field(error: InvalidInput) -> Problem {
    Problem::of(ErrorCode::BadField, error.to_string())
}

async fn all_pages<F: Future<Output = Result<Page<Item>, Problem>>>(
    prefix: Option<String>,
    read: impl Fn(NameQuery) -> F,
) -> Result<Vec<Item>, Problem> {
    let mut query = NameQuery { prefix, limit: Some(1000), ..NameQuery::default() };
    let mut items = Vec::new();
    loop {
        let page = read(query.clone()).await?;
        items.extend(page.items);
        query.cursor = page.next_cursor;
        if query.cursor.is_none() {
            return Ok(items);
        }
    }
}

fn only_item(listing: Listing) -> Result<Item, Problem> {
    listing.items.into_iter().next().ok_or_else(unexpected_response)
}

pub(crate) fn limit(query: &NameQuery) -> Result<usize, Problem> {
    check_limit(query.limit.unwrap_or(Paging::default().limit))
}

fn page(listing: Listing, cursor: impl Fn(&Item) -> String) -> Page<Item> {
    let next_cursor = listing.items.last().filter(|_| listing.has_more).map(cursor);
    Page { items: listing.items, next_cursor }
}

pub(super) fn parse_position(cursor: &str) -> Result<Position, Problem> {
    let (key, number) = cursor.rsplit_once('@').ok_or_else(bad_cursor)?;
    key.parse().ok().zip(number.parse().ok()).ok_or_else(bad_cursor)
}
