//! The final models of a recipe: refits on all rows, bags of fold models, and the weighted ensemble.

use dml_core::{Digest, Method, Params, Recipe, Threshold, Value, recipe::Candidate};

use super::race::slow_down;
use crate::{
    engine::{Assessment, Inputs, Selection},
    error::WorkError,
    model::Model,
};

/// The factor by which a refit exceeds the boosting iterations that early stopping chose, because more rows support
/// more iterations.
const REFIT_ITERATIONS: f64 = 1.2;

/// The way in which a validated candidate becomes a final model.
pub(crate) enum Finish {
    /// Fit it on all rows with these hyperparameters.
    Refit(Params),
    /// Keep what was fitted for validation, or refitted during it.
    Reuse(ValidationModels),
}

/// The fitted models of a candidate's validation splits, or its refit.
pub(crate) struct ValidationModels {
    digests: Vec<Digest>,
    recipe: Box<Recipe>,
}

impl Finish {
    /// Decides from the results of validation. `params` are those of the final job.
    pub(crate) fn decide(
        recipe: &Recipe,
        params: &Params,
        candidate: &Candidate,
        selection: Option<Digest>,
        inputs: &dyn Inputs,
    ) -> Result<Self, WorkError> {
        let assessment = Assessment::from_json(&inputs.blob(candidate.report)?)?;
        let recipe = final_recipe(recipe, &assessment);
        if let Some(refit) = candidate.refit {
            return Ok(Self::Reuse(ValidationModels { digests: vec![refit], recipe: recipe.into() }));
        }
        let selection = selection.map(|digest| Selection::from_json(&inputs.blob(digest)?)).transpose()?;
        let is_cross_validated = candidate.models.len() > 1;
        let is_refitted = match &selection {
            Some(selection) if selection.is_bagged => false,
            Some(selection) => is_cross_validated || selection.weight(candidate.index).is_some(),
            None => is_cross_validated,
        };
        if !is_refitted {
            return Ok(Self::Reuse(ValidationModels {
                digests: candidate.models.clone(),
                recipe: recipe.into(),
            }));
        }
        let mut params = recipe.apply(params);
        if let Some(iterations) =
            assessment.iterations.filter(|_| selection.is_some() && params.bool("early_stopping"))
        {
            // Early stopping would hold out rows again. The job's plan has rounds for no more than `n_estimators`.
            let is_member =
                selection.as_ref().is_some_and(|selection| selection.weight(candidate.index).is_some());
            let iterations = match recipe.race {
                Some(_) if is_member => slow_down(&mut params, iterations),
                Some(_) | None => (f64::from(iterations) * REFIT_ITERATIONS).round() as i64,
            };
            params
                .0
                .insert("n_estimators".into(), Value::Int(iterations.min(params.int("n_estimators")).max(1)));
            params.0.insert("early_stopping".into(), Value::Bool(false));
        }
        Ok(Self::Refit(params))
    }
}

impl ValidationModels {
    /// Keeps one model as it is.
    pub(crate) fn unchanged(model: Digest) -> Self {
        Self { digests: vec![model], recipe: Box::default() }
    }

    /// Returns the only model, or the mean of several, as a model file.
    pub(crate) fn to_model(&self, inputs: &dyn Inputs) -> Result<Vec<u8>, WorkError> {
        if let ([only], None) = (&self.digests[..], &self.recipe.threshold) {
            return Ok(inputs.blob(*only)?.into());
        }
        let mut models = load_models(&self.digests, inputs)?;
        let mut model = match models.len() {
            1 => models.remove(0),
            count => Model::ensemble(
                Method::Bagging,
                &Vec::from_iter(models.iter().map(|model| (model, 1.0 / count as f64))),
            )?,
        };
        drop(models);
        model.params = self.recipe.apply(&model.params);
        Ok(model.to_bytes())
    }
}

/// Returns the weighted ensemble as a model file. `models` are the final models by their index in the training.
pub(crate) fn assemble(
    recipe: &Recipe,
    selection: Digest,
    models: &[(u32, Digest)],
    inputs: &dyn Inputs,
) -> Result<Vec<u8>, WorkError> {
    let report = inputs.blob(selection)?;
    let mut members = Vec::new();
    for (index, weight) in Selection::from_json(&report)?.weights {
        inputs.check_interrupt()?;
        let failed =
            || WorkError::Input(format!("its member, model {} of the training, has failed", index + 1));
        let (_, digest) = models.iter().find(|(at, _)| *at == index).ok_or_else(failed)?;
        let mut model = Model::from_bytes(&inputs.blob(*digest)?)?;
        // The ensemble has its own.
        model.pipeline.sections.intervals = None;
        model.pipeline.sections.amount_scale = None;
        model.pipeline.sections.decision_weights = None;
        // Ensembles cannot be nested, so a bag contributes its members.
        match model.decode_ensemble()? {
            Some(bag) => {
                members.extend(bag.members.into_iter().map(|(model, share)| (model, weight * share)))
            }
            None => members.push((model, weight)),
        }
    }
    let weighted: Vec<_> = members.iter().map(|(model, weight)| (model, *weight)).collect();
    let mut ensemble = Model::ensemble(Method::Stacking, &weighted)?;
    drop(members);
    let assessment = Selection::assessment(&report)?;
    ensemble.params = final_recipe(recipe, &assessment).apply(&ensemble.params);
    ensemble.pipeline.sections = Selection::sections(&report)?;
    ensemble.pipeline.sections.decision_weights = assessment.decision_weights_for(&ensemble.classes);
    Ok(ensemble.to_bytes())
}

/// Returns `recipe` with the threshold that validation has found.
fn final_recipe(recipe: &Recipe, assessment: &Assessment) -> Recipe {
    let mut recipe = recipe.clone();
    recipe.threshold = assessment.threshold.map(Threshold::Fixed);
    recipe
}

pub(super) fn load_models(digests: &[Digest], inputs: &dyn Inputs) -> Result<Vec<Model>, WorkError> {
    let load =
        |digest: &Digest| inputs.check_interrupt().and_then(|()| Model::from_bytes(&inputs.blob(*digest)?));
    digests.iter().map(load).collect()
}
