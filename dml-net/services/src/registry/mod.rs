//! Registered models, their versions, aliases and annotations.

mod baseline;
pub(crate) mod contract;
pub(crate) mod decision_rule;
mod import;
pub(crate) mod meaning;
pub(crate) mod registration;
mod validation_scores;
pub(crate) mod versions;

use dml_core::{
    Scope,
    ledger::{Alias, Item, Key, ListFilter, Namespace::Model, Operation},
};
use dml_net_protocol::{
    compile_once,
    problem::Problem,
    view::{
        AliasView, AnnotationChange, ModelVersionView, NameQuery, NamedVersion, NewAlias, Page,
        RegisteredModelView,
    },
};

use self::versions::version_view;
use crate::{
    Requester, Services,
    deployments::review::Followers,
    idempotency::IdempotencyKey,
    ledger::{UserLedger, bad_name},
};

/// Registers models, and manages their versions and aliases.
pub struct Registry<'a>(&'a Services);

impl Services {
    /// Returns the service for the model registry.
    pub fn registry(&self) -> Registry<'_> {
        Registry(self)
    }
}

#[compile_once]
impl Registry<'_> {
    /// Returns a page of registered models in name order.
    pub async fn list(
        &self,
        user: &Requester,
        query: &NameQuery,
    ) -> Result<Page<RegisteredModelView>, Problem> {
        let ledger = self.0.ledger(user, Scope::Read)?.stale_if(query.stale);
        let Page { items, next_cursor } = ledger.list(ListFilter::new(Model), query).await?;
        let items = items.into_iter().map(|item| model_view(item, ledger.own())).collect::<Result<_, _>>()?;
        Ok(Page { items, next_cursor })
    }

    /// Returns a model with its aliases and its newest version.
    pub async fn show(
        &self,
        user: &Requester,
        name: &str,
        stale: bool,
    ) -> Result<RegisteredModelView, Problem> {
        let ledger = self.0.ledger(user, Scope::Read)?.stale_if(stale);
        model_view(ledger.describe(&ledger.key(Model, name)?).await?, ledger.own())
    }

    /// Returns a page of a model's versions, newest first.
    pub async fn versions(
        &self,
        user: &Requester,
        name: &str,
        query: &NameQuery,
    ) -> Result<Page<ModelVersionView>, Problem> {
        let ledger = self.0.ledger(user, Scope::Read)?.stale_if(query.stale);
        let Page { items, next_cursor } = ledger.versions(&ledger.key(Model, name)?, query).await?;
        let items = items.iter().map(|item| version_view(item, ledger.own())).collect::<Result<_, _>>()?;
        Ok(Page { items, next_cursor })
    }

    /// Returns a version by number, by alias, or as `latest`.
    pub async fn version(
        &self,
        user: &Requester,
        name: &str,
        version: &str,
        stale: bool,
    ) -> Result<ModelVersionView, Problem> {
        let ledger = self.0.ledger(user, Scope::Read)?.stale_if(stale);
        let selector = version.parse().map_err(|error| bad_name(version, error))?;
        version_view(&ledger.get(ledger.key(Model, name)?, selector).await?, ledger.own())
    }

    /// Changes the description and tags of a model, or of one version.
    pub async fn annotate(
        &self,
        user: &Requester,
        name: &str,
        version: Option<u64>,
        idempotency: &IdempotencyKey,
        change: AnnotationChange,
    ) -> Result<(), Problem> {
        let ledger = self.0.ledger(user, Scope::Write)?;
        let AnnotationChange { description, tags, .. } = change;
        let operation = Operation::Annotate { version, description, tags };
        ledger.write(idempotency, &ledger.key(Model, name)?, operation).await.map(drop)
    }

    /// Permanently removes one version of a model, or all.
    pub async fn purge(
        &self,
        user: &Requester,
        name: &str,
        version: Option<u64>,
        idempotency: &IdempotencyKey,
    ) -> Result<(), Problem> {
        let ledger = self.0.ledger(user, Scope::Write)?;
        ledger.write(idempotency, &ledger.key(Model, name)?, Operation::Purge { version }).await.map(drop)
    }

    /// Returns a model's aliases, including removed ones.
    pub async fn aliases(
        &self,
        user: &Requester,
        name: &str,
        stale: bool,
    ) -> Result<Page<AliasView>, Problem> {
        let ledger = self.0.ledger(user, Scope::Read)?.stale_if(stale);
        let item = ledger.describe(&ledger.key(Model, name)?).await?;
        let aliases = item.header.aliases.into_iter();
        let items = aliases.map(|(alias, state)| alias_view(&ledger, &item.key, alias, state));
        Ok(Page { items: items.collect(), next_cursor: None })
    }

    /// Returns an alias with its history.
    pub async fn alias(
        &self,
        user: &Requester,
        name: &str,
        alias: String,
        stale: bool,
    ) -> Result<AliasView, Problem> {
        let ledger = self.0.ledger(user, Scope::Read)?.stale_if(stale);
        let mut item = ledger.describe(&ledger.key(Model, name)?).await?;
        let missing = || Problem::not_found(format!("'{name}' has no alias {alias:?}"));
        let state = item.header.aliases.remove(&alias).ok_or_else(missing)?;
        Ok(alias_view(&ledger, &item.key, alias, state))
    }

    /// Points an alias to a version.
    pub async fn set_alias(
        &self,
        user: &Requester,
        name: &str,
        alias: String,
        idempotency: &IdempotencyKey,
        change: NewAlias,
    ) -> Result<NamedVersion, Problem> {
        let ledger = self.0.ledger(user, Scope::Write)?;
        let NewAlias { version, expect, .. } = change;
        let operation = Operation::SetAlias { alias: alias.clone(), version: Some(version), expect };
        move_alias(&ledger, idempotency, name, &alias, operation).await
    }

    /// Removes an alias, and keeps its history.
    pub async fn remove_alias(
        &self,
        user: &Requester,
        name: &str,
        alias: String,
        idempotency: &IdempotencyKey,
    ) -> Result<(), Problem> {
        let ledger = self.0.ledger(user, Scope::Write)?;
        let operation = Operation::SetAlias { alias, version: None, expect: None };
        ledger.write(idempotency, &ledger.key(Model, name)?, operation).await.map(drop)
    }

    /// Moves an alias back to its previous version.
    pub async fn roll_back(
        &self,
        user: &Requester,
        name: &str,
        alias: String,
        idempotency: &IdempotencyKey,
    ) -> Result<NamedVersion, Problem> {
        let ledger = self.0.ledger(user, Scope::Write)?;
        move_alias(&ledger, idempotency, name, &alias, Operation::RollBack { alias: alias.clone() }).await
    }

    /// Grants or revokes another owner's read access.
    pub async fn share(
        &self,
        user: &Requester,
        name: &str,
        reader: String,
        is_granted: bool,
        idempotency: &IdempotencyKey,
    ) -> Result<(), Problem> {
        let ledger = self.0.ledger(user, Scope::Write)?;
        let share = Operation::Share { reader, is_granted };
        ledger.write(idempotency, &ledger.key(Model, name)?, share).await.map(drop)
    }
}

