//! Derives the user-facing status and metrics of a training from its records.

use std::{collections::BTreeMap, time::Duration};

use dml_compute::{
    engine::Selection,
    metrics::primary,
    plan::internal::{
        Leaderboard, ValidationPeriod, default_metric, race_note, result_notes, validated_params,
        validation_periods, warnings_first,
    },
};
use dml_core::{
    Digest, Effort, Job, Params, Recipe, Training, Validation,
    record::RecordKind,
    training::{ModelStatus, State, state_of},
};
use dml_net_protocol::{
    leaderboard::metric_notes,
    problem::Problem,
    view::{NewEnsemble, Note, PeriodView, SelectionView, TrainedView, TrainingView},
};
use futures_util::{StreamExt, TryStreamExt, stream};
use serde_json::Value as Json;
use tokio::sync::OnceCell;

use super::{
    long_running::{LongRunning, RecordSnapshot},
    retired,
    training_notes::column_notes,
};
use crate::{
    Context,
    lookup::{FETCH_CONCURRENCY, internal_error},
};

/// A training and its jobs, as last reported by a db node.
pub(crate) struct TrainingSnapshot {
    pub(crate) id: Digest,
    pub(crate) version: u64,
    pub(crate) name: Option<String>,
    pub(crate) created_ms: u64,
    pub(crate) training: Training,
    /// Each job with its number of leased work units.
    jobs: BTreeMap<Digest, (Job, u32)>,
    /// The warnings about defaults that admission has changed.
    admission_notes: Vec<Note>,
    leaderboard: OnceCell<Leaderboard>,
}

impl TrainingSnapshot {
    pub(crate) fn job(&self, id: &Digest) -> Option<&Job> {
        self.jobs.get(id).map(|(job, _)| job)
    }

    /// Returns the status of each model.
    pub(crate) fn statuses(&self) -> Vec<ModelStatus> {
        let models = 0..self.training.spec.models.len();
        models.map(|index| self.training.model_status(self.id, index, |id| self.job(id))).collect()
    }

    /// Returns `true` if the training has failed because it was unfinished when its recipe was retired.
    pub(super) fn is_retired(&self) -> bool {
        self.training.spec.provenance().is_retired() && self.statuses().iter().any(|status| status.is_retired)
    }

    /// Returns the ranking of the models, for which it fetches their reports once.
    pub(crate) async fn leaderboard(&self, cx: &Context) -> Result<&Leaderboard, Problem> {
        self.leaderboard.get_or_try_init(|| self.fetch_leaderboard(cx)).await
    }

    async fn fetch_leaderboard(&self, cx: &Context) -> Result<Leaderboard, Problem> {
        let statuses = self.statuses();
        let digests: Vec<_> = statuses.iter().map(|status| status.report).collect();
        let reports = stream::iter(digests).map(|digest| {
            let cx = cx.clone();
            async move {
                match digest {
                    Some(digest) => cx.reports.report(&cx.worker, digest).await.map(Some),
                    None => Ok(None),
                }
            }
        });
        let reports = reports.buffered(FETCH_CONCURRENCY).try_collect().await?;
        Ok(Leaderboard::new(&self.training.spec, statuses, reports))
    }

    fn shortlist(&self) -> Option<Digest> {
        self.job(&self.training.spec.shortlist_id(self.id)?)?.result()
    }

    /// Returns the hyperparameters that a model's metrics belong to: those of its trial, if a race has eliminated it.
    pub(crate) async fn model_params(&self, cx: &Context, index: usize) -> Result<Params, Problem> {
        let spec = &self.training.spec;
        let Some(shortlist) = self.shortlist() else { return Ok(spec.models[index].params.clone()) };
        validated_params(spec, index, &cx.worker.blob(shortlist).await?).map_err(internal_error)
    }

    /// Returns the number of fitted models.
    pub(crate) fn fitted_count(&self) -> usize {
        self.statuses().iter().filter(|status| status.model.is_some()).count()
    }

    /// Returns the index of the model with this ID.
    pub(crate) fn model_index(&self, model: Digest) -> Option<usize> {
        (0..self.training.spec.models.len())
            .find(|index| self.training.spec.model_id(self.id, *index) == model)
    }

    /// Returns the digest of a model's blob, if it exists yet.
    pub(crate) fn model_blob(&self, index: usize) -> Option<Digest> {
        self.job(&self.training.spec.model_id(self.id, index))?.result()
    }

