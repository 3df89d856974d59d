//! `/v1/registry`: registered models, their versions, aliases and annotations.

pub(crate) mod baseline;
pub(crate) mod registration;
pub(crate) mod versions;

use axum::http::{Method, StatusCode};
use dml_core::ledger::{Alias, Item, Key, ListFilter, Namespace::Model, Operation};
use dml_net_protocol::{
    json::{Json, JsonBody},
    literal,
    problem::Problem,
    view::{
        AliasView, AnnotationChange, ModelVersionView, NameQuery, NamedVersion, NewAlias, Page,
        RegisteredModelView,
    },
};
use serde::Deserialize;

use self::versions::version_view;
use super::ledger::{UserLedger, bad_name};
use crate::api::{
    extract::{Idempotent, NoParameters, PathParams, QueryParams},
    responses::PageResponse,
};

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Freshness {
    #[serde(default)]
    stale: bool,
}

/// The path of a name, or of one of its versions.
#[derive(Deserialize)]
pub(crate) struct Target {
    name: String,
    version: Option<u64>,
}

fn model_view(item: Item, own: &str) -> Result<RegisteredModelView, Problem> {
    Ok(literal!(RegisteredModelView {
        latest: version_view(&item, own)?,
        name: item.key.relative_to(own),
        owner: item.key.owner().into(),
        aliases: item.header.targets().map(|(alias, version)| (alias.into(), version)).collect(),
        description: item.header.annotations.description,
        tags: item.header.annotations.tags,
        readers: item.header.readers.into_iter().collect(),
    }))
}

pub(crate) async fn list(
    ledger: UserLedger,
    QueryParams(query): QueryParams<NameQuery>,
) -> Result<PageResponse<RegisteredModelView>, Problem> {
    let ledger = ledger.stale_if(query.stale);
    let Page { items, next_cursor } = ledger.list(ListFilter::new(Model), &query).await?;
    let items = items.into_iter().map(|item| model_view(item, ledger.own())).collect::<Result<_, _>>()?;
    Ok(PageResponse::of_names(Page { items, next_cursor }, query))
}

pub(crate) async fn show(
    ledger: UserLedger,
    PathParams(name): PathParams<String>,
    QueryParams(Freshness { stale }): QueryParams<Freshness>,
) -> Result<Json<RegisteredModelView>, Problem> {
    let ledger = ledger.stale_if(stale);
    model_view(ledger.describe(&ledger.key(Model, &name)?).await?, ledger.own()).map(Json)
}

pub(crate) async fn versions(
    ledger: UserLedger,
    PathParams(name): PathParams<String>,
    QueryParams(query): QueryParams<NameQuery>,
) -> Result<PageResponse<ModelVersionView>, Problem> {
    let ledger = ledger.stale_if(query.stale);
    let Page { items, next_cursor } = ledger.versions(&ledger.key(Model, &name)?, &query).await?;
    let items = items.iter().map(|item| version_view(item, ledger.own())).collect::<Result<_, _>>()?;
    Ok(PageResponse::of_names(Page { items, next_cursor }, query))
}

/// Returns a version by number, by alias, or as `latest`.
pub(crate) async fn version(
    ledger: UserLedger,
    PathParams((name, version)): PathParams<(String, String)>,
    QueryParams(Freshness { stale }): QueryParams<Freshness>,
) -> Result<Json<ModelVersionView>, Problem> {
    let ledger = ledger.stale_if(stale);
    let selector = version.parse().map_err(|error| bad_name(&version, error))?;
    version_view(&ledger.get(ledger.key(Model, &name)?, selector).await?, ledger.own()).map(Json)
}

pub(crate) async fn annotate(
    ledger: UserLedger,
    PathParams(Target { name, version }): PathParams<Target>,
    _: QueryParams<NoParameters>,
    Idempotent(idempotency): Idempotent,
    JsonBody(AnnotationChange { description, tags, .. }): JsonBody<AnnotationChange>,
) -> Result<StatusCode, Problem> {
    ledger
        .write(&idempotency, &ledger.key(Model, &name)?, Operation::Annotate { version, description, tags })
        .await?;
    Ok(StatusCode::NO_CONTENT)
}

