//! The registry's names, as MLflow's clients see them.
//!
//! Those clients create a name before its first version. Until that arrives, the name is *pending* in the tracking log.

use std::collections::{BTreeMap, BTreeSet};

use dml_core::{
    Scope,
    ledger::{Annotations, Namespace},
};
use dml_net_protocol::{
    compile_once,
    problem::Problem,
    tracking::{ModelAlias, ModelVersion, Pair, RegisteredModel, Registration, Search},
    view::{AnnotationChange, Page, RegisteredModelView},
};
use dml_net_worker::{audit, streams::now_ms};

use super::{
    Tracking,
    change::{Change, Kind, Origin},
    filter::{Field, Group, Schema},
    model_versions::{canonical_stage, check_tags, tag_value, version_view},
    search::{Query, Value},
    session::{Session, already_exists, missing},
    state::{Entity, State},
};
use crate::{Requester, idempotency::IdempotencyKey, ledger::bad_field, registry::model_view};

const SCHEMA: Schema = Schema {
    numbers: &["last_updated_timestamp"],
    texts: &["name"],
    aliases: &[("timestamp", "last_updated_timestamp")],
    groups: &[Group::Tag],
    default_order: &[("name", false)],
    default_results: 100,
    max_results: 1000,
};

#[compile_once]
impl Tracking<'_> {
    /// Creates a registered model without versions.
    pub async fn create_registered_model(
        &self,
        user: &Requester,
        new: Registration,
    ) -> Result<RegisteredModel, Problem> {
        let session = self.open(user, Scope::Write).await?;
        audit::note("name", &new.name);
        check_tags(&new.tags)?;
        let annotations =
            Annotations::new(new.description, new.tags.into_iter().map(|tag| (tag.key, tag.value)).collect());
        annotations.check().map_err(bad_field)?;
        match self.pending_name(&session, &new.name).await {
            Ok(_) => return Err(already_exists(Kind::Name, &new.name)),
            Err(problem) if problem.status == 404 && !new.name.contains(':') => {}
            Err(problem) => return Err(problem),
        }
        session.admit(&Kind::Name.of(&new.name)).await?;
        set_pending(&session, &new.name, Some(annotations)).await?;
        self.registered_model(user, &new.name).await
    }

    /// Returns the annotations of a pending name, or `None` if the name has versions.
    pub(super) async fn pending_name(
        &self,
        session: &Session,
        name: &str,
    ) -> Result<Option<Annotations>, Problem> {
        match self.0.registry().show(&session.cx.user, name, false).await {
            Err(problem) if problem.status == 404 => {
                let found = session.log.read(|state| pending(state, name).map(annotations));
                found.map(Some).ok_or_else(|| missing(&Kind::Name.of(name)))
            }
            result => result.map(|_| None),
        }
    }

    /// Moves a pending name to the registry, which has just got its first version.
    pub(super) async fn adopt_name(
        &self,
        session: &Session,
        name: &str,
        annotations: Annotations,
    ) -> Result<(), Problem> {
        if !annotations.is_empty() {
            let tags = annotations.tags.into_iter().map(|(key, value)| (key, Some(value))).collect();
            let change = AnnotationChange { description: Some(annotations.description), tags };
            self.0
                .registry()
                .annotate(&session.cx.user, name, None, &IdempotencyKey::default(), change)
                .await?;
        }
        set_pending(session, name, None).await
    }

    /// Returns a registered model, with the newest version in each stage.
    pub async fn registered_model(&self, user: &Requester, name: &str) -> Result<RegisteredModel, Problem> {
        match self.0.registry().show(user, name, false).await {
            Ok(view) => self.with_versions(user, registered_view(view)).await,
            Err(problem) if problem.status == 404 => {
                let session = self.open(user, Scope::Read).await?;
                let found =
                    session.log.read(|state| pending(state, name).map(|entity| pending_view(name, entity)));
                found.ok_or(problem)
            }
            Err(problem) => Err(problem),
        }
    }

    /// Replaces the latest version of a view by those of all stages, and finds the time of the first.
    async fn with_versions(
        &self,
        user: &Requester,
        mut model: RegisteredModel,
    ) -> Result<RegisteredModel, Problem> {
        if model.latest_versions.is_empty() {
            return Ok(model);
        }
        let mut by_stage = BTreeMap::new();
        for version in self.all_versions(user, &model.name).await?.into_iter().map(version_view) {
            model.creation_timestamp = model.creation_timestamp.min(version.creation_timestamp);
            by_stage.entry(version.current_stage.clone()).or_insert(version);
        }
        Ok(RegisteredModel { latest_versions: by_stage.into_values().collect(), ..model })
    }

    /// Returns the newest version in each of some stages, or of all.
    pub async fn latest_versions(
        &self,
        user: &Requester,
        name: &str,
        stages: &[String],
    ) -> Result<Vec<ModelVersion>, Problem> {
        let mut versions = self.registered_model(user, name).await?.latest_versions;
        let stages = stages.iter().map(|stage| canonical_stage(stage)).collect::<Result<Vec<_>, _>>()?;
        versions.retain(|version| stages.is_empty() || stages.contains(&version.current_stage.as_str()));
        Ok(versions)
    }

    /// Changes the description or the tags of a registered model, or of one version.
    pub async fn annotate(
        &self,
        user: &Requester,
        name: &str,
        version: Option<u64>,
        change: AnnotationChange,
    ) -> Result<(), Problem> {
        let session = self.open(user, Scope::Write).await?;
        audit::note("name", name);
        check_tags(&Vec::from_iter(
            change.tags.iter().map(|(key, value)| Pair::new(key, value.as_deref().unwrap_or(""))),
        ))?;
        match self.pending_name(&session, name).await? {
            Some(mut annotations) if version.is_none() => {
                annotations.apply(change.description.as_deref(), &change.tags);
                annotations.check().map_err(bad_field)?;
                set_pending(&session, name, Some(annotations)).await
            }
            Some(_) | None => {
                self.0.registry().annotate(user, name, version, &IdempotencyKey::default(), change).await
            }
        }
    }

    /// Permanently removes a registered model, or one version. Without its last version, a name is pending again.
    pub async fn delete_registered(
        &self,
        user: &Requester,
        name: &str,
        version: Option<u64>,
    ) -> Result<(), Problem> {
        let session = self.open(user, Scope::Write).await?;
        audit::note("name", name);
        if self.pending_name(&session, name).await?.is_some() && version.is_none() {
            return set_pending(&session, name, None).await;
        }
        let registry = self.0.registry();
        let model = registry.show(user, name, false).await?;
        self.purge_versions(user, name, version).await?;
        let is_emptied = version.is_some()
            && registry.show(user, name, false).await.is_err_and(|problem| problem.status == 404);
        if is_emptied && !model.name.contains(':') {
            set_pending(&session, name, Some(Annotations::new(model.description, model.tags))).await?;
        }
        Ok(())
    }

    /// Returns a page of the owner's registered models that match.
    pub async fn search_registered_models(
        &self,
        user: &Requester,
        search: Search,
    ) -> Result<Page<RegisteredModel>, Problem> {
        let session = self.open(user, Scope::Read).await?;
        let query = Query::parse(&SCHEMA, &search)?;
        let mut models = Vec::from_iter(self.all_models(user).await?.into_iter().map(registered_view));
        let registered = BTreeSet::from_iter(models.iter().map(|model| model.name.clone()));
        session.log.read(|state| {
            let names = state
                .all(Kind::Name)
                .filter(|(name, _)| !registered.contains(*name) && pending(state, name).is_some());
            models.extend(names.map(|(name, entity)| pending_view(name, entity)));
        });
        let Page { items: found, next_cursor } = query.run(models.iter(), value, RegisteredModel::clone);
        let mut items = Vec::new();
        for model in found {
            items.push(self.with_versions(user, model).await?);
        }
        Ok(Page { items, next_cursor })
    }

    /// Returns the owner's names in the registry.
    pub(super) async fn all_models(&self, user: &Requester) -> Result<Vec<RegisteredModelView>, Problem> {
        let ledger = self.0.ledger(user, Scope::Read)?;
        let items = ledger.all_names(Namespace::Model, ledger.own()).await?;
        items.into_iter().map(|item| model_view(item, ledger.own())).collect()
    }
}

