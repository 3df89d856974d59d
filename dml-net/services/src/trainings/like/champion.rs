//! Finds the model that a training repeats, and recovers its request from its training or else from its file.

use std::sync::Arc;

use dml_compute::{Model, metrics::ModelObjective, model::FEATURE_SET_MARKER};
use dml_core::{Digest, Effort, Note, Params, Recipe, RecordKind, Threshold, ledger::Namespace};
use dml_net_protocol::{
    ledger::Consistency,
    problem::Problem,
    view::{ModelVersionView, NewEnsemble, NewModel, TrainingRequest},
};
use dml_net_worker::serving::LoadedModel;

use super::{portfolio, stated_params};
use crate::{
    Context,
    datasets::dataset_record,
    deployments::status,
    ledger::UserLedger,
    lookup::{internal_error, optional, resolve_id},
    models::{
        model_loader::load,
        model_resolution::resolve_uncached,
        resolved_model::{ModelSource, ResolvedModel},
    },
    trainings::{long_running::LongRunning, training_status::TrainingSnapshot},
};

/// The model that a training repeats.
pub(super) struct Champion {
    /// An ID or `NAME@NUMBER`, which keeps its meaning if a name or an alias moves.
    pub(super) reference: String,
    pub(super) model: Arc<LoadedModel>,
    /// The request, without a dataset. It lists the features.
    pub(super) request: TrainingRequest,
    /// The columns of the training table. Empty if that is gone.
    pub(super) columns: Vec<String>,
}

/// The training that fitted a champion.
struct Origin {
    snapshot: Arc<TrainingSnapshot>,
    /// The index of the one model to repeat. Without it, the choice among the models is repeated too.
    member: Option<usize>,
}

impl Champion {
    pub(super) async fn find(cx: &Context, text: &str, notes: &mut Vec<Note>) -> Result<Self, Problem> {
        let resolved = resolve(cx, text, notes).await?;
        let model = load(cx, resolved.digest).await?;
        let (reference, origin, tuned_for) = match &resolved.source {
            ModelSource::Training { snapshot, index, is_whole } => {
                let id = if *is_whole { snapshot.id } else { resolved.id };
                let origin = Origin { snapshot: snapshot.clone(), member: (!is_whole).then_some(*index) };
                (id.to_string(), Some(origin), None)
            }
            ModelSource::Registry(version) => {
                let tuned_for = version.rule.as_ref().and_then(|rule| rule.tuned_for.clone());
                (
                    format!("{}@{}", version.name, version.version),
                    Origin::of_version(cx, version).await?,
                    tuned_for,
                )
            }
        };
        let mut champion =
            Self { reference, request: request_for(model.model()), model, columns: Vec::new() };
        let recipe = Recipe::from_params(&champion.model.model().params);
        if recipe.forecast.is_some() {
            champion.request.options.seed = origin.map(|origin| origin.snapshot.training.spec.seed);
            set_recipe(&mut champion.request, recipe);
            return Ok(champion);
        }
        if let Some(origin) = origin {
            champion.columns = origin.read(cx, &mut champion.request, notes).await?;
            return Ok(champion);
        }
        if champion.model.model().is_imported() {
            let message = format!(
                "{} is imported, so only its target, its columns, its objective and its decision rule are repeated",
                champion.reference
            );
            notes.push(Note::info("like-imported", message));
            champion.read_objective(notes);
        } else {
            champion.read_file(notes).await?;
        }
        champion.read_rule(tuned_for);
        Ok(champion)
    }

    async fn read_file(&mut self, notes: &mut Vec<Note>) -> Result<(), Problem> {
        let loaded = self.model.clone();
        let members = tokio::task::spawn_blocking(move || loaded.model().member_params());
        let members = members.await.map_err(internal_error)?.map_err(internal_error)?;
        let model = self.model.model();
        // The file of an ensemble may have a recipe only in its members.
        let recipe = Recipe::from_params(members.first().map_or(&model.params, |(_, params)| params));
        let is_fast = recipe.effort == Effort::Fast;
        let request = &mut self.request;
        set_recipe(request, recipe);
        if members.is_empty() {
            request.models = vec![new_model(&model.kind, &model.params)];
        } else if is_fast {
            request.models = members.iter().map(|(kind, params)| new_model(kind, params)).collect();
            let method = serde_json::from_value(model.params.text("method").into()).ok();
            request.ensemble = method.map(|method| NewEnsemble { method, min_members: None });
        }
        let message = format!(
            "the training of {} is not available, and a model file does not record its group, validation, seed, budget \
             and ranking metric: set those that matter",
            self.reference
        );
        notes.push(Note::warning("like-without-training", message));
        Ok(())
    }

