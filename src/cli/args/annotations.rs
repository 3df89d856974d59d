//! Arguments of `dml annotate`.

use clap::ValueEnum;
use dml_net::view::AnnotationChange;

use super::names::parse_tag;

/// Show or change the description and tags of a resource
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  dml annotate training penguins-species --description \"Without the year\" --tag team=birds
  dml annotate registry penguins@2 --untag draft
  dml annotate dataset penguins        Show its description and tags")]
pub(crate) struct AnnotateArgs {
    /// The type of the resource, named like the command that lists it
    #[arg(value_name = "TYPE")]
    pub(crate) resource: ResourceType,
    /// The resource; a registered model may have a version or an alias
    #[arg(value_name = "NAME-or-ID")]
    pub(crate) name: String,
    #[command(flatten)]
    pub(crate) edit: EditArgs,
}

#[derive(Debug, Clone, Copy, ValueEnum)]
pub(crate) enum ResourceType {
    Dataset,
    Features,
    File,
    Training,
    Study,
    Model,
    Registry,
    Deployment,
    Task,
    Prediction,
    Workflow,
}

#[derive(Debug, clap::Args)]
pub(crate) struct EditArgs {
    /// Replace the description
    #[arg(long, value_name = "TEXT")]
    description: Option<String>,
    /// Set a tag (repeatable)
    #[arg(long = "tag", value_name = "KEY=VALUE", value_parser = parse_tag)]
    tags: Vec<(String, String)>,
    /// Remove a tag (repeatable)
    #[arg(long, value_name = "KEY")]
    untag: Vec<String>,
}

impl EditArgs {
    pub(crate) fn into_change(self) -> AnnotationChange {
        let mut change = AnnotationChange { description: self.description, ..Default::default() };
        change.tags.extend(self.untag.into_iter().map(|key| (key, None)));
        change.tags.extend(self.tags.into_iter().map(|(key, value)| (key, Some(value))));
        change
    }
}
