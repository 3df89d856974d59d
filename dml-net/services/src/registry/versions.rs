//! Registered versions as API views, and their lookup for predictions.

use dml_core::{
    Digest,
    ledger::{Item, Namespace, Reference},
};
use dml_net_protocol::{
    ledger::Consistency,
    problem::Problem,
    view::{Lineage, ModelVersionView},
};

use super::decision_rule::DecisionRule;
use crate::{Context, content::ContentReader, ledger::UserLedger, lookup::unexpected_response};

/// Describes a registered version to the owner `own`.
pub(crate) fn version_view(item: &Item, own: &str) -> Result<ModelVersionView, Problem> {
    let version = &item.version;
    let content = version.content.ok_or_else(unexpected_response)?;
    let aliases = item.header.targets().filter(|(_, target)| *target == version.number);
    let mut lineage: Lineage = serde_json::from_str(&version.details).map_err(|_| unexpected_response())?;
    // The source is a name that its owner may not have shared.
    lineage.source = lineage.source.filter(|_| item.key.owner() == own);
    Ok(ModelVersionView {
        name: item.key.relative_to(own),
        version: version.number,
        aliases: aliases.map(|(alias, _)| alias.into()).collect(),
        description: version.annotations.description.clone(),
        tags: version.annotations.tags.clone(),
        author: version.author.clone(),
        created_ms: version.created_ms,
        bytes: content.bytes,
        digest: content.digest,
        lineage,
        rule: DecisionRule::stored(item).and_then(DecisionRule::into_view),
    })
}

/// Returns the version that `NAME@VERSION-or-ALIAS` refers to, and the blob that stands for its model.
pub(crate) async fn find(
    cx: &Context,
    reference: &str,
    consistency: Consistency,
) -> Result<(ModelVersionView, Digest), Problem> {
    let ledger = UserLedger::new(cx, consistency);
    let item = ledger.resolve(Namespace::Model, reference).await?;
    Ok((version_view(&item, ledger.own())?, ContentReader::open(cx, &item).await?.model_blob()?))
}

/// Returns `true` if the registry has the name in `NAME[@VERSION-or-ALIAS]`, whether or not it has that version.
pub(crate) async fn has_name(cx: &Context, reference: &str, consistency: Consistency) -> bool {
    let describe = async {
        let ledger = UserLedger::new(cx, consistency);
        let key = ledger.key(Namespace::Model, Reference::parse(reference).ok()?.name).ok()?;
        ledger.describe(&key).await.ok()
    };
    describe.await.is_some()
}
