//! Chooses the recipe version of a new training or study.

use dml_compute::plan::internal::RequestedRecipe;
use dml_core::{Body, Feature, Recipe};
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
    let recipe = match &requested {
        RequestedRecipe::First => None,
        RequestedRecipe::Current(recipe) | RequestedRecipe::Unspecified { recipe, .. } => {
            Some(recipe.clone())
        }
    };
    let (body, note) = choose_version(cx, requested, &build).await?;
    if let Some(mut recipe) = recipe
        && body.feature_level() >= Feature::InputFormats.level()
        && recipe.formats.take().is_some()
        && let Some(node) = cx.worker.link.node_without(Feature::InputFormats).await
    {
        let message = format!(
            "the models will not remember the formats and missing markers of this table, because {node} runs an \
             earlier version; upgrade every node and train again"
        );
        return Ok((build(Some(&recipe))?, Some(Note::warning("formats-not-stored", message))));
    }
    Ok((body, note))
}

async fn choose_version(
    cx: &Context,
    requested: RequestedRecipe,
    build: impl Fn(Option<&Recipe>) -> Result<Body, Problem>,
) -> Result<(Body, Option<Note>), Problem> {
    let (current, first, names_models) = match requested {
        RequestedRecipe::First => match build(None)? {
            first if runs_on_earlier_nodes(cx, &first) => return Ok((first, None)),
            first => (first, None, false),
        },
        RequestedRecipe::Current(recipe) => (build(Some(&recipe))?, None, false),
        RequestedRecipe::Unspecified { recipe, names_models } => {
            let first = build(None).ok().filter(|first| runs_on_earlier_nodes(cx, first));
            (build(Some(&recipe))?, first, names_models)
        }
    };
    let link = &cx.worker.link;
    let is_repeated = async {
        let Some(first) = first.as_ref().filter(|_| names_models) else { return Ok(false) };
        // If both exist, the request has resolved to the current one before, and must keep doing so.
        Ok::<_, Problem>(exists(cx, first).await? && !exists(cx, &current).await?)
    };
    let (outdated, is_repeated) = tokio::join!(link.node_without(Feature::Recipe2), is_repeated);
    match (outdated, first) {
        (Some(node), Some(first)) => {
            let message = format!(
                "recipe 1 is used because {node} runs an earlier version; upgrade every node to use recipe 2"
            );
            Ok((first, Some(Note::warning("recipe-1-fallback", message))))
        }
        (Some(node), None) => {
            let detail = format!(
                "this request uses new options, but {node} runs an earlier version: upgrade every node first"
            );
            Err(level_too_low(detail))
        }
        (None, Some(first)) if is_repeated? => {
            let message =
                "this request was already submitted with recipe 1; ask for recipe 2 to train it anew";
            Ok((first, Some(Note::info("recipe-1-reused", message))))
        }
        (None, _) => Ok((current, None)),
    }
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