pub(crate) async fn purge(
    ledger: UserLedger,
    PathParams(Target { name, version }): PathParams<Target>,
    _: QueryParams<NoParameters>,
    Idempotent(idempotency): Idempotent,
) -> Result<StatusCode, Problem> {
    ledger.write(&idempotency, &ledger.key(Model, &name)?, Operation::Purge { version }).await?;
    Ok(StatusCode::NO_CONTENT)
}

fn alias_view(ledger: &UserLedger, key: &Key, alias: String, state: Alias) -> AliasView {
    let history = state.history.into_iter().rev().collect();
    literal!(AliasView { name: key.relative_to(ledger.own()), alias, version: state.version, history })
}

pub(crate) async fn aliases(
    ledger: UserLedger,
    PathParams(name): PathParams<String>,
    QueryParams(Freshness { stale }): QueryParams<Freshness>,
) -> Result<Json<Page<AliasView>>, Problem> {
    let ledger = ledger.stale_if(stale);
    let item = ledger.describe(&ledger.key(Model, &name)?).await?;
    let items =
        item.header.aliases.into_iter().map(|(alias, state)| alias_view(&ledger, &item.key, alias, state));
    Ok(Json(Page { items: items.collect(), next_cursor: None }))
}

pub(crate) async fn alias(
    ledger: UserLedger,
    PathParams((name, alias)): PathParams<(String, String)>,
    QueryParams(Freshness { stale }): QueryParams<Freshness>,
) -> Result<Json<AliasView>, Problem> {
    let ledger = ledger.stale_if(stale);
    let mut item = ledger.describe(&ledger.key(Model, &name)?).await?;
    let missing = || Problem::not_found(format!("'{name}' has no alias {alias:?}"));
    let state = item.header.aliases.remove(&alias).ok_or_else(missing)?;
    Ok(Json(alias_view(&ledger, &item.key, alias, state)))
}

pub(crate) async fn set_alias(
    ledger: UserLedger,
    PathParams((name, alias)): PathParams<(String, String)>,
    _: QueryParams<NoParameters>,
    Idempotent(idempotency): Idempotent,
    JsonBody(NewAlias { version, expect, .. }): JsonBody<NewAlias>,
) -> Result<Json<NamedVersion>, Problem> {
    let operation = Operation::SetAlias { alias, version: Some(version), expect };
    ledger.write(&idempotency, &ledger.key(Model, &name)?, operation).await.map(Json)
}

pub(crate) async fn remove_alias(
    ledger: UserLedger,
    PathParams((name, alias)): PathParams<(String, String)>,
    _: QueryParams<NoParameters>,
    Idempotent(idempotency): Idempotent,
) -> Result<StatusCode, Problem> {
    let operation = Operation::SetAlias { alias, version: None, expect: None };
    ledger.write(&idempotency, &ledger.key(Model, &name)?, operation).await?;
    Ok(StatusCode::NO_CONTENT)
}

pub(crate) async fn roll_back(
    ledger: UserLedger,
    PathParams((name, alias)): PathParams<(String, String)>,
    _: QueryParams<NoParameters>,
    Idempotent(idempotency): Idempotent,
) -> Result<Json<NamedVersion>, Problem> {
    ledger.write(&idempotency, &ledger.key(Model, &name)?, Operation::RollBack { alias }).await.map(Json)
}

/// Grants read access for PUT, and revokes it for DELETE.
pub(crate) async fn share(
    ledger: UserLedger,
    method: Method,
    PathParams((name, reader)): PathParams<(String, String)>,
    _: QueryParams<NoParameters>,
    Idempotent(idempotency): Idempotent,
) -> Result<StatusCode, Problem> {
    let share = Operation::Share { reader, is_granted: method == Method::PUT };
    ledger.write(&idempotency, &ledger.key(Model, &name)?, share).await?;
    Ok(StatusCode::NO_CONTENT)
}
