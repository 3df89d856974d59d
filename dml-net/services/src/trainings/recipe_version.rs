//! Chooses the recipe version of a new training or study.

use dml_compute::{plan::internal::RequestedRecipe, table::InputFormats};
use dml_core::{Body, Feature, Recipe, Remedy, recipe::VERSION};
use dml_net_protocol::{ledger::level_too_low, problem::Problem, view::Note};

use super::admission::exists;
use crate::Context;

/// Builds a training or study with the recipe that applies. `build` gets `None` for version 1. Also returns a note if
/// that is not the recipe that was asked for.
pub(super) async fn build_with_recipe(
    cx: &Context,
    requested: RequestedRecipe,
    build: impl Fn(Option<&Recipe>) -> Result<Body, Problem> + Sync,
) -> Result<(Body, Option<Note>), Problem> {
    let without_offsets = requested.without_utc_offsets();
    let mut choice = choose_version(cx, requested, &build).await?;
    if let Some(requested) = without_offsets
        && !exists(cx, &choice.body).await?
    {
        let earlier = choose_version(cx, requested, &build).await?;
        // A model with hours in UTC cannot stand in for one of the same recipe with local hours.
        let loses_zone = choice.names_time_zone() && earlier.version() == choice.version();
        if !loses_zone && exists(cx, &earlier.body).await? {
            choice = earlier;
        }
    }
    let Choice { recipe, body, note } = choice;
    if let Some(mut recipe) = recipe.filter(|recipe| !recipe.rules().has_model_sections)
        && body.feature_level() >= Feature::InputFormats.level()
        && recipe.formats.take().is_some()
        && let Some(node) = cx.worker.link.node_without(Feature::InputFormats).await
    {
        let message = format!(
            "the models use recipe 2 and will not remember the formats and missing markers of this table, because \
             {node} runs an earlier version; upgrade every node and train again"
        );
        return Ok((build(Some(&recipe))?, Some(Note::warning("formats-not-stored", message))));
    }
    Ok((body, note))
}

/// A training or study, built with one version of the recipe.
struct Choice {
    recipe: Option<Recipe>,
    body: Body,
    note: Option<Note>,
}

impl Choice {
    fn version(&self) -> u32 {
        self.recipe.as_ref().map_or(1, |recipe| recipe.version)
    }

    /// Returns `true` if its models take calendar parts in a zone that the formats name.
    fn names_time_zone(&self) -> bool {
        let recipe = self.recipe.as_ref().filter(|recipe| recipe.rules().has_local_calendar);
        let formats = recipe.and_then(|recipe| InputFormats::from_json(recipe.formats.as_deref()?));
        formats.is_some_and(|formats| formats.without_time_zones() != formats)
    }

    /// Returns an active node that cannot run it.
    async fn outdated_node(&self, cx: &Context) -> Option<String> {
        let feature = match self.version() {
            1 if runs_on_earlier_nodes(cx, &self.body) => return None,
            1 | 2 => Feature::Recipe2,
            3 => Feature::Recipe3,
            4 => Feature::Recipe4,
            _ => Feature::Recipe5,
        };
        cx.worker.link.node_without(feature).await
    }
}

async fn choose_version(
    cx: &Context,
    requested: RequestedRecipe,
    build: impl Fn(Option<&Recipe>) -> Result<Body, Problem> + Sync,
) -> Result<Choice, Problem> {
    let choice = |recipe: Option<Recipe>| {
        let body = build(recipe.as_ref())?;
        Ok::<_, Problem>(Choice { recipe, body, note: None })
    };
    // The other versions that the request allows, latest first.
    let mut earlier: Vec<Choice> = Vec::new();
    let (preferred, names_models) = match requested {
        RequestedRecipe::First => (choice(None)?, false),
        RequestedRecipe::Current(recipe) => (choice(Some(recipe))?, false),
        RequestedRecipe::Unspecified { mut recipe, names_models, allows_first } => {
            let preferred = choice(Some(recipe.clone()))?;
            for version in (2..VERSION).rev() {
                recipe.version = version;
                earlier.extend(choice(Some(recipe.clone())).ok());
            }
            if allows_first {
                earlier.extend(choice(None).ok().filter(|first| runs_on_earlier_nodes(cx, &first.body)));
            }
            (preferred, names_models)
        }
    };
    // Recipe 1 has no model selection, so it cannot stand in for a request that leaves the models open.
    let count = earlier.iter().filter(|choice| names_models || choice.recipe.is_some()).count();
    let repeatable = &earlier[..count];
    let (outdated, repeated) = tokio::join!(preferred.outdated_node(cx), first_existing(cx, repeatable));
    // If several exist, the request has resolved to the latest before, and must keep doing so.
    if let Some(index) = repeated?
        && (outdated.is_some() || !exists(cx, &preferred.body).await?)
    {
        earlier.drain(..index);
        if outdated.is_none() {
            let reused = earlier.remove(0);
            let version = reused.version();
            let code = match version {
                1 => "recipe-1-reused",
                2 => "recipe-2-reused",
                3 => "recipe-3-reused",
                _ => "recipe-4-reused",
            };
            let note = Note::info(code, format!("this request was already submitted with recipe {version}"));
            return Ok(Choice {
                note: Some(note.with_remedy(Remedy::UseRecipe { version: VERSION })),
                ..reused
            });
        }
    }
    let Some(mut node) = outdated else { return Ok(preferred) };
    for fallback in earlier {
        if let Some(other) = fallback.outdated_node(cx).await {
            node = other;
            continue;
        }
        let version = fallback.version();
        let code = match version {
            1 => "recipe-1-fallback",
            2 => "recipe-2-fallback",
            3 => "recipe-3-fallback",
            _ => "recipe-4-fallback",
        };
        let message = format!(
            "recipe {version} is used because {node} runs an earlier version; upgrade every node to use recipe {VERSION}"
        );
        return Ok(Choice { note: Some(Note::warning(code, message)), ..fallback });
    }
    Err(level_too_low(format!(
        "this request uses new options, but {node} runs an earlier version: upgrade every node first"
    )))
}

/// Returns the index of the first choice whose resource exists.
async fn first_existing(cx: &Context, choices: &[Choice]) -> Result<Option<usize>, Problem> {
    for (index, choice) in choices.iter().enumerate() {
        if exists(cx, &choice.body).await? {
            return Ok(Some(index));
        }
    }
    Ok(None)
}

/// Returns `false` if a training or study has boosting hyperparameters that release 0.1.0 would silently ignore.
fn runs_on_earlier_nodes(cx: &Context, body: &Body) -> bool {
    const BOOSTING: &str = "gradient_boosting";
    let optional =
        cx.worker.engine.registry().get(BOOSTING).map_or(&[][..], |learner| learner.optional_params());
    let models = body.as_training().into_iter().flat_map(|training| &training.spec.models);
    let spaces = body.as_study().into_iter().flat_map(|study| &study.spec.spaces);
    let given = models.filter(|model| model.kind == BOOSTING).flat_map(|model| model.params.0.keys());
    let searched = spaces
        .filter(|space| space.kind == BOOSTING)
        .flat_map(|space| space.fixed.0.keys().chain(space.dimensions.keys()));
    !given.chain(searched).any(|name| optional.contains(&name.as_str()) || name.starts_with("monotone."))
}