    /// Returns the digest of a model's file, given the digest of its blob. They differ if it is stored in parts.
    pub(crate) async fn file_digest(
        &self,
        cx: &Context,
        model: Digest,
        blob: Digest,
    ) -> Result<Digest, Problem> {
        match self.job(&model).is_some_and(|fit| fit.result_parts().next().is_some()) {
            true => Ok(cx.worker.link.content_digest(blob).await?),
            false => Ok(blob),
        }
    }

    fn model_view(
        &self,
        index: usize,
        name: &str,
        status: &ModelStatus,
        metrics: Option<Json>,
    ) -> TrainedView {
        let spec = &self.training.spec;
        let id = spec.model_id(self.id, index);
        let fit = self.job(&id);
        let plan = spec.models[index].plan;
        let is_fitted = fit.is_some_and(Job::is_finished);
        let leased =
            spec.jobs_of(self.id, index).iter().any(|job| self.jobs.get(job).is_some_and(|(_, n)| *n > 0));
        TrainedView {
            id,
            name: name.into(),
            place: index,
            kind: spec.models[index].kind.clone(),
            params: spec.models[index].params.clone(),
            state: if status.state == State::Queued && leased { State::Running } else { status.state },
            progress: f64::from(if status.state == State::Succeeded { 1000 } else { status.permille })
                / 1000.0,
            round: fit.map_or(0, |fit| fit.progress.round),
            rounds: plan.rounds,
            units_done: if is_fitted {
                plan.units
            } else {
                fit.map_or(0, |fit| fit.progress.units.len() as u32)
            },
            units: plan.units,
            metrics,
            digest: status.model,
            error: status.error.clone(),
        }
    }

    /// Returns the view without notes. `survey` is the result of the survey.
    async fn view_without_notes(
        &self,
        cx: &Context,
        leaderboard: &Leaderboard,
        survey: Option<Digest>,
    ) -> Result<TrainingView, Problem> {
        let spec = &self.training.spec;
        let statuses = &leaderboard.statuses;
        let names = spec.model_names();
        let mut models = Vec::new();
        for &index in &leaderboard.order {
            let status = &statuses[index];
            let mut model = self.model_view(index, &names[index], status, leaderboard.metrics(index));
            if let Some(blob) = status.model {
                model.digest = Some(self.file_digest(cx, model.id, blob).await?);
            }
            models.push(model);
        }
        let permille: u32 = statuses
            .iter()
            .map(|status| match status.state {
                State::Succeeded | State::Failed => 1000,
                State::Queued | State::Running | State::Cancelled => status.permille,
            })
            .sum::<u32>()
            / statuses.len().max(1) as u32;
        let leased = self.jobs.values().any(|(_, leased)| *leased > 0);
        let state = state_of(statuses);
        let state = if state == State::Queued && leased { State::Running } else { state };
        let recipe = spec.recipe();
        Ok(TrainingView {
            id: self.id,
            name: self.name.clone(),
            state,
            progress: f64::from(permille) / 1000.0,
            task: spec.problem.task,
            dataset: spec.problem.dataset,
            target: spec.problem.target.clone(),
            features: spec.problem.features.clone(),
            group: spec.problem.group.clone(),
            validation: spec.validation.into(),
            seed: spec.seed,
            priority: self.training.priority,
            created_ms: self.created_ms,
            best: leaderboard.best().map(|index| spec.model_id(self.id, index)),
            models,
            ensemble: spec.ensemble.map(|ensemble| NewEnsemble {
                method: ensemble.method,
                min_members: Some(ensemble.min_members),
            }),
            metric: self.stated_metric(&recipe),
            recipe: recipe.version,
            effort: recipe.effort,
            weight: recipe.weight,
            time: recipe.time,
            gap: recipe.gap,
            timezone: recipe.timezone,
            text: recipe.text,
            fold_column: recipe.fold_column,
            positive: recipe.positive,
            threshold: recipe.threshold,
            monotone: recipe.monotone,
            baseline: leaderboard.baseline().cloned(),
            selection: self.selection(cx, leaderboard, recipe.effort).await?,
            periods: self.periods(cx, leaderboard, survey).await?,
            forecast: leaderboard.assessment(0).and_then(|assessment| assessment.forecast.clone()),
            notes: Vec::new(),
        })
    }

    /// Returns the ranking metric, unless it is the task's primary one and `to_request` can do without it.
    fn stated_metric(&self, recipe: &Recipe) -> Option<String> {
        let spec = &self.training.spec;
        if !recipe.provenance().has_recipe {
            return spec.metric.clone();
        }
        let task = spec.problem.task;
        let models: Vec<_> =
            spec.models[..spec.candidate_count()].iter().map(|model| &model.params).collect();
        let is_implied =
            |metric: &str| metric == primary(task) && metric == default_metric(task, recipe, &models, true);
        spec.metric.clone().filter(|metric| !is_implied(metric))
    }