    fn read_objective(&mut self, notes: &mut Vec<Note>) {
        let objective = ModelObjective::of(self.model.model());
        let (metric, booster) = objective.training_options();
        self.request.options.metric = metric;
        self.request
            .models
            .extend(booster.map(|params| NewModel { kind: "gradient_boosting".into(), params }));
        notes.extend(objective.foreign().map(|name| {
            let message = format!(
                "{} has the objective {name}, which DML cannot repeat: unless you set another, the new model predicts the mean",
                self.reference
            );
            Note::warning("like-option-dropped", message)
        }));
    }

    /// Takes the decision rule from the model file, which has only the result of tuning a threshold for `tuned_for`.
    fn read_rule(&mut self, tuned_for: Option<String>) {
        let model = self.model.model();
        let options = &mut self.request.options;
        let fixed = model.threshold().map(|threshold| Threshold::Fixed(threshold.probability));
        options.threshold = fixed.map(|fixed| tuned_for.map_or(fixed, Threshold::Tuned));
        // Recipe 1 has no positive class, and an ensemble may have it only in its members.
        if model.is_imported() || model.params.provenance().has_recipe {
            options.positive = model.positive_class().map(|index| model.classes[index].clone());
        }
    }
}

impl Origin {
    /// Completes `request` from the training. Returns the columns of its table, or none if that is gone.
    async fn read(
        &self,
        cx: &Context,
        request: &mut TrainingRequest,
        notes: &mut Vec<Note>,
    ) -> Result<Vec<String>, Problem> {
        let spec = &self.snapshot.training.spec;
        set_recipe(request, spec.recipe());
        request.options.group.clone_from(&spec.problem.group);
        // A fold column implies the validation, which differs for another table.
        request.options.validation = request.options.fold_column.is_none().then(|| spec.validation.into());
        // Only the recipe has the power of a metric such as `tweedie_deviance=1.3`.
        if !request.options.metric.as_ref().is_some_and(|metric| metric.contains('=')) {
            request.options.metric.clone_from(&spec.metric);
        }
        request.options.seed = Some(spec.seed);
        let mut dataset = None;
        let mut columns = Vec::new();
        // The worker's cache may still hold a deleted dataset.
        if let Some(table) = optional(dataset_record::fetch(cx, spec.problem.dataset).await)? {
            dataset = optional(cx.dataset(table.id).await)?;
            columns = table.columns.into_iter().map(|column| column.name).collect();
        }
        if let Some(index) = self.member.filter(|index| *index < spec.candidate_count()) {
            let params = self.snapshot.model_params(cx, index).await?;
            request.models = vec![new_model(&spec.models[index].kind, &params)];
            return Ok(columns);
        }
        request.ensemble = spec
            .ensemble
            .map(|ensemble| NewEnsemble { method: ensemble.method, min_members: Some(ensemble.min_members) });
        let worker = cx.worker.clone();
        let snapshot = self.snapshot.clone();
        let open = request.clone();
        let search =
            move || portfolio::find(&worker.engine, &snapshot.training.spec, dataset.as_deref(), open);
        match tokio::task::spawn_blocking(search).await.map_err(internal_error)? {
            // Recipe 1 had no efforts, so its portfolio stands for the default one.
            Some(_) if !spec.provenance().has_recipe => request.options.effort = None,
            Some(portfolio::Budget::Known(budget)) => request.options.budget = budget,
            Some(portfolio::Budget::Unknown) => {
                let message = "the default budget is used, because the champion's cannot be determined";
                notes.push(Note::info("like-default-budget", message));
            }
            None => {
                let candidates = spec.models[..spec.candidate_count()].iter();
                request.models = candidates.map(|model| new_model(&model.kind, &model.params)).collect();
            }
        }
        Ok(columns)
    }