fn pending<'a>(state: &'a State, name: &str) -> Option<&'a Entity> {
    state.get(&Kind::Name.of(name)).filter(|entity| !state.is_deleted(Kind::Name, entity))
}

fn annotations(entity: &Entity) -> Annotations {
    let tags = entity.tags().into_iter().map(|tag| (tag.key, tag.value));
    Annotations::new(entity.description.value.clone(), tags.collect())
}

/// Makes a name pending with exactly these annotations, or ends that.
async fn set_pending(session: &Session, name: &str, annotations: Option<Annotations>) -> Result<(), Problem> {
    let subject = Kind::Name.of(name);
    let time = now_ms();
    let Some(Annotations { description, tags, .. }) = annotations else {
        return session.change(&subject, vec![Change::DeletionTime(Some(time))]).await;
    };
    let origin = Origin { time, ..Origin::default() };
    let mut changes = Vec::from(Change::creation(origin));
    changes.extend([Change::UpdateTime(time), Change::Description(description)]);
    let earlier = session.view(&subject, |_, entity| entity.tags()).into_iter();
    changes.extend(earlier.filter(|tag| !tags.contains_key(&tag.key)).map(|tag| Change::Tag(tag.key, None)));
    changes.extend(tags.into_iter().map(|(key, value)| Change::Tag(key, Some(value))));
    session.change(&subject, changes).await
}

fn pending_view(name: &str, entity: &Entity) -> RegisteredModel {
    RegisteredModel {
        name: name.into(),
        creation_timestamp: entity.origin().time,
        last_updated_timestamp: entity.update_time,
        description: entity.description.value.clone(),
        latest_versions: Vec::new(),
        tags: entity.tags(),
        aliases: Vec::new(),
    }
}

fn registered_view(view: RegisteredModelView) -> RegisteredModel {
    let aliases =
        view.aliases.into_iter().map(|(alias, version)| ModelAlias { alias, version: version.to_string() });
    RegisteredModel {
        name: view.name,
        creation_timestamp: view.latest.created_ms as i64,
        last_updated_timestamp: view.latest.created_ms as i64,
        description: view.description,
        latest_versions: vec![version_view(view.latest)],
        tags: view.tags.into_iter().map(|(key, value)| Pair { key, value }).collect(),
        aliases: aliases.collect(),
    }
}

fn value<'a>(model: &'a RegisteredModel, field: &Field) -> Value<'a> {
    match (field.group, field.key.as_str()) {
        (Group::Tag, key) => tag_value(&model.tags, key),
        (_, "name") => Value::Text(&model.name),
        _ => model.last_updated_timestamp.into(),
    }
}
