//! Experiments, which group runs under a name.

use dml_core::{Digest, Scope};
use dml_net_protocol::{
    compile_once,
    problem::Problem,
    tracking::{ARTIFACT_SCHEME, Experiment, NewExperiment, Search},
    view::Page,
};
use dml_net_worker::{audit, streams::now_ms};

use super::{
    Tracking,
    change::{Change, Kind, Origin},
    filter::{Field, Group, Schema},
    limits::{MAX_NAME, MAX_VALUE, check_length, invalid, tag_changes},
    search::{Query, Value},
    session::{already_exists, found, missing},
    state::{Entity, State},
    views,
};
use crate::Requester;

const SCHEMA: Schema = Schema {
    numbers: &["creation_time", "last_update_time"],
    texts: &["name", "experiment_id"],
    aliases: &[],
    groups: &[Group::Tag],
    default_order: &[("creation_time", true), ("experiment_id", false)],
    default_results: 1000,
    max_results: 50_000,
};

#[compile_once]
impl Tracking<'_> {
    /// Creates an experiment, and returns its ID.
    pub async fn create_experiment(&self, user: &Requester, new: NewExperiment) -> Result<String, Problem> {
        let session = self.open(user, Scope::Write).await?;
        check_name(&new.name)?;
        check_length("artifact_location", &new.artifact_location, MAX_VALUE)?;
        let mut changes = tag_changes(new.tags)?;
        let id = session.log.read(|state| match named(state, &new.name) {
            Some(_) => Err(already_exists(Kind::Experiment, &new.name)),
            None => Ok(free_id(state, &new.name, new.experiment_id)),
        })?;
        let subject = Kind::Experiment.of(&id);
        session.admit(&subject).await?;
        audit::note("name", &new.name);
        let artifacts = match new.artifact_location.as_str() {
            "" => format!("{ARTIFACT_SCHEME}{id}"),
            location => location.into(),
        };
        let time = now_ms();
        let origin = Origin { time, artifacts, ..Origin::default() };
        changes.extend(Change::creation(origin));
        changes.extend([Change::Name(new.name), Change::UpdateTime(time)]);
        session.change(&subject, changes).await?;
        Ok(id)
    }

    /// Returns an experiment, even a deleted one.
    pub async fn experiment(&self, user: &Requester, id: &str) -> Result<Experiment, Problem> {
        let session = self.open(user, Scope::Read).await?;
        session.show(&Kind::Experiment.of(id), |state, entity| views::experiment(state, id, entity)).await
    }

    /// Returns the experiment of a name. One that is out of reach counts as missing, because creating it again joins it.
    pub async fn experiment_named(&self, user: &Requester, name: &str) -> Result<Experiment, Problem> {
        let session = self.open(user, Scope::Read).await?;
        let id = session.log.read(|state| named(state, name).map(|(id, _)| id.to_owned()));
        let id = id.ok_or_else(|| missing(&Kind::Experiment.of(name)))?;
        session.show(&Kind::Experiment.of(&id), |state, entity| views::experiment(state, &id, entity)).await
    }

    /// Gives an experiment another name.
    pub async fn rename_experiment(&self, user: &Requester, id: &str, name: String) -> Result<(), Problem> {
        let session = self.open(user, Scope::Write).await?;
        check_name(&name)?;
        let subject = Kind::Experiment.of(id);
        session.check_active(&subject).await?;
        if session.log.read(|state| named(state, &name).is_some_and(|(other, _)| other != id)) {
            return Err(already_exists(Kind::Experiment, &name));
        }
        session.change(&subject, vec![Change::Name(name), Change::UpdateTime(now_ms())]).await
    }

    /// Returns a page of the experiments that match.
    pub async fn search_experiments(
        &self,
        user: &Requester,
        search: Search,
    ) -> Result<Page<Experiment>, Problem> {
        let session = self.open_complete(user).await?;
        let query = Query::parse(&SCHEMA, &search)?;
        let run = move |state: &State| {
            let all = state.all(Kind::Experiment);
            let visible =
                all.filter(|(_, entity)| query.includes(state.is_deleted(Kind::Experiment, entity)));
            query.run(visible, value, found)
        };
        let view = |state: &State, id: &str| {
            Some(views::experiment(state, id, state.get(&Kind::Experiment.of(id))?))
        };
        session.show_page(session.log.scan(run).await?, view).await
    }
}

fn value<'a>((id, entity): (&'a str, &'a Entity), field: &Field) -> Value<'a> {
    match (field.group, field.key.as_str()) {
        (Group::Tag, key) => entity.tag(key).into(),
        (_, "name") => Value::Text(&entity.name.value),
        (_, "creation_time") => entity.origin().time.into(),
        (_, "last_update_time") => entity.update_time.into(),
        _ => Value::Text(id),
    }
}

fn check_name(name: &str) -> Result<(), Problem> {
    if name.trim().is_empty() {
        return Err(invalid("an experiment needs a name"));
    }
    check_length("the name of an experiment", name, MAX_NAME)
}

/// Returns the experiment of a name. A rename during a partition can give it to two, and then the older one counts.
fn named<'a>(state: &'a State, name: &str) -> Option<(&'a str, &'a Entity)> {
    let bearers = state.all(Kind::Experiment).filter(|(_, entity)| entity.name.value == name);
    bearers.min_by_key(|(_, entity)| entity.origin().time)
}

/// Returns the first unused ID among the imported one and those that follow from the name. Both sides of a partition thus
/// give one name the same ID, and their experiments merge.
fn free_id(state: &State, name: &str, imported: Option<String>) -> String {
    let imported = imported.filter(|id| id.parse::<u64>().is_ok_and(|number| number.to_string() == *id));
    let derived = (0_u32..).map(|attempt| {
        let digest = Digest::of_value(&(name, attempt));
        u64::from_str_radix(&digest.short(), 16)
            .expect("a short digest has 12 hexadecimal digits")
            .to_string()
    });
    let is_free = |id: &String| {
        let subject = Kind::Experiment.of(id);
        state.get(&subject).is_none() && state.known(&subject).is_none_or(|entity| !entity.is_purged)
    };
    imported.into_iter().chain(derived).find(is_free).expect("the IDs do not end")
}
