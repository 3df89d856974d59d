//! The description and tags of any resource, whether a record or the ledger holds them.

use dml_core::{
    Digest, ErrorCode, RecordKind, Scope,
    ledger::{Key, Namespace, Operation},
};
use dml_net_protocol::{
    compile_once,
    problem::Problem,
    view::{AnnotationChange, Annotations, Collection},
};

use crate::{
    Context, Requester, Services,
    deployments::status::{self, own_key},
    idempotency::IdempotencyKey,
    ledger::UserLedger,
    lookup::{annotate, check_writable, fetch_record, resolve_id},
    models::model_resolution,
    record_annotations, workflows,
};

/// The place where a resource's annotations are stored.
enum Location {
    Record(Digest),
    Ledger(Key),
}

async fn locate(ledger: &UserLedger, collection: Collection, id: &str) -> Result<Location, Problem> {
    let cx = &ledger.cx;
    Ok(match collection {
        Collection::Datasets => Location::Record(resolve_id(cx, RecordKind::Dataset, id).await?),
        Collection::Trainings => Location::Record(resolve_id(cx, RecordKind::Training, id).await?),
        Collection::Studies => Location::Record(resolve_id(cx, RecordKind::Study, id).await?),
        Collection::Predictions => Location::Record(resolve_id(cx, RecordKind::Prediction, id).await?),
        Collection::Models => {
            let model = model_resolution::resolve(cx, id).await?;
            if let Some(version) = model.version() {
                let detail =
                    format!("'{version}' is a registered version: use /v1/registry/NAME/versions/NUMBER");
                return Err(Problem::of(ErrorCode::BadField, detail));
            }
            Location::Record(model.id)
        }
        Collection::Files => Location::Ledger(ledger.key(Namespace::File, id)?),
        Collection::Registry => Location::Ledger(ledger.key(Namespace::Model, id)?),
        Collection::Deployments => Location::Ledger(own_key(ledger, Namespace::Deployment, id)?),
        Collection::Tasks => Location::Ledger(own_key(ledger, Namespace::Task, id)?),
        Collection::Workflows => Location::Ledger(own_key(ledger, Namespace::Workflow, id)?),
        _ => return Err(Problem::not_found("there is no such route")),
    })
}

/// Shows and changes descriptions and tags.
pub struct Annotator<'a>(&'a Services);

impl Services {
    /// Returns the service for annotations.
    pub fn annotations(&self) -> Annotator<'_> {
        Annotator(self)
    }
}

#[compile_once]
impl Annotator<'_> {
    /// Returns a resource's description and tags.
    pub async fn show(
        &self,
        user: &Requester,
        collection: Collection,
        id: &str,
    ) -> Result<Annotations, Problem> {
        let ledger = self.0.ledger(user, Scope::Read)?;
        let annotations = match locate(&ledger, collection, id).await? {
            Location::Record(id) => record_annotations::current(&fetch_record(&ledger.cx, id).await?.names),
            Location::Ledger(key) if key.namespace() == Namespace::Deployment => {
                status::deployment(&ledger, &key, false).await?.deployment.annotations
            }
            Location::Ledger(key) if key.namespace() == Namespace::Task => {
                status::task(&ledger, &key, false).await?.task.annotations
            }
            Location::Ledger(key) if key.namespace() == Namespace::Workflow => {
                workflows::query::workflow(&ledger, &key, false).await?.annotations
            }
            Location::Ledger(key) => ledger.describe(&key).await?.header.annotations,
        };
        Ok(annotations)
    }

    /// Changes a resource's description and tags.
    pub async fn change(
        &self,
        user: &Requester,
        collection: Collection,
        id: &str,
        idempotency: &IdempotencyKey,
        change: AnnotationChange,
    ) -> Result<(), Problem> {
        let ledger = self.0.ledger(user, Scope::Write)?;
        match locate(&ledger, collection, id).await? {
            Location::Record(id) => edit_record(&ledger.cx, id, change).await?,
            Location::Ledger(key) => {
                let AnnotationChange { description, tags, .. } = change;
                let operation = Operation::Annotate { version: None, description, tags };
                ledger.write(idempotency, &key, operation).await?;
            }
        }
        Ok(())
    }
}

async fn edit_record(cx: &Context, id: Digest, change: AnnotationChange) -> Result<(), Problem> {
    check_writable(cx, id).await?;
    let names = fetch_record(cx, id).await?.names;
    if let Some(edit) = record_annotations::next_edit(&names, change)? {
        annotate(cx, id, edit).await?;
    }
    Ok(())
}
