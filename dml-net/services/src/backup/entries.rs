//! The export and restoration of single versions of files and registered models.

use dml_core::{
    ErrorCode, Scope,
    ledger::{ContentRef, Key, ListFilter, Namespace, Operation},
};
use dml_net_protocol::{
    compile_once,
    problem::Problem,
    view::{BackupItem, NameQuery, NamedVersion, Page},
};

use super::Backup;
use crate::{
    Requester,
    content::{ContentUpload, ContentWriter},
    idempotency::IdempotencyKey,
    ledger::parse_position,
    registry::versions::version_view,
};

#[compile_once]
impl Backup<'_> {
    /// Lists every version of the user's own names, or of all names for an administrator.
    pub async fn entries(&self, user: &Requester, query: &NameQuery) -> Result<Page<BackupItem>, Problem> {
        let ledger = self.0.ledger(user, Scope::Read)?.stale_if(query.stale);
        let after = query.cursor.as_deref().map(parse_position).transpose()?;
        let mut page = Page { items: Vec::new(), next_cursor: None };
        // Keys sort by namespace first, so one cursor serves all namespaces.
        for namespace in Namespace::VERSIONED
            .iter()
            .filter(|namespace| after.as_ref().is_none_or(|(key, _)| key.namespace() <= **namespace))
        {
            let mut filter = ListFilter::new(*namespace);
            filter.all_versions = true;
            filter.deletions = true;
            filter.history = true;
            filter.unshared = true;
            page = ledger.list(filter, query).await?;
            if let Some(last) = page.items.last() {
                let is_final = page.next_cursor.is_none() && Some(namespace) == Namespace::VERSIONED.last();
                page.next_cursor = (!is_final).then(|| format!("{}@{}", last.key, last.version.number));
                break;
            }
        }
        page.items.retain(|item| ledger.may_write(&item.key));
        Ok(page)
    }

    /// Stores the content of a version that is about to be restored.
    pub async fn store_content(
        &self,
        user: &Requester,
        key: Key,
        content: ContentUpload,
    ) -> Result<ContentRef, Problem> {
        let ledger = self.0.ledger(user, Scope::Admin)?;
        let writer = ContentWriter::open(&ledger, &key, None).await?;
        let (content, _) = writer.replicate(writer.receive(content).await?).await?;
        Ok(content)
    }

    /// Restores a version whose content [`Self::store_content`] has returned.
    pub async fn restore_entry(
        &self,
        user: &Requester,
        idempotency: &IdempotencyKey,
        item: BackupItem,
    ) -> Result<NamedVersion, Problem> {
        let ledger = self.0.ledger(user, Scope::Admin)?;
        if item.key.namespace() == Namespace::Model && version_view(&item, ledger.own()).is_err() {
            let detail = "a version of a model needs content, and its lineage as details";
            return Err(Problem::of(ErrorCode::BadField, detail));
        }
        let operation = Operation::Restore { version: item.version, header: item.header };
        ledger.write(idempotency, &item.key, operation).await
    }
}
