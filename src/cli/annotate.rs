//! `dml annotate`: shows and changes the description and tags of any resource.

use dml_net::view::{Annotations, Collection};

use crate::cli::{
    args::{AnnotateArgs, ResourceType},
    connect::Session,
    console::Console,
    error::CliError,
    features, registry, task,
};

pub(crate) async fn run(session: &Session<'_>, options: AnnotateArgs) -> Result<(), CliError> {
    let client = &session.client;
    let AnnotateArgs { resource, name, edit } = options;
    let change = edit.into_change();
    let is_edit = change.description.is_some() || !change.tags.is_empty();
    let (collection, id) = match resource {
        ResourceType::Dataset => (Collection::Datasets, name),
        ResourceType::Features => (Collection::Files, features::file_name(&name)),
        ResourceType::File => (Collection::Files, name),
        ResourceType::Training => (Collection::Trainings, name),
        ResourceType::Study => (Collection::Studies, name),
        ResourceType::Model => (Collection::Models, name),
        ResourceType::Deployment => (Collection::Deployments, name),
        ResourceType::Task => (Collection::Tasks, task::find(session, &name).await?.id),
        ResourceType::Prediction => (Collection::Predictions, name),
        ResourceType::Workflow => (Collection::Workflows, name),
        ResourceType::Registry => match registry::name_and_number(session, &name).await? {
            (model, None) => (Collection::Registry, model.into()),
            (model, Some(number)) => {
                if is_edit {
                    client.annotate_model(model, Some(number), &change).await?;
                }
                let version = client.model_version(model, &number.to_string()).await?;
                return show(session.console, &Annotations::new(version.description, version.tags));
            }
        },
    };
    if is_edit {
        client.annotate(collection, &id, &change).await?;
    }
    show(session.console, &client.annotations(collection, &id).await?)
}

fn show(console: &Console, annotations: &Annotations) -> Result<(), CliError> {
    console.show(annotations, || match annotations.is_empty() {
        true => "no description or tags".into(),
        false => format!("{}\n{}", annotations.description, registry::pairs(&annotations.tags)).trim().into(),
    })
}
