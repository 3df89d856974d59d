//! Deletion of resources.
//!
//! Identical content is one resource, whichever user of an owner created it. Deleting by name therefore removes only
//! that name if the resource has others.

use dml_core::{
    Scope,
    node::{Request, Response},
    record::RecordKind,
};
use dml_net_protocol::{compile_once, problem::Problem, view::RetainedResource};
use dml_net_worker::audit;

use crate::{
    Requester, Services,
    lookup::{db_request, fetch_family, fetch_record, resolve_id, without_owner},
};

#[compile_once]
impl Services {
    /// Deletes a dataset, training, study or prediction, or removes one of its names and returns what remains.
    pub async fn delete_record(
        &self,
        user: &Requester,
        kind: RecordKind,
        id_or_name: &str,
        name: Option<String>,
    ) -> Result<Option<RetainedResource>, Problem> {
        let cx = self.authorize(user, Scope::Write)?;
        let id = resolve_id(&cx, kind, id_or_name).await?;
        audit::note("id", id);
        let name = name.or_else(|| (!id.to_string().starts_with(id_or_name)).then(|| id_or_name.into()));
        let name = name.map(|name| without_owner(&name).to_owned());
        // A search of the audit trail by name must also find a deletion by ID.
        if name.is_none()
            && let Ok(record) = fetch_record(&cx, id).await
            && let Some(latest) = record.names.latest()
        {
            audit::note("name", latest);
        }
        let Response::Found(id) = db_request(&cx, Request::Delete { id, name }).await? else {
            return Ok(None);
        };
        let entries = fetch_family(&cx, id).await?;
        let name = entries.first().and_then(|entry| entry.record.names.latest_for(cx.own()));
        Ok(Some(RetainedResource { id, name }))
    }
}