    /// Describes the winner, or returns `None` if there is none yet or there was nothing to decide.
    async fn selection(
        &self,
        cx: &Context,
        leaderboard: &Leaderboard,
        effort: Effort,
    ) -> Result<Option<SelectionView>, Problem> {
        let spec = &self.training.spec;
        let Some(winner) = leaderboard.winner.filter(|_| effort != Effort::Fast || spec.models.len() > 1)
        else {
            return Ok(None);
        };
        let Some(assessment) = leaderboard.assessment(winner) else { return Ok(None) };
        let names = spec.model_names();
        let has_folds = matches!(spec.validation, Validation::Folds(_));
        let mut view = SelectionView {
            model: names[winner].clone(),
            validation: assessment.report().clone(),
            weights: BTreeMap::new(),
            refitted: has_folds,
        };
        if let Some(id) = spec.selection_id(self.id) {
            let Some(result) = self.job(&id).and_then(Job::result) else { return Ok(None) };
            let selection = Selection::from_json(&cx.worker.blob(result).await?).map_err(internal_error)?;
            let is_ensemble = spec.ensemble_index() == Some(winner);
            // If the selected model has failed since, the runner-up is not refitted in its place.
            let is_selected =
                is_ensemble || selection.weights.iter().any(|(index, _)| *index as usize == winner);
            view.refitted = !selection.is_bagged && (has_folds || is_selected);
            if is_ensemble {
                let named =
                    |(index, weight): &(u32, f64)| Some((names.get(*index as usize)?.clone(), *weight));
                view.weights = selection.weights.iter().filter_map(named).collect();
            }
        }
        Ok(Some(view))
    }

    /// Returns the winner's result in each validation period. `survey` is the result of the survey.
    async fn periods(
        &self,
        cx: &Context,
        leaderboard: &Leaderboard,
        survey: Option<Digest>,
    ) -> Result<Vec<PeriodView>, Problem> {
        let spec = &self.training.spec;
        let is_by_time = spec.recipe().time.is_some();
        let Some(survey) = survey.filter(|_| is_by_time && leaderboard.winner.is_some()) else {
            return Ok(Vec::new());
        };
        // A training stays visible when its dataset is deleted, unreachable or private. The cache would not tell.
        if crate::datasets::dataset_record::fetch(cx, spec.problem.dataset).await.is_err() {
            return Ok(Vec::new());
        }
        let Ok(dataset) = cx.worker.dataset(spec.problem.dataset).await else { return Ok(Vec::new()) };
        let survey = cx.reports.survey(&cx.worker, survey).await?;
        let view = |period: ValidationPeriod| {
            let ValidationPeriod { from, to, rows, score, bias, .. } = period;
            PeriodView { from, to, rows, score, bias }
        };
        Ok(validation_periods(spec, &dataset, &survey, leaderboard).into_iter().map(view).collect())
    }
}

impl LongRunning for TrainingSnapshot {
    const KIND: RecordKind = RecordKind::Training;
    const PAUSE: Duration = Duration::from_millis(50);
    type View = TrainingView;

    fn of(snapshot: RecordSnapshot) -> Option<Self> {
        let RecordSnapshot { id, version, name, names, created_ms, body, jobs, .. } = snapshot;
        let training = body.into_training()?;
        Some(Self {
            id,
            version,
            name,
            created_ms,
            training,
            jobs,
            admission_notes: names.metadata().notes(),
            leaderboard: OnceCell::new(),
        })
    }

    fn version(&self) -> u64 {
        self.version
    }

    fn state(&self) -> State {
        state_of(&self.statuses())
    }

    async fn view(&self, cx: &Context) -> Result<TrainingView, Problem> {
        let spec = &self.training.spec;
        let leaderboard = self.leaderboard(cx).await?;
        let survey = self.job(&spec.survey_id(self.id)).and_then(Job::result);
        let mut view = self.view_without_notes(cx, leaderboard, survey).await?;
        let notes = [
            Vec::from_iter(self.is_retired().then(|| retired::training_note(self.id, spec))),
            self.admission_notes.clone(),
            result_notes(spec, leaderboard),
            column_notes(&cx.worker, &cx.reports, spec, &spec.recipe(), survey, Some(leaderboard)).await?,
            metric_notes(&view),
        ];
        let eliminated = match self.shortlist() {
            Some(shortlist) => race_note(spec, &cx.worker.blob(shortlist).await?).map_err(internal_error)?,
            None => None,
        };
        view.notes = warnings_first(notes.into_iter().flatten().chain(eliminated));
        Ok(view)
    }
}