/// Moves an alias, and reports the effect on the deployments that follow it.
async fn move_alias(
    ledger: &UserLedger,
    idempotency: &IdempotencyKey,
    name: &str,
    alias: &str,
    operation: Operation,
) -> Result<NamedVersion, Problem> {
    let key = ledger.key(Model, name)?;
    let followers = Followers::of(ledger, &key, alias).await?;
    let is_rollback = matches!(operation, Operation::RollBack { .. });
    let mut moved = ledger.write(idempotency, &key, operation).await?;
    followers.review(ledger, &key, &mut moved, is_rollback).await?;
    Ok(moved)
}

fn alias_view(ledger: &UserLedger, key: &Key, alias: String, state: Alias) -> AliasView {
    let history = state.history.into_iter().rev().collect();
    AliasView { name: key.relative_to(ledger.own()), alias, version: state.version, history }
}

pub(crate) fn model_view(item: Item, own: &str) -> Result<RegisteredModelView, Problem> {
    Ok(RegisteredModelView {
        latest: version_view(&item, own)?,
        name: item.key.relative_to(own),
        owner: item.key.owner().into(),
        aliases: item.header.targets().map(|(alias, version)| (alias.into(), version)).collect(),
        description: item.header.annotations.description,
        tags: item.header.annotations.tags,
        readers: item.header.readers.into_iter().collect(),
    })
}