    /// Returns `None` if the version has no training, or if that is deleted or private. A winner stands for its training.
    async fn of_version(cx: &Context, version: &ModelVersionView) -> Result<Option<Self>, Problem> {
        let Some(id) = version.lineage.training else { return Ok(None) };
        let Some(snapshot) = optional(TrainingSnapshot::fetch(cx, id, 0, 0).await)? else { return Ok(None) };
        let index = version.lineage.model.and_then(|model| snapshot.model_index(model));
        let is_winner =
            snapshot.training.spec.ensemble.is_none() && index == snapshot.leaderboard(cx).await?.best();
        Ok(Some(Self { snapshot: snapshot.into(), member: index.filter(|_| !is_winner) }))
    }
}

/// Resolves a model, or else the serving version of a deployment.
async fn resolve(cx: &Context, text: &str, notes: &mut Vec<Note>) -> Result<ResolvedModel, Problem> {
    let resolved = match resolve_uncached(cx, text, Consistency::Available).await {
        Err(problem) if problem.status == 404 => {
            return optional(serving(cx, text).await)?.flatten().ok_or(problem);
        }
        resolved => resolved?,
    };
    // Trainings work without the ledger, so its errors do not count here.
    if let ModelSource::Training { snapshot, .. } = &resolved.source
        && snapshot.name.as_deref() == Some(text)
        && let Ok(Some(ResolvedModel { source: ModelSource::Registry(version), .. })) =
            serving(cx, text).await
        && version.lineage.training != Some(snapshot.id)
    {
        let message = format!(
            "the training '{text}' is repeated, but the deployment of that name serves another model: to repeat that, \
             name {}@{}",
            version.name, version.version
        );
        notes.push(Note::warning("like-ambiguous", message));
    }
    Ok(resolved)
}

async fn serving(cx: &Context, deployment: &str) -> Result<Option<ResolvedModel>, Problem> {
    let ledger = UserLedger::new(cx, Consistency::Available);
    let key = status::own_key(&ledger, Namespace::Deployment, deployment)?;
    let Some(version) = status::deployment(&ledger, &key, true).await?.deployment.serving else {
        return Ok(None);
    };
    let name = status::version_name(&key, &version, cx.own());
    resolve_uncached(cx, &name, Consistency::Available).await.map(Some)
}

/// Returns the request with what every model file records.
fn request_for(model: &Model) -> TrainingRequest {
    let names = model.features.iter().map(|(name, _)| name.as_str());
    let features = names.filter(|name| !name.starts_with(FEATURE_SET_MARKER));
    TrainingRequest::for_target(&model.target).task(model.task).features(features)
}

/// Returns the request of the training whose ID is `text`, if that was unfinished when its recipe was retired. It may have
/// no model to stand for it.
pub(super) async fn retired_request(
    cx: &Context,
    text: &str,
    notes: &mut Vec<Note>,
) -> Result<Option<(Digest, TrainingRequest)>, Problem> {
    // Only an ID counts, because a name goes on meaning the last training that succeeded.
    if !text.chars().all(|c| c.is_ascii_hexdigit()) {
        return Ok(None);
    }
    // Any error recurs when the text is resolved as a model.
    let Ok(id) = resolve_id(cx, RecordKind::Training, text).await else { return Ok(None) };
    let Ok(snapshot) = TrainingSnapshot::fetch(cx, id, 0, 0).await else { return Ok(None) };
    if !snapshot.is_retired() || !id.to_string().starts_with(text) {
        return Ok(None);
    }
    let spec = &snapshot.training.spec;
    let problem = &spec.problem;
    let features = problem.features.iter().filter(|name| !name.starts_with(FEATURE_SET_MARKER));
    let mut request = TrainingRequest::new(problem.dataset.to_string(), &problem.target)
        .task(problem.task)
        .features(features);
    request.name.clone_from(&snapshot.name);
    let recipe = spec.recipe();
    if recipe.forecast.is_some() {
        request.options.seed = Some(spec.seed);
        set_recipe(&mut request, recipe);
    } else {
        Origin { snapshot: snapshot.into(), member: None }.read(cx, &mut request, notes).await?;
    }
    Ok(Some((id, request)))
}

fn set_recipe(request: &mut TrainingRequest, recipe: Recipe) {
    request.forecast.clone_from(&recipe.forecast);
    request.options.metric.clone_from(&recipe.metric);
    request.options.copy_recipe(recipe);
}

fn new_model(kind: &str, params: &Params) -> NewModel {
    NewModel { kind: kind.into(), params: stated_params(params) }
}
